#!/usr/bin/python3
"""Offers each client library twice the puts that it can complete, and fails if the library then
completes less than 0.8 of its limit.

    builddir=build bench/client_overload.py

Each library has 64 puts in progress, and the node's log flushes are delayed, so the limit does not
depend on the CPU. The library runs in a child process, which begins a put for each line of its
input, and prints the outcome of each put.
"""

import argparse
import asyncio
import collections
import ctypes
import os
import pathlib
import sys
import tempfile
import threading
import time

BENCH = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(BENCH.parent / "clients/python"), str(BENCH.parent / "tests/system")]

from lib import npm
from lib.client_programs import Program, client_environment
from lib.cluster import Cluster, program
from lib.shim import start_with_shims

LIBRARIES = ("c", "python", "javascript")
CONCURRENCY = 64
RATIO_MIN = 0.8


def report(outcome):
    os.write(sys.stdout.fileno(), f"{outcome}\n".encode())


def serve_c(timeout):
    """Puts through libtrilith, which has no queue: each thread has a client, and reads the next
    line when it is idle."""
    library, reading = ctypes.CDLL(program("libtrilith.so.2")), threading.Lock()
    library.trilith_client_create.restype = ctypes.c_void_p
    endpoints, size = os.environb[b"TRILITH_ENDPOINTS"], ctypes.c_size_t

    def work(client):
        response = ctypes.create_string_buffer(16384)  # larger than struct trilith_response
        while True:
            with reading:
                key = sys.stdin.buffer.readline().strip()
            if not key:
                return
            status = library.trilith_put(client, key, size(len(key)), b"v", size(1), None, response)
            library.trilith_response_clear(response)
            report({0: "ok", 6: "unknown"}.get(status, "not_executed"))

    for _ in range(CONCURRENCY):
        client = ctypes.c_void_p(library.trilith_client_create(endpoints, int(timeout * 1000)))
        threading.Thread(target=work, args=(client,)).start()


async def serve_python(timeout):
    import trilith

    async def put(key):
        try:
            await db.put(key, "v")
            report("ok")
        except trilith.TrilithError as error:
            report(error.outcome)

    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(lines), sys.stdin
    )
    async with trilith.aio.connect(timeout=timeout) as db, asyncio.TaskGroup() as puts:
        async for line in lines:
            puts.create_task(put(line.strip()))


def offer(child, seconds, rate=None):
    """Asks for puts at the rate, or else keeps all of the library's connections busy. Returns the
    rate of each outcome."""
    began, sent_count, ended_count = time.monotonic(), len(child.sent), len(child.lines)
    while (elapsed := time.monotonic() - began) < seconds:
        goal = sent_count + elapsed * rate if rate else len(child.lines) + 2 * CONCURRENCY
        while len(child.sent) < goal:
            child.send(str(len(child.sent) % 1000))
        time.sleep(0.005)
    counts = collections.Counter(child.lines[ended_count:])
    return {outcome: counts[outcome] / elapsed for outcome in ("ok", "not_executed", "unknown")}


def measure(command, options):
    """Returns the limit of a library, and the rates of the outcomes under twice that load."""
    with Cluster(1, ["--allow-any-fs"], start=False) as cluster:
        start_with_shims(cluster)
        cluster.nodes[0].shim.set("delay_us", options.flush_ms * 1000)
        child = Program(command, client_environment(cluster))
        try:
            while not child.lines and child.process.poll() is None:
                offer(child, 1)
            limit = offer(child, options.seconds)["ok"]
            # Under twice the load, a queue needs two timeouts to become one timeout long.
            offer(child, 2.5 * options.timeout, 2 * limit)
            return limit, offer(child, options.seconds, 2 * limit)
        finally:
            child.kill()


def command_of(library, project, timeout):
    if library != "javascript":
        return [sys.executable, __file__, "--serve", library, "--timeout", str(timeout)]
    npm.install_library(project)
    npm.copy_files(BENCH, project, "client_overload.mjs")
    return ["node", project / "client_overload.mjs", str(timeout)]


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--only", choices=LIBRARIES, help="the only library to measure")
    parser.add_argument("--timeout", type=float, default=10, help="the timeout of a put in seconds")
    parser.add_argument("--flush-ms", type=int, default=200, help="the delay of a log flush")
    parser.add_argument("--seconds", type=float, default=10, help="the length of a measurement")
    parser.add_argument("--serve", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve == "c":
        return serve_c(options.timeout)
    if options.serve == "python":
        return asyncio.run(serve_python(options.timeout))

    print("puts a second      limit  completed    refused    unknown      ratio", flush=True)
    failed = []
    for library in [options.only] if options.only else LIBRARIES:
        with tempfile.TemporaryDirectory() as project:
            command = command_of(library, pathlib.Path(project), options.timeout)
            limit, rates = measure(command, options)
        ratio = rates["ok"] / limit if limit else 0
        figures = "".join(f"{rate:11.0f}" for rate in (limit, *rates.values()))
        print(f"{library:13}{figures}{ratio:11.2f}", flush=True)
        if ratio < RATIO_MIN:
            failed.append(library)
    if failed:
        sys.exit(f"the ratio is below {RATIO_MIN} for {', '.join(failed)}")


if __name__ == "__main__":
    main()
