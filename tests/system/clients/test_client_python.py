"""Tests the client library for Python, as it is installed from the wheel that is built from its source archive.

types      `mypy --strict` accepts the library, the examples, and the code in the documents.
protocol   The tests with prepared responses pass, including those of clients/cases.json.
cluster    The tests of the interface pass on a secured cluster with shards, and the code in the documents runs.
scenarios  Transactions end, waiters keep their order, and mirrors load and notice a silent node.
long       1,200 leases outlast a paused node, and waiters an outage of 30 s. This case runs only with --only.
name       A mirror leaves a hanging address of a name, and outlasts a new token and a new secret.
workers    The library works in the workers of gunicorn and Celery. This case runs only with --only.
faults     The examples survive killed and paused leaders, and a reshard.
balancer   The examples work through one balanced address.
proxy      Each of 10,000 increments counts once, although responses are lost.
"""

import argparse
import glob
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile

from lib import client_programs, client_scenarios
from lib.cluster import BUILD, ROOT, Cluster, base_directory
from lib.named_cluster import check_follower
from lib.secured import Certificate, add_token, read

SOURCE = f"{ROOT}/clients/python"
PAGES = ("README.md", "docs/python.md")


def python(*words, **options):
    done = subprocess.run(
        [sys.executable, *words],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=600,
        **options,
    )
    assert done.returncode == 0, f"{words}:\n{done.stdout}"
    return done.stdout


def install(directory):
    """Builds and installs the Python library without a network, and makes it importable for later processes."""
    # Create the directories by hand, because copytree() would copy a read-only source tree's permissions.
    for name in ("", "/trilith"):
        os.makedirs(f"{directory}/source{name}")
        for path in filter(os.path.isfile, glob.glob(f"{glob.escape(SOURCE)}{name}/*")):
            shutil.copyfile(path, f"{directory}/source{name}/{os.path.basename(path)}")
    python("-m", "build", "--no-isolation", "--outdir", directory, f"{directory}/source")
    version = re.search(r"AC_INIT\(\[trilith\], \[(.*?)\]", read(f"{ROOT}/configure.ac"))[1]
    pip_install = (
        "-m",
        "pip",
        "install",
        "--no-index",
        f"{directory}/trilith-{version}-py3-none-any.whl",
    )
    # The dry run checks that the system's Python packages satisfy the library's dependencies.
    python(*pip_install, "--dry-run", "--report", os.devnull)
    python(*pip_install, "--no-deps", "--target", f"{directory}/site")
    assert os.path.exists(f"{directory}/site/trilith/py.typed")
    os.environ["PYTHONPATH"] = f"{directory}/site"


def path_of(name):
    return (
        f"{ROOT}/examples/python/{name}.py"
        if name in client_programs.EXAMPLES
        else f"{SOURCE}/tests/{name}.py"
    )


def command(name):
    return [sys.executable, path_of(name)]


def code_of(page):
    blocks = re.findall(r"^```python\n(.*?)^```", read(f"{ROOT}/{page}"), re.DOTALL | re.MULTILINE)
    assert blocks, f"{page} has no example in Python"
    return "\n".join(blocks)


def run_unit_tests(name, env=None):
    """Runs a module of tests. A leaked socket or task makes Python print a warning, which fails the run."""
    output = python(
        "-Wdefault::ResourceWarning", "-m", "unittest", name, cwd=f"{SOURCE}/tests", env=env
    )
    summary = re.fullmatch(r"\.+\n-+\n(Ran .*)\n\nOK\n", output)
    assert summary, output
    print(f"{name}: {summary[1]}", flush=True)


def check_types(directory):
    pages = [f"{directory}/page{i}.py" for i in range(len(PAGES))]
    for page, path in zip(PAGES, pages):
        with open(path, "w") as file:
            file.write(code_of(page))
    python(
        "-m",
        "mypy",
        "--strict",
        "--cache-dir",
        os.devnull,
        f"{SOURCE}/trilith",
        f"{ROOT}/examples/python",
        *pages,
    )


def run_with_cluster(directory, *names):
    ca = Certificate(directory, "ca")
    client = Certificate(directory, "client", ca)
    with Cluster(1, ["--shards", "1", "--tls-client-ca", ca.file], secured=True) as cluster:
        add_token(cluster.nodes[0], "client", write=["certified/"], certificate=True)
        env = client_programs.client_environment(cluster)
        env.update(
            PATH=f"{os.path.abspath(BUILD)}:{env['PATH']}",
            TRILITH_TEST_ENDPOINTS=cluster.view,
            TRILITH_TEST_CERTIFICATE=f"{client.file}:{client.key_file}",
            https_proxy="http://127.0.0.1:1",
            no_proxy="",
        )
        for name in names:
            run_unit_tests(name, env)


def check_cluster(directory):
    run_with_cluster(directory, "test_cluster", "test_processes.Scripts")
    for page in PAGES:
        with Cluster(1) as cluster:
            code = re.sub(r"127\.0\.0\.1:808\d", cluster.view, code_of(page))
            printed = python(
                "-c", code, env=client_programs.client_environment(cluster)
            ).splitlines()
            assert printed == re.findall(r"print\(.*\) +# (.*)", code), (page, printed)


def main():
    cases = {
        "types": lambda: check_types(directory),
        "protocol": lambda: run_unit_tests("test_protocol"),
        "cluster": lambda: check_cluster(directory),
        "scenarios": lambda: client_scenarios.run(command),
        "long": lambda: client_scenarios.run_long(command),
        "name": lambda: check_follower([*command("discovery"), "follow"]),
        "workers": lambda: run_with_cluster(directory, "test_processes.Workers"),
        "faults": lambda: client_programs.run_under_faults(command, args.seed, args.rounds),
        "balancer": lambda: client_programs.run_behind_balancer(command, args.seed),
        "proxy": lambda: client_programs.run_with_lost_responses(command, args.seed),
    }
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--only",
        nargs="+",
        choices=cases,
        default=[name for name in cases if name not in ("long", "workers")],
    )
    parser.add_argument("--rounds", type=int, default=1, help="rounds of faults")
    parser.add_argument("--seed", type=int, default=random.getrandbits(32))
    args = parser.parse_args()
    print(f"client_python: seed {args.seed}", flush=True)
    client_programs.check_examples(path_of)
    with tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory()) as directory:
        install(directory)
        for name in args.only:
            cases[name]()
    print("client_python: ok")


if __name__ == "__main__":
    main()
