#!/bin/bash
# manual.sh - checks that each manual page describes every option of its program once, and no other option.
set -u
source_dir=${srcdir:-.}/docs
build_dir=${builddir:-.}
failures=0

# `trilith` lists a subcommand's options only in that subcommand's help.
help_of()
{
    "$build_dir/$1" --help
    [[ $1 == trilith ]] || return 0
    for verb in $("$build_dir/$1" --help | sed -n 's/^  \([a-z]\+\).*/\1/p' | sort -u); do
        "$build_dir/$1" "$verb" --help
    done
}

for page in trilith.1 trilithd.8; do
    known=$(help_of "${page%.*}" | sed -n 's/^ \{1,6\}\(-[a-zA-Z?], \)\?\(--[a-z0-9-]*\).*/\2/p' | sort -u)
    # In a manual page, the line after .TP names the option that the paragraph describes.
    described=$(grep -A1 -x '\.TP' "$source_dir/$page" | sed -n 's/\\-/-/g; /^\(\\fB-[a-z]\\fR, \)\?\\fB--/p' |
        grep -o -e '\\fB--[a-z0-9-]*' | sed 's/^\\fB//' | sort)
    if [[ -z $known || "$known" != "$described" ]]; then
        echo "$page:"
        diff <(echo "$known") <(echo "$described")
        failures=1
    fi
done
exit $failures
