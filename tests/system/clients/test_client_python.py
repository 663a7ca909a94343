"""Tests the installed library for Python: its types, its own tests, and the code in the
documents."""

import os
import re

import pytest

from lib import client_programs
from lib.certificate_cases import check_certificates, check_node_certificates
from lib.client_libraries import PythonLibrary, python
from lib.cluster import BUILD, ROOT, Cluster
from lib.named_cluster import check_addresses, check_rotation
from lib.secured import Certificate, add_token, read

pytestmark = [PythonLibrary.NEEDS, pytest.mark.needs("openssl", "py:gevent"), pytest.mark.slow]

SOURCE = PythonLibrary.SOURCE
PAGES = ("README.md", "docs/python.md")


@pytest.fixture(scope="module", autouse=True)
def library():
    return PythonLibrary()


def code_of(page):
    blocks = re.findall(r"^```python\n(.*?)^```", read(f"{ROOT}/{page}"), re.DOTALL | re.MULTILINE)
    assert blocks, f"{page} has no example in Python"
    return "\n".join(blocks)


def run_unit_tests(name, env=None):
    """Runs a module of tests. A leaked socket or task makes Python print a warning, which fails the
    run."""
    output = python(
        "-Wdefault::ResourceWarning", "-m", "unittest", name, cwd=f"{SOURCE}/tests", env=env
    )
    summary = re.fullmatch(r"\.+\n-+\n(Ran .*)\n\nOK\n", output)
    assert summary, output
    print(f"client_python: {name}: {summary[1]}", flush=True)


@pytest.mark.needs("py:mypy")
def test_mypy_accepts_the_library_the_examples_and_the_documents(tmp_path):
    pages = [tmp_path / f"page{i}.py" for i in range(len(PAGES))]
    for page, path in zip(PAGES, pages):
        path.write_text(code_of(page))
    sources = [f"{SOURCE}/trilith", f"{ROOT}/examples/python", *pages]
    python("-m", "mypy", "--strict", "--cache-dir", os.devnull, *sources)


def test_prepared_responses_are_handled():
    run_unit_tests("test_protocol")


def test_both_interfaces_speak_http_and_survive_interruptions(tmp_path):
    ca = Certificate(tmp_path, "ca")
    server = Certificate(tmp_path, "server", ca, hosts=("127.0.0.1", "::1"))
    files = f"{ca.file}:{server.file}:{server.key_file}"
    run_unit_tests("test_connections", {**os.environ, "TRILITH_TEST_SERVER_FILES": files})


def run_with_cluster(directory, name):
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
        run_unit_tests(name, env)


@pytest.mark.parametrize("name", ["test_cluster", "test_processes.Scripts"])
def test_interface_works_on_a_secured_cluster(tmp_path, name):
    run_with_cluster(tmp_path, name)


@pytest.mark.tier(4)
@pytest.mark.needs("py:celery", "py:gunicorn")
def test_library_works_in_workers_of_gunicorn_and_celery(tmp_path):
    run_with_cluster(tmp_path, "test_processes.Workers")


@pytest.mark.parametrize("page", PAGES)
def test_documented_code_prints_what_its_comments_say(new_cluster, page):
    cluster = new_cluster(1)
    code = re.sub(r"127\.0\.0\.1:808\d", cluster.view, code_of(page))
    printed = python("-c", code, env=client_programs.client_environment(cluster))
    assert printed.splitlines() == re.findall(r"print\(.*\) +# (.*)", code)


@pytest.mark.needs("namespaces")
def test_mirror_leaves_a_hanging_address_of_a_name(library):
    check_addresses([*library.command("discovery"), "follow"])


@pytest.mark.tier(3)
@pytest.mark.needs("namespaces")
def test_mirror_outlasts_a_new_token_and_a_new_secret(library):
    check_rotation([*library.command("discovery"), "follow"])


@pytest.mark.tier(3)
@pytest.mark.needs("namespaces", "openssl")
def test_certificates_are_judged_as_by_other_clients(library, tmp_path):
    check_certificates(tmp_path, library.command("certificates"))


@pytest.mark.tier(3)
@pytest.mark.needs("namespaces")
def test_the_certificate_of_a_node_is_accepted_for_its_names(library, tmp_path):
    check_node_certificates(tmp_path, library.command("certificates"))
