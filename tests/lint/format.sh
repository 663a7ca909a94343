#!/bin/sh
# format.sh - runs clang-format on the C files and pyflakes on the Python files that changed.py selects.
#
# The version of clang-format is fixed, because other versions format some lines differently. To fix a file, run
# `clang-format-22 -i FILE`.
set -eu
cd "${srcdir:-.}"
status=0
missing=
files=$(mktemp)
trap 'rm "$files"' EXIT

is_installed() { # Argument: the name of a program.
    command -v "$1" >/dev/null || { missing="$missing $1"; return 1; }
}

if is_installed clang-format-22; then
    # Skip the files that protoc-c generates, which are in src after a build in the source tree.
    find bench examples include scripts src tests -name '*.[ch]' ! -name '*.pb-c.[ch]' \
        -exec tests/lint/changed.py {} + >"$files"
    xargs -r clang-format-22 --dry-run -Werror <"$files" || status=1
fi
if is_installed pyflakes3; then
    find bench clients examples scripts tests -name '*.py' -exec tests/lint/changed.py {} + >"$files"
    xargs -r pyflakes3 <"$files" || status=1
fi
if [ $status -eq 0 ] && [ -n "$missing" ]; then
    echo "format: skipped: not installed:$missing"
    exit 77
fi
exit $status
