#!/bin/sh
# tidy.sh - the rules of the code base that a machine can check. Run by `make check`.
#
# Checks: layering of includes, calls into higher folders, owners of state, sizes of folders, files, functions and lines, banned
# calls, nonstandard terms, head comment and thread line of headers, unfinished marks, skipped tests,
# commented-out assertions, includes of Criterion, imports of system tests, and crash points that are not counted or documented.
set -eu
cd "${srcdir:-.}"
sources=$(find src include tests bench -name '*.[ch]' | sort)
# The subfolders of src/node, src/http, src/store and src/trilith in dependency order: none may use a later one.
node_folders="rules host peers requests fetch outbox replica snapshot maintenance leadership cluster"
http_folders="syntax exchange status overview kv admin compat etcd router protocol"
store_folders="env log memtable table view"
trilith_folders="load common literal keys cluster admin catalog archive source backup archiver versions export import fleet sync deliver shell"

# Checks that no subfolder of a source layer includes or calls a subfolder that is later in the dependency order.
# Includes alone would not show this, because a layer's public header declares the functions of all its subfolders.
# Arguments: a folder of src, its subfolders in order, and optionally a subfolder that may use all files.
check_folders() {
    files=$(find "src/$1" -name '*.[ch]' | sort)
    # shellcheck disable=SC2086 # The list is split into files.
    awk -v folders="$2" -v top="${3:-}" '
        BEGIN {
            n = split(folders, r, " ")
            for (i = 1; i <= n; i++) folder[r[i]] = i
            if (top != "") folder[top] = n + 1
        }
        FNR == 1 {
            split(FILENAME, path, "/")
            own = path[4] == "" ? n + 1 : folder[path[3]]
            if (FILENAME == first) is_second = 1
            if (first == "") first = FILENAME
            if (is_second && own == "") print FILENAME ": the folder is not listed; add it in tidy.sh"
        }
        !is_second && FILENAME ~ /c$/ && /^[a-z_A-Z].*\(/ && match($0, /[a-z][a-z0-9_]+\(/) {
            name = substr($0, RSTART, RLENGTH)
            if (/^static/) is_static[FILENAME, name] = 1
            else home[name] = own
        }
        # struct node embeds the state of all folders.
        FILENAME == "src/node/host/state.h" && /^#include ".*\/state\.h"/ { next }
        is_second && /^#include "\.\.\// {
            split($2, part, "/")
            if ((part[3] == "" ? n + 1 : folder[part[2]]) > own) print FILENAME ":" FNR ": an include of a higher folder: " $2
        }
        is_second && /^ / && !/^ \*/ {
            gsub(/\/\*.*/, "")
            while (match($0, /[a-z][a-z0-9_]+\(/)) {
                name = substr($0, RSTART, RLENGTH)
                if (home[name] > own && !is_static[FILENAME, name])
                    print FILENAME ":" FNR ": a call into a higher folder: " name ")"
                $0 = substr($0, RSTART + RLENGTH)
            }
        }
    ' $files $files
}

errors=$(
    # A file includes the public headers of its own layer and of lower ones. Third-party headers are confined to
    # the modules that own them.
    # shellcheck disable=SC2086 # The list is split into files.
    awk '
        BEGIN {
            n = split("base encoding security wire raft store kv placement diagnosis node net http trilithd", order, " ")
            for (i = 1; i <= n; i++) rank[order[i]] = i
            confined["lmdb.h"] = "store"
            confined["uv.h"] = "net http trilithd bench"
            confined["curl/curl.h"] = "client"
            confined["pthread.h"] = "net http client"
            impure = " time.h unistd.h stdio.h pthread.h trilith/base/clock.h "
            pure = " wire raft kv placement node "
        }
        function listed(list, word) { return index(" " list " ", " " word " ") != 0 }
        FNR == 1 { split(FILENAME, path, "/"); module = path[1] == "include" ? path[3] : path[2] }
        (path[1] == "src" || path[1] == "include") && /^#include/ {
            name = $2; gsub(/[<>"]/, "", name); where = FILENAME ":" FNR ": "
            if (name in confined && !listed(confined[name], module))
                print where name " is confined to: " confined[name]
            if (name ~ /^openssl\// && !listed("security client backup trilith", module))
                print where "OpenSSL is confined to: security client backup trilith"
            if (name ~ /^trilith\/backup\// && !listed("backup http trilith", module))
                print where name " is confined to: backup http trilith"
            if (module == "backup" && name ~ /^(\.\.|src|trilith)\// && name !~ /^trilith\/(base|wire|store|kv|backup)\// &&
                name != "src/encoding/etcd.pb-c.h")
                print where "layering: backup may not include " name
            # A path must not lead into the folder of another layer, except to the header generated from etcd.proto.
            depth = path[1] == "src" ? split(FILENAME, path, "/") - 3 : 0
            climbed = name
            if (gsub(/\.\.\//, "", climbed) > depth || (name ~ /^src\// && name != "src/encoding/etcd.pb-c.h" &&
                    index(name, "src/" module "/") != 1))
                print where "layering: " name " is private to another layer; use a header of include/trilith"
            if (name ~ /^trilith\/http\// && !listed("http trilithd", module))
                print where name " is confined to: http trilithd"
            # Both programs link the diagnosis. It formats text and times, but reads no clock and does no I/O.
            if (module == "diagnosis" && name ~ /^(unistd\.h$|trilith\/)/ &&
                (name !~ /^trilith\/(base|wire|diagnosis)\// || name == "trilith/base/clock.h"))
                print where "layering: diagnosis may not include " name
            if (name == "h2o.h" && FILENAME !~ /^src\/http\/(protocol\/|server\.c)/)
                print where "h2o.h is confined to src/http/protocol and src/http/server.c"
            if (path[1] == "src" && index(impure, " " name " ") && index(pure, " " module " "))
                print where module " is pure: " name " is not allowed"
            if (split(name, part, "/") == 3 && part[1] == "trilith" && module in rank && rank[part[2]] > rank[module])
                print where "layering: " module " may not include " name
        }
    ' $sources
    check_folders node "$node_folders"
    check_folders http "$http_folders"
    check_folders store "$store_folders"
    check_folders trilith "$trilith_folders" shell
    find src -name '*.[ch]' -o -name '*.js' | sed 's,/[^/]*$,,' | sort | uniq -c |
        awk '$1 > 25 { print $2 ": folder has more than 25 source files" }'
    # shellcheck disable=SC2086 # The list is split into files.
    awk '
        function report(text) { print FILENAME ":" FNR ": " text }
        function file_end() {
            if (header != "" && !has_thread) print header ":1: header has no \"Thread:\" line"
            if (lines > 1200) print previous ": file exceeds 1,200 lines"
        }
        FNR == 1 {
            file_end(); has_thread = 0; start = 0; previous = FILENAME
            header = FILENAME ~ /^include.*\.h$/ ? FILENAME : ""
            if (header != "" && $0 !~ /^\/\* [a-z0-9_]+\.h - /) report("header has no head comment")
        }
        { lines = FNR }
        /^ \* Thread: / { has_thread = 1 }
        {
            columns = $0
            gsub(/[\200-\277]/, "", columns) # Drop UTF-8 continuation bytes, to count characters.
            if (length(columns) > 100) report("line exceeds 100 columns")
        }
        /(FIXME|TODO|XXX)/ && !/XXXXXX"/ { report("unfinished mark") } # A mkstemp() template is not unfinished work.
        /[^a-z_](strcpy|strcat|sprintf|gets|atoi|alloca|strtok|rand)\(/ { report("banned function") }
        /^ *(\/\/|\/\*) *(cr_(assert|expect)|TL_ASSERT)/ { report("commented-out assertion") }
        /(\.disabled|cr_skip)/ { report("skipped test") }
        /^#include <criterion\/(criterion|assert|new\/)/ && FILENAME != "tests/lib/unit.h" {
            report("include \"tests/lib/unit.h\" instead")
        }
        # Comments and blank lines do not count toward the length of a function.
        /^\{/ { in_function = 1; code_lines = -1 }
        !/^ *($|\/\*|\*( |\/|$))/ { code_lines++ }
        /^\}/ { if (in_function && code_lines > 70) report("function exceeds 70 lines of code"); in_function = 0 }
        END { file_end() }
    ' $sources
    srcdir=. tests/lint/words.sh
    tests/lint/owners.py 2>&1 || true
    # System tests must not import each other; shared code belongs in tests/system/lib.
    grep -nE '^ *(from|import) +([a-z_]+\.)?test_' tests/system/*/*.py bench/*.py |
        sed 's/: */: /2; s/: /: an import of a test: /'
)
# Check that each crash point is documented, and has a counter with which the simulator verifies that a node has crashed
# there.
points=$(grep -rhoE 'CRASH_POINT\("[a-z-]+"\)' src | sed 's/.*("\(.*\)").*/\1/' | sort -u)
for point in $points; do
    grep -q "^| \`$point\` |" docs/testing/crash-points.md ||
        errors="$errors
docs/testing/crash-points.md: crash point $point is not listed"
    grep -q "X(at_$(echo "$point" | tr - _))" tests/sim/sim.h ||
        errors="$errors
tests/sim/sim.h: crash point $point has no counter"
done
if [ -n "$errors" ]; then
    printf '%s\n' "$errors"
    exit 1
fi
