"""Runs the libraries' own tests of lasting versions and of atomic deletions."""

import subprocess

import pytest

from lib.client_libraries import JavaScriptLibrary, PythonLibrary, python
from lib.client_programs import client_environment
from lib.secured import add_token, expect
from lib.version_rules import keep_versions

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def python_library():
    return PythonLibrary()


@pytest.fixture(scope="module")
def javascript_library():
    return JavaScriptLibrary()


@pytest.fixture(params=[[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def env(request, new_cluster, tmp_path):
    """The environment of a client with the token `ann`. The key v/purged has a value from before
    the rule, which is purged."""
    cluster = new_cluster(1, request.param, secured=True)
    node = cluster.nodes[0]
    expect(node.put("v/purged", "secret"), 201)
    keep_versions(node, "v/", 3)
    expect(node.put("v/purged", "public"), 200)
    expect(node.request("DELETE", "/v1/versions/v/purged"), 200)
    token = tmp_path / "token"
    token.write_text(add_token(node, "ann", read=["v/", "d/"], write=["v/", "d/"]))
    own = {"TRILITH_TOKEN_FILE": str(token), "TRILITH_TEST_ENDPOINTS": cluster.view}
    return client_environment(cluster) | own


@PythonLibrary.NEEDS
def test_python_reads_versions(python_library, env):
    python("-m", "unittest", "test_versions", cwd=f"{python_library.SOURCE}/tests", env=env)


@JavaScriptLibrary.NEEDS
def test_javascript_reads_versions(javascript_library, env):
    command = ["node", "versions.test.js"]
    subprocess.run(command, cwd=javascript_library.project, env=env, timeout=300, check=True)
