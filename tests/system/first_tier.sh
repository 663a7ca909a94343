#!/bin/sh
# first_tier.sh - runs the system tests of the first tier as one test of `make check`. If SYSTEM_TESTS is set, it runs
# the files test_NAME.py for those names instead.
set -eu
directory=$(dirname "$0")
if ! /usr/bin/python3 -c 'import pytest, pytest_timeout, xdist' 2>/dev/null; then
    echo "first_tier: skipped: pytest with the plugins timeout and xdist is not installed"
    exit 77
fi

set --
for name in ${SYSTEM_TESTS:-}; do set -- "$@" "$directory"/*/"test_$name.py"; done
[ $# -gt 0 ] || set -- "$directory" --tier 1

PYTHONDONTWRITEBYTECODE=1 exec /usr/bin/python3 -m pytest -p no:cacheprovider -n auto --no-skips "$@"
