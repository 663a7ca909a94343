"""Tests partitions of five nodes with scripts/lab, on loopback and in network namespaces, which need root.

lab.py [--loopback | --namespaces]

The partitions are two nodes against three with the leader on either side, the leader alone, and two pairs that are
connected only through the fifth node. On a side without a majority no write is acknowledged and the term does not
change; the majority continues. When the network is healed, the majority keeps its leader, and all nodes become equal.
"""

import argparse
import os
import subprocess
import time
import types

from lib import cluster
from lib.cluster import ROOT, Cluster, Node, wait_for
from lib.limits import at_most

NAMES = [f"node{i}" for i in range(1, 6)]


class Lab(Cluster):
    """The cluster that scripts/lab runs, accessed through its loopback ports."""

    def __init__(self, mode):
        self.directory = os.path.join(os.path.abspath(cluster.BUILD), "lab-test")
        self.env = {
            **os.environ,
            "TRILITH_BUILD": os.path.abspath(cluster.BUILD),
            "TRILITH_LAB": self.directory,
        }
        self.nodes, self.removed, self.mode = [], [], mode
        for i, name in enumerate(NAMES):
            node = Node(types.SimpleNamespace(dir=self.directory, tls=None, headers={}), 8080 + i)
            node.name, node.address = name, f"{name}:8080" if not mode else node.address
            node.process = types.SimpleNamespace(poll=lambda: None)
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

    def __exit__(self, kind, value, trace):
        if kind is not None:
            for name in NAMES:
                print(f"--- {name}", *self.run("log", name)[-15:], sep="\n")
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


def partition(lab, leader, *groups):
    """Partitions the cluster into groups of node numbers, and checks that only the first group, a majority, accepts
    writes. A node in no group stays connected to all nodes."""
    leader = lab.nodes[leader - 1]
    lab.lead(leader)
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
        assert (
            response.status == 503 and response.json()["error"]["outcome"] == "not_executed"
        ), response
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


def bridge(lab):
    """Checks that no write is lost when two pairs of nodes are connected only through node 3, which forms a majority
    with either pair."""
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
    return len(written)


def check(name, mode):
    with Lab(mode) as lab:
        partition(lab, 1, (3, 4, 5), (1, 2))
        partition(lab, 1, (1, 2, 3), (4, 5))
        partition(lab, 1, (2, 3, 4, 5), (1,))
        taken = bridge(lab)
    print(
        f"lab: {name}: 2|3 with the leader on either side, 1|4, and a bridge over which {taken} of 20 writes went: "
        "none acknowledged by a minority, none lost, no term climbed",
        flush=True,
    )


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    only = parser.add_mutually_exclusive_group()
    only.add_argument("--loopback", action="store_true", help="on loopback alone")
    only.add_argument("--namespaces", action="store_true", help="in namespaces alone")
    args = parser.parse_args()
    if not args.namespaces:
        check("on loopback", ["--loopback"])
    if not args.loopback:
        check("in namespaces", [])


if __name__ == "__main__":
    main()
