"""Tests transactions across tablets on six real nodes with two shards."""

import itertools
import json
import os
import random
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

from lib.bench import run_bench
from lib.cluster import Cluster, program, run_trilith, wait_for
from lib.shards import wait_equal
from lib.transactions import (
    ACCOUNTS,
    BANKS,
    ITEMS,
    Renamer,
    Teller,
    Worker,
    Workers,
    account,
    check_receipts,
    increments,
    keys_on_two_nodes,
    read_rows,
    tablet_of,
    total,
    wait_without_attempts,
)

SHARDS = ["--shards", "2", "--enable-fault-injection"]
RENAMERS = 8


class Settings:
    faults = 4  # the least number of faults during the bank's transfers
    backups = 2  # the number of backups during those transfers
    seconds = 3  # the duration of each measurement of the throughput


@pytest.fixture(scope="module")
def cluster():
    with Cluster(6, SHARDS) as cluster:
        yield cluster


# ---- comparing responses with those of an unsharded cluster ----


def random_transaction(chooser):
    keys = [f"random/{number}" for number in range(12)]

    def condition():
        return {
            "key": chooser.choice(keys),
            **chooser.choice(({"exists": True}, {"version": 1}, {"value": "1"})),
        }

    def branch():
        fields = {
            "put": {"value": chooser.choice(("1", "text"))},
            "append": {"value": "1"},
            "incr": {"by": 3},
            "delete": {},
            "get": {},
        }
        return [
            {"op": (op := chooser.choice(list(fields))), "key": key, **fields[op]}
            for key in chooser.sample(keys, chooser.randrange(6))
        ]

    return json.dumps(
        {
            "if": [condition() for _ in range(chooser.randrange(3))],
            "then": branch(),
            "else": branch(),
        }
    )


def without_revisions(response):
    return response.status, json.loads(
        response.body, object_hook=lambda fields: {**fields, "revision": "revision" in fields}
    )


def test_random_transactions_get_the_same_responses_as_without_shards(cluster, new_cluster, seed):
    chooser, control = random.Random(seed), new_cluster(1)
    for number in range(300):
        body, headers = random_transaction(chooser), {"Idempotency-Key": f"random-{number}"}
        expected = without_revisions(control.nodes[0].request("POST", "/v1/txn", body))
        for _ in range(chooser.choice((1, 2))):
            response = Worker(cluster, number, seed).insist("POST", "/v1/txn", body, headers)
            assert without_revisions(response) == expected, body


def test_only_the_results_have_revisions(cluster):
    node = cluster.nodes[0]
    written = node.request(
        "POST", "/v1/txn", increments(*((f"revision/{number}", 1) for number in range(8)))
    ).json()
    assert written["revision"] == 0, written
    for result in written["results"]:
        assert result["revision"] in (node.get(result["key"]).revision, None), result


# ---- transactions that contend for the same keys ----


class Contender(Worker):
    def __init__(self, cluster, number, seed, accounts):
        super().__init__(cluster, number, seed)
        self.accounts, self.balances = accounts, Counter()

    def step(self):
        headers = {
            "Idempotency-Key": f"contender-{self.number}",
            "Trilith-Sequence": str(self.operations + 1),
        }
        if self.number == 0:
            changes = {self.accounts[0]: 1}
            response = self.insist("POST", f"/v1/kv/{self.accounts[0]}?op=incr", None, headers)
        else:
            changes = dict(zip(self.random.sample(self.accounts, 2), (1, -1)))
            response = self.insist("POST", "/v1/txn", increments(*changes.items()), headers)
        assert response.status == 200
        self.balances.update(changes)
        return True


@pytest.mark.tier(3)
def test_all_contending_clients_make_progress(cluster, seed):
    """64 clients transfer among 4 accounts, and a plain writer increments one of them."""
    node = cluster.nodes[0]
    accounts = [f"hot/{name}" for name in "abcd"]
    assert len({tablet_of(node, key) for key in accounts}) == 4
    clients = [Contender(cluster, number, seed, accounts) for number in range(65)]
    with Workers(clients) as workers:
        workers.wait_progress(5)
    for key in accounts:
        assert int(node.get(key).body) == sum(client.balances[key] for client in clients)
    counts = sorted(client.operations for client in clients[1:])
    print(
        f"transactions: contention: {counts[0]} to {counts[-1]} transfers of each client, "
        f"{clients[0].operations} plain writes; "
        f"{sum(client.failures for client in clients)} failed requests"
    )

    line = b"Transactions across tablets: "
    wait_for(lambda: line in run_trilith(cluster.nodes, "status").stdout, 10, "a line of status")
    assert sum(each.metrics()["trilith_lock_waits_total"] for each in cluster.nodes) > 0


@pytest.mark.tier(3)
@pytest.mark.parametrize("mode", ["transfer", "tagged-transfer"])
def test_the_benchmark_makes_transfers(cluster, mode):
    command = [program("trilith-bench"), "-t", cluster.nodes[0].address, "-m", mode]
    assert subprocess.run([*command, "-c", "1", "-s", "1", "-k", "9"]).returncode == 0


# ---- a transaction whose coordinating Raft group has no quorum ----


@pytest.mark.tier(3)
def test_a_home_without_a_quorum_keeps_only_its_keys_locked(cluster):
    cluster.wait_preferred_leaders()
    (key, participant), (home_key, home) = keys_on_two_nodes(cluster)
    shards = participant.request("GET", "/v1/cluster").json()["shards"]
    home_nodes = [
        n
        for shard in shards
        if home.address in shard["members"]
        for n in cluster.nodes
        if n.address in shard["members"]
    ]
    tablet = tablet_of(participant, key)
    body, headers = increments((key, 1), (home_key, 1)), {"Idempotency-Key": "locked"}

    # Slow down the disks of the nodes that decide the transaction's outcome, so that they can be
    # killed before the decision commits.
    for node in home_nodes:
        assert node.request("POST", "/v1/faults/slow-disk", '{"ms":5000}').status == 200
    with ThreadPoolExecutor() as pool:
        pending = pool.submit(participant.request_once, "POST", "/v1/txn", body, headers, 60)
        wait_for(lambda: total([participant], "intents") == 1, 10, "the intent")
        for node in home_nodes:
            node.kill()
        requests = [
            pool.submit(participant.request_once, method, f"/v1/kv/{key}", None, None, 60)
            for method in ("GET", "DELETE")
        ]
        for request in requests:
            error = request.result().json()["error"]
            assert (error["code"], error["outcome"]) == ("locked", "not_executed")
            assert error["tablet"] == tablet
        assert pending.result().status in (503, 504)

    assert participant.put(f"{{{key}}}other", "1").status == 201
    assert participant.request("GET", f"/v1/kv/{key}?consistency=local").status == 404
    assert participant.request_once("POST", "/v1/checkpoints", None, None, 60).status == 503
    assert participant.metrics()["trilith_intent_age_seconds"] > 1
    status = run_trilith([participant], "status", text=True).stdout
    assert f"The oldest intent has locked keys of tablet {tablet} " in status

    for node in home_nodes:
        node.start()
    cluster.wait_ready()
    wait_without_attempts(cluster)
    assert participant.get(key).status == participant.get(home_key).status
    assert Worker(cluster, 0, 0).insist("POST", "/v1/txn", body, headers).status == 200
    assert participant.get(key).body == participant.get(home_key).body == b"1"


# ---- bank transfers during failures ----


class Auditor(Worker):
    def step(self):
        bank = self.random.randrange(BANKS)
        body = json.dumps(
            {"then": [{"op": "get", "key": account(bank, number)} for number in range(ACCOUNTS)]}
        )
        response = self.request("POST", "/v1/txn", body, {})
        if response.status == 200:
            balances = [int(result.get("value", 0)) for result in response.json()["results"]]
            assert sum(balances) == 0, response.body
        time.sleep(0.3)
        return response.status == 200


class Scanner(Worker):
    def step(self):
        position = self.insist("POST", "/v1/checkpoints").json()["position"]
        rows, after = {}, ""
        while after is not None:
            query = f"prefix=bank/&end=bank/receipt&limit=400&at={position}&after={quote(after)}"
            response = self.insist("GET", f"/v1/kv?{query}")
            # A replica that was recently moved or restarted may lack the history for a scan at a
            # past position, and responds with 410.
            if response.status == 410:
                return False
            rows.update((item["key"], int(item["value"])) for item in response.json()["items"])
            after = response.json()["next"]
        check_moment(rows)
        time.sleep(0.3)
        return True


def check_moment(rows):
    sums = [
        sum(rows.get(account(bank, number), 0) for number in range(ACCOUNTS))
        for bank in range(BANKS)
    ]
    assert sums == [0] * BANKS
    items = {key.split("/")[2] for key in rows if key.startswith("bank/item/")}
    assert len(items) == RENAMERS * ITEMS, f"{RENAMERS * ITEMS - len(items)} items are missing"


def restored_rows(path):
    with Cluster(1, ["--await-restore"], start=False) as restored:
        node = restored.nodes[0].start()
        wait_for(
            lambda: b"restor" in run_trilith([node], "status").stdout,
            30,
            "a node that waits for a restore",
            node,
        )
        done = run_trilith([node], "restore", path)
        assert done.returncode == 0, done.stderr
        return read_rows(node)


class Saver(Worker):
    def __init__(self, cluster, seed, count):
        super().__init__(cluster, 0, seed)
        self.count, self.paths = count, []

    def step(self):
        if len(self.paths) == self.count:
            self.stop_now.wait(0.1)
            return True
        path = os.path.join(self.cluster.dir, f"{len(self.paths)}.backup")
        if run_trilith(self.cluster.nodes, "backup", path, timeout=600).returncode != 0:
            return False
        self.paths.append(path)
        self.stop_now.wait(1)
        return True


def kill(cluster, victim):
    victim.kill()
    yield
    victim.start()


def pause(cluster, victim):
    victim.pause()
    yield
    victim.resume()


def cut_off(cluster, victim):
    for action in ("fail-link", "fix-link"):
        for other in cluster.nodes:
            if other is not victim:
                body = json.dumps({"to": other.address})
                assert victim.request("POST", f"/v1/faults/{action}", body).status == 200
        if action == "fail-link":
            yield


def reshard(cluster, victim):
    count = 5 - len(victim.request("GET", "/v1/cluster").json()["shards"])
    worker, body = Worker(cluster, 0, 0), json.dumps({"shard-count": count})

    def is_accepted():
        response = worker.insist("PUT", "/key-value-store-shard/reshard", body)
        assert response.status == 200 or b"Not enough nodes" in response.body, response
        return response.status == 200

    # Three shards need all six nodes, and a node that was cut off is ready before all others have
    # heard from it.
    wait_for(is_accepted, 30, "all nodes to count as up")
    yield


@pytest.mark.tier(3)
def test_a_bank_keeps_its_sums_under_faults(cluster, settings, seed):
    """Clients transfer among 1,000 accounts, and others rename items, while nodes are killed,
    paused and cut off, and the cluster is resharded. The sums are constant in read-only
    transactions, in scans at checkpoints and in restored backups. Each acknowledged transfer is
    executed once, and none that was refused."""
    node, chooser = cluster.nodes[0], random.Random(seed)
    tellers = [Teller(cluster, number, seed) for number in range(8)]
    renamers = [Renamer(cluster, number, seed) for number in range(RENAMERS)]
    for renamer in renamers:
        renamer.create_items()
    auditor, scanner = Auditor(cluster, 0, seed), Scanner(cluster, 0, seed)
    saver = Saver(cluster, seed, settings.backups)

    faults, faults_count = itertools.cycle((kill, pause, cut_off, reshard)), 0
    with Workers([*tellers, *renamers, auditor, scanner, saver]) as workers:
        while faults_count < settings.faults or len(saver.paths) < settings.backups:
            for _ in next(faults)(cluster, chooser.choice(cluster.nodes)):
                Workers(tellers).wait_progress(10)
            faults_count += 1
            cluster.wait_ready()
            workers.wait_progress(1)

    wait_without_attempts(cluster)
    wait_equal(cluster)
    rows = read_rows(node)
    check_moment(rows)
    check_receipts(rows, tellers, True)
    for path in saver.paths:
        rows = restored_rows(path)
        check_moment(rows)
        check_receipts(rows, tellers, False)

    outcomes = Counter(
        tuple(sorted(possible)) for teller in tellers for _, possible in teller.transfers.values()
    )
    print(
        f"transactions: bank: {faults_count} faults; {outcomes[1,]} transfers acknowledged, "
        f"{outcomes[0,]} refused and {outcomes[0, 1]} unknown; {auditor.operations} read-only "
        f"transactions, {scanner.operations} scans, {len(saver.paths)} backups"
    )


# ---- measuring throughput ----


@pytest.mark.tier(4)
def test_throughput_of_transfers_and_checkpoints(new_cluster, settings):
    cluster, seconds = new_cluster(6, SHARDS), settings.seconds
    cluster.wait_preferred_leaders()
    print("| clients | mode | requests/s | median | 99th percentile |\n|---|---|---|---|---|")
    for clients, mode in itertools.product((1, 64, 512), ("tagged-transfer", "transfer")):
        r = run_bench(cluster, "--mode", mode, "--connections", clients, "--seconds", seconds)
        print(
            f"| {clients} | {mode} | {r['ops_per_s']:.0f} | {r['p50_us'] / 1000:.1f} ms "
            f"| {r['p99_us'] / 1000:.1f} ms |"
        )

    def sums():
        metrics = [node.metrics() for node in cluster.nodes]
        return [
            sum(each[f"trilith_checkpoints_{name}"] for each in metrics)
            for name in ("seconds_total", 'total{outcome="ok"}')
        ]

    for mode in ("put", "transfer"):
        before = sums()
        with ThreadPoolExecutor() as pool:
            load = pool.submit(
                run_bench, cluster, "--mode", mode, "--connections", 16, "--seconds", seconds
            )
            end = time.monotonic() + seconds
            while time.monotonic() < end:
                assert cluster.nodes[0].request("POST", "/v1/checkpoints").status == 201
            load.result()
        held, count = (after - first for after, first in zip(sums(), before))
        print(
            f"{count:.0f} checkpoints beside 16 clients in the mode {mode}: "
            f"{1000 * held / count:.1f} ms each"
        )
