"""Checks the order, the pace and the report of an import that has several batches in flight.

A fake node holds back and reorders the transactions. Where a request must not arrive, the node
waits GRACE_S for it, so a slow machine can only hide a bug.
"""

import contextlib
import json
import random
import signal
import subprocess
import threading
import time

import pytest

from lib.cluster import Fake, program, run_trilith

BATCH = 128  # the rows of a full batch
REQUESTS_MAX = 4
GRACE_S = 0.2
WAIT_S = 30
# With this timeout, no request counts as slow.
PATIENT = ("--timeout", "3600")
DROP = object()  # the response that closes the connection instead


def error(status, code, outcome="not_executed"):
    return status, {"error": {"code": code, "message": code, "outcome": outcome}}


class Store(Fake):
    """A fake node that executes the transactions of an import. It first calls hold(number, count)
    with the number of the batch, and with how many of its requests have come before. That function
    may block, and may return a response that replaces the execution."""

    def __init__(self, hold, mode="unsharded"):
        self.hold, self.mode, self.changed = hold, mode, threading.Condition()
        self.rows, self.revision, self.arrived = {}, 0, []
        super().__init__(Store.respond)

    def respond(self, method, path, body):
        if path != "/v1/txn":
            return {"mode": self.mode}
        txn = json.loads(body)
        number = int(txn["then"][0]["value"])
        with self.changed:
            count = self.arrived.count(number)
            self.arrived.append(number)
            self.changed.notify_all()
        response = self.hold(number, count) or self.execute(txn)
        return None if response is DROP else response

    def execute(self, txn):
        with self.changed:
            found = [self.rows.get(item["key"], {"revision": 0}) for item in txn["if"]]
            if any(row["revision"] != item["revision"] for row, item in zip(found, txn["if"])):
                return 412, {"succeeded": False, "results": found}
            self.revision += 1
            for put in txn["then"]:
                self.rows[put["key"]] = {**put, "exists": True, "revision": self.revision}
            return {"succeeded": True}

    def wait_arrived(self, numbers, seconds=WAIT_S):
        with self.changed:
            return self.changed.wait_for(lambda: set(numbers) <= set(self.arrived), seconds)


def batches(count):
    """Returns the rows of full batches. Each value is the number of its batch, from 1. The tag puts
    all keys into one tablet."""
    return [{"key": f"{{a}}{i}", "value": str(i // BATCH + 1)} for i in range(count * BATCH)]


def export_of(rows):
    return "".join(json.dumps(line) + "\n" for line in [*rows, {"keys": len(rows)}])


def run_import(nodes, rows, *options):
    return run_trilith(nodes, *options, "import", "-", input=export_of(rows), text=True)


@pytest.mark.parametrize(
    "mode, setback, options, winner",
    [
        ("unsharded", None, (), "4"),
        ("unsharded", error(400, "bad_request"), (), "4"),  # The batch is split.
        ("sharded", error(503, "no_quorum"), (), "4"),  # The batch is repeated.
        ("unsharded", None, ("--if-absent",), "2"),
    ],
    ids=["delayed", "split", "repeated", "if-absent"],
)
def test_rows_of_one_key_are_written_in_order(mode, setback, options, winner):
    """Checks that batch 3 overtakes batch 2, but batch 4, which has a key of batch 2, does not."""
    rows, overtaken = batches(4), []
    twice = rows[3 * BATCH + 5]["key"] = rows[2 * BATCH - 1]["key"]
    rows[2 * BATCH - 1]["ttl"] = 60

    def hold(number, count):
        if number == 2 and count == 0:
            overtaken.append(node.wait_arrived([3]))
        if number == 2 and count == int(setback is not None):
            node.wait_arrived([4], GRACE_S) and time.sleep(GRACE_S)
        return setback if number == 2 and count == 0 else None

    with contextlib.closing(Store(hold, mode)) as node:
        done = run_import([node], rows, *PATIENT, "-o", "json", *options)
    assert done.returncode == 0 and overtaken == [True], done
    assert node.rows[twice]["value"] == winner and ("ttl" in node.rows[twice]) == (winner == "2")
    counts = json.loads(done.stdout)
    assert (counts["keys"], counts["created"]) == (len(rows), len(rows) - 1), counts


def test_failure_is_reported_after_all_batches_have_ended():
    """Checks the report when batch 2 is denied, and only then batch 3 is written and the outcome of
    batch 4 is lost. Batch 5 has a key of batch 2, so it is waiting, and must not be sent."""
    rows = batches(5)
    rows[4 * BATCH]["key"] = rows[BATCH]["key"]

    def hold(number, count):
        if number > 1:
            node.wait_arrived([2, 3, 4])
        if number > 2 and count == 0:
            time.sleep(GRACE_S)
        if number == 4 and count == 0:
            return error(504, "timeout", "unknown")
        return error(403, "forbidden") if number in (2, 4) else None

    with contextlib.closing(Store(hold)) as node:
        done = run_import([node], rows, *PATIENT)
    assert done.returncode != 0 and done.stderr.count("HTTP 403") == 1, done
    assert f" {2 * BATCH} keys are written, and {BATCH} more may be;" in done.stderr, done
    assert len(node.rows) == 2 * BATCH and 5 not in node.arrived


def test_unknown_outcome_is_not_forgotten_when_the_quorum_is_lost():
    """libtrilith gives up at once after stale_sequence, so the command repeats the request."""

    def hold(_, count):
        if count == 0:
            return error(504, "timeout", "unknown")
        if count == 1:
            return error(503, "stale_sequence")
        time.sleep(0.45)  # libtrilith does not repeat a request after such a slow refusal.
        return error(503, "no_quorum")

    with contextlib.closing(Store(hold)) as node:
        done = run_import([node], batches(1), "--timeout", "2")
    assert done.returncode == 6 and "not executed" not in done.stderr, done
    assert f" 0 keys are written, and {BATCH} more may be;" in done.stderr, done


def test_interrupted_import_counts_the_batches_in_flight(tmp_path):
    path, is_over = tmp_path / "export", threading.Event()
    path.write_text(export_of(batches(REQUESTS_MAX + 5)))

    def hold(number, _):
        if number > 1:
            is_over.wait(WAIT_S)
            return DROP

    with contextlib.closing(Store(hold)) as node:
        with subprocess.Popen(
            [program("trilith"), "-e", node.address, *PATIENT, "import", path],
            stderr=subprocess.PIPE,
            text=True,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        ) as process:
            node.wait_arrived(range(1, REQUESTS_MAX + 2))
            process.send_signal(signal.SIGINT)
            report = process.stderr.read()
        is_over.set()
    assert process.returncode == -signal.SIGINT, report
    assert f" {BATCH} keys are written, and {REQUESTS_MAX * BATCH} more may be;" in report
    assert set(node.arrived) == set(range(1, REQUESTS_MAX + 2))


@pytest.mark.parametrize("is_overloaded", [False, True], ids=["slow", "overloaded"])
def test_struggling_cluster_gets_one_batch_at_a_time(is_overloaded):
    overtaken = []

    def hold(number, count):
        if is_overloaded and count == 0:
            return error(429, "overloaded")
        if number < 3:
            overtaken.append(node.wait_arrived([number + 1], GRACE_S))

    # With a timeout of 12 s, a request that takes GRACE_S is slow.
    options = PATIENT if is_overloaded else ("--timeout", "12")
    with contextlib.closing(Store(hold)) as node:
        done = run_import([node], batches(3), *options)
    assert done.returncode == 0 and not any(overtaken) and len(node.rows) == 3 * BATCH, done


def test_batches_do_not_return_to_an_endpoint_that_has_failed():
    with contextlib.closing(Fake(lambda *_: None)) as failed:
        with contextlib.closing(Store(lambda *_: None)) as node:
            done = run_import([failed, node], batches(3), *PATIENT)
    assert done.returncode == 0 and len(node.rows) == 3 * BATCH, done
    assert "/v1/txn" not in [path for _, path, _ in failed.asked]


# ---- scattered keys ----


class Recorder(Store):
    """A Store that keeps the keys of each transaction that has written."""

    def __init__(self, mode="unsharded"):
        self.written = []
        super().__init__(lambda *_: None, mode)

    def execute(self, txn):
        response = super().execute(txn)
        if response == {"succeeded": True}:
            self.written.append([put["key"] for put in txn["then"]])
        return response


def scattered(count, value="1", tags=("",)):
    rows = [{"key": f"{tags[i % len(tags)]}{i:06}", "value": value} for i in range(count)]
    random.Random(count).shuffle(rows)
    return rows


# The fake node reads each value as a number. 48 batches of these fill more than a run of the sort.
LONG = "1".ljust(3000)


@pytest.mark.parametrize(
    "mode, tags, value",
    [("unsharded", ("",), "1"), ("unsharded", ("",), LONG), ("sharded", ("{a}", "{b}"), "1")],
    ids=["in_memory", "on_disk", "sharded"],
)
def test_scattered_keys_are_written_in_full_batches_of_neighbors(mode, tags, value):
    rows = scattered(48 * BATCH, value, tags)
    rows[5]["value"] = "1".ljust(
        40000
    )  # larger than the part of a run that the sort keeps in memory
    with contextlib.closing(Recorder(mode)) as node:
        done = run_import([node], rows, *PATIENT)
    assert done.returncode == 0, done
    keys = sorted(row["key"] for row in rows)
    assert sorted(node.written) == [keys[i : i + BATCH] for i in range(0, len(keys), BATCH)]
    assert all(node.rows[row["key"]]["value"] == row["value"] for row in rows)


@pytest.mark.tier(3)
@pytest.mark.parametrize("options, winner", [((), "3"), (("--if-absent",), "1")])
def test_repeated_scattered_keys_keep_their_order_and_share_batches(options, winner):
    count = 48 * BATCH
    rows = [row for value in "123" for row in scattered(count, value.ljust(len(LONG)))]
    with contextlib.closing(Recorder()) as node:
        done = run_import([node], rows, *PATIENT, "-o", "json", *options)
    assert done.returncode == 0, done
    assert {row["value"].strip() for row in node.rows.values()} == {winner}
    assert {len(keys) for keys in node.written} == {BATCH}
    counts = json.loads(done.stdout)
    assert (counts["created"], counts["kept" if options else "replaced"]) == (count, 2 * count)


def test_sorted_rows_keep_their_line_numbers_prefix_and_members():
    rows = scattered(BATCH)
    rows[10] = {"key": "k" * 4096, "value": "1"}  # too long only with the prefix
    rows[20]["value"] = "2"
    rows[30].update(ttl=60, content_type="text/plain")

    class Refuser(Recorder):
        def execute(self, txn):
            is_bad = any(put["value"] == "2" for put in txn["then"])
            return error(400, "bad_request") if is_bad else super().execute(txn)

    with contextlib.closing(Refuser()) as node:
        done = run_import([node], rows, *PATIENT, "--add-prefix", "p/")
    assert done.returncode == 1 and len(node.rows) == BATCH - 2, done
    assert "line 11: the key with" in done.stderr and "line 21: bad_request" in done.stderr, done
    key = "p/" + rows[30]["key"]
    assert {**rows[30], "key": key}.items() <= node.rows[key].items()


def test_only_a_large_scattered_file_needs_a_temporary_file(tmp_path):
    path, rows = tmp_path / "export", scattered(48 * BATCH, LONG)
    words = *PATIENT, "import", "--temp-dir", tmp_path / "absent", path
    for given, code in ((rows, 1), (rows[:BATCH], 0), (sorted(rows, key=lambda r: r["key"]), 0)):
        path.write_text(export_of(given))
        with contextlib.closing(Recorder()) as node:
            done = run_trilith([node], *words, text=True)
        assert (done.returncode, len(node.rows)) == (code, 0 if code else len(given)), done
        assert ("--temp-dir" in done.stderr and " 0 keys are written" in done.stderr) == bool(code)
