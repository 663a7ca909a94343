"""Freezes real nodes, and counts the elections that this causes."""

import os
import time

import pytest

from lib.cluster import Cluster, wait_for

pytestmark = [pytest.mark.timing("strict"), pytest.mark.alone]


def term_of(cluster):
    return max(cluster.data_group(node)["term"] for node in cluster.nodes)


def freeze(nodes, seconds):
    for node in nodes:
        node.pause()
    time.sleep(seconds)
    for node in nodes:
        node.resume()


def write_everywhere(cluster):
    for node in cluster.nodes:
        assert node.put("key", "value").status in (200, 201)


def test_only_the_first_freeze_of_a_leader_causes_an_election():
    with Cluster(3) as cluster:
        term = term_of(cluster)
        freeze([cluster.leader()], 1)
        for node in cluster.nodes:
            wait_for(lambda node=node: "event=pause_noticed" in node.log_text(), 5, "patience")
        write_everywhere(cluster)
        # A split vote can make the first election take two terms.
        assert term_of(cluster) <= term + 2

        term = term_of(cluster)
        for _ in range(3):
            freeze([cluster.leader()], 1)
            write_everywhere(cluster)
        assert term_of(cluster) == term


def test_a_freeze_of_all_nodes_causes_no_election():
    with Cluster(3) as cluster:
        write_everywhere(cluster)
        term = term_of(cluster)
        freeze(cluster.nodes, 2.5)
        write_everywhere(cluster)
        assert term_of(cluster) == term
        assert not any("event=disk_slow" in node.log_text() for node in cluster.nodes)


def test_nodes_for_the_older_apis_are_never_patient():
    with Cluster(3, start=False) as cluster:
        for node in cluster.nodes:
            variables = {"SOCKET_ADDRESS": node.address, "VIEW": cluster.view}
            node.spawn([node.program, "--data-dir", node.dir], env={**os.environ, **variables})
        cluster.wait_ready()
        freeze(cluster.nodes, 0.5)
        for _ in range(2):
            term = term_of(cluster)
            freeze([cluster.leader()], 1.3)
            wait_for(lambda term=term: term_of(cluster) > term, 5, "an election")
        assert not any("event=pause_noticed" in node.log_text() for node in cluster.nodes)
