#!/usr/bin/env python3
"""Measures watches: the delay of an event, many watchers of one key, and the cost of idle watches.

Each database runs on three nodes. One client writes to the leader, and the watches are on a
follower. etcd is used through its JSON gateway, which costs more than its gRPC port. The delays
include the time that this script needs to read the sockets.

Run it from the build directory, or with builddir set.
"""

import argparse
import base64
import http.client
import json
import resource
import select
import shutil
import socket
import statistics
import time

from compare import Etcd, Trilith
from lib.cluster import cpu_us


def encoded(key):
    return base64.b64encode(key.encode()).decode()


class TrilithWatches(Trilith):
    created, event = b'"position"', b'"op":"put"'

    def follower(self):
        node = self.cluster.followers()[0]
        return node.port, node.process.pid

    def watch_request(self, key):
        return f"GET /v1/watch?key={key} HTTP/1.1\r\nHost: localhost\r\n\r\n"

    def put_request(self, key):
        return "PUT", f"/v1/kv/{key}", "x" * 256


class EtcdWatches(Etcd):
    created, event = b'"created"', b'"events"'

    def follower(self):
        at = next(at for at, port in enumerate(self.ports) if f"127.0.0.1:{port}" != self.leader())
        return self.ports[at], self.processes[at].pid

    def watch_request(self, key):
        body = json.dumps({"create_request": {"key": encoded(key)}})
        head = f"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}"
        return f"{head}\r\n\r\n{body}"

    def put_request(self, key):
        return "POST", "/v3/kv/put", json.dumps({"key": encoded(key), "value": encoded("x" * 256)})


def open_watches(side, keys):
    port, _ = side.follower()
    watches = []
    for key in keys:
        watch = socket.create_connection(("127.0.0.1", port), 60)
        watch.sendall(side.watch_request(key).encode())
        while side.created not in (data := watch.recv(65536)):
            assert data, "the watch was refused"
        watches.append(watch)
    return watches


def measure_delay(side, watchers, writes):
    """Returns the delays in ms from each write's request and response until the last watcher has
    the event, and the CPU time per event."""
    watches = {watch.fileno(): watch for watch in open_watches(side, watchers * ["hot"])}
    writer = http.client.HTTPConnection(side.leader())
    writer.connect()
    after_request, after_response, cpu_before = [], [], cpu_us(side.pids())
    with select.epoll() as poll:
        for fd in (*watches, writer.sock.fileno()):
            poll.register(fd, select.EPOLLIN)
        for _ in range(writes):
            sent, responded, delivered, left = time.monotonic(), None, None, watchers
            writer.request(*side.put_request("hot"))
            while left > 0 or responded is None:
                ready = [fd for fd, _ in poll.poll(60)]
                assert ready, "an event is missing"
                if writer.sock.fileno() in ready:
                    responded = time.monotonic()
                    assert writer.getresponse().read()
                arrived = sum(
                    side.event in watches[fd].recv(65536) for fd in ready if fd in watches
                )
                left, delivered = left - arrived, time.monotonic() if arrived else delivered
            after_request.append(1000 * (delivered - sent))
            after_response.append(1000 * (delivered - responded))
    cpu = (cpu_us(side.pids()) - cpu_before) / writes / watchers
    for watch in (*watches.values(), writer):
        watch.close()
    return after_request, after_response, cpu


def resident_kb(pid):
    with open(f"/proc/{pid}/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("RssAnon:"))


def measure_idle(side, count, seconds):
    """Opens idle watches on a follower. Returns its CPU usage in percent of a core, and its memory
    per watch in KB."""
    _, pid = side.follower()
    before_kb = resident_kb(pid)
    watches = open_watches(side, (f"idle/{n}" for n in range(count)))
    before_us = cpu_us([pid])
    time.sleep(seconds)
    core = (cpu_us([pid]) - before_us) / seconds / 1e4
    kb = (resident_kb(pid) - before_kb) * 1.024 / count
    for watch in watches:
        watch.close()
    return core, kb


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--writes", type=int, default=1000, help="with one watcher; a tenth of that with many"
    )
    parser.add_argument("--watchers", type=int, default=1000)
    parser.add_argument("--idle", type=int, default=10000)
    parser.add_argument(
        "--seconds", type=float, default=30, help="for which the idle watches are measured"
    )
    args = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    for kind in (TrilithWatches, EtcdWatches) if shutil.which("etcd") else (TrilithWatches,):
        side, name = kind(None, []), kind.__base__.__name__
        try:
            side.start()
            core, kb = measure_idle(side, args.idle, args.seconds)
            print(
                f"{name}: {args.idle} idle watches: {core:.1f} % of a core, {kb:.1f} KB each",
                flush=True,
            )
            for watchers, writes in ((1, args.writes), (args.watchers, max(args.writes // 10, 2))):
                *delays, cpu = measure_delay(side, watchers, writes)
                request, response = (
                    f"p50 {statistics.median(d):.2f} ms, "
                    f"p99 {statistics.quantiles(d, n=100)[98]:.2f} ms"
                    for d in delays
                )
                print(
                    f"{name}: {watchers} watching one key: after the request {request}; "
                    f"after the response {response}; {cpu:.0f} us of CPU for each event",
                    flush=True,
                )
        finally:
            side.stop()


if __name__ == "__main__":
    main()
