"""Attempts a request with the endpoint and the CA file of each line, for certificate_cases.py."""

import sys

import trilith

for endpoint, ca in map(str.split, sys.stdin):
    with trilith.connect(endpoint, ca=ca, timeout=60) as db:
        try:
            db.get("k")
        except trilith.TrilithError as error:
            print(endpoint, error)
