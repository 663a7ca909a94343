#!/bin/sh
# format.sh - checks the format of all C files with clang-format, and all Python files with pyflakes.
#
# The version of clang-format is fixed, because other versions format some lines differently. To fix a file, run
# `clang-format-22 -i FILE`.
set -eu
cd "${srcdir:-.}"
status=0
missing=

is_installed() { # Argument: the name of a program.
    command -v "$1" >/dev/null || { missing="$missing $1"; return 1; }
}

if is_installed clang-format-22; then
    # Skip the files that protoc-c generates, which are in src after a build in the source tree.
    find bench examples include scripts src tests -name '*.[ch]' ! -name '*.pb-c.[ch]' \
        -exec clang-format-22 --dry-run -Werror {} + || status=1
fi
if is_installed pyflakes3; then
    pyflakes3 bench clients examples scripts tests || status=1
fi
if [ $status -eq 0 ] && [ -n "$missing" ]; then
    echo "format: skipped: not installed:$missing"
    exit 77
fi
exit $status
