#!/usr/bin/env python3
"""Builds and runs fuzz targets. The current directory is the build directory.

Each target starts from the inputs in tests/fuzz/corpus/NAME.txt. A line of that file is one input:
either "hex " and hexadecimal digits, or text with Python's backslash escapes. Empty lines and lines
that begin with # are ignored.
"""

import argparse
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
CORPUS = HERE / "corpus"
BUILD = Path("fuzz.build")
SHORT_RUN_INPUTS = 2000
# The source files for which each target's coverage is reported, as patterns below src or the root of h2o.
PARSERS = {
    "api": "http/admin/*.c http/compat/*.c http/kv/*.c http/router/*.c http/exchange/request.c "
    "http/etcd/auth.c http/exchange/logins.c http/protocol/http2_head.c http/syntax/parse.c",
    "backup": "backup/backup_file.c backup/journal.c backup/cut.c store/table/table_sums.c "
    "wire/snapshot_chunk.c",
    "client": "trilith/export/*.c trilith/literal/*.c client/client_res*.c client/client_watch.c",
    "connection": "http/protocol/*.c deps/picohttpparser/*.c lib/http1.c lib/core/headers.c "
    "lib/core/request.c lib/common/url.c",
    "etcd": "http/etcd/message*.c",
    "http": "http/protocol/*.c encoding/json*.c http/kv/txn_parse.c",
    "security": "security/secret.c security/tls.c",
    "wire": "wire/*.c",
}


def write_corpus(name, directory):
    """Writes each input of a target's corpus to a file of its own, as libFuzzer expects."""
    for number, line in enumerate((CORPUS / f"{name}.txt").read_bytes().splitlines(), 1):
        if line and not line.startswith(b"#"):
            text = line.decode("unicode_escape")
            data = bytes.fromhex(text[4:]) if line.startswith(b"hex ") else text.encode("latin-1")
            Path(directory, f"line-{number}").write_bytes(data)


def llvm_tool(name):
    """Returns the path of an LLVM tool that matches the compiler's version."""
    compiler = shlex.split(os.environ.get("FUZZ_CC", "clang-22"))
    return subprocess.check_output([*compiler, f"-print-prog-name={name}"], text=True).strip()


def print_coverage(name, program):
    """Prints the share of the lines that a target has executed, for each of its parser's files and
    in total."""
    profile = f"{program}.profdata"
    subprocess.run(
        [llvm_tool("llvm-profdata"), "merge", "-o", profile, f"{program}.profraw"], check=True
    )
    report = subprocess.check_output(
        [llvm_tool("llvm-cov"), "export", "-summary-only", "-instr-profile", profile, program]
    )
    rows = [
        (re.sub(r".*(src/|/(?=h2o/))", "", file["filename"]), file["summary"]["lines"])
        for file in json.loads(report)["data"][0]["files"]
        if any(Path(file["filename"]).match(pattern) for pattern in PARSERS[name].split())
    ]
    total = {field: sum(lines[field] for _, lines in rows) for field in ("covered", "count")}
    for label, lines in [*rows, (f"total of {name}", total)]:
        print(
            f"    {label:42} {lines['covered'] / lines['count']:6.1%} of {lines['count']:4} lines",
            flush=True,
        )


def build(programs):
    """Builds the programs, and exits if that fails."""
    jobs = len(os.sched_getaffinity(0))
    make = ["make", "-s", f"-j{jobs}", "-f", "Makefile", "-f", HERE / "programs.mk"]
    if subprocess.run([*make, *programs], stdout=subprocess.DEVNULL).returncode != 0:
        sys.exit("failed: the build of the fuzz targets")


def run(name, program, seconds):
    """Runs a target for the given time, or briefly with a fixed seed. Returns whether the target
    found no bug."""
    log = Path(f"{program}.log")
    command = [program, "-max_len=8192", "-timeout=60", f"-artifact_prefix={program}-"]
    if seconds:
        found = Path(f"{program}.corpus")
        found.mkdir(exist_ok=True)
        command += [f"-max_total_time={seconds}", found]
    else:
        # The operands of comparisons include addresses and times, which differ between runs.
        command += [f"-runs={SHORT_RUN_INPUTS}", "-seed=1", "-use_cmp=0", "-reload=0"]
    environment = {
        "UBSAN_OPTIONS": "print_stacktrace=1",
        **os.environ,
        "LLVM_PROFILE_FILE": f"{program}.profraw",
    }
    with tempfile.TemporaryDirectory() as corpus, log.open("w") as output:
        write_corpus(name, corpus)
        code = subprocess.run(
            [*command, "-print_funcs=0", corpus], stderr=output, env=environment
        ).returncode
    # Lines of libFuzzer's log that begin with # only report progress.
    lines = [
        line for line in log.read_text(errors="replace").splitlines() if not line.startswith("#")
    ]
    if code != 0:
        print(*lines[-100:], f"{name}: failed; the full output is in {log}", sep="\n", flush=True)
        return False
    print(f"{name}: {lines[-1]}", flush=True)
    if seconds:
        print_coverage(name, program)
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument(
        "--replay",
        action="store_true",
        help="pass the corpus and some mutations to the libraries of this build",
    )
    mode.add_argument(
        "--seconds",
        type=int,
        help="fuzz each target for this time, and print the line coverage of its parser",
    )
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help=f"{', '.join(PARSERS)} (default: all)"
    )
    arguments = parser.parse_args()
    for name in set(arguments.names) - set(PARSERS):
        parser.error(f"there is no target {name}; the targets are {', '.join(PARSERS)}")
    prefix = "replay" if arguments.replay else "fuzz"
    programs = {name: BUILD / f"{prefix}_{name}" for name in arguments.names or PARSERS}
    build(programs.values())
    failed = [name for name in programs if not run(name, programs[name], arguments.seconds)]
    sys.exit(f"failed: {' '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
