"""Clients that run transactions across tablets, and checks of their results."""

import itertools
import json
import time
from collections import Counter

from lib.cluster import wait_for
from lib.load import NOT_SENT, Caller

# Accounts are grouped into banks, each small enough that one transaction can read all its accounts.
BANKS, ACCOUNTS = 8, 125
ITEMS = 10  # the number of items of each Renamer


def tablet_of(node, key):
    """Returns the tablet that stores the key, which is found by temporarily writing the key."""
    assert node.put(key, "").status == 201
    tablet = next(
        group
        for group in range(1, 25)
        if node.request("GET", f"/v1/kv?group={group}&prefix={key}").json()["items"]
    )
    assert node.request("DELETE", f"/v1/kv/{key}").status in (200, 204)
    return tablet


def keys_on_two_nodes(cluster):
    """Returns two (key, leader) pairs in different shards for a distributed transaction: one in a
    participating Raft group, and one in the group that decides the outcome."""
    node = cluster.nodes[0]
    tablets = {
        each["tablet"]: each for each in node.request("GET", "/v1/tablets").json()["tablets"]
    }
    found = {}
    for key in (f"pair/{number}/" for number in itertools.count()):
        tablet = tablet_of(node, key)
        found[tablets[tablet]["shard"]] = tablet, key
        if len(found) == 2:
            return [
                (key, next(n for n in cluster.nodes if n.address == tablets[tablet]["leader"]))
                for tablet, key in sorted(found.values())
            ]


def total(nodes, name):
    return sum(
        group[name]
        for node in nodes
        for group in node.request("GET", "/v1/status").json()["groups"]
    )


def wait_without_attempts(cluster):
    wait_for(
        lambda: total(cluster.nodes, "intents") + total(cluster.nodes, "commit_records") == 0,
        30,
        "the end of all intents and commit records",
    )


def increments(*pairs):
    return json.dumps({"then": [{"op": "incr", "key": key, "by": by} for key, by in pairs]})


class Worker(Caller):
    """A client that repeats step() until it is stopped or an assertion fails."""

    error = None

    def run(self):
        try:
            while not self.stop_now.is_set():
                self.operations += bool(self.step())
        except Exception as error:
            self.error = error

    def insist(self, method, path, body=None, headers=None):
        """Retries an idempotent request until its outcome is known, and returns the response."""
        while True:
            response = self.request(method, path, body, headers or {})
            if response.status not in (None, 429, 503, 504):
                return response


class Workers:
    def __init__(self, workers):
        self.workers = workers

    def __enter__(self):
        for worker in self.workers:
            worker.start()
        return self

    def check(self):
        for worker in self.workers:
            if worker.error is not None:
                raise worker.error

    def wait_progress(self, count):
        wanted = [worker.operations + count for worker in self.workers]
        wait_for(
            lambda: self.check() or all(w.operations >= n for w, n in zip(self.workers, wanted)),
            60,
            "every client's progress",
        )

    def __exit__(self, kind, *_):
        for worker in self.workers:
            worker.stop_now.set()
        if kind is not None:
            return
        for worker in self.workers:
            worker.join(120)
            assert not worker.is_alive(), f"{type(worker).__name__} does not end"
        self.check()


class Transferrer(Worker):
    """A client that transfers between two random keys of KEYS."""

    KEYS = [f"transfer/{number}" for number in range(100)]

    def step(self):
        body = increments(*zip(self.random.sample(self.KEYS, 2), (1, -1)))
        return self.request("POST", "/v1/txn", body, {}).status == 200


def account(bank, number):
    return f"bank/account/{bank}/{number}"


class Teller(Worker):
    """A client that transfers amounts between accounts, and increments a unique receipt key in each
    transfer. Every second client sends no Idempotency-Key and does not retry."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        # For each transfer, by the key that counts its executions: its balance changes, and the
        # permitted counts.
        self.transfers = {}
        self.times = {}  # the wall clock before and after each transfer, by the same key

    def step(self):
        receipt = f"bank/receipt/{self.number}/{len(self.transfers)}"
        bank = self.random.randrange(BANKS)
        amount = self.random.randrange(1, 100)
        changes = {
            account(bank, number): by
            for number, by in zip(self.random.sample(range(ACCOUNTS), 2), (amount, -amount))
        }
        body, began = increments(*changes.items(), (receipt, 1)), time.time()
        if self.number % 2 == 0:
            response = self.insist("POST", "/v1/txn", body, {"Idempotency-Key": receipt})
        else:
            response = self.request("POST", "/v1/txn", body, {})
        assert response.status in (200, None, 429, 503, 504), response
        is_refused = response is NOT_SENT or b'"outcome":"not_executed"' in response.body
        counts = {1} if response.status == 200 else {0} if is_refused else {0, 1}
        self.transfers[receipt] = changes, counts
        self.times[receipt] = began, time.time()
        time.sleep(0.02)  # The pause leaves CPU time for the other clients.
        return response.status == 200


class Renamer(Worker):
    """A client that renames items by first writing the new key and then deleting the old key."""

    def key(self, item, name):
        return f"bank/item/{self.number}-{item}/{name}"

    def create_items(self):
        body = increments(*((self.key(item, 0), 0) for item in range(ITEMS)))
        assert self.insist("POST", "/v1/txn", body).status == 200

    def step(self):
        name, item = divmod(self.operations, ITEMS)
        assert self.insist("PUT", f"/v1/kv/{self.key(item, name + 1)}", "0").status in (200, 201)
        assert self.insist("DELETE", f"/v1/kv/{self.key(item, name)}").status in (200, 204, 404)
        time.sleep(0.02)
        return True


def read_rows(node):
    return {row["key"]: int(row["value"]) for row in node.rows("bank/")}


def check_receipts(rows, tellers, is_final):
    """Checks that each account's balance is the sum of exactly those transfers whose receipt key
    exists."""
    balances = Counter()
    for teller in tellers:
        for receipt, (changes, possible) in teller.transfers.items():
            count = rows.get(receipt, 0)
            assert count in possible or (count == 0 and not is_final), (receipt, count, possible)
            balances.update(changes if count == 1 else {})
    wrong = [
        key
        for key in {*balances, *rows}
        if key.startswith("bank/account/") and balances[key] != rows.get(key, 0)
    ]
    assert not wrong, wrong


class Bank(Workers):
    """Clients that transfer money and rename items, and can afterwards check a restored state of
    any moment."""

    def __init__(self, cluster, seed):
        self.tellers, self.renamers = (
            [kind(cluster, number, seed) for number in range(2)] for kind in (Teller, Renamer)
        )
        super().__init__(self.tellers + self.renamers)
        for renamer in self.renamers:
            renamer.create_items()

    def check_state(self, rows, earliest, latest):
        """Checks that the rows have the right balances, every item, every transfer that was
        acknowledged before the time `earliest`, and no transfer that began after the time
        `latest`."""
        rows = {key: int(value) for key, value in rows.items() if key.startswith("bank/")}
        check_receipts(rows, self.tellers, False)
        items = {key.split("/")[2] for key in rows if key.startswith("bank/item/")}
        assert len(items) == len(self.renamers) * ITEMS, items
        for teller in self.tellers:
            for receipt, (began, ended) in teller.times.items():
                if receipt in rows:
                    assert began <= latest, f"{receipt} began {began - latest:.3f} s after {latest}"
                elif teller.transfers[receipt][1] == {1}:
                    assert ended >= earliest, f"{receipt} is missing, but was acknowledged"
