#!/bin/bash
# build.sh - makes the builds that the tests use. $WERROR is empty or -Werror.
#
# build.sh optimized | asan | tsan
# build.sh unit DIRECTORY [PROGRAM...]
set -euo pipefail

# Runs a command that compiles in a directory. With -Werror, the objects that other commands have compiled since the last
# such call are deleted first, because their warnings were no errors.
compile() { # directory command...
    local stamp=$1/werror.stamp
    [[ -n $WERROR ]] || exec "${@:2}"
    mkdir -p "$1"/{bench,src,tests}
    [[ -e $stamp ]] || touch -d @0 "$stamp"
    find "$1"/{bench,src,tests} -name '*.o' -newer "$stamp" -delete
    "${@:2}"
    touch "$stamp"
}

build_with_sanitizers() { # directory sanitizers configure-option...
    local compiler=clang-22
    mkdir -p "$1"
    if ! echo 'int main(void) { return 0; }' | $compiler -fsanitize="$2" -x c -o "$1/probe" - || ! "$1/probe"; then
        echo "build.sh: skipped: $compiler with -fsanitize=$2 does not work here"
        exit 77
    fi
    CC=$compiler CFLAGS="-g1 -O1 -Werror" scripts/build "$1" --enable-sanitize="$2" "${@:3}"
}

case $1 in
optimized) # Only make gets -Werror, because configure would keep it for later builds.
    CFLAGS="-g1 -O2" MAKEFLAGS=${WERROR:+'CFLAGS=-g1\ -O2\ -Werror'} compile build scripts/build build ;;
asan) # The code without inner loops runs for less time than optimizing it would take.
    mkdir -p build-asan
    printf '%s\n' 'include Makefile' "$(echo src/{client,http/{admin,compat,etcd,kv,overview,status},net,node,trilith,trilithd}/%.o): CFLAGS += -O0" \
        >build-asan/GNUmakefile
    TARGETS='system-test-needs trilith-random' build_with_sanitizers build-asan address,undefined --enable-verify ;;
tsan)
    TARGETS='system-test-needs tests/unit/test_view_threads' build_with_sanitizers build-tsan thread ;;
unit) # Optimizing the unit tests takes longer than running them. The code that they test was built before.
    programs=("${@:3}")
    command=(make -s -k -j"$(nproc)" -C "$2" CFLAGS="-g1 -O0 $WERROR" "${programs[@]:-unit-tests}")
    if [[ $2 == build ]]; then compile build "${command[@]}"; else "${command[@]}"; fi ;;
*) echo "usage: build.sh optimized | asan | tsan | unit DIRECTORY [PROGRAM...]" >&2 && exit 2 ;;
esac
