"""Checks the images of scripts/build-image. The programs for arm64 run under qemu.

test_statefulset.py runs clusters with the image for amd64.
"""

import json
from pathlib import Path

import pytest

from lib.cluster import BUILD, wait_for
from lib.engine import Network, docker
from lib.static_archive import run

pytestmark = [pytest.mark.tier(4), pytest.mark.needs("docker", "qemu-aarch64")]

PROGRAMS = ("trilithd", "trilith", "age", "curl", "rclone", "zstd")


class Settings:
    directory = f"{BUILD}/release"  # the directory with the files of the images


def load(settings, architecture):
    """Loads the image, checks its architecture, and returns its name."""
    [file] = Path(settings.directory).glob(f"trilith-*-image-{architecture}.tar.gz")
    image = docker("load", "--quiet", "--input", str(file)).split()[-1]
    [description] = json.loads(docker("image", "inspect", image))
    assert (description["Architecture"], description["Config"]["User"]) == (architecture, "999:999")
    return image


def test_a_node_becomes_healthy_and_makes_an_encrypted_backup(settings):
    image = load(settings, "amd64")
    with Network() as network:
        node = network.run(
            "--hostname", "node", "--env", "TRILITH_ADDRESS=node:8080", image, "--open"
        )
        wait_for(
            lambda: docker("inspect", "--format", "{{.State.Health.Status}}", node) == "healthy",
            120,
            "the health check",
        )
        script = """
        export TRILITH_ENDPOINTS=node:8080
        cd /tmp; mkdir backups; trilith put stone granite; age-keygen -o key
        export RCLONE_CONFIG_HERE_TYPE=local BACKUP_DESTINATION=here:/tmp/backups
        export BACKUP_RECIPIENTS=$(age-keygen -y key)
        trilith archive run; trilith export --archive --identity key -
        """
        assert "granite" in docker("exec", node, "sh", "-ec", script)
        authorities = docker("exec", node, "cat", "/etc/ssl/certs/ca-certificates.crt")
        assert authorities.count("BEGIN CERTIFICATE") > 100


def test_the_programs_for_arm64_start(settings, tmp_path):
    container = docker("create", load(settings, "arm64"))
    try:
        docker("export", "--output", f"{tmp_path}/root.tar", container)
    finally:
        docker("rm", "--volumes", container)
    run("tar", "-xf", "root.tar", "--exclude=dev", cwd=tmp_path)

    for name in PROGRAMS:
        [path] = tmp_path.glob(f"usr/**/bin/{name}")
        assert run("qemu-aarch64", "-L", tmp_path, path, "--version"), name
