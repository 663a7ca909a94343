#!/usr/bin/env python3
"""A job queue. `add` stores each line of the input as a job,
and `work` completes jobs until it is stopped."""

import random
import sys
import uuid

import trilith
from trilith import txn


def complete(db: trilith.Client, key: bytes) -> None:
    with db.lock(b"claims/" + key, ttl=30) as claim:  # The claim of a dead worker expires.
        if (job := db.get(key)) is None:  # Another worker was faster.
            return
        # The work belongs here. Its result is stored only if this worker still has the claim.
        if db.txn(when=[claim.held], then=[txn.delete(key), txn.incr(b"done/" + job)]):
            print("done", job.decode(), flush=True)


with trilith.connect(timeout=60) as db:
    match sys.argv[1:]:
        case ["add"]:
            for line in sys.stdin:
                db.put(f"jobs/{uuid.uuid4()}", line.strip())
                print("added", line.strip(), flush=True)
        case ["work"]:
            for jobs in db.mirror(prefix="jobs/").snapshots():
                if jobs:
                    complete(db, random.choice(list(jobs)))
        case _:
            sys.exit(__doc__)
