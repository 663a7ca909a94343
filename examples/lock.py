#!/usr/bin/env python3
"""lock.py KEY [STEPS [TTL]]: takes a lock, and works in short steps while it holds it.

The lock is a key with a TTL, so it is free again some time after its holder has died. The key's
revision is the fencing token. A holder can be paused just after its check, so a resource is safe
only if it refuses tokens below the highest that it has seen.
"""

import sys
import time

from trilith import Client, if_match, kv


class Lost(Exception):
    """The lock has expired, and another process may hold it."""


def now():
    return time.clock_gettime(time.CLOCK_BOOTTIME)      # It also runs during a suspend.


class Lock:
    def __init__(self, client, key, ttl):
        self.client, self.key, self.ttl = client, key, ttl
        self.fence = self.renewed = None

    def try_acquire(self):
        self.renewed = now()        # The TTL counts from the request, and not from the response.
        status, result = self.client.request("PUT", kv(self.key, ttl=self.ttl), "", {"If-None-Match": "*"})
        self.fence = result["revision"] if status == 201 else None
        return status == 201

    def acquire(self):
        for _ in self.client.wake_ups(key=self.key):
            if self.try_acquire():
                return

    def check(self):
        """Call this before each step. It returns when two thirds of the TTL are left, or raises Lost."""
        while now() > self.renewed + self.ttl / 3:
            sent = now()
            status, _ = self.client.repeat("POST", kv(self.key, op="touch", ttl=self.ttl), "", if_match(self.fence))
            if status != 200:
                raise Lost(self.key)
            self.renewed = sent

    def release(self):
        self.client.request("DELETE", kv(self.key), None, if_match(self.fence))


def main(key, steps="10", ttl="10"):
    lock = Lock(Client(), key, int(ttl))
    lock.acquire()
    try:
        for step in range(int(steps)):
            lock.check()
            print(f"step {step} with fence {lock.fence}", flush=True)
            time.sleep(0.1)
    finally:
        lock.release()


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if 2 <= len(sys.argv) <= 4 else __doc__)
