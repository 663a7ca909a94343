"""Tests that transactions, scans and backups make progress under sustained contention, on six secured nodes with two shards.

contention.py [--seconds N] [PART...]

busy_key     Each client increments three keys, of which one is shared, with flushes of 5 ms. The shared key is in the lowest, the
             middle and the highest tablet in turn. 128 clients all make progress, at nearly the rate of 16.
tenant       One token has 400 connections with plain puts, with transactions on a busy key, or with scans.
slow_disks   Backups succeed beside transfers, with flushes of 100 ms.

In the first two parts, all scans and transactions of another token must succeed at their first attempt.
"""

import argparse
import contextlib
import os
import statistics
import threading
import time

from lib.cluster import Cluster, run_trilith
from lib.limits import at_least, at_most
from lib.secured import add_token, bearer
from lib.transactions import Transferrer, Worker, Workers, increments


class Repeater(Worker):
    """A client that sends the same request again and again, and counts its successes."""

    def __init__(self, cluster, number, *request):
        super().__init__(cluster, number, 1)
        self.repeated = request
        self.may_begin = threading.Event()

    def fail(self):
        """Pauses as a library would, and keeps the connection, because handshakes would dominate the load."""
        self.failures += 1
        time.sleep(0.2)

    def step(self):
        self.may_begin.wait()
        response = self.request(*self.repeated, self.cluster.tokens["busy"])
        if response.status is None:
            self.hang_up()
        return response.status in (200, 201)


class Bystander(Worker):
    """A client of another token that uses the same tablets, and accepts no failure."""

    def __init__(self, cluster):
        super().__init__(cluster, 0, 2)
        self.scans_ms = []

    def step(self):
        time.sleep(0.1)
        token = self.cluster.tokens["other"]
        response = self.request(
            "POST",
            "/v1/txn",
            increments(*((f"other/{tag}", 1) for tag in self.cluster.tags)),
            token,
        )
        assert response.status == 200, response
        began = time.monotonic()
        response = self.request("GET", "/v1/kv?prefix=other/", None, token)
        self.scans_ms.append(1000 * (time.monotonic() - began))
        assert response.status == 200, response
        assert (
            len(response.json()["items"]) == 3
            and len({item["value"] for item in response.json()["items"]}) == 1
        ), response
        return True


def find_tags(node):
    """Returns tags of a low, a middle and a high tablet."""
    assert (
        node.request(
            "POST", "/v1/txn", increments(*((f"tag/{{{number}}}", 1) for number in range(128)))
        ).status
        == 200
    )
    return [
        node.request("GET", f"/v1/kv?prefix=tag/&group={tablet}")
        .json()["items"][0]["key"]
        .removeprefix("tag/")
        for tablet in (2, 13, 23)
    ]


@contextlib.contextmanager
def flushes_of(cluster, ms):
    def delay(value):
        for node in cluster.nodes:
            assert node.request("POST", "/v1/faults/slow-disk", f'{{"ms":{value}}}').status == 200

    delay(ms)
    yield
    delay(0)


def contenders(cluster, count, shared):
    def body(number):
        return increments(
            *((f"busy/{tag}{'' if tag == shared else number}", 1) for tag in cluster.tags)
        )

    return [Repeater(cluster, number, "POST", "/v1/txn", body(number)) for number in range(count)]


def measure(cluster, name, clients, seconds, is_fair=True):
    """Runs the clients beside a bystander. Returns their rate, and the median time of the bystander's scans."""
    for node in cluster.nodes:  # From now on the clients' token is not alone.
        assert (
            node.request("GET", "/v1/kv?prefix=other/", None, cluster.tokens["other"]).status == 200
        )
    bystander, started = Bystander(cluster), time.monotonic()
    with Workers(clients) as workers, Workers([bystander]) as watching:
        watching.wait_progress(1)  # The bystander connects before the burst of handshakes.
        for client in clients:  # Threads start slowly beside hundreds of busy threads.
            client.may_begin.set()
        if is_fair:
            workers.wait_progress(1)
            at_most(
                f"contention: {name}: time until all have succeeded",
                time.monotonic() - started,
                30,
                " s",
            )
        began, before = time.monotonic(), sum(client.operations for client in clients)
        watching.wait_progress(5)
        time.sleep(seconds)
        rate = (sum(client.operations for client in clients) - before) / (time.monotonic() - began)
    scan_ms = statistics.median(bystander.scans_ms)
    print(
        f"contention: {name}: {rate:.1f} a second, {sum(client.failures for client in clients)} failed; "
        f"{len(bystander.scans_ms)} scans of another prefix, median {scan_ms:.1f} ms",
        flush=True,
    )
    return rate, scan_ms


def busy_key(cluster, args):
    with flushes_of(cluster, 5):
        for place, shared in zip(("lowest", "middle", "highest"), cluster.tags):
            few, many = (
                measure(
                    cluster,
                    f"{count} clients, {place} tablet",
                    contenders(cluster, count, shared),
                    args.seconds,
                )[0]
                for count in (16, 128)
            )
            at_least(f"contention: rate of 128 clients against 16, {place} tablet", many / few, 0.7)


def tenant(cluster, args):
    puts = [
        Repeater(cluster, number, "PUT", f"/v1/kv/busy/plain/{number}", "1")
        for number in range(400)
    ]
    scans = [
        Repeater(cluster, number, "GET", "/v1/kv?prefix=busy/&limit=1", None)
        for number in range(400)
    ]
    with flushes_of(cluster, 5):
        _, plain_ms = measure(cluster, "400 connections with puts", puts, args.seconds, False)
        _, busy_ms = measure(
            cluster,
            "400 connections with transactions",
            contenders(cluster, 400, cluster.tags[1]),
            args.seconds,
            False,
        )
        measure(cluster, "400 connections with scans", scans, args.seconds, False)
    at_most("contention: a scan beside transactions against beside puts", busy_ms / plain_ms, 3)


def slow_disks(cluster, _):
    with flushes_of(cluster, 100), Workers(
        [Transferrer(cluster, number, 1) for number in range(16)]
    ) as workers:
        workers.wait_progress(1)
        # The second backup waits for the pause after the first checkpoint, which is longer than its timeout.
        for name, timeout in (("first", "60s"), ("second", "10s")):
            began = time.monotonic()
            done = run_trilith(
                cluster.nodes,
                "--timeout",
                timeout,
                "backup",
                os.path.join(cluster.dir, f"{name}.backup"),
                timeout=300,
            )
            assert done.returncode == 0, done
            print(
                f"contention: the {name} backup has taken {time.monotonic() - began:.1f} s",
                flush=True,
            )


def main():
    parts = {part.__name__: part for part in (busy_key, tenant, slow_disks)}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=int, default=8)
    parser.add_argument("parts", nargs="*", default=list(parts))
    args = parser.parse_args()
    with Cluster(6, ["--shards", "2", "--enable-fault-injection"], secured=True) as cluster:
        os.environ["TRILITH_SECRET_FILE"] = cluster.keys.secret_file
        cluster.wait_preferred_leaders()
        node = cluster.nodes[0]
        cluster.tags = find_tags(node)
        cluster.tokens = {
            name: bearer(add_token(node, name, read=[f"{name}/"], write=[f"{name}/"]))
            for name in ("busy", "other")
        }
        for name in args.parts:
            parts[name](cluster, args)


if __name__ == "__main__":
    main()
