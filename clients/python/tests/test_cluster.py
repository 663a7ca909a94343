"""Tests against the secured cluster that the environment names. They delete its keys, and need
`trilith` on the PATH.

tests/system/clients/test_client_python.py provides both.
"""

import asyncio
import os
import signal
import subprocess
import sys
import textwrap
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import trilith
from trilith import _store, txn

ODD_KEYS = sorted(
    [
        b".",
        b"..",
        b"a/../b",
        b"a//b",
        b"/",
        b"%2e",
        b"a+b c",
        b"?#&",
        b"\0\xff",
        "größe".encode(),
        b"\xfe" * 4096,
    ]
)
ALL_BYTES = bytes(range(256))
# Without this variable the tests fail, so that they cannot empty the cluster in a developer's
# TRILITH_ENDPOINTS.
ENDPOINTS = os.environ["TRILITH_TEST_ENDPOINTS"]


class Base(unittest.TestCase):
    def setUp(self):
        self.pool = self.enterContext(ThreadPoolExecutor(4))
        self.db = self.enterContext(trilith.connect(ENDPOINTS, timeout=60))
        self.db.delete_range(all_keys=True)

    def stored(self, **options):
        return {item.key: item.value for item in self.db.scan(**options)}


class Keys(Base):
    def test_bytes_stay_bytes(self):
        watch = self.db.watch()
        for key in ODD_KEYS:
            self.db.put(key, key + ALL_BYTES)
        expected = {key: key + ALL_BYTES for key in ODD_KEYS}
        self.assertEqual({key: self.db.get(key) for key in ODD_KEYS}, expected)
        self.assertEqual(
            {r.key: r.value for r in self.db.txn(then=map(txn.get, ODD_KEYS)).results}, expected
        )
        self.assertEqual({change.key: change.value for _, change in zip(ODD_KEYS, watch)}, expected)
        with mock.patch.object(_store, "PAGE_ITEMS", 1):
            self.assertEqual(self.stored(), expected)
            self.assertEqual(list(self.stored(reverse=True, limit=3)), ODD_KEYS[:-4:-1])

    def test_empty_and_large_values(self):
        watch = self.db.watch("k")
        for value in (b"", bytes(1 << 20)):
            self.db.put("k", value)
            self.assertTrue(self.db.get("k") == next(watch).value == value)
        self.assertRaisesRegex(trilith.TrilithError, "value_too_large", self.db.append, "k", "x")
        self.assertRaisesRegex(
            trilith.TrilithError, "body_too_large", self.db.put, "k", bytes(5 << 20)
        )

    def test_a_scan_of_large_values_shows_one_moment(self):
        sizes = dict(zip(b"abcdefghi", (600, 600, 600, 300, 0, 900, 600, 600, 600)))
        for letter, size in sizes.items():
            value, content_type = os.urandom(size << 10), "a/b" if letter % 2 else None
            self.db.put(b"{t}%c" % letter, value, content_type=content_type)
        with mock.patch.object(_store, "BINARY_PAGE_TYPE", "no/such-type"):
            expected = list(self.db.scan())
        self.assertTrue(list(self.db.scan(reverse=True, limit=4)) == expected[:-5:-1])

        first = next(scan := self.db.scan())
        self.db.delete_range(all_keys=True)
        self.assertTrue([first, *scan] == expected and len(expected) == len(sizes))

    def test_large_transactions(self):
        # These values need base64, so the request is larger than the largest value.
        value = b"\xff" * 1800
        keys = [b"many/%04d" % number for number in range(1024)]
        puts = [txn.put(key, value) for key in keys]
        self.assertEqual([result.key for result in self.db.txn(then=puts).results], keys)
        self.assertTrue(self.stored() == dict.fromkeys(keys, value))
        with self.assertRaisesRegex(trilith.TrilithError, "more than 1024 elements"):
            self.db.txn(then=[*puts, txn.get("k")])
        with self.assertRaisesRegex(trilith.TrilithError, f"more than {4 << 20} bytes"):
            self.db.txn(then=[txn.put(key, value * 2) for key in keys])

    def test_conditions(self):
        self.assertRaises(trilith.ConditionFailed, self.db.put, "k", 1, if_exists=True)
        revision = self.db.put("k", 1, if_revision=0)
        for write in (self.db.put, self.db.append, self.db.incr):
            for condition in (
                {"if_exists": False},
                {"if_revision": 0},
                {"if_revision": revision + 1},
            ):
                with self.assertRaises(trilith.ConditionFailed) as caught:
                    write("k", 1, **condition)
                self.assertEqual(caught.exception.revision, revision)
        self.assertEqual(
            [self.db.delete("k", if_revision=revision), self.db.delete("k"), self.db.touch("k", 1)],
            [True, False, False],
        )

    def test_append_incr_and_metadata(self):
        self.assertEqual(
            [self.db.append("a", "xy"), self.db.incr("n", 0), self.db.incr("n", -(2**63))],
            [2, 0, -(2**63)],
        )
        self.assertRaisesRegex(trilith.TrilithError, "not_integer", self.db.incr, "a")
        self.db.put("list", "[1]", content_type="application/json", ttl=1000)
        self.db.append("list", 2, content_type="application/json")
        self.assertEqual(
            self.db.append("rows", "[1]", content_type="application/json"), len("[[1]]")
        )
        self.assertEqual(
            [(item.key, item.is_folder) for item in self.db.scan(prefix="li", delimiter="s")],
            [(b"lis", True)],
        )
        for item in (self.db.get_item("list"), *self.db.scan(prefix="list")):
            self.assertEqual(
                (item.value, item.content_type, item.ttl > 500),
                (b"[1,2]", "application/json", True),
            )

    def test_ranges_and_checkpoints(self):
        self.db.txn(then=[txn.put(key, 1) for key in "abcd"])
        position = self.db.checkpoint()
        self.assertEqual(self.db.delete_range(start="b", end="d"), 2)
        self.assertEqual(
            [self.db.count(), self.db.count(at=position), self.db.get("b", at=position)],
            [2, 4, b"1"],
        )
        self.assertEqual(
            self.stored(start="c", at=position, keys_only=True), {b"c": b"", b"d": b""}
        )
        self.assertEqual(next(self.db.watch(prefix="b", since=position)).op, "delete")
        self.assertIsNone(self.db.get("never written", local=True))
        self.assertRaises(
            trilith.Compacted, self.db.watch, since=position.partition("@")[0] + "@" + "1" * 16
        )

    def test_expiry(self):
        self.db.put("k", "v")
        watch = self.db.watch("k", previous=True)
        self.assertTrue(self.db.touch("k", 1))
        [change] = watch.next_revision()
        self.assertEqual((change.op, change.expired, change.previous.value), ("delete", True, b"v"))

    def test_a_put_keeps_the_expiry(self):
        db = self.db
        with self.assertRaises(trilith.NotFound):
            db.put("{s}", "a", keep_expiry=True)
        db.put("{s}", "a")
        with db.lease(600, tag="s") as lease:
            self.assertTrue(db.touch("{s}", lease=lease.id))
            db.put("{s}", "b", keep_expiry=True)
            db.transact(lambda t: t.put("{s}", 1, keep_expiry=True).incr("{s}"))
            self.assertEqual((db.get("{s}"), db.get_item("{s}").lease), (b"2", lease.id))
        self.assertEqual(db.count(local=True), 0)
        db.put("{s}", "a")
        with self.assertRaisesRegex(trilith.NotFound, "no_lease"):
            db.touch("{s}", lease=lease.id)

    def test_a_put_keeps_the_expiry_of_an_earlier_write(self):
        db = self.db
        db.transact(lambda t: t.put("a", 1, ttl=600).put("a", 2, keep_expiry=True))
        db.transact(lambda t: t.incr("b", ttl=600).put("b", 2, keep_expiry=True))
        db.transact(lambda t: t.put("c", 1).incr("c", ttl=600))
        self.assertEqual([(item.value, bool(item.ttl)) for item in db.scan()], [(b"2", True)] * 3)
        db.transact(lambda t: t.put("a", 1).put("a", 2, keep_expiry=True))
        self.assertIsNone(db.get_item("a").ttl)
        with self.assertRaises(trilith.NotFound):
            db.transact(lambda t: t.delete("b").put("b", 3, keep_expiry=True))

    def test_bad_arguments(self):
        for key, value in ((1, ""), ("k", None), ("k", 1.5), ("k", True)):
            self.assertRaises(TypeError, self.db.put, key, value)
        self.assertRaises(ValueError, self.db.delete_range, prefix="")
        self.assertRaises(ValueError, self.db.delete_range, prefix="", end="b")
        self.assertRaises(ValueError, self.db.delete_range, start="a", end=b"")
        self.assertRaises(ValueError, self.db.put, "k", "", content_type="a/b\r\nIf-Match: *")
        self.assertRaises(ValueError, self.db.lock, "k", ttl=0.5)
        self.assertRaisesRegex(TypeError, "ttl must be", self.db.put, "k", "", ttl=0.5)
        for call in (self.db.get, self.db.delete, self.db.watch):
            self.assertRaisesRegex(trilith.TrilithError, "bad_request", call, "")
        for options in (
            {"token": "a\nb"},
            {"timeout": 0},
            {"ca": os.devnull},
            {"token": "a", "token_file": "b"},
            {"endpoints": "http://a:1", "ca": os.environ["TRILITH_CA"]},
        ):
            self.assertRaises(ValueError, trilith.connect, **options)


class Transactions(Base):
    def test_both_branches(self):
        branches = {
            "then": [txn.incr("n", 5), txn.append("a", "xy"), txn.delete("k")],
            "otherwise": [txn.get("k")],
        }
        when = [
            txn.exists("k"),
            txn.absent("n"),
            txn.has_value("k", b"\xff"),
            txn.has_version("k", 1),
        ]
        self.db.put("k", b"\xff")
        for succeeded, results in (
            (True, [(False, 5), (False, 2), (True, None)]),
            (False, [(False, None)]),
        ):
            result = self.db.txn(when=when, **branches)
            self.assertEqual(
                (bool(result), [(r.existed, r.value) for r in result.results]), (succeeded, results)
            )

    def test_own_writes_are_read_and_merged(self):
        def function(t):
            t.put("a", 1, ttl=1000)
            t.delete("b")
            for key in "abccd":
                t.incr(key, 2)
            t.delete("d")
            return t, [t.get(key) for key in "abcd"]

        self.db.txn(then=[txn.put(key, 10) for key in "abcd"])
        ended, values = self.db.transact(function)
        self.assertEqual(values, [b"3", b"2", b"14", None])
        self.assertEqual(values, [self.db.get(key) for key in "abcd"])
        self.assertIsNotNone(self.db.get_item("a").ttl)
        self.db.incr("d")
        self.assertEqual(self.db.get_item("b").content_type, self.db.get_item("d").content_type)
        self.assertRaises(trilith.Closed, ended.put, "a", 1)

    def test_merged_increments_agree_with_the_node(self):
        def outcome(call):
            try:
                call()
            except trilith.TrilithError as error:
                return error.code
            return self.db.get("k")

        for text in (
            "",
            "-",
            "-0",
            "007",
            "+1",
            " 1",
            "1\n",
            "1_0",
            "0" * 20,
            "0" * 21,
            2**63 - 1,
            2**63,
            -(2**63),
        ):
            self.assertEqual(
                outcome(lambda: self.db.transact(lambda t: (t.put("k", text), t.incr("k")))),
                outcome(lambda: (self.db.put("k", text), self.db.incr("k"))),
                text,
            )

    @mock.patch("trilith._transact.CHECK_SECONDS", 3600)
    def test_an_inconsistent_run_is_repeated(self):
        def function(t):
            a = t.get("a")
            if a is None:
                self.db.txn(then=[txn.put("a", 1), txn.put("b", 1)])
            seen.append((t.get("a"), t.get("b")))
            ending(t, a)

        for ending in (lambda t, a: None, lambda t, a: t.incr("n"), lambda t, a: int(a)):
            self.db.delete_range(end="c")
            seen = []
            self.db.transact(function)
            self.assertEqual(seen, [(None, b"1"), (b"1", b"1")])
        self.assertEqual(self.db.get("n"), b"1")

    def test_an_exception_aborts(self):
        self.assertRaises(
            ZeroDivisionError,
            self.db.transact,
            lambda t: (t.get("a"), t.get("b"), t.put("a", 1), 1 / 0),
        )
        self.assertEqual(self.stored(), {})

    def test_an_unfinished_function_commits_nothing(self):
        async def credit(t):
            t.incr("b")

        async def forgets_await(t):
            return credit(t.incr("a", -1))

        async def main():
            async with trilith.aio.connect(timeout=60) as db:
                await db.transact(forgets_await)

        for function in (
            credit,
            lambda t: credit(t.incr("a", -1)),
            lambda t: (t.incr(key) for key in "ab"),
        ):
            self.assertRaises(TypeError, self.db.transact, function)
        self.assertRaises(TypeError, asyncio.run, main())
        self.assertEqual(self.stored(), {})

    def test_conflicts_end_at_the_timeout(self):
        def function(t):
            t.get("a")
            clock.return_value = 30 * self.db.incr("a")
            t.put("b", 1)

        with mock.patch("trilith._transact.now", return_value=0) as clock, self.assertRaises(
            trilith.Conflict
        ):
            self.db.transact(function)
        self.assertEqual(self.stored(), {b"a": b"2"})

    def test_concurrent_tasks(self):
        async def increment(t):
            a, b = await asyncio.gather(t.get("a"), t.get("b"))
            self.assertEqual(a, b)
            t.put("a", int(a or 0) + 1)
            t.incr("b")

        async def main():
            async with trilith.aio.connect(timeout=60) as db:
                await asyncio.gather(*(db.transact(increment) for _ in range(10)))
            self.assertEqual(len(asyncio.all_tasks()), 1)

        asyncio.run(main())
        self.assertEqual(self.stored(), {b"a": b"10", b"b": b"10"})


class Locks(Base):
    def test_holders_exclude_each_other(self):
        def increment(_):
            with self.db.lock("lock", ttl=60) as lock:
                self.db.put("n", int(self.db.get("n") or 0) + 1)
                fences.append(lock.fence)

        fences = []
        list(self.pool.map(increment, range(12)))
        self.assertEqual((self.stored(), fences), ({b"n": b"12"}, sorted(set(fences))))

    def test_the_command_line_shares_locks(self):
        script = "echo $TRILITH_FENCE; cat"
        command = ["trilith", "lock", "k", "--ttl", "10", "--", "sh", "-c", script]
        with self.db.lock("k", ttl=60) as first:
            refused = subprocess.run(
                ["trilith", "--timeout", "1", *command[1:]], input=b"", capture_output=True
            )
            # The lock is held, or there is no response within the second.
            self.assertIn(refused.returncode, (4, 5, 6), refused)
            other = self.enterContext(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            )
        fence = int(other.stdout.readline())
        for wait in (0, 0.1):
            self.assertRaises(trilith.Conflict, self.db.lock, "k", wait=wait)
        other.stdin.close()
        self.assertTrue(first.fence < fence < self.db.lock("k").fence)

    def test_a_lost_lock_is_fenced_and_reported(self):
        def write(t):
            t.require(lock.held)
            t.incr("n")

        with self.assertRaises(trilith.Lost), self.db.lock("k", ttl=60) as lock:
            self.db.transact(write)
            self.db.put("k", "other")
            self.assertRaises(trilith.ConditionFailed, self.db.transact, write)
        self.assertEqual(self.stored(), {b"k": b"other", b"n": b"1"})

    def test_renewals_outlast_the_ttl(self):
        with self.db.lock("k", ttl=8) as lock, self.db.lease(8, tag="t") as lease:
            self.db.put("{t}", "", lease=lease.id)
            deleted = self.db.lock("deleted", ttl=8)
            self.db.delete("deleted")
            clock = self.db.watch("clock")
            self.db.put("clock", "", ttl=9)
            self.assertEqual([next(clock).op, next(clock).op], ["put", "delete"])
            self.assertEqual(
                [lock.wait_lost(0), lease.is_lost, deleted.wait_lost()], [False, False, True]
            )
            self.assertEqual(self.db.get_item("{t}").lease, lease.id)
        self.assertEqual(self.stored(), {})
        self.assertRaises(trilith.NotFound, self.db.put, "{t}", "", lease=lease.id)


class Processes(Base):
    def run_script(self, text):
        done = subprocess.run(
            [sys.executable, "-Wignore::DeprecationWarning", "-c", textwrap.dedent(text)],
            capture_output=True,
            text=True,
            timeout=180,
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_credentials(self):
        cert, key = os.environ["TRILITH_TEST_CERTIFICATE"].split(os.pathsep)
        with trilith.connect(token="trl_wrong", timeout=60) as db:
            self.assertRaises(trilith.AccessDenied, db.get, "k")
        with trilith.connect(ca=cert, timeout=3600) as db:
            self.assertRaisesRegex(trilith.Unavailable, "tls_failed", db.put, "k", "")
        with trilith.connect(client_cert=cert, client_key=key, timeout=60) as db:
            db.put("certified/k", "")
            self.assertRaisesRegex(trilith.AccessDenied, "forbidden", db.put, "k", "")

    def test_close_ends_everything(self):
        def resources():
            return len(os.listdir("/proc/self/fd")), [t.name for t in threading.enumerate()].count(
                "trilith"
            )

        before = resources()
        with trilith.connect(timeout=60) as db:
            lock, mirror = db.lock("k", ttl=60), db.mirror()
            queue = db.watch(prefix="k~waiter~")
            waiters = [
                self.pool.submit(next, db.watch("unchanged")),
                self.pool.submit(db.lock, "k"),
            ]
            next(queue)
            self.assertEqual(mirror.get("k"), db.get("k"))
        self.assertEqual([waiter.exception().code for waiter in waiters], ["closed"] * 2)
        self.assertEqual((resources(), lock.is_lost), (before, True))
        for call in (db.get, mirror.get):
            self.assertRaises(trilith.Closed, call, "k")

    def test_another_thread_can_end_an_iteration(self):
        with self.db.watch() as watch, self.db.mirror() as mirror:
            next(snapshots := mirror.snapshots())
            readers = [self.pool.submit(list, watch), self.pool.submit(list, snapshots)]
            self.db.get("k")
        self.assertEqual([reader.result() for reader in readers], [[], []])

    def test_an_interrupted_watch_continues(self):
        watch = self.db.watch()
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        with self.assertRaises(KeyboardInterrupt):
            signal.setitimer(signal.ITIMER_REAL, 0.05)
            next(watch)
        self.db.put("k", "")
        self.assertEqual(next(watch).key, b"k")

    def test_a_call_is_canceled_by_an_interruption_before_it_waits(self):
        holder, loop = self.db.lock("k", ttl=60), self.db._thread._loop

        def submit_and_interrupt(callback):
            del loop.call_soon_threadsafe
            loop.call_soon_threadsafe(callback)
            raise KeyboardInterrupt

        loop.call_soon_threadsafe = submit_and_interrupt
        self.assertRaises(KeyboardInterrupt, self.db.lock, "k", ttl=60)
        holder.close()
        self.assertGreater(self.db.lock("k", wait=30).fence, holder.fence)

    def test_a_child_has_its_own_sessions_and_leaves_the_lock(self):
        self.run_script(
            """
            import os, sys, trilith
            db = trilith.connect(timeout=60)
            with db.lock("k", ttl=60) as lock, db.watch("n") as watch:
                db.incr("n")
                if os.fork() == 0:
                    sys.exit(db.incr("n") != 2 or not lock.is_lost)
                assert os.wait()[1] == 0 and db.incr("n") == 3
                assert [next(watch).value for _ in range(3)] == [b"1", b"2", b"3"]
            db.mirror()                 # The process must end without close().
            """
        )
