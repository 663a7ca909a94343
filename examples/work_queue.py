#!/usr/bin/env python3
"""work_queue.py add QUEUE SECONDS...: adds jobs, each of which takes so many seconds.
work_queue.py work QUEUE [TTL]: does jobs, and waits for more.

A job is the key QUEUE/jobs/ID. A worker claims it with the lock QUEUE/claims/ID. If the worker dies,
the claim expires, and its deletion wakes the other workers. So a job is done at least once. A cluster
with shards works too, because no request has more than one key.
"""

import sys
import time
import uuid

from lock import Lock, Lost
from trilith import Client, kv


def add(client, queue, *jobs):
    for job in jobs:
        name = f"{time.time_ns()}-{uuid.uuid4().hex[:8]}"
        client.request("PUT", kv(f"{queue}/jobs/{name}"), job)
        print(name, flush=True)


def do_job(name, job, claim):
    print("begin", name, flush=True)
    end = time.monotonic() + float(job)
    while time.monotonic() < end:
        time.sleep(0.05)
        claim.check()
    print("done", name, flush=True)


def try_job(client, queue, name, job, ttl):
    claim = Lock(client, f"{queue}/claims/{name}", ttl)
    if not claim.try_acquire():
        return
    try:
        # Another worker may have finished the job since the scan.
        if any(client.scan(f"{queue}/jobs/{name}")):
            claim.check()
            do_job(name, job, claim)
            client.request("DELETE", kv(f"{queue}/jobs/{name}"))
    except Lost:
        print("lost", name, flush=True)
    finally:
        claim.release()


def work(client, queue, ttl="10"):
    for _ in client.wake_ups(prefix=f"{queue}/"):
        claimed = {item["key"].rpartition("/")[2] for item in client.scan(f"{queue}/claims/")}
        for item in client.scan(f"{queue}/jobs/"):
            name = item["key"].rpartition("/")[2]
            if name not in claimed:
                try_job(client, queue, name, item["value"], int(ttl))


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in ("add", "work"):
        sys.exit(__doc__)
    {"add": add, "work": work}[sys.argv[1]](Client(), *sys.argv[2:])
