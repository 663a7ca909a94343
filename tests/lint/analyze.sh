#!/bin/bash
# analyze.sh - runs clang's static analyzer on the C files in src. `make analyze` calls it in the build directory.
#
# analyze.sh COMPILER-OPTION...
#
# The version of clang is fixed, because other versions have other findings. A file without findings gets a stamp in
# analyze.stamps, with a checksum of its preprocessed text. The file is analyzed again only if that text, the options, the
# compiler or this script has changed.
set -euo pipefail
export srcdir=${srcdir:-.}

analyze() { # Arguments: a C file below src, then the compiler options.
    local source=$srcdir/src/$1 stamp=analyze.stamps/$1.stamp checksum findings
    shift
    checksum=$({ echo "$setup" && clang-22 -E -P "$@" "$source"; } | sha256sum) || return 1
    [[ -f $stamp && $(<"$stamp") == "$checksum" ]] && return
    # The findings of a file are printed at once, because several files are analyzed concurrently.
    # The default of 225,000 explored states for each function would take too long for scripts/test.
    if ! findings=$(clang-22 --analyze --analyzer-output text -Xclang -analyzer-werror -fno-caret-diagnostics \
        -Xclang -analyzer-config -Xclang max-nodes=10000 "$@" "$source" 2>&1); then
        printf '%s\n' "$findings"
        return 1
    fi
    mkdir -p "${stamp%/*}" && echo "$checksum" >"$stamp"
}

setup="$(sha256sum <"$0") $* $(clang-22 --version)"
export setup
export -f analyze
# Skip the files that protoc-c generates, which are in src after a build in the source tree.
find "$srcdir/src" -name '*.c' ! -name '*.pb-c.c' -printf '%P\n' | sort |
    xargs -P "$(nproc)" -I {} bash -o pipefail -c 'analyze "$@"' analyze {} "$@"
