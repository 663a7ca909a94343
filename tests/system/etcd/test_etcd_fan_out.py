"""Tests events whose copies for all watches exceed --client-memory."""

import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from lib.cluster import wait_for
from lib.etcd_api import Grpc, message_of
from lib.http2 import CLIENT_MEMORY, HELD, WINDOW_UPDATE, fields_of, finish, frame, u32
from lib.secured import MIB

pytestmark = pytest.mark.needs("py:hpack")

KEY, VALUE, COUNT = b"e/1", b"v" * 500_000, 100
ABORTED = "trilith_http_connections_aborted_total"
READ_BYTES_PER_S = 20 * MIB
PAUSE_S = 3  # longer than the node waits for clients other than watchers


def observe(client):
    stream = client.start("observe", message_of("observe", {"name": b"e"}))
    assert stream.read()["kv"]["key"] == KEY
    return stream.number


OPENERS = {
    "watch": lambda client: client.watch(key=KEY).number,
    "observe": observe,
    "v1": lambda client: client.begin(fields_of("GET", "/v1/watch?key=e/1")),
}


@pytest.fixture
def node(new_cluster):
    [node] = new_cluster(1, ["--client-memory", str(CLIENT_MEMORY)]).nodes
    assert node.put(KEY.decode(), "").status == 201
    return node


@pytest.mark.tier(3)
@pytest.mark.parametrize("kind", OPENERS)
def test_a_steady_reader_gets_the_event_on_all_streams(node, kind):
    with Grpc(node) as client:
        responses = [client.responses[OPENERS[kind](client)] for _ in range(COUNT)]
        wait_for(lambda: node.metrics()["trilith_watches"] == COUNT, 20, "the watches", node)
        client.begin(fields_of("PUT", "/v1/kv/e/1"), VALUE)
        began = time.monotonic()

        def has_all():
            sizes = [len(response.body) for response in responses]
            time.sleep(max(0, began + sum(sizes) / READ_BYTES_PER_S - time.monotonic()))
            assert not any(response.has_ended for response in responses)
            return min(sizes) > len(VALUE)

        client.read_until(has_all)
        assert node.metrics()[ABORTED] == 0
    finish(node)


def test_a_reader_that_pauses_keeps_its_watches(node):
    with Grpc(node) as client:
        responses = [client.responses[client.watch(key=KEY).number] for _ in range(COUNT)]
        client.begin(fields_of("PUT", "/v1/kv/e/1"), VALUE)
        client.read_until(lambda: sum(len(response.body) for response in responses) > 2 * MIB)
        time.sleep(PAUSE_S)
        assert node.metrics()[ABORTED] == 0
        client.read_until(lambda: all(len(response.body) > len(VALUE) for response in responses))
    finish(node)


@pytest.mark.parametrize("step_bytes", [0, 100], ids=["stops", "trickles"])
def test_a_slow_reader_gives_way_to_a_waiting_watch(node, step_bytes):
    with Grpc(node, window=1000) as slow, Grpc(node) as client, ThreadPoolExecutor(1) as pool:
        numbers = [slow.watch(key=KEY).number for _ in range(COUNT)]
        revision = node.put(KEY.decode(), VALUE).revision

        def is_full():
            metrics = node.metrics()
            return metrics[HELD] > CLIENT_MEMORY * 3 / 4 or metrics[ABORTED] > 0

        wait_for(is_full, 20, "the memory to be used up", node)
        reading = pool.submit(client.watch(key=KEY, start_revision=revision).read)
        while wait([reading], 0.1).not_done:
            for number in numbers if step_bytes else []:
                slow.send(frame(WINDOW_UPDATE, 0, number, u32(step_bytes)))
        assert reading.result()["events"][0]["kv"]["value"] == VALUE
        wait_for(lambda: node.metrics()[ABORTED] == 1, 20, "the eviction", node)
    finish(node)
