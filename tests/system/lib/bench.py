"""Runs trilith-bench to fill a cluster or to put it under load."""

import json
import subprocess

from lib.cluster import program


def bench_puts(cluster, connections, seconds, *options):
    """Runs trilith-bench with puts, each sent to the leader for its key, and returns the parsed result."""
    return json.loads(
        subprocess.check_output(
            [
                program("trilith-bench"),
                "--targets",
                cluster.nodes[0].address,
                "--mode",
                "put",
                "--connections",
                str(connections),
                "--seconds",
                str(seconds),
                *options,
            ]
        )
    )


def run_bench(cluster, *arguments):
    command = [
        program("trilith-bench"),
        "--targets",
        ",".join(n.address for n in cluster.nodes),
        *map(str, arguments),
    ]
    result = json.loads(subprocess.check_output(command))
    assert result["failed"] == 0, result
    cluster.wait_flushed()
    return result


class Load:
    """A trilith-bench process that writes to the nodes until it is stopped. `rate` is in
    writes a second, and 0 means no limit."""

    def __init__(self, nodes, rows, rate=0, seconds=600, value_bytes=256, connections=32):
        self.process = subprocess.Popen(
            [
                program("trilith-bench"),
                "--targets",
                ",".join(n.address for n in nodes),
                "--keys",
                str(rows),
                "--value-bytes",
                str(value_bytes),
                "--connections",
                str(connections),
                "--seconds",
                str(seconds),
                *(["--rate", str(rate)] if rate else []),
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


def fill(leader, rows, connections=64, value_bytes=256):
    out = subprocess.check_output(
        [
            program("trilith-bench"),
            "--targets",
            leader.address,
            "--fill",
            "--keys",
            str(rows),
            "--value-bytes",
            str(value_bytes),
            "--connections",
            str(connections),
        ]
    )
    assert json.loads(out)["ok"] == rows, out
