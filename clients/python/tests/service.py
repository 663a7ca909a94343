"""The service that tests/system/clients/test_client_soak.py describes."""

import contextlib
import gc
import os
import random
import sys
import threading
import time

import trilith

ACCOUNTS = [f"bank/{i}" for i in range(8)]
db, stopping = trilith.connect(), threading.Event()


def report(line):
    os.write(1, f"{line}\n".encode())


def lead():
    while True:
        with contextlib.suppress(trilith.Lost), db.lock("leader", ttl=10) as lock:
            for _ in range(5):
                moment = time.monotonic_ns()
                if lock.is_lost:
                    break
                report(f"held {lock.fence} {moment}")
                time.sleep(0.2)
        gc.collect()  # Garbage must not count as growth.
        report(f"heap {sys.getallocatedblocks()}")


def move(t):
    source, target = random.sample(ACCOUNTS, 2)
    t.put(source, int(t.get(source)) - 1).incr(target).incr(f"transfers/{sys.argv[1]}")


def transfer():
    while not stopping.wait(0.3):
        try:
            db.transact(move)
            report("moved")
        except (trilith.Unavailable, trilith.Conflict, trilith.OutcomeUnknown) as error:
            report(error.outcome)
    report("stopped")


def fail(arguments):
    threading.__excepthook__(arguments)
    os._exit(1)


gc.freeze()  # Collections are cheap without the imported modules.
threading.excepthook = fail
mirror = db.mirror(prefix="bank/")
for function in (lead, transfer):
    threading.Thread(target=function, daemon=True).start()
for command in sys.stdin:
    if command == "stop\n":
        stopping.set()
    else:
        report("mirror " + " ".join(mirror.get(account).decode() for account in ACCOUNTS))
