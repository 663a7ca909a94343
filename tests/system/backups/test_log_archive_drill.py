"""Runs a copy of a cluster's disk beside the idle original, with the same address and destination."""

import contextlib
import os
import shutil
import subprocess

import pytest

from lib.cluster import wait_for
from lib.log_archive import Archiver, new_site
from lib.namespaces import Network

pytestmark = [
    pytest.mark.private_network,
    pytest.mark.needs("ip", "nsenter", "zstd"),
    pytest.mark.slow,
]


def test_an_idle_original_notices_a_drill():
    with contextlib.closing(
        Network(1)
    ) as network, new_site() as site, contextlib.ExitStack() as stack:

        def run_in_copy(*words):
            secret = ["--secret-file", site.cluster.keys.secret_file]
            command = [
                shutil.which("trilith", path=site.programs),
                "-e",
                site.cluster.view,
                *secret,
                *words,
            ]
            wait_for(
                lambda: subprocess.run([*network.inside(0), *command]).returncode == 0,
                60,
                "the copy",
            )

        # The original would store nothing by itself for a minute.
        site.settings["BACKUP_SEGMENT_INTERVAL"] = "2s"
        site.back_up()
        original = site.begin()
        production, _ = site.write("production")
        site.node.pause()
        subprocess.run(
            ["cp", "-a", "--sparse=always", site.node.dir, site.dir / "copy"], check=True
        )
        site.node.resume()

        words = [
            site.dir / "copy" if word == site.node.dir else word for word in site.node.process.args
        ]
        copy = stack.enter_context(
            subprocess.Popen([*network.inside(0), *words], env=os.environ | site.cluster.env)
        )
        stack.callback(copy.kill)
        run_in_copy("put", "drill", "value")
        run_in_copy("archive", "forget", site.store, "--log")  # This ends the copied claim.
        drill = Archiver(site, wrapper=network.inside(0))

        original.wait_output("the history has forked")
        original.wait_output("Stored")
        assert "forked" not in drill.log.read_text(), "the copy was not at the end of the archive"
        site.refused(reason="has forked", code=2)
        assert site.restored("--timeline", "2")[0] == production
        assert "drill" in site.restored("--timeline", "1")[0]
