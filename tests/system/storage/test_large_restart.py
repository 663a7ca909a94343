"""Kills all nodes of a cluster with many rows. They must be ready soon after the restart, and replay only unflushed
entries.

large_restart.py [--rows N]
"""

import argparse
import json
import re
import subprocess
import time

from lib.cluster import Cluster, program
from lib.limits import at_most


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=200000)
    args = parser.parse_args()
    with Cluster(3) as cluster:
        start = time.monotonic()
        out = subprocess.check_output(
            [
                program("trilith-bench"),
                "--targets",
                cluster.leader().address,
                "--fill",
                "--keys",
                str(args.rows),
                "--value-bytes",
                "256",
            ]
        )
        result = json.loads(out)
        assert result["ok"] == args.rows, result
        print(
            f"large_restart: {args.rows} rows written in {time.monotonic() - start:.0f} s",
            flush=True,
        )
        for node in cluster.nodes:
            node.process.kill()
        for node in cluster.nodes:
            node.wait()
        start = time.monotonic()
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        elapsed = time.monotonic() - start
        replayed = [
            int(re.findall(r"event=recovered .*group=1 .*replay=(\d+)", n.log_text())[-1])
            for n in cluster.nodes
        ]
        rows = cluster.wait_equal()[2]
        print(
            f"large_restart: all three ready {elapsed:.2f} s after the restart, replayed {replayed} entries; "
            f"{rows} rows, equal digests"
        )
        assert rows == args.rows
        at_most(f"restart of all three with {rows} rows: until they are ready", elapsed, 2, " s")
        at_most(f"restart with {rows} rows: entries replayed", max(replayed), args.rows / 2)


if __name__ == "__main__":
    main()
