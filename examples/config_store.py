#!/usr/bin/env python3
"""config_store.py PREFIX: keeps a local copy of the keys of a prefix, and prints it after each change.

It opens the watch before it scans, so no change falls between the two.
"""

import json
import sys

from trilith import Client, Compacted


def copies(client, prefix):
    """Yields the settings as a dict, at first and after each revision that has changed them."""
    while True:
        try:
            changes = client.watch(prefix=prefix)
            next(changes)
            items = {item["key"]: item for item in client.scan(prefix)}
            yield {key: item["value"] for key, item in items.items()}
            for events in changes:
                for event in events:
                    # The scan may have seen this change already, or a later one.
                    if event["revision"] <= items.get(event["key"], {"revision": 0})["revision"]:
                        continue
                    if event["op"] == "put":
                        items[event["key"]] = event
                    else:
                        items.pop(event["key"], None)
                yield {key: item["value"] for key, item in items.items()}
        except Compacted:
            print("Some changes were missed, so the keys are read again.", file=sys.stderr)


def main(prefix):
    for settings in copies(Client(), prefix):
        print(json.dumps(settings, sort_keys=True), flush=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
