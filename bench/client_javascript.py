#!/usr/bin/env python3
"""Compares the CPU time of a put in the JavaScript library with that of the same request through
undici alone."""

import pathlib
import subprocess
import sys
import tempfile

BENCH = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(BENCH.parent / "tests/system"))

from lib import npm
from lib.client_programs import client_environment
from lib.cluster import Cluster

with tempfile.TemporaryDirectory() as directory:
    project = pathlib.Path(directory)
    npm.install_library(project)
    npm.copy_files(BENCH, project, "client_javascript.mjs")
    with Cluster(1) as cluster:
        subprocess.run(
            ["node", project / "client_javascript.mjs"], env=client_environment(cluster), check=True
        )
