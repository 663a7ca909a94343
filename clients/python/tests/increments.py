"""Increments a counter concurrently, and prints each value, for test_client_examples.py."""

import sys
from concurrent.futures import ThreadPoolExecutor

import trilith

with trilith.connect(timeout=60) as db, ThreadPoolExecutor(32) as pool:
    print(*pool.map(db.incr, ["counter"] * int(sys.argv[1])), sep="\n")
