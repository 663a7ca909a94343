"""Checks without a Docker engine that the container image can be built.

The test copies the files that .dockerignore admits to an empty directory, and looks there for the
sources of each COPY instruction and for all files that the build has read. It also runs the health
check against a secured node, with proxy variables set, and checks the ports and mounts of the
compose files. test_containers.py tests the image itself.
"""

import glob
import os
import re
import shutil
import subprocess

import pytest

from lib.cluster import BUILD, ROOT
from lib.needs import optional_module

yaml = optional_module("yaml")

pytestmark = pytest.mark.needs("curl", "py:yaml")

COMPOSE_FILES = (
    "compose.yml",
    "docker/partition/compose.yml",
    "docker/secure/compose.yml",
    "docker/shards/compose.yml",
)


def read(name):
    with open(os.path.join(ROOT, name)) as file:
        return file.read()


def ignore_rules():
    """Returns (admits, regular expression) for each line of .dockerignore. A rule for a directory
    covers its contents."""
    rules = []
    for line in read(".dockerignore").splitlines():
        if line and not line.startswith("#"):
            pattern = (
                re.escape(line.removeprefix("!"))
                .replace(r"\*\*/", "(.+/)?")
                .replace(r"\*", "[^/]*")
            )
            rules.append((line.startswith("!"), re.compile(pattern + "(/.*)?")))
    return rules


def copy_context(target):
    """Copies the files that .dockerignore admits to `target`. The last rule that matches a path
    decides."""
    rules = ignore_rules()
    for directory, subdirectories, names in os.walk(ROOT):
        # Build directories are skipped, because other tests create and delete files there.
        if directory == ROOT:
            subdirectories[:] = [name for name in subdirectories if not name.startswith("build")]
        for name in names:
            path = os.path.relpath(os.path.join(directory, name), ROOT)
            if next((admits for admits, rule in reversed(rules) if rule.fullmatch(path)), True):
                os.makedirs(os.path.dirname(os.path.join(target, path)), exist_ok=True)
                shutil.copy2(os.path.join(ROOT, path), os.path.join(target, path))


def instructions(name):
    """Returns the arguments of each Dockerfile instruction with this name."""
    return re.findall(rf"^{name} (.*)", read("Dockerfile").replace("\\\n", " "), re.MULTILINE)


def files_of_build():
    """Returns the files of the sources from which the makefile and the programs are made."""
    command = ["make", "-s", "-C", BUILD, "--dry-run", "--debug=v"]
    command += ["trilithd", "trilith"]
    trace = subprocess.check_output(command, env={"PATH": os.environ["PATH"]}, text=True)
    names = set(re.findall(r"Considering target file '(.+)'", trace))
    names |= {"Makefile.am", "configure.ac", "scripts/version"}
    names |= set(re.findall(r"(?m)^include (\S+)", read("Makefile.am")))
    names |= {f"scripts/{name}" for name in re.findall(r'#include "(.+?)"', read("configure.ac"))}

    # The headers are among the names, because make reads the compiler's lists of dependencies.
    # A relative name may begin in either directory.
    paths = {
        os.path.relpath(os.path.join(top, name), ROOT) for name in names for top in (ROOT, BUILD)
    }
    command = ["git", "-c", f"safe.directory={ROOT}", "-C", ROOT, "ls-files"]
    return paths & set(subprocess.check_output(command, text=True).splitlines())


@pytest.mark.needs("git", f"{ROOT}/.git")
def test_the_context_has_the_files_of_the_build(tmp_path):
    context = f"{tmp_path}/src"
    copy_context(context)
    for words in map(str.split, instructions("COPY")):
        if not words[0].startswith("--from="):
            for source in words[:-1]:
                assert os.path.exists(
                    os.path.join(context, source)
                ), f"COPY: .dockerignore hides {source}"

    needed = files_of_build()
    assert {"src/trilithd/main.c", "include/trilith/client.h", "src/encoding/etcd.proto"} <= needed
    assert [name for name in needed if not os.path.exists(f"{context}/{name}")] == []


def test_the_image_has_a_numeric_user_and_a_port():
    assert re.fullmatch(r"\d+:\d+", instructions("USER")[-1])
    assert instructions("EXPOSE")


def test_the_health_check_ignores_proxies(new_cluster):
    [command] = [arguments.split(" CMD ", 1)[1] for arguments in instructions("HEALTHCHECK")]
    proxies = {
        "PATH": os.environ["PATH"],
        "http_proxy": "http://127.0.0.1:9",
        "ALL_PROXY": "http://127.0.0.1:9",
    }

    def check(variable, node):
        return subprocess.run(
            ["sh", "-c", command],
            env={**proxies, variable: f"name:{node.port}"},
            capture_output=True,
        ).returncode

    cluster = new_cluster(1, secured=True)
    [node] = cluster.nodes
    for variable in ("TRILITH_ADDRESS", "SOCKET_ADDRESS", "ip_port"):
        assert check(variable, node) == 0, variable
    node.kill()
    assert check("TRILITH_ADDRESS", node) != 0


def test_the_image_has_the_tools_for_backups():
    paths = glob.glob("src/trilith/*/*.c", root_dir=ROOT)
    source = "".join(read(path) for path in paths if not path.startswith("src/trilith/sync/"))
    needed = set(re.findall(r'\.words = {"(\w+)"', source))
    assert needed and needed <= set(" ".join(instructions("RUN")).split()), needed
    assert any(re.search(r"/out/bin .*\btrilith\b", each) for each in instructions("RUN"))


def test_the_compose_files_name_the_image():
    """Checks that the compose files build a target of the Dockerfile once, and set TRILITH_ADDRESS,
    because SOCKET_ADDRESS would let nodes accept writes without a quorum."""
    targets = [arguments.split()[-1] for arguments in instructions("FROM")]
    for name in COMPOSE_FILES:
        first, *others = yaml.safe_load(read(name))["services"].values()
        context = os.path.join(ROOT, os.path.dirname(name), first["build"]["context"])
        assert os.path.samefile(context, ROOT), name
        assert first["build"]["target"] in targets, name
        assert not any("build" in service for service in others), name
        for service in (first, *others):
            assert (service["image"], service["pull_policy"]) == (first["image"], "never"), name
            assert "TRILITH_ADDRESS" in service["environment"], (name, service)
            access = {"TRILITH_SECRET_FILE", "TRILITH_OPEN"} & set(service["environment"])
            assert len(access) == 1, (name, service)


def test_the_home_directory_is_not_the_data_directory():
    variables = dict(word.split("=", 1) for word in " ".join(instructions("ENV")).split())
    assert not variables["HOME"].startswith(variables["TRILITH_DATA_DIR"])


def test_ports_are_published_on_loopback():
    assert set(glob.glob("docker/*/compose.yml", root_dir=ROOT)) < set(COMPOSE_FILES)
    ports = [
        port
        for name in COMPOSE_FILES
        for service in yaml.safe_load(read(name))["services"].values()
        for port in service["ports"]
    ]
    for page in ("README.md", *glob.glob("docs/**/*.md", root_dir=ROOT, recursive=True)):
        for command in re.findall(r"docker run .*", read(page).replace("\\\n", " ")):
            ports += re.findall(r" (?:-p|--publish)[ =](\S+)", command)
    assert all(port.startswith("127.0.0.1:") for port in ports), ports


def test_the_directory_of_the_secret_is_mounted():
    """Checks that the containers mount the secret's directory. A mount of the file alone would not
    show its replacement by a rename."""
    for service in yaml.safe_load(read("docker/secure/compose.yml"))["services"].values():
        [mount] = [volume for volume in service["volumes"] if isinstance(volume, dict)]
        assert mount["target"] == os.path.dirname(
            service["environment"]["TRILITH_SECRET_FILE"]
        ), service
        assert mount["read_only"], service


def test_the_examples_wait_for_the_nodes():
    """Checks that every documented `docker compose up` has --wait, without which it returns before
    the cluster has formed."""
    names = (
        "README.md",
        "docker/partition/lab.sh",
        *COMPOSE_FILES,
        *glob.glob("docs/**/*.md", root_dir=ROOT, recursive=True),
    )
    commands = [
        command
        for name in names
        for command in re.findall(r"docker compose [^`\n]*\bup\b[^`\n]*", read(name))
    ]
    assert commands and all("--wait" in command for command in commands), commands


def test_the_nodes_for_real_data_restart():
    for service in yaml.safe_load(read("docker/secure/compose.yml"))["services"].values():
        assert service["restart"] == "unless-stopped", service
