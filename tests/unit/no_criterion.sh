#!/bin/sh
# no_criterion.sh - stands for the unit tests in a build that cannot compile them, so that `make check` reports a skip.
echo "no_criterion.sh: skipped: the unit tests need Criterion: run scripts/install-packages, then scripts/build"
exit 77
