"""Tests the installed library for JavaScript: its types, its own tests, and the code in
docs/javascript.md."""

import os
import re
import subprocess

import pytest

from lib import client_programs
from lib.certificate_cases import check_certificates, check_node_certificates
from lib.client_libraries import JavaScriptLibrary
from lib.cluster import program
from lib.named_cluster import check_addresses, check_rotation
from lib.secured import Certificate, add_token

pytestmark = JavaScriptLibrary.NEEDS


@pytest.fixture(scope="module")
def library():
    return JavaScriptLibrary()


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


def test_examples_match_the_type_declarations(library):
    flags = ["--strict", "--noEmit", "--allowJs", "--checkJs", "--module", "nodenext"]
    flags += ["--lib", "es2022", "--skipDefaultLibCheck"]
    flags += ["--typeRoots", library.tools / "@types", "--types", "node"]
    sources = library.project.glob("*.mjs")
    run_node(library.project, library.tools / "typescript/bin/tsc", *flags, *sources)


@pytest.mark.parametrize("name", ["cases", "failures", "pages"])
def test_prepared_responses_are_handled(library, name):
    run_node(library.project, f"{name}.test.js")


@pytest.mark.tier(3)
@pytest.mark.sample("unsharded")
@pytest.mark.needs("openssl")
@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def test_interface_and_documented_code_work(library, new_cluster, tmp_path, options):
    ca = Certificate(tmp_path, "ca")
    app = Certificate(tmp_path, "app", ca)
    cluster = new_cluster(1, [*options, "--tls-client-ca", ca.file], secured=True)
    add_token(cluster.nodes[0], "app", certificate=True, write=["app/"])
    env = client_programs.client_environment(cluster)
    env.update(TEST_TRILITH=program("trilith"), TEST_CERT=app.file, TEST_KEY=app.key_file)

    # A comment after console.log states the output.
    expected = re.findall(r"console\.log.*// (.*)", (library.project / "page.mjs").read_text())
    lines = run_node(library.project, "page.mjs", env=env).splitlines()
    assert lines and lines == expected

    run_node(library.project, "cluster.test.js", env=env)


@pytest.mark.tier(3)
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


@pytest.mark.needs("namespaces")
def test_the_certificate_of_a_node_is_accepted_for_its_names(library, tmp_path):
    check_node_certificates(tmp_path, library.command("certificates"))
