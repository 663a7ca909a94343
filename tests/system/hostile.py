#!/usr/bin/env python3
"""Runs a series of attacks on three nodes, and measures their effect on other clients.

hostile.py [--seconds N] [--only ATTACK[,ATTACK...]] [--seed S]

uploads     bodies of 1 MiB whose last byte never comes
answers     a hundred requests for 1 MB each on every connection, and nothing is read
escapes     pages, transactions and values in JSON that are six times as large as the stored value, and nothing is read
gone        thousands of requests on a connection that is reset at once
heads       more connections than a node accepts, each with a request whose head does not end
ambiguous   requests that two parsers may read differently, and media types that are headers
bodies      endless bodies for resources that take none

Each attack lasts for --seconds, and until the other clients have their responses. No node exits, nothing that was
acknowledged is lost, and a node's anonymous memory grows by no more than --client-memory and what malloc() keeps. How
long others wait is compared with a control run, in which the same attack goes on against another cluster: the attackers
take CPU time from everything on this machine. Only `make check-timing` enforces that limit. The attack `escapes` is
repeated against a cluster with shards, where pages are merged and rows are fetched from other nodes.
"""

import argparse
import itertools
import multiprocessing
import resource
import selectors
import socket
import struct
import sys
import threading
import time

from lib.cluster import Cluster, wait_for
from lib.load import Caller
from limits import at_most
from linear import Load

MIB = 1 << 20
CLIENT_MEMORY = 32 * MIB         # of each node: the attacks are several times as large
MALLOC_KEEPS = 64 * MIB          # freed memory below the trim threshold, and the load's own rows and log
PEER_QUEUES = 3 * 32 * MIB       # fetched rows that wait to be sent to the three other nodes of a cluster with shards
FILES = 640                      # descriptors of a node: 384 connections of clients
SERVED = 50                      # requests of others that are answered during each attack
P99_TIMES_MAX = 5                # of others, against the control run, on a quiet machine
ESTABLISHED = 1


# ---- the attackers, in a process of their own ----

def connect(port):
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    s.settimeout(2)
    s.connect(("127.0.0.1", port))
    return s


def is_open(s):
    return s.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == ESTABLISHED


def crowd(stop, ports, count, *texts):
    """Connections that send one of the texts, and then nothing; what the server closes is opened again."""
    selector, members, turns = selectors.DefaultSelector(), {}, itertools.cycle(texts)

    def join(port):
        try:
            s = connect(port)
        except OSError:          # the queue of the listener is full
            return
        s.setblocking(False)
        members[s] = [port, memoryview(next(turns))]
        selector.register(s, selectors.EVENT_WRITE)

    def leave(s):
        if members[s][1]:
            selector.unregister(s)
        del members[s]
        s.close()

    while not stop.is_set():
        for s in [s for s in members if not is_open(s)]:
            leave(s)
        for i in range(min(count - len(members), 100)):
            join(ports[i % len(ports)])
        end = time.monotonic() + 0.1
        while time.monotonic() < end:
            for key, _ in selector.select(0.02):
                member = members[key.fileobj]
                try:
                    member[1] = member[1][key.fileobj.send(member[1][:65536]):]
                except BlockingIOError:
                    continue
                except OSError:
                    leave(key.fileobj)
                    continue
                if not member[1]:
                    selector.unregister(key.fileobj)


def uploads(stop, ports):
    crowd(stop, ports, 600, f"PUT /v1/kv/stalled HTTP/1.1\r\nHost: t\r\nContent-Length: {MIB}\r\n\r\n".encode()
          + bytes(MIB - 1))


def answers(stop, ports):
    crowd(stop, ports, 600, b"GET /v1/kv/large HTTP/1.1\r\nHost: t\r\n\r\n" * 100)


def escapes(stop, ports):
    """There are five texts, so that each one reaches every node of a cluster of three or four."""
    txn = '{"then":[{"op":"get","key":"control"}]}'
    texts = [f"GET {path} HTTP/1.1\r\nHost: t\r\n\r\n" for path in
             ("/v1/kv?prefix=control", "/v1/kv?prefix=control&limit=1", "/kvs?key=control", "/key-value-store/control")]
    texts.append(f"POST /v1/txn HTTP/1.1\r\nHost: t\r\nContent-Length: {len(txn)}\r\n\r\n{txn}")
    crowd(stop, ports, 600, *(text.encode() for text in texts))


def heads(stop, ports):
    crowd(stop, ports, 3 * FILES, b"GET /livez HTTP/1.1\r\nHost: t\r\nX-More: ")


def bodies(stop, ports):
    crowd(stop, ports, 60, b"POST /v1/cluster/members HTTP/1.1\r\nHost: t\r\nTransfer-Encoding: chunked\r\n\r\n"
          + b"100000\r\n" + bytes(MIB) + b"\r\n")


def gone(stop, ports):
    text = b"GET /v1/kv/large HTTP/1.1\r\nHost: t\r\n\r\n" * 2000
    for i in range(1 << 30):
        if stop.is_set():
            return
        with connect(ports[i % len(ports)]) as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            try:
                s.sendall(text)
            except OSError:
                pass


PUT = "PUT /v1/kv/smuggled HTTP/1.1\r\n"
AMBIGUOUS = (
    (400, PUT + "Host: t\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\n1"),
    (400, PUT + "Host: t\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n1\r\n0\r\n\r\n"),
    (400, PUT + "Content-Length: 1\r\n\r\n1"),
    (400, PUT + "Host: t\r\nHost: u\r\nContent-Length: 1\r\n\r\n1"),
    (400, PUT + "Host: t\r\nX: a\r\n b\r\nContent-Length: 1\r\n\r\n1"),
    (400, PUT + "Host: t\r\nTransfer-Encoding: chunked\r\n\r\n0x5\r\nhello\r\n0\r\n\r\n"),
    (400, PUT + "Host: t\nContent-Length: 1\r\n\r\n1"),
    (415, PUT + "Host: t\r\nConnection: close\r\nContent-Type: text/\xe9\r\nContent-Length: 1\r\n\r\n1"),
)


def ambiguous(stop, ports):
    for i in range(1 << 30):
        if stop.is_set():
            return
        status, text = AMBIGUOUS[i % len(AMBIGUOUS)]
        with connect(ports[i % len(ports)]) as s:
            s.settimeout(30)
            s.sendall(text.encode("latin-1"))
            answer = b""
            while part := s.recv(4096):
                answer += part
        assert answer.startswith(f"HTTP/1.1 {status} ".encode()), (text, answer)
        assert b"smuggled" not in answer, (text, answer)


ATTACKS = (uploads, answers, escapes, gone, heads, ambiguous, bodies)


# ---- the others ----

class Neighbour(Caller):
    """Puts and gets small values, one after the other, and notes how long each takes."""

    def __init__(self, cluster, number, seed):
        super().__init__(cluster, 200 + number, seed)
        self.times = []

    def run(self):
        while not self.stop_now.is_set():
            method = "PUT" if self.random.random() < 0.5 else "GET"
            began = time.monotonic()
            answer = self.request(method, f"/v1/kv/neighbour{self.number}", "v" if method == "PUT" else None, {})
            if answer.status in (200, 201, 404):
                self.times.append(time.monotonic() - began)


class Memory(threading.Thread):
    """The largest anonymous memory of each node."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.nodes, self.stop_now = cluster.nodes, threading.Event()
        self.before = self.largest = [node.rss_anon() for node in self.nodes]

    def run(self):
        while not self.stop_now.wait(0.05):
            self.largest = [max(m, node.rss_anon()) for m, node in zip(self.largest, self.nodes)]

    def growth(self):
        self.stop_now.set()
        self.join()
        return max(after - before for before, after in zip(self.before, self.largest))


def measure(cluster, seconds, seed):
    """The 99th percentile of what others wait, of at least SERVED answers."""
    neighbours = [Neighbour(cluster, i, seed) for i in range(4)]
    for neighbour in neighbours:
        neighbour.start()
    try:
        time.sleep(seconds)
        wait_for(lambda: sum(len(n.times) for n in neighbours) >= SERVED, 30, "other clients to be served")
    finally:
        for neighbour in neighbours:
            neighbour.stop_now.set()
    for neighbour in neighbours:
        neighbour.join(30)
    times = sorted(t for n in neighbours for t in n.times)
    return len(times), times[len(times) * 99 // 100]


def measure_beside(function, attacked, cluster, args):
    """measure(), while the nodes of a cluster, this one or another, are attacked."""
    stop = multiprocessing.Event()
    ports = [node.port for node in attacked.nodes]
    attacker = multiprocessing.Process(target=function, args=(stop, ports), daemon=True)
    attacker.start()
    try:
        measured = measure(cluster, args.seconds, args.seed)
        cluster.wait_ready(timeout=20)      # new clients are served, not only those that had their connections before
        assert attacker.exitcode is None, f"{function.__name__}: the attacker ended with {attacker.exitcode}"
        return measured
    finally:
        stop.set()
        attacker.join(10)
        attacker.kill()


def attack(function, cluster, other, args):
    name = function.__name__
    _, control = measure_beside(function, other, cluster, args)
    memory = Memory(cluster)
    memory.start()
    count, p99 = measure_beside(function, cluster, cluster, args)
    growth = memory.growth()
    ended = [node.address for node in cluster.nodes if not node.running]
    given_up = sum(node.metrics()["trilith_http_connections_aborted_total"] for node in cluster.nodes)
    print(f"hostile: {name}: {count} answers to others, p99 {1000 * p99:.1f} ms, control {1000 * control:.1f} ms; memory "
          f"grew by {growth / MIB:.0f} MiB; {given_up:.0f} connections given up so far", flush=True)
    assert not ended, f"{name}: {ended} ended"
    assert growth <= CLIENT_MEMORY + MALLOC_KEEPS, f"{name}: memory grew by {growth / MIB:.0f} MiB"
    at_most(f"{name}: p99 of other clients, against the control run", p99 / control, P99_TIMES_MAX)


def form(count=3, options=()):
    """A cluster whose nodes have few descriptors and little memory for clients."""
    cluster = Cluster(count, ["--client-memory", str(CLIENT_MEMORY), *options], start=False)
    for node in cluster.nodes:
        node.wrapper = ["prlimit", f"--nofile={FILES}:{FILES}"]
    return cluster


def begin(cluster):
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    assert cluster.nodes[0].put("large", b"v" * 1000 * 1000).status == 201
    assert cluster.nodes[0].put("control", b"\1" * MIB).status == 201


def unread_responses_stay_within_client_memory_with_shards(args):
    with form(4, ["--shards", "2"]) as cluster:
        begin(cluster)
        memory = Memory(cluster)
        memory.start()
        measure_beside(escapes, cluster, cluster, args)
        growth = memory.growth()
        print(f"hostile: escapes, with shards: memory grew by {growth / MIB:.0f} MiB", flush=True)
        assert growth <= CLIENT_MEMORY + MALLOC_KEEPS + PEER_QUEUES, "escapes, with shards: memory grew too much"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--only", type=lambda text: text.split(","))
    parser.add_argument("--seed", type=int, default=int(time.time()))
    args = parser.parse_args()
    print(f"hostile: seed {args.seed}", flush=True)
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with form() as cluster:
        begin(cluster)
        with form() as other, Load(cluster, clients=2, sharers=2, seed=args.seed) as load:
            begin(other)
            for function in ATTACKS:
                if args.only is None or function.__name__ in args.only:
                    attack(function, cluster, other, args)
            load.stop()
            cluster.wait_ready()
            load.check()
        assert cluster.leader().get("smuggled").status == 404, "an ambiguous request was executed"
        cluster.wait_equal()
        print(f"hostile: {load.acked} writes acknowledged, none lost; {load.judged()}")
    if args.only is None or "escapes" in args.only:
        unread_responses_stay_within_client_memory_with_shards(args)


if __name__ == "__main__":
    sys.exit(main())
