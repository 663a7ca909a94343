"""Tests of clients in processes that exit, are copied, or are workers of a server. They need a
secured cluster."""

import contextlib
import http.client
import os
import socket
import subprocess
import sys
import tempfile
import textwrap
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import trilith

os.environ["TRILITH_ENDPOINTS"] = os.environ["TRILITH_TEST_ENDPOINTS"].replace(
    "127.0.0.1", "localhost"
)
PATIENCE = 180


class Base(unittest.TestCase):
    def setUp(self):
        self.db = self.enterContext(trilith.connect(timeout=60))
        self.db.delete("n")


class Scripts(Base):
    def check_count(self, count, script):
        done = subprocess.run(
            [sys.executable, "-c", textwrap.dedent(script)],
            capture_output=True,
            text=True,
            timeout=PATIENCE,
        )
        # greenlet 3 prints this warning when the interpreter ends a daemon thread.
        errors = [
            line
            for line in done.stderr.splitlines()
            if not line.startswith("greenlet: WARNING: Interpreter is finalizing")
        ]
        self.assertEqual((done.returncode, errors, self.db.get("n")), (0, [], b"%d" % count))

    def test_a_name_is_resolved_after_the_main_thread_has_returned(self):
        self.check_count(
            2,
            """
            import atexit, threading, trilith
            first, second = trilith.connect(timeout=60), trilith.connect(timeout=60)
            threading.Thread(
                target=lambda: threading.main_thread().join() or first.incr("n")).start()
            atexit.register(second.incr, "n")
            """,
        )

    def test_greenlets_use_several_clients_and_run_while_others_wait(self):
        self.check_count(
            21,
            """
            from gevent import monkey; monkey.patch_all()
            import atexit, gevent, os, trilith
            first, second = trilith.connect(timeout=60), trilith.connect(timeout=60)
            with first.watch("n") as watch:
                assert gevent.with_timeout(0.01, next, watch, timeout_value=None) is None
                gevent.joinall([gevent.spawn(next, watch),
                                *(gevent.spawn(second.incr, "n") for _ in range(20))],
                               raise_error=True)
            before = len(os.listdir("/proc/self/fd"))
            for _ in range(5):
                with trilith.connect(timeout=60) as db:
                    db.get("n")
            assert len(os.listdir("/proc/self/fd")) < before + 5
            atexit.register(first.incr, "n")
            """,
        )

    def test_waiting_greenlets_leave_the_sockets_alone_after_a_fork(self):
        self.check_count(
            2,
            """
            from gevent import monkey; monkey.patch_all()
            import gevent, os, trilith
            db = trilith.connect(timeout=60)
            def read():
                try:
                    return next(watch).value
                except trilith.Closed:
                    return "closed"
            watch = db.watch("n")
            reader = gevent.spawn(read)
            gevent.sleep(0)
            if (pid := os.fork()) == 0:
                db.incr("n")
                os._exit(reader.get() != "closed")
            assert monkey.get_original("os", "waitpid")(pid, 0)[1] == 0
            assert (reader.get(), db.incr("n"), next(watch).value) == (b"1", 2, b"2")
            """,
        )

    def test_a_program_with_gevent_exits_while_the_thread_of_its_client_wakes_up(self):
        self.check_count(
            1,
            """
            from gevent import monkey; monkey.patch_all()
            import sys, trilith
            db = trilith.connect(timeout=60)
            db.incr("n")
            loop = db._thread._loop
            def tick(): loop.call_later(0.001, tick)
            loop.call_soon_threadsafe(tick)
            class SlowExit:
                def __del__(self, sleep=monkey.get_original("time", "sleep")): sleep(0.1)
            sys.slow_exit = SlowExit()
            """,
        )

    def test_a_client_from_before_the_patch_of_gevent_verifies_certificates(self):
        self.check_count(
            1,
            """
            import os, trilith, unittest, warnings
            db = trilith.connect(timeout=60)
            wary = trilith.connect(ca=os.environ["TRILITH_TEST_CERTIFICATE"].split(":")[0])
            warnings.simplefilter("ignore")
            from gevent import monkey; monkey.patch_all()
            db.incr("n")
            unittest.TestCase().assertRaisesRegex(trilith.Unavailable, "tls_failed", wary.incr, "n")
            """,
        )

    def test_copies_of_a_process_share_no_session(self):
        self.check_count(
            3,
            """
            import asyncio, gc, os, selectors, socket, trilith
            run = asyncio.SelectorEventLoop(selectors.PollSelector()).run_until_complete
            db = trilith.aio.connect(os.environ["TRILITH_TEST_ENDPOINTS"], timeout=60)
            for _ in range(2):
                run(db.put("n", 0))
            for each in gc.get_objects():       # No connection survives a snapshot.
                if isinstance(each, socket.socket) and each.family == socket.AF_INET:
                    each.shutdown(socket.SHUT_RDWR)
            os.getpid = lambda pid=os.getpid(): pid
            for _ in range(3):
                if os.fork() == 0:
                    run(db.incr("n"))
                    os._exit(0)
                os.wait()
            os._exit(0)
            """,
        )


class Workers(Base):
    @contextlib.contextmanager
    def server(self, *words, **options):
        with (
            tempfile.TemporaryFile("w+") as log,
            subprocess.Popen(
                [sys.executable, "-m", *words], stdout=log, stderr=log, **options
            ) as process,
        ):
            try:
                yield process
            except Exception as error:
                log.seek(0)
                error.add_note(log.read())
                raise
            finally:
                process.terminate()

    def test_gunicorn(self):
        def get(path):
            with contextlib.closing(
                http.client.HTTPConnection(*listener.getsockname(), timeout=PATIENCE)
            ) as connection:
                connection.request("GET", path)
                return int(connection.getresponse().read())

        for words in (
            ("sync", "--preload"),
            ("gthread", "--threads=4"),
            ("gevent",),
            ("gevent", "--preload"),
        ):
            with (
                self.subTest(words),
                socket.create_server(("127.0.0.1", 0)) as listener,
                ThreadPoolExecutor(4) as pool,
                self.server(
                    *("gunicorn", "--bind", f"fd://{listener.fileno()}", "--workers=2"),
                    *(f"--timeout={PATIENCE}", "--worker-class", *words, "application:web"),
                    pass_fds=[listener.fileno()],
                ),
            ):
                self.assertEqual(
                    sorted(pool.map(get, ["/" + "".join(words)] * 8)), list(range(1, 9))
                )

    def test_celery(self):
        for pool in ("prefork", "threads", "gevent"):
            with (
                self.subTest(pool),
                tempfile.TemporaryDirectory() as directory,
                self.server(
                    *(
                        "celery",
                        "--app",
                        "application",
                        "worker",
                        "--pool",
                        pool,
                        "--concurrency=2",
                    ),
                    env={**os.environ, "BROKER_DIRECTORY": directory},
                ) as worker,
            ):
                deadline = time.monotonic() + PATIENCE
                while self.db.get(directory) != b"4":
                    self.assertTrue(worker.poll() is None and time.monotonic() < deadline)
                    time.sleep(0.2)
