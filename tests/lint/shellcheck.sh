#!/bin/bash
# Checks all shell scripts with shellcheck. A script is recognized by its name or its first line.
#
# If a finding is intended, disable it for that one command, and give the reason.
set -euo pipefail
cd "${srcdir:-.}"
# .ci is matched by a pattern, because a source archive lacks it. The subdirectories of debian are skipped, because they
# are the output of a package build.
{
    find bench clients deploy docker docs examples scripts src tests \( -name node_modules -o ! -readable \) -prune -o -type f -print0
    find . -maxdepth 2 ! -readable -prune -o -type f \( -path './.ci/*' -o -path './debian/*' \) -print0
} | LC_ALL=C xargs -0 awk 'FILENAME ~ /\.sh$|^scripts\/completions\// || /^#!.*[\/ ](ba)?sh( |$)/ { print FILENAME } { nextfile }' |
    sort | xargs -d '\n' shellcheck --norc --external-sources --format=gcc
