"""A cluster whose nodes have disks that can lose power. Its tests have the need `loop`."""

import os
import subprocess
import time

from lib import disk
from lib.cluster import Cluster, program
from lib.server_process import EXIT_DIR, EXIT_STORAGE

OPTIONS = ("--log-retain", "4MiB")


class Loss(AssertionError):
    """The error raised when a power cut has lost acknowledged data or left a node unable to
    start."""


class PowerCluster(Cluster):
    """A cluster in which each node has its own disk, whose power can be cut."""

    def __init__(self, count, options=OPTIONS, env=None):
        self.disks, self.cuts = {}, 0
        super().__init__(count, options, env, start=False)
        for node in self.nodes:
            self.give_disk(node)

    def give_disk(self, node):
        name = os.path.join(self.dir, f"{node.port}.disk")
        self.disks[node] = disk.Disk(name + ".img", name)
        node.dir = os.path.join(name, "data")

    def add_on_disk(self, join):
        node = self.add(join)
        self.give_disk(node)
        return node

    def cut(self, nodes):
        """Cuts the power of the nodes as simultaneously as possible, and remounts their disks. The
        nodes stay down."""
        self.cuts += 1
        for node in nodes:
            # The node may notice the failure of its disk before it is killed, also while it starts.
            if node.running:
                node.process.allow_exit(EXIT_DIR, EXIT_STORAGE)
            self.disks[node].cut()
        for node in nodes:
            node.process.kill()
        for node in nodes:
            node.wait()
            self.disks[node].restore()

    def start_all(self, nodes):
        for node in nodes:
            node.start()

    def wait_started(self, timeout=60):
        """Waits until all nodes are ready. Raises Loss if a node exits instead of recovering from
        the power cut."""
        deadline = time.monotonic() + timeout
        while True:
            for node in self.nodes:
                if not node.running and node.process is not None:
                    raise Loss(
                        f"{node.address} ended with {node.process.returncode}: "
                        + node.log_text().splitlines()[-1]
                    )
            if all(node.ready() for node in self.nodes):
                return
            if time.monotonic() > deadline:
                raise AssertionError(f"not ready within {timeout} s")
            time.sleep(0.02)

    def inspect(self):
        """Checks the data directory of each stopped node with `trilith inspect`."""
        for node in self.nodes:
            r = subprocess.run(
                [program("trilith"), "inspect", node.dir], capture_output=True, text=True
            )
            if r.returncode != 0:
                raise Loss(f"{node.address}: {r.stdout}{r.stderr}")

    def __exit__(self, kind, value, trace):
        self.stop()
        for d in self.disks.values():
            if "TRILITH_TEST_KEEP" in os.environ:
                d.unmount()
            else:
                d.destroy()
        super().__exit__(kind, value, trace)
