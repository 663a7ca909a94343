"""Checks how a node treats LMDB's tools when they read its files."""

import re
import subprocess

import pytest

from lib.backups import flush
from lib.cluster import Cluster, wait_for
from lib.damage import table_dirs

pytestmark = pytest.mark.needs("mdb_dump")

VALUE = "v" * 500_000  # more than a pipe holds


@pytest.mark.parametrize("file", ["log", "table"])
def test_a_reader_that_makes_a_file_grow_is_named(file):
    with Cluster(1) as cluster:
        [node] = cluster.nodes

        def write():
            assert node.put("key", VALUE).status in (200, 201)
            flush(node, 1)

        write()
        path = f"{node.dir}/log" if file == "log" else table_dirs(node, 1)[0]
        command = ["mdb_dump", "-s", "log.1", path] if file == "log" else ["mdb_dump", path]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as reader:
            try:
                # The tool has begun its transaction, and waits in it for the rest to be read.
                assert reader.stdout.read(1)
                wait_for(lambda: write() or "foreign_reader" in node.log_text(), 30, "a warning")
            finally:
                reader.kill()

        [warning] = re.findall(r"level=warn event=foreign_reader .*", node.log_text())
        assert f'pid={reader.pid} path="{path}"' in warning
