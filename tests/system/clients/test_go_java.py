"""Compiles the programs of docs/go-java.md, and runs them while their first endpoint is down."""

import os
import re
import subprocess

import pytest

from lib.cluster import ROOT, free_ports
from lib.secured import read

pytestmark = pytest.mark.tier(4)

GOPATH = "/usr/share/gocode"
ETCD = f"{GOPATH}/src/go.etcd.io/etcd"


def code_for(cluster, language):
    [code] = re.findall(rf"(?ms)^```{language}\n(.*?)^```", read(f"{ROOT}/docs/go-java.md"))
    [closed_port] = free_ports(1)
    return code.replace("127.0.0.1:8082", cluster.view).replace(':8081"', f':{closed_port}"')


@pytest.mark.needs("go", ETCD)
def test_the_go_program_creates_its_key_once(new_cluster, tmp_path):
    cluster = new_cluster(1)
    code = code_for(cluster, "go")
    if os.path.isdir(f"{ETCD}/clientv3"):  # Debian 12 has version 3.4, with an older path.
        code = code.replace("client/v3", "clientv3")
    (tmp_path / "main.go").write_text(code)
    env = {**os.environ, "GO111MODULE": "off", "GOPATH": GOPATH}
    subprocess.run(["go", "build", "main.go"], cwd=tmp_path, env=env, check=True)
    assert subprocess.check_output(tmp_path / "main") == b"true\n"
    assert subprocess.check_output(tmp_path / "main") == b"false\n"
    assert cluster.nodes[0].get("owner").body == b"ann"


@pytest.mark.needs("java", "javac")
def test_the_java_program_increments_its_key(new_cluster, tmp_path):
    cluster = new_cluster(1)
    (tmp_path / "Example.java").write_text(code_for(cluster, "java"))
    subprocess.run(["java", tmp_path / "Example.java"], check=True)
    assert cluster.nodes[0].get("sales").body == b"1"
