#!/usr/bin/python3
"""Runs a linter or a type checker on each source file that older_files.txt does not exempt.

    new_code.py                                   checks only the list
    new_code.py ruff | mypy | eslint | tsc
    new_code.py clang-tidy COMPILER-OPTION...     `make clang-tidy` passes the options

The linters check the tests too, and the type checkers only the other files. The versions are fixed,
because other versions have other findings.

clang-tidy also runs clang's analyzer on the exempt files in src. It is slow, so it checks only the
files that changed.py selects.
"""

import os
import re
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
from changed import ROOT, git, only_changed  # noqa: E402

LIST = "tests/lint/older_files.txt"
FOLDERS = "bench clients deploy docker docs examples include scripts src tests".split()
GENERATED = re.compile(r"/(node_modules|dist|build)/|\.pb-c\.[ch]$")
NPM_PACKAGES = (
    "eslint@10.18.0",
    "@eslint/js@10.0.1",
    "globals@17.16.0",
    "typescript@6.0.3",  # typescript-eslint does not work with TypeScript 7.
    "typescript-eslint@8.80.0",
)
# The checks of `clang --analyze`, which apply to the exempt files too.
ANALYZER_CHECKS = (
    "apiModeling.*",
    "core.*",
    "deadcode.*",
    "nullability.Null*",
    "security.insecureAPI.get*",
    "security.insecureAPI.mk*",
    "security.insecureAPI.vfork",
    "security.insecureAPI.UncheckedReturn",
    "unix.*",
)
SKIPPED = 77


def parse_list(text: str) -> set[str]:
    return {line for line in text.splitlines() if not line.startswith("#")}


def new_files(*suffixes: str) -> list[str]:
    """Returns the files with these suffixes that are not exempt, also if Git does not know them."""
    older = parse_list((ROOT / LIST).read_text())
    paths = (path for folder in FOLDERS for path in (ROOT / folder).rglob("*"))
    names = (str(path.relative_to(ROOT)) for path in paths if path.suffix in suffixes)
    return sorted(name for name in names if name not in older and not GENERATED.search(name))


def without_tests(names: list[str]) -> list[str]:
    return [name for name in names if not {"test", "tests"} & set(Path(name).parts)]


def run(*command: str | Path, **variables: str) -> int:
    return subprocess.run(command, cwd=ROOT, env=os.environ | variables, check=False).returncode


def output_of(*command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )


def earlier_lists() -> list[set[str]]:
    """Returns the committed versions of the list. A source archive has none, and a checkout may be
    on a machine without Git."""
    commits = git("log", "--format=%H", "--", LIST) or ""
    return [parse_list(git("show", f"{commit}:{LIST}") or "") for commit in commits.split()]


def check_list() -> int:
    older = parse_list((ROOT / LIST).read_text())
    added = set().union(*(older - earlier for earlier in earlier_lists()))
    gone = {name for name in older if not (ROOT / name).exists()}
    for name in sorted(added):
        print(f"{LIST}: {name} was added, but the list may only shrink")
    for name in sorted(gone):
        print(f"{LIST}: {name} does not exist; delete its line")
    return int(bool(added or gone))


def check_c() -> int:
    """Runs in the build directory, to which the compiler's options are relative."""
    older = parse_list((ROOT / LIST).read_text())
    names = {*new_files(".c", ".h"), *(name for name in older if re.fullmatch(r"src/.*\.c", name))}
    analyzer = "--checks=-*," + ",".join(f"clang-analyzer-{name}" for name in ANALYZER_CHECKS)
    # The default of 225,000 explored states for each function would take too long for all files.
    limit = "-Xclang", "-analyzer-config", "-Xclang", "max-nodes=10000"

    def check(name: str) -> int:
        checks, options = ([analyzer], limit) if name in older else ([], ())
        command = "clang-tidy-22", "--quiet", *checks, ROOT / name
        done = output_of(*command, "--", "-xc", *options, *sys.argv[2:])
        if done.returncode != 0:
            print(done.stdout, end="")
        return done.returncode

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        return int(any(list(pool.map(check, only_changed(names)))))


def check_python() -> int:
    return run("ruff", "check", "--no-cache", "--output-format=concise", *new_files(".py"))


def check_python_types() -> int:
    """The older modules that a new file imports have no annotations, and are not checked."""
    options = "--strict --follow-imports=silent --allow-untyped-calls --cache-dir=/dev/null".split()
    files = without_tests(new_files(".py"))
    return run(sys.executable, "-m", "mypy", *options, *files, MYPYPATH="bench:tests/system")


def node_modules() -> Path:
    """Installs the tools from npm, or else ends the program as skipped."""
    import pytest
    from lib import needs, npm

    try:
        if reason := needs.obstacle("npm"):
            pytest.skip(reason)
        return npm.install(*NPM_PACKAGES)
    except pytest.skip.Exception as skip:
        print(f"test: skipped: {skip.msg}")
        sys.exit(SKIPPED)


def check_scripts() -> int:
    modules = node_modules()
    options = "--config", "tests/lint/eslint.config.cjs", "--max-warnings=0"
    files = new_files(".js", ".cjs", ".mjs", ".ts")
    return run(modules / ".bin/eslint", *options, *files, NODE_PATH=str(modules))


def check_dashboard_types() -> int:
    """Checks the JSDoc annotations. The compiler also reports the older modules that a new one
    imports, so those findings are dropped. The library's TypeScript is checked by its build."""
    files = [name for name in new_files(".js") if name.startswith("src/dashboard/")]
    options = "--allowJs --checkJs --noEmit --strict --target esnext --module esnext".split()
    options += ["--useUnknownInCatchVariables", "false"]
    os.chdir(ROOT)
    report = output_of(node_modules() / ".bin/tsc", *options, *files).stdout
    older = parse_list((ROOT / LIST).read_text())
    findings = re.findall(r"(?m)^\S.*(?:\n .*)*", report)
    findings = [text for text in findings if text.partition("(")[0] not in older]
    for text in findings:
        print(text)
    return int(bool(findings))


CHECKS: dict[str, Callable[[], int]] = {
    "list": check_list,
    "clang-tidy": check_c,
    "ruff": check_python,
    "mypy": check_python_types,
    "eslint": check_scripts,
    "tsc": check_dashboard_types,
}

if __name__ == "__main__":
    check = CHECKS.get(sys.argv[1] if len(sys.argv) > 1 else "list")
    sys.exit(check() if check else __doc__)
