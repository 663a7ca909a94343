#!/bin/sh
# first_tier.sh - runs the system tests marked tier 1 in tests.txt, or those in $SYSTEM_TESTS, as one test of `make
# check`.
set -eu
export TRILITH_TEST_LOGS="${builddir:-.}/first-tier-logs"
rm -rf "$TRILITH_TEST_LOGS"
# shellcheck disable=SC2086 # The list is split into words.
"$(dirname "$0")/run.py" --batch ${SYSTEM_TESTS:-1}
if sed -n 's/^SKIP /first_tier: skipped: /p' "$TRILITH_TEST_LOGS/results" | grep .; then exit 77; fi
