"""Tests nodes in containers: the image, the compose files, the partition lab, and `docker run` as
scripts for the older APIs use it.

The test needs the ports 8080 to 8086, and that no containers node1 to node7 exist. It builds the
images `trilith` and `trilith-lab` and keeps them.
"""

import contextlib
import http.client
import json
import os
import re
import secrets
import shutil
import subprocess
import tempfile
import types

import pytest

from lib import transcripts
from lib.cluster import ROOT, Node, base_directory, trusting, wait_for
from lib.engine import blocks_of

pytestmark = [pytest.mark.tier(4), pytest.mark.timing("default"), pytest.mark.needs("docker")]

LAB = os.path.join(ROOT, "docker", "partition")
# A separate Compose project keeps the test away from the volumes of a user's cluster.
PROJECT = "trilith-test"
# Docker assigns 172.17.0.0 to 172.31.255.255 to other networks, such as those of concurrent tests.
SUBNET = "172.16.85"


class Settings:
    build = True  # whether to build the images, instead of using the existing ones


def run(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def docker(*args):
    r = run("docker", *args)
    assert r.returncode == 0, (args, r.stdout[-2000:], r.stderr[-2000:])
    return r.stdout


@pytest.fixture(scope="module")
def image(settings):
    """Builds the image `trilith`."""
    if settings.build:
        docker("build", "-t", "trilith", ROOT)


def script(name, *args):
    r = run(os.path.join(LAB, name), *args)
    assert r.returncode == 0, (name, args, r.stderr)
    return r.stdout.splitlines()


def published(count, tls=None, headers=None):
    """Returns Node objects for the ports that the containers publish on the host."""
    return [
        Node(types.SimpleNamespace(dir="", tls=tls, headers=headers or {}), 8080 + i)
        for i in range(count)
    ]


def wait_ready(nodes):
    for node in nodes:
        wait_for(node.ready, 60, f"port {node.port} to be ready")


def wait_healthy(name):
    wait_for(
        lambda: docker("inspect", "-f", "{{.State.Health.Status}}", name).strip() == "healthy",
        60,
        "the health check",
    )


def assert_names_are_free():
    taken = [
        n for n in docker("ps", "-a", "--format", "{{.Names}}").split() if n.startswith("node")
    ]
    assert not taken, f"containers of another cluster: {taken}"


class Containers:
    """A cluster that is started from a compose file and accessed through its published ports."""

    def __init__(self, file, count, build):
        self.compose = ["compose", "-f", os.path.join(ROOT, file), "-p", PROJECT]
        self.build = ["--build"] if build else ["--no-build"]
        self.nodes = published(count)

    def run(self, *args):
        docker(*self.compose, *args)

    def up(self):
        self.run("up", "-d", "--wait", *self.build)
        self.build = ["--no-build"]
        wait_ready(self.nodes)

    def __enter__(self):
        assert_names_are_free()
        try:
            self.up()
        except BaseException:
            self.run("--profile", "spare", "down", "-v")
            raise
        return self

    def __exit__(self, kind, value, trace):
        if kind is not None:
            print(run("docker", *self.compose, "logs", "--tail", "20").stdout)
        self.run("--profile", "spare", "down", "-v")


def status(node):
    try:
        return node.status()
    except (OSError, http.client.HTTPException):
        return {}


def wait_status(node, what, **fields):
    wait_for(lambda: fields.items() <= status(node).items(), 60, what)


def test_the_partition_scripts_refuse_wrong_arguments():
    for args in (
        [],
        ["node1"],
        ["node1", "node6"],
        ["node1 node2", "node2 node3"],
        ["node1", " "],
        ["node1", "*"],
        ["--both-ways", "node1", "node2"],
    ):
        r = run(os.path.join(LAB, "partition.sh"), *args)
        assert r.returncode == 2, (args, r)
        assert r.stderr.startswith("partition.sh: "), (args, r)
        assert not r.stdout, (args, r)
    assert run(os.path.join(LAB, "reconnect.sh"), "node1").returncode == 2


def test_three_nodes_keep_their_data_across_restarts(settings):
    with Containers("compose.yml", 3, settings.build) as c:
        a, b, _ = c.nodes
        assert [n.status()["self"] for n in c.nodes] == ["node1:8080", "node2:8080", "node3:8080"]
        assert a.put("stone", "granite").status == 201
        assert docker("port", "node1").split() == ["8080/tcp", "->", "127.0.0.1:8080"]
        c.run("stop", "node2")
        assert docker("inspect", "-f", "{{.State.ExitCode}}", "node2").strip() == "0", "SIGTERM"
        wait_status(a, "node2 to be missed", **{"partner_node_status_server_node2:8080": 0})
        assert a.put("stone", "slate").status == 200
        c.run("restart", "node2")
        wait_ready([b])
        assert b.get("stone").body == b"slate"
        wait_healthy("node2")
        assert (
            "client_defaults" not in run("docker", "logs", "node2").stderr
        ), "the compose file stays strict"
        c.run("down")
        c.up()
        assert b.get("stone").body == b"slate", "the volumes stay"


def test_the_tutorial_works_with_docker(settings, monkeypatch):
    with open(os.path.join(ROOT, "docs", "tutorial.md")) as file:
        page = file.read()
    [start] = blocks_of("../tutorial.md")["With Docker, also on macOS and Windows"]
    [function] = re.findall(r"(?m)^trilith\(\).*", start)
    kill, stop = re.findall(r"`(docker .*?)`", page)
    transaction, result = re.search(r"(?s)```\n(curl.*?)```\n```json\n(.*?)```", page).groups()

    def shell(commands):
        return subprocess.check_output(["bash", "-ec", commands], cwd=ROOT)

    def without_sizes(lines):
        return [re.sub(transcripts.SIZE, "(SIZE)", line) for line in lines]

    assert_names_are_free()
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", PROJECT)
    try:
        shell(start if settings.build else start.replace("--build", "--no-build"))
        for part in transcripts.parse(page):
            if isinstance(part, list):
                assert transcripts.check(f"{function}; {part[0]}", part[1], normal=without_sizes)
            elif part == "```json":
                assert json.loads(shell(transaction)) == json.loads(result)
            elif kill in part:
                shell(kill)
    finally:
        shell(stop)


def replace_secret(keys, nodes):
    """Checks that running nodes reload the secret file when a rename replaces it."""
    with open(os.path.join(keys, "secret")) as old, open(
        os.path.join(keys, "secret.new"), "w"
    ) as new:
        new.write(f"{old.read()}{secrets.token_hex(32)}\n")
    os.chmod(new.name, 0o644)
    os.rename(new.name, old.name)
    for node in nodes:
        wait_for(
            lambda node=node: len(node.request("GET", "/v1/status").json()["security"]["secrets"])
            == 2,
            20,
            "the second secret",
        )


def check_secured(private):
    assert os.stat(private).st_mode & 0o077 == 0, "other users of the host can read the secret"
    assert docker("exec", "node1", "id", "-u").strip() == "999"
    with open(os.path.join(private, "shop.header")) as file:
        name, value = file.read().strip().split(": ")
    tls = trusting(os.path.join(private, "keys", "ca.pem"))
    nodes = published(3, tls, {name: value})
    for i, node in enumerate(nodes):
        wait_healthy(f"node{i + 1}")
        assert node.get("shop/stone").body == b"granite"
    assert published(1, tls)[0].get("shop/stone").status == 401
    assert published(1)[0].get("shop/stone").json()["error"]["code"] == "tls_required"
    replace_secret(os.path.join(private, "keys"), nodes)
    assert "node3:8080" in docker("exec", "node1", "trilith", "status")


def check_recovery(place):
    """Follows the recovery while the first node lags, when only the second has data, and when none
    has."""
    choice, save, restart = blocks_of("containers.md")["After a lost majority"]

    def paste(commands):
        """Runs commands as a user's shell does, which continues after an error."""
        variables = {**os.environ, "COMPOSE_PROJECT_NAME": PROJECT}
        return subprocess.run(["bash", "-c", commands], cwd=place, env=variables, timeout=600)

    def check_values():
        for node in ("node1", "node2", "node3"):
            for key, value in (("shop/stone", "granite"), ("shop/late", "slate")):
                found = docker("exec", node, "trilith", "-e", f"{node}:8080", "get", key)
                assert found.strip() == value

    def check_keys(survivor):
        assert "old-" in docker("exec", survivor, "ls", "/var/lib/trilith/recovery")
        check_values()

    docker("stop", "node1")
    docker("exec", "node2", "trilith", "--timeout", "60s", "put", "shop/late", "slate")
    # Without a recovery, the last block must delete nothing.
    assert paste(choice + restart).returncode != 0
    assert paste(choice + save + restart).returncode == 0
    check_keys("node1")

    lose = f"docker compose rm -fs node1 node3 && docker volume rm {PROJECT}_node{{1,3}}"
    assert paste(lose).returncode == 0
    assert paste(choice.replace("survivor=node1", "survivor=node2") + save).returncode != 0
    choice = "remaining=(node2) lost=(node1 node3) survivor=node2\n"
    assert paste(choice + save + restart).returncode == 0
    check_keys("node2")

    [total_loss] = blocks_of("containers.md")["After a total loss"]
    [back_up] = blocks_of("containers.md")["Making a backup"]
    assert paste(back_up).returncode == 0
    total_loss = f"file=$(echo private/*.backup)\n{total_loss}"
    docker("exec", "node1", "trilith", "put", "shop/late", "lost")
    # The procedure must neither replace a living cluster, nor the data of a stopped one.
    assert paste(total_loss).returncode != 0
    assert paste("docker compose stop\n" + total_loss).returncode != 0
    assert paste(back_up).returncode != 0  # A failed backup leaves the last one as it is.
    assert paste("docker compose down -v\n" + total_loss).returncode == 0
    check_values()


def test_the_documented_secured_cluster_works(image):
    """Runs the commands of containers.md beside a copy of the compose file, so that a user's secret
    is not touched."""
    with open(os.path.join(ROOT, "docs", "operations", "containers.md")) as file:
        section = re.search(r"^# Containers\n(.*?)^#", file.read(), re.DOTALL | re.MULTILINE)[1]
    commands = "".join(re.findall(r"^```sh\n(.*?)^```", section, re.DOTALL | re.MULTILINE))
    assert_names_are_free()
    with tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory()) as directory:
        place = os.path.join(directory, "docker", "secure")
        os.makedirs(place)
        compose = [
            "compose",
            "-f",
            shutil.copy(os.path.join(ROOT, "docker", "secure", "compose.yml"), place),
            "-p",
            PROJECT,
        ]
        try:
            done = subprocess.run(
                ["bash", "-ec", commands],
                cwd=directory,
                capture_output=True,
                text=True,
                timeout=600,
                env={**os.environ, "COMPOSE_PROJECT_NAME": PROJECT},
            )
            assert done.returncode == 0, (
                done.stdout,
                done.stderr,
                run("docker", *compose, "logs", "--tail", "20").stdout,
            )
            check_secured(os.path.join(place, "private"))

            check_recovery(place)
        finally:
            docker(*compose, "down", "-v")


def test_only_the_majority_of_a_partition_accepts_writes(settings):
    with Containers("docker/partition/compose.yml", 5, settings.build) as c:
        a, d, e = c.nodes[0], c.nodes[3], c.nodes[4]
        for _ in range(2):  # Running partition.sh a second time must give the same result.
            assert (
                script("partition.sh", "node1 node2 node3", "node4 node5")[-1]
                == "node5 does not hear node1 node2 node3"
            )
        for node in c.nodes[3:]:
            wait_status(node, "the minority to notice", has_quorum=False, leader=None)
        wait_for(
            lambda: a.put("stone", "granite").status in (200, 201), 60, "the majority to go on"
        )
        assert d.put("stone", "slate").status == 503
        term = e.status()["raft_term"]
        docker("restart", "node4")
        wait_status(d, "node4 to be back", has_quorum=False, leader=None)
        assert d.put("stone", "slate").status == 503, "divided after a restart too"
        assert e.status()["raft_term"] == term
        docker("stop", "node5")
        assert script("reconnect.sh") == ["Every node hears all others."]
        docker("start", "node5")
        wait_ready(c.nodes)
        assert [n.get("stone").body for n in c.nodes] == [b"granite"] * 5
        script("partition.sh", "--one-way", "node1", "node2 node3 node4 node5")
        wait_status(a, "node1 to be alone", has_quorum=False)
        script("reconnect.sh")
        wait_ready(c.nodes)


def test_a_spare_joins_and_the_shards_change(settings):
    """Runs the commands of docs/sharding.md."""
    with Containers("docker/shards/compose.yml", 6, settings.build) as c:

        def shard_sizes():
            return [
                len(shard["members"])
                for shard in c.nodes[0].request("GET", "/v1/cluster").json()["shards"]
            ]

        assert c.nodes[0].put("stone", "granite").status == 201
        assert shard_sizes() == [3, 3]
        c.run("--profile", "spare", "up", "-d", "--wait")
        spare = published(7)[6]
        wait_ready([spare])
        assert (
            spare.request("GET", "/key-value-store-shard/node-shard-id").json()["shard-id"]
            == "None"
        )
        assert spare.get("stone").body == b"granite"
        docker("exec", "node1", "trilith", "reshard", "3")
        assert sorted(shard_sizes()) == [2, 2, 3]
        assert spare.get("stone").body == b"granite"


@contextlib.contextmanager
def scripted(count, port, *variables):
    """Starts containers as scripts for /key-value-store do: with fixed addresses, SOCKET_ADDRESS
    and VIEW."""
    addresses = [f"{SUBNET}.{i + 2}:{port}" for i in range(count)]
    names = []
    docker("network", "create", "--subnet", f"{SUBNET}.0/24", PROJECT)
    try:
        for i, address in enumerate(addresses):
            settings = [f"SOCKET_ADDRESS={address}", f"VIEW={','.join(addresses)}", *variables]
            names.append(
                docker(
                    *["run", "-d", "-p", f"127.0.0.1:{8080 + i}:{port}", "--net", PROJECT],
                    *["--ip", address.split(":")[0]],
                    *(f"--env={setting}" for setting in settings),
                    "trilith",
                ).strip()
            )
        nodes = published(count)
        for node in nodes:
            wait_for(lambda node=node: status(node), 60, f"port {node.port} to respond")
        yield nodes, names
    finally:
        run("docker", "rm", "-fv", *names)
        docker("network", "rm", PROJECT)


def put_value(node, value):
    return node.request(
        "PUT", "/key-value-store/stone", body=json.dumps({"value": value, "causal-metadata": ""})
    )


def test_the_variables_of_older_scripts_create_shards(image):
    with scripted(6, 8080, "SHARD_COUNT=2", "http_proxy=http://127.0.0.1:9") as (nodes, names):
        assert put_value(nodes[0], "granite").status == 201
        assert nodes[5].request("GET", "/key-value-store/stone").json()["value"] == "granite"
        assert (
            nodes[3].request("GET", "/key-value-store-shard/shard-ids").json()["shard-ids"] == "1,2"
        )
        assert docker("exec", names[0], "id", "-u").strip() == "999"
        wait_healthy(names[0])


def test_a_disconnected_node_accepts_a_tentative_write(image):
    """Tests /key-value-store with a container that is disconnected from its network. That node's
    published port stops working, so its client runs inside the container."""
    with scripted(3, 8085) as (nodes, names):
        assert put_value(nodes[2], "granite").status == 201
        wait_ready(nodes)
        docker("network", "disconnect", PROJECT, names[2])

        def curl(*arguments):
            return docker("exec", names[2], "curl", "-s", *arguments)

        wait_for(
            lambda: not json.loads(curl("http://127.0.0.1:8085/admin/status"))["has_quorum"],
            30,
            "the node to be alone",
        )
        response = curl(
            "-iXPUT", "-d", '{"value":"slate"}', "http://127.0.0.1:8085/key-value-store/stone"
        )
        assert response.startswith("HTTP/1.1 200"), response
        assert "trilith-durability: tentative" in response.lower(), response
        docker("network", "connect", "--ip", f"{SUBNET}.4", PROJECT, names[2])
        wait_for(
            lambda: nodes[0].get("stone").body == b'"slate"',
            60,
            "the tentative write to be committed",
        )
