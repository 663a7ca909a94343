"""Tests the JavaScript library, installed from its built package: its types, its own tests, the examples of
docs/javascript.md, and the example programs under failures."""

import argparse
import os
import pathlib
import random
import re
import subprocess
import tempfile
import time

from lib import client_programs, client_scenarios, npm
from lib.cluster import ROOT, Cluster, base_directory, program
from lib.named_cluster import check_follower
from lib.secured import Certificate, add_token

SOURCE = pathlib.Path(ROOT)


def run_node(project, *words, env=None):
    """Runs a Node.js program that must succeed without warnings, and returns its output."""
    env = env or {
        name: value for name, value in os.environ.items() if not name.startswith("TRILITH_")
    }
    done = subprocess.run(
        ["node", *words],
        cwd=project,
        env=env,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0 and not done.stderr, done.stdout + done.stderr
    return done.stdout


def check_types(project, tools):
    """Type-checks the JavaScript examples against the TypeScript declarations of the installed package."""
    run_node(
        project,
        tools / "typescript/bin/tsc",
        "--strict",
        "--noEmit",
        "--allowJs",
        "--checkJs",
        "--module",
        "nodenext",
        "--lib",
        "es2022",
        "--skipDefaultLibCheck",
        "--typeRoots",
        tools / "@types",
        "--types",
        "node",
        *project.glob("*.mjs"),
    )


def check_units(project):
    for name in ("cases", "failures"):
        run_node(project, f"{name}.test.js")


def check_api(project):
    """Runs the tests that need a cluster, and the examples in docs/javascript.md. A comment after console.log states
    the output."""
    ca = Certificate(project, "ca")
    app = Certificate(project, "app", ca)
    expected = re.findall(r"console\.log.*// (.*)", (project / "page.mjs").read_text())
    for options in ([], ["--shards", "1"]):
        with Cluster(1, [*options, "--tls-client-ca", ca.file], secured=True) as cluster:
            add_token(cluster.nodes[0], "app", certificate=True, write=["app/"])
            env = client_programs.client_environment(cluster)
            env.update(
                TEST_TRILITH=os.path.abspath(program("trilith")),
                TEST_CERT=app.file,
                TEST_KEY=app.key_file,
            )
            lines = run_node(project, "page.mjs", env=env).splitlines()
            assert lines and lines == expected, (lines, expected)
            run_node(project, "cluster.test.js", env=env)


def copy_programs(project):
    npm.copy_files(npm.LIBRARY / "test", project, "*")
    npm.copy_files(SOURCE / "clients", project, "cases.json")
    npm.copy_files(SOURCE / "examples/javascript", project, "*.mjs")
    blocks = re.findall(r"(?ms)^```js\n(.*?)^```", (SOURCE / "docs/javascript.md").read_text())
    (project / "page.mjs").write_text("".join(blocks))


def main():
    def command(name):
        return ["node", project / f"{name}.mjs"]

    cases = {
        "types": lambda: check_types(project, tools),
        "units": lambda: check_units(project),
        "api": lambda: check_api(project),
        "scenarios": lambda: client_scenarios.run(command),
        "long": lambda: client_scenarios.run_long(command),
        "name": lambda: check_follower([*command("discovery"), "follow"]),
        "lost": lambda: client_programs.run_with_lost_responses(command, options.seed),
        "balancer": lambda: client_programs.run_behind_balancer(command, options.seed),
        "faults": lambda: client_programs.run_under_faults(command, options.seed, options.rounds),
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--only", nargs="+", choices=cases, default=[name for name in cases if name != "long"]
    )
    parser.add_argument("--rounds", type=int, default=1, help="rounds of faults")
    parser.add_argument("--seed", type=int, default=random.getrandbits(32))
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    client_programs.check_examples(lambda name: SOURCE / f"examples/javascript/{name}.mjs")
    with tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory()) as directory:
        project = pathlib.Path(directory).absolute()
        tools = npm.install_library(project)
        copy_programs(project)
        for name in options.only:
            began = time.monotonic()
            cases[name]()
            print(f"passed in {time.monotonic() - began:.0f} s: {name}", flush=True)
    print("client_javascript: ok")


if __name__ == "__main__":
    main()
