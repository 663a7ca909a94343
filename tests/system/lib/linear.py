"""Clients that share keys, and a check whether their operations are linearizable.

The check needs no search, because every response contains its position. A write returns its
revision (ETag), which is one more than that of the previous write in the whole data group. An
operation that reads, or changes nothing, returns the revision of the group at which it was executed
(Trilith-Revision), and the revision of the key that it found. So the order of the operations is
known, and judge() checks it:

  - each revision belongs to one write; a value is found at only one revision, and a client wrote it
    without being refused;
  - real time: an operation that began after another one had ended comes after it (a write), or not
    before it (a read);
  - a read finds the newest write of its key at or before its position; a write with If-Match
    follows directly after that revision;
  - a write with an unknown outcome has the position at which it is first seen, after the operations
    that had ended when it began. If it is never seen, it may have been executed or not. A delete
    cannot be seen: if a key is absent without a known delete, there must be a delete with an
    unknown outcome, and each of these explains only one absence.
"""

import threading
import time
from bisect import bisect_right
from collections import defaultdict
from dataclasses import dataclass, replace

from lib import load
from lib.cluster import wait_for
from lib.load import NOT_SENT, Caller, read_key

# Keys with the same {tag} are stored in the same Raft group, so their revisions are comparable.
KEYS = ("{shared}/a", "{shared}/b", "{shared}/c")
NEVER = float("inf")


# ---- the linearizability checker ----


@dataclass
class Operation:
    kind: str  # the type of the operation: "get", "put" or "delete"
    key: str
    begun: float  # the time at which the request was sent, from time.monotonic()
    ended: float = NEVER  # the time of the response, or NEVER if the outcome is unknown
    # The outcome is "done", "unmet" (412, or nothing to delete), "refused" (not executed) or
    # "unknown".
    outcome: str = "unknown"
    value: str = None  # the value that a put wrote or a get found, or None
    match: int = None  # the revision in the If-Match header of a conditional put
    revision: int = 0  # the key's revision that was written or found, or 0 if the key was absent
    state: int = 0  # the Raft group's revision at which the operation was executed

    def __str__(self):
        what = f"{self.kind} {self.key} {self.value or ''} {self.outcome}"
        times = f"{self.begun:.6f} to {self.ended:.6f}"
        return f"[{what} revision {self.revision} at {self.state}, {times}]"

    @property
    def is_write(self):
        return self.kind != "get" and self.outcome != "unmet"

    @property
    def looked(self):
        """Returns whether the operation observed the key's state without changing it."""
        return self.outcome == "unmet" or (self.kind == "get" and self.outcome == "done")


class Judge:
    def __init__(self, operations):
        self.wrong = []
        # The operations are copied, because the check assigns revisions to writes with an unknown
        # outcome.
        self.operations = [replace(o) for o in operations if o.outcome != "refused"]
        self.refused = {o.value for o in operations if o.kind == "put" and o.outcome == "refused"}
        self.by_revision = {}
        # Each key's writes whose revision is known, in order of revision.
        self.by_key = defaultdict(list)

    def judge(self):
        self.place_known()
        self.place_seen()
        for write in sorted(self.by_revision.values(), key=lambda o: o.revision):
            self.by_key[write.key].append(write)
        self.find_floors()
        self.check_time()
        for operation in self.operations:
            if operation.looked:
                self.check_look(operation)
            elif operation.revision and operation.match is not None:
                self.check_condition(operation)
        self.check_absences()
        return self.wrong

    def place(self, write, revision):
        other = self.by_revision.setdefault(revision, write)
        if other is not write:
            self.wrong.append(f"one revision, two writes: {other} {write}")
        write.revision = write.state = revision

    def place_known(self):
        for o in self.operations:
            if o.is_write and o.outcome == "done":
                self.place(o, o.revision)

    def place_seen(self):
        writers = {o.value: o for o in self.operations if o.kind == "put"}
        for o in self.operations:
            if o.kind != "get" or o.value is None:
                continue
            write = writers.get(o.value)
            if o.value in self.refused or (write and not write.is_write):
                self.wrong.append(f"found what was refused: {o}")
            elif write is None or write.key != o.key:
                self.wrong.append(f"found a value that no client wrote: {o}")
            elif write.revision == 0:
                self.place(write, o.revision)
            elif write.revision != o.revision:
                self.wrong.append(f"found at another revision than it was written: {o} {write}")

    def find_floors(self):
        """Computes, for each operation, the highest revision that any response had reported before
        the operation began."""
        self.floors = {}
        ends = iter(sorted((o for o in self.operations if o.ended != NEVER), key=lambda o: o.ended))
        end, floor = next(ends, None), 0
        for o in sorted(self.operations, key=lambda o: o.begun):
            while end and end.ended < o.begun:
                floor = max(floor, end.state)
                end = next(ends, None)
            self.floors[id(o)] = floor

    def check_time(self):
        for o in self.operations:
            floor = self.floors[id(o)]
            if o.state and o.state < floor + o.is_write:
                self.wrong.append(f"precedes an operation that had ended, at {floor}: {o}")

    def newest(self, key, revision):
        """Returns the newest write of the key up to this revision, or None."""
        writes = self.by_key[key]
        at = bisect_right(writes, revision, key=lambda o: o.revision)
        return writes[at - 1] if at else None

    def check_look(self, o):
        last = self.newest(o.key, o.state)
        if o.revision > o.state:
            self.wrong.append(f"found what was written later: {o}")
        elif o.revision and last and last.revision > o.revision:
            self.wrong.append(f"did not find what was written before: {o} {last}")
        elif o.revision and last and last.revision == o.revision and last.kind == "delete":
            self.wrong.append(f"found what was deleted: {o} {last}")
        if o.match is not None and o.match == o.revision:
            self.wrong.append(f"refused though its condition held: {o}")

    def check_condition(self, o):
        last = self.newest(o.key, o.revision - 1)
        is_next = last is None or last.revision <= o.match
        if (
            o.match >= o.revision
            or not is_next
            or (last and last.revision == o.match and last.kind == "delete")
        ):
            self.wrong.append(f"does not follow on If-Match {o.match}: {o} {last}")

    def check_absences(self):
        """Checks that each value that vanished without a known delete is explained by a separate
        delete with an unknown outcome. Such a delete may take effect at any later time, so it
        suffices that n of them began before the n-th disappearance."""
        # For each put's revision, the earliest revision at which its key was found absent.
        gone_at = {}
        for o in self.operations:
            last = self.newest(o.key, o.state) if o.looked and o.revision == 0 else None
            if last and last.kind == "put":
                gone_at[last.revision] = min(o.state, gone_at.get(last.revision, o.state))
        for key in self.by_key:
            deletes = sorted(
                self.floors[id(o)]
                for o in self.operations
                if o.key == key and o.kind == "delete" and o.outcome == "unknown"
            )
            gone = sorted((at, r) for r, at in gone_at.items() if self.by_revision[r].key == key)
            for count, (at, revision) in enumerate(gone, 1):
                if at <= revision or sum(floor < at for floor in deletes) < count:
                    put = self.by_revision[revision]
                    self.wrong.append(f"gone at {at}, although no client deleted it: {put}")
                    break


def judge(operations):
    """Returns a description of each violation of linearizability among the operations."""
    return Judge(operations).judge()


# ---- clients that record their operations ----


class History:
    def __init__(self):
        self.operations, self.lock = [], threading.Lock()

    def add(self, operation):
        with self.lock:
            self.operations.append(operation)

    def finish(self, operation, response):
        """Sets the outcome of the operation from its response."""
        ended = time.monotonic()
        if response is NOT_SENT:
            operation.outcome = "refused"
        elif response.status in (200, 201, 404, 412):
            operation.ended = ended
            operation.state = int(response.headers["Trilith-Revision"])
            tag = response.headers.get("ETag") if operation.kind != "delete" else None
            operation.revision = int(tag.strip('"')) if tag else 0
            operation.outcome = "done"
            if response.status == 200 and operation.kind == "get":
                operation.value = response.body.decode()
            elif response.status == 200 and operation.kind == "delete":
                operation.revision = response.json()["revision"]
            elif operation.kind != "get" and response.status in (404, 412):
                operation.outcome = "unmet"
        elif response.status is not None:
            operation.outcome = outcome_of(response)


def outcome_of(response):
    try:
        return "refused" if response.json()["error"]["outcome"] == "not_executed" else "unknown"
    except (ValueError, KeyError, TypeError):
        return "unknown"


class Sharer(Caller):
    """Puts, deletes and reads a few keys that all clients share."""

    def __init__(self, cluster, number, seed, history, pause=0):
        super().__init__(cluster, 100 + number, seed)
        self.pause = pause  # the pause between two operations, in seconds
        self.history, self.values = history, 0

    def do(self, kind, key, match=None):
        operation = Operation(kind, key, time.monotonic(), match=match)
        method, body, headers = kind.upper(), None, {}
        if kind == "put":
            self.values += 1
            operation.value = body = f"{self.number}.{self.values}"
        if match is not None:
            headers["If-Match"] = f'"{match}"'
        self.history.add(operation)
        self.history.finish(operation, self.request(method, f"/v1/kv/{key}", body, headers))
        return operation

    def run(self):
        while not self.stop_now.wait(self.pause):
            self.operations += 1
            if self.random.random() < 0.3:
                # Reconnect to a random node, to test that switching nodes never returns older data.
                self.hang_up()
            key = self.random.choice(KEYS)
            kind = self.random.choices(("get", "put", "swap", "delete"), (40, 25, 25, 10))[0]
            if kind != "swap":
                self.do(kind, key)
                continue
            found = self.do("get", key)
            if found.revision:
                self.do("put", key, match=found.revision)


class Load(load.Load):
    """The load of lib/load.py, plus clients that share keys and whose operations are checked for
    linearizability."""

    def __init__(self, cluster, clients=8, sharers=4, seed=1, pause=0):
        super().__init__(cluster, clients, seed, pause)
        self.history = History()
        self.sharers = [Sharer(cluster, i, seed, self.history, pause) for i in range(sharers)]

    def __enter__(self):
        for sharer in self.sharers:
            sharer.start()
        return super().__enter__()

    def stop(self):
        for sharer in self.sharers:
            sharer.stop_now.set()
        super().stop()
        for sharer in self.sharers:
            sharer.join(30)

    def check(self, node=None):
        """Reads all shared keys through every node, and checks that the recorded operations are
        linearizable."""
        super().check(node)
        for node in self.cluster.nodes:
            for key in KEYS:
                wait_for(lambda: self.is_read(node, key), 20, f"{node.address} to respond")
        wrong = self.judge()
        assert not wrong, "\n".join(wrong[:20])

    def judge(self):
        return judge(self.history.operations)

    def is_read(self, node, key):
        operation = Operation("get", key, time.monotonic())
        self.history.finish(operation, read_key(node, key))
        if operation.ended != NEVER:
            self.history.add(operation)
        return operation.ended != NEVER

    def judged(self):
        """Returns a line that counts the checked operations by outcome, for the test's output."""
        counts = defaultdict(int)
        for o in self.history.operations:
            counts[o.outcome] += 1
        return (
            f"{len(self.history.operations)} operations on {len(KEYS)} shared keys linearizable "
            f"({counts['unmet']} unmet, {counts['refused']} refused, {counts['unknown']} unknown)"
        )
