"""The environment of the programs in bench/ and scripts/, which start nodes without pytest."""

import os
import signal

from lib.cluster import ROOT
from lib.needs import MEMORY_DIRECTORY, check_memory, require


def prepare(*needs, memory_gib=None):
    """Exits unless the machine meets the needs. The data is below TRILITH_TEST_DIR. That defaults
    to /dev/shm if `memory_gib` is given and free there, and otherwise to the build directory."""
    os.environ["PATH"] += f":/usr/sbin:/sbin:{ROOT}/build-tools/bin"
    require(*needs)

    os.environ["TRILITH_ALLOW_ANY_FS"] = "yes"
    if memory_gib and not check_memory(memory_gib):
        os.environ.setdefault("TRILITH_TEST_DIR", MEMORY_DIRECTORY)

    # Each of these signals must let the program stop its nodes.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
