#!/usr/bin/env python3
"""counter.py KEY [TIMES]: adds 1 to a counter, and prints each new value.

An increment must not happen twice if its response is lost. The Idempotency-Key that
Client.request() sends makes the repeated request return the first result.
"""

import sys

from trilith import Client, kv


def main(key, times="1"):
    client = Client()
    for _ in range(int(times)):
        _, result = client.request("POST", kv(key, op="incr"))
        print(result["value"], flush=True)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if 2 <= len(sys.argv) <= 3 else __doc__)
