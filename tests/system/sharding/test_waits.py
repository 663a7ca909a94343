"""Checks that a change of the members succeeds only when the next step is safe."""

import contextlib
import os
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import Fake, program, run_on_terminal, run_trilith, wait_for, wait_output
from lib.old_version import build_old, expect
from lib.server_process import EXIT_DIR

MEMBERS = "/v1/cluster/members"
REMOVED = "may be turned off"


@pytest.fixture
def background():
    """Returns a function that starts a call on another thread, and returns its future."""
    pool = ThreadPoolExecutor(8)
    yield pool.submit
    pool.shutdown(wait=False)


def view(node):
    return node.request("GET", "/v1/cluster").json()


def roles(node):
    return dict(node.members()[0])


def delete(via, node, query=""):
    return via.request("DELETE", f"{MEMBERS}/{node.address}?wait=1{query}", timeout=120)


def expect_error(response, status, text):
    assert response.status == status and text in response.body.decode(), response


@pytest.mark.tier(3)
@pytest.mark.timing("default")
def test_two_nodes_of_a_shard_are_turned_off_right_after_their_removal(new_cluster):
    cluster = new_cluster(6, ["--shards", "2"])
    shard = view(cluster.nodes[0])["shards"][0]["members"]
    leaving = [node for node in cluster.nodes if node.address in shard[:2]]
    staying = next(node for node in cluster.nodes if node not in leaving)
    value, keys = os.urandom(500_000), [f"key{i}" for i in range(400)]  # 100 MB for each shard
    for key in keys:
        wait_for(lambda: staying.put(key, value).status in (200, 201), 30, "a write")

    for node in leaving:
        wait_for(lambda: view(node)["can_lose"] == 1, 30, "all replicas to catch up")
        command = [program("trilith"), "-e", node.address, "members", "remove", node.address]
        cluster.drop(node)
        done, shown = run_on_terminal(command, timeout=300)
        node.kill()
        assert done.returncode == 0 and REMOVED in done.stdout.decode(), (done, shown)
        assert re.search(r"\rmembers remove +\[#* *\] +\d+ %  [1-9]\d* replica", shown), shown

    for key in keys:
        wait_for(lambda: staying.get(key).body == value, 10, f"a read of {key}")
        wait_for(lambda: staying.put(key, "new").status == 200, 10, f"a write of {key}")
    wait_for(lambda: view(staying)["can_lose"] == 1, 30, "the tolerance of before")


def test_two_nodes_remove_themselves_at_once(new_cluster, background):
    """The remaining node has no quorum if either of them is turned off too early."""
    a, b, c = new_cluster(3).nodes
    expect(3, "unknown_member", [a], "members", "remove", f"localhost:{a.port}")
    expect_error(a.request("DELETE", f"{MEMBERS}/localhost:{a.port}?wait=1"), 404, "unknown_member")
    for query in "timeout=5", "wait=1&timeout=0", "wait=1&timeout=604801", "wait=yes":
        assert a.request("DELETE", f"{MEMBERS}/{a.address}?{query}").status == 400

    def leave(node):
        node.allow_exit(EXIT_DIR)
        response = delete(node, node)
        node.kill()
        return response

    for future in [background(leave, node) for node in (a, b)]:
        assert future.result().status == 200, future.result()
    assert c.put("key", "value").status == 201
    expect(3, "unknown_member", [c], "members", "remove", a.address)


def test_a_blocked_removal_is_explained_canceled_and_resumed(new_cluster, background):
    cluster = new_cluster(3, ["--shards", "1", "--enable-fault-injection"])
    a, b, gone = cluster.nodes
    spare = cluster.add(a).start()
    cluster.wait_ready()
    remove = ("members", "remove", gone.address)

    # The slow disk keeps the spare from getting the replicas before it is killed.
    assert spare.request("POST", "/v1/faults/slow-disk", body='{"ms":5000}').status == 200
    expect(0, "is being removed", [a], *remove, "--no-wait")
    spare.kill()
    command = background(run_trilith, [gone], *remove, text=True)
    request = background(delete, gone, gone)
    wait_for(lambda: all(view(n)["waiting_for"] for n in (a, b)), 30, "the obstacle")
    expect(5, f"cannot move to {spare.address}", [a], *remove, "--timeout", "2")
    wait_output([a], ["status"], 0, f"{gone.address} is being removed")

    # A node has a limit of 64 changes, which abandoned waits must not use up.
    for _ in range(70):
        with contextlib.suppress(TimeoutError):
            b.request_once("DELETE", f"{MEMBERS}/{gone.address}?wait=1", None, None, 0.01)
    expect_error(delete(b, gone, "&timeout=1"), 504, f"{spare.address} is down")

    expect(0, "remains a member", [b], "members", "keep", gone.address)
    assert command.result().returncode == 1 and "undone" in command.result().stderr
    expect_error(request.result(), 409, "undone")

    # The removed node dies while it leads group 0 and is the command's only endpoint.
    spare.start()
    cluster.wait_ready()
    wait_for(lambda: all(m["live"] for m in view(gone)["members"]), 30, "the spare")
    expect(0, "", [a], "leader", "transfer", gone.address, "--group", "0")
    assert spare.request("POST", "/v1/faults/slow-disk", body='{"ms":1000}').status == 200
    command = background(run_trilith, [gone], *remove, text=True)
    wait_for(lambda: roles(spare)[gone.address] == "leaving", 30, "the removal to begin")
    gone.kill()
    assert spare.request("POST", "/v1/faults/slow-disk", body='{"ms":0}').status == 200
    assert command.result().returncode == 0, command.result()
    assert any(gone.address not in roles(node) for node in (a, b, spare))


def test_an_addition_succeeds_when_the_node_is_ready(new_cluster):
    cluster = new_cluster(1)
    [first] = cluster.nodes
    absent = cluster.make_nodes(1)[0]
    second, third = (cluster.add(absent).start() for _ in range(2))
    for node in second, third:
        expect(5, "no cluster yet", [node], "leader", "transfer")

    body = f'{{"address":"{second.address}"}}'
    assert first.request("POST", MEMBERS + "?wait=1", body).status == 200
    assert second.request("GET", "/readyz", repeats=False).status == 200
    expect(0, "is ready.\nCan lose 1 more node.", [first], "members", "add", third.address)
    assert third.request("GET", "/readyz", repeats=False).status == 200

    # A node that has responded to its own removal still exits.
    response = delete(third, third)
    assert response.status == 200, response
    third.wait_exit(EXIT_DIR)


def test_a_voter_that_is_not_ready_does_not_count_as_added(new_cluster):
    [node] = new_cluster(1, ["--await-restore"], start=False).nodes
    node.start()
    add = ("members", "add", node.address)
    wait_output([node], [*add, "--no-wait"], 0, "Nothing to do")
    expect(5, "is not ready: restoring", [node], *add, "--timeout", "2")
    body = f'{{"address":"{node.address}"}}'
    expect_error(node.request("POST", MEMBERS + "?wait=1&timeout=1", body), 504, "is not ready")


def test_the_removal_of_a_token_waits_for_all_members(new_cluster):
    a, _, c = new_cluster(3, secured=True).nodes
    for name in "one", "two":
        assert a.request("POST", "/v1/tokens", f'{{"name":"{name}"}}').status == 201
    assert a.request("DELETE", "/v1/tokens/one?wait=1").json()["lagging"] == []
    c.process.terminate()
    c.wait()
    expect_error(a.request("DELETE", "/v1/tokens/two?wait=1&timeout=1"), 504, "may still accept")


@pytest.mark.parametrize(
    "words, is_lost, later, code",
    [
        ("members remove 127.0.0.1:9", False, {}, 0),
        ("members remove 127.0.0.1:9", True, {}, 0),
        ("members remove 127.0.0.1:9", False, {"placement_epoch": 4}, 5),
        ("members remove 127.0.0.1:9", False, {"cluster_id": "2"}, 5),
        ("reshard 2", False, {"placement_applied": True, "shards": [{"settled": True}]}, 1),
    ],
    ids=["removed", "lost response", "outdated node", "other cluster", "other reshard"],
)
def test_only_a_current_member_confirms_a_change(words, is_lost, later, code):
    """After the request, the fake node no longer lists the member, and has the fields `later`."""

    def respond(node, method, path, body):
        if method != "GET" and is_lost:
            return 404, {"error": {"code": "unknown_member", "message": "no member"}}
        if method != "GET":
            return 202, {"address": "127.0.0.1:9", "shards": 2, "changed": True, "epoch": 5}
        members = [{"address": node.address}, {"address": "127.0.0.1:9"}]
        if all(asked[0] == "GET" for asked in node.asked):
            return {"cluster_id": "1", "placement_epoch": 4, "members": members}
        return {"cluster_id": "1", "placement_epoch": 6, "members": members[:1], **later}

    node = Fake(respond)
    try:
        expect(code, "", [node], *words.split(), "--timeout", "1" if code == 5 else "60")
    finally:
        node.close()


@pytest.mark.tier(3)
@pytest.mark.needs("history")
def test_the_commands_wait_for_the_previous_version(new_cluster):
    cluster = new_cluster(4, ["--shards", "2"], start=False)
    for node in cluster.nodes:
        node.program = os.path.join(build_old(), "trilithd")
        node.start()
    cluster.wait_ready()
    gone, *rest = cluster.nodes
    expect(0, "is ready", rest, "members", "add", gone.address)
    expect(0, REMOVED, [gone], "members", "remove", gone.address)
    cluster.drop(gone)
    assert any(gone.address not in roles(node) for node in rest)
