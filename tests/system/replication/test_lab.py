"""Tests partitions of five nodes with scripts/lab, on loopback and in network namespaces, which
need root.

The partitions are two nodes against three with the leader on either side, the leader alone, and two
pairs that are connected only through the fifth node. On a side without a majority no write is
acknowledged and the term does not change; the majority continues. When the network is healed, the
majority keeps its leader, and all nodes become equal.
"""

import os
import subprocess
import time
import types

import pytest

from lib.cluster import BUILD, ROOT, Cluster, Node, wait_for
from lib.limits import at_most

pytestmark = pytest.mark.timing("default")

NAMES = [f"node{i}" for i in range(1, 6)]


class Lab(Cluster):
    """The cluster that scripts/lab runs, accessed through its loopback ports."""

    def __init__(self, mode):
        self.directory = os.path.join(BUILD, "lab-test")
        self.env = {**os.environ, "TRILITH_BUILD": BUILD, "TRILITH_LAB": self.directory}
        self.nodes, self.removed, self.mode = [], [], mode
        for i, name in enumerate(NAMES):
            node = Node(types.SimpleNamespace(dir=self.directory, tls=None, headers={}), 8080 + i)
            node.name, node.address = name, f"{name}:8080" if not mode else node.address
            node.process = types.SimpleNamespace(pid=None, poll=lambda: None)
            self.nodes.append(node)

    def run(self, *args):
        done = subprocess.run(
            [os.path.join(ROOT, "scripts", "lab"), *args],
            env=self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == 0, (args, done.stdout[-3000:])
        return done.stdout.splitlines()

    def __enter__(self):
        try:
            self.run("up", *self.mode)
        except BaseException:
            self.run("down")
            raise
        return self

    def __exit__(self, *_):
        self.run("down")

    def lead(self, node):
        """Makes the node the leader of the Raft group that stores the keys."""

        def leads():
            self.nodes[1].request(
                "POST", "/v1/cluster/leader", body=f'{{"group":1,"address":"{node.address}"}}'
            )
            return self.leader() is node

        wait_for(leads, 60, f"{node.name} to lead")

    def term(self, node):
        return node.status()["raft_term"]


MODES = [
    pytest.param(["--loopback"], id="loopback"),
    pytest.param([], id="namespaces", marks=pytest.mark.needs("root", "namespaces", "nft")),
]


@pytest.fixture(scope="module", params=MODES)
def running_lab(request, lab_ports):
    with Lab(request.param) as lab:
        yield lab


@pytest.fixture
def lab(running_lab, request):
    """The shared cluster. After a failure, prints the nodes' logs and ends the partition."""
    failures = request.session.testsfailed
    yield running_lab
    if request.session.testsfailed > failures:
        for name in NAMES:
            print(f"--- {name}", *running_lab.run("log", name)[-15:], sep="\n")
        running_lab.run("reconnect")


@pytest.mark.tier(3)
@pytest.mark.sample("loopback-leader_in_minority")
@pytest.mark.parametrize(
    "groups",
    [((3, 4, 5), (1, 2)), ((1, 2, 3), (4, 5)), ((2, 3, 4, 5), (1,))],
    ids=["leader_in_minority", "leader_in_majority", "leader_alone"],
)
def test_only_the_majority_accepts_writes(lab, groups):
    """Partitions the cluster into groups of node numbers, and checks that only the first group, a
    majority, accepts writes. Node 1 leads before the partition."""
    lab.lead(lab.nodes[0])
    sides = [[lab.nodes[i - 1] for i in group] for group in groups]
    majority, rest = sides[0], [n for side in sides[1:] for n in side]
    lab.run("partition", *(" ".join(n.name for n in side) for side in sides))
    wait_for(
        lambda: all(n.status()["has_quorum"] is False for n in rest), 30, "the small side to notice"
    )
    terms = [lab.term(n) for n in rest]
    wait_for(
        lambda: majority[0].put("stone", "basalt").status in (200, 201), 30, "the majority to go on"
    )
    began = time.monotonic()
    for node in rest:
        response = node.put("stone", "slate")
        assert response.status == 503 and response.json()["error"]["outcome"] == "not_executed"
    at_most(
        "no quorum: until a write is refused", (time.monotonic() - began) / len(rest), 1.5, " s"
    )
    assert [lab.term(n) for n in rest] == terms, "the term of the small side has climbed"
    before = lab.term(majority[0]), majority[0].status()["leader"]
    lab.run("reconnect")
    began = time.monotonic()
    lab.wait_equal(60)
    at_most("a partition has ended: until all nodes are equal", time.monotonic() - began, 2, " s")
    at_most("a partition has ended: elections", lab.term(majority[0]) - before[0], 0)
    for node in lab.nodes:
        assert node.get("stone").body == b"basalt", node.name


@pytest.mark.tier(3)
def test_a_bridge_loses_no_write(lab):
    """Checks that no write is lost when two pairs of nodes are connected only through node 3, which
    forms a majority with either pair."""
    lab.lead(lab.nodes[0])
    lab.run("partition", "node1 node2", "node4 node5")
    written = {}
    for number in range(20):
        node = lab.nodes[number % 5]
        if node.put(f"bridge{number}", str(number)).status == 201:
            written[f"bridge{number}"] = str(number).encode()
    lab.run("reconnect")
    lab.wait_equal(60)
    for key, value in written.items():
        assert lab.nodes[4].get(key).body == value, key
    print(f"lab: {len(written)} of 20 writes were acknowledged over a bridge, none lost")
