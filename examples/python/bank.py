#!/usr/bin/env python3
"""Moves money between the accounts below bank/.
Each line of the input is `FROM TO AMOUNT` or `total`."""

import sys

import trilith


def transfer(t: trilith.Transaction, source: str, target: str, amount: int) -> bool:
    balance = int(t.get(f"bank/{source}") or 0)
    if balance < amount:
        return False
    t.put(f"bank/{source}", balance - amount)
    t.incr(f"bank/{target}", amount)
    return True


with trilith.connect(timeout=60) as db:
    for line in sys.stdin:
        match line.split():
            case [source, target, amount] if amount.isdecimal():
                has_moved = db.transact(lambda t: transfer(t, source, target, int(amount)))
                print("moved" if has_moved else "refused", flush=True)
            case ["total"]:
                print(
                    sum(int(item.value) for item in db.scan(prefix="bank/")),
                    flush=True,
                )
            case _:
                sys.exit(__doc__)
