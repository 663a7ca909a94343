"""Tests the everyday commands of `trilith`, with a real cluster and with fake nodes."""

import json
import shlex
import subprocess
import time

import pytest

from lib.cluster import Cluster, Fake, program, run_on_terminal, run_trilith, wait_for

pytestmark = pytest.mark.tier(1)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        yield cluster


def trilith(cluster, *args, text=None):
    r = run_trilith(cluster.nodes, *args, input=text)
    return r.returncode, r.stdout, r.stderr


# ---- with a real cluster ----


def test_commands_write_and_read_keys(cluster):
    assert trilith(cluster, "-o", "raw", "put", "cli/k", "v")[0] == 0
    assert trilith(cluster, "get", "cli/k") == (0, b"v", b"")
    assert trilith(cluster, "incr", "cli/n", "--by", "7") == (0, b"7\n", b"")
    assert trilith(cluster, "append", "cli/k", "w") == (0, b"2\n", b"")
    assert trilith(cluster, "-o", "table", "get", "cli/k") == (0, b"vw\n", b"")
    assert trilith(cluster, "delete", "cli/k")[0] == 0
    assert trilith(cluster, "get", "cli/k")[0] == 3


def test_ls_and_del_are_aliases(cluster):
    assert trilith(cluster, "put", "cli/k", "v")[0] == 0
    assert trilith(cluster, "ls", "cli/k") == (0, b"cli/k\tv\n", b"")
    assert trilith(cluster, "del", "cli/k")[0] == 0 and trilith(cluster, "get", "cli/k")[0] == 3


def test_binary_keys_and_values_are_encoded_only_in_json(cluster):
    assert trilith(cluster, "put", "cli/bytes", "-", text=b"\0\xff")[0] == 0
    assert trilith(cluster, "get", "cli/bytes")[1] == b"\0\xff"
    code, out, _ = trilith(cluster, "-o", "json", "get", "cli/bytes")
    assert code == 0 and json.loads(out)["encoding"] == "base64"

    assert trilith(cluster, "put", b"cli/\xff", "v")[0] == 0
    code, out, _ = trilith(cluster, "-o", "json", "get", b"cli/\xff")
    assert code == 0 and json.loads(out)["key_encoding"] == "base64", (code, out)

    assert cluster.nodes[0].put("uneven/%FF%20%2B", b"\xfe").status == 201
    assert trilith(cluster, "scan", "uneven/") == (0, b"uneven/\xff +\t\xfe\n", b"")
    code, out, _ = trilith(cluster, "-o", "json", "scan", "uneven/")
    assert code == 0 and json.loads(out)["key_encoding"] == "base64", out


def test_scan_lists_and_counts_keys(cluster):
    puts = [{"op": "put", "key": f"many/{i:03}", "value": "v"} for i in range(128)]
    assert cluster.nodes[0].request("POST", "/v1/txn", json.dumps({"then": puts})).status == 200

    for options, output in (
        ("many/ --limit 2", b"many/000\tv\nmany/001\tv\n"),
        ("--start many/126 --end many0 --keys-only --reverse", b"many/127\nmany/126\n"),
        ("many/ --count", b"128\n"),
    ):
        assert trilith(cluster, "scan", *options.split()) == (0, output, b"")

    code, out, _ = trilith(cluster, "-o", "table", "scan", "many/")
    assert code == 0 and out.split()[:4] == [b"KEY", b"REVISION", b"VERSION", b"VALUE"], out
    assert out.count(b"\n") == 129


def test_txn_reads_its_argument_or_its_input(cluster):
    txn = '{"if":[{"key":"cli/t","exists":false}],"then":[{"op":"put","key":"cli/t","value":"1"}]}'
    code, out, _ = trilith(cluster, "-o", "json", "txn", txn)
    assert code == 0 and json.loads(out)["succeeded"] is True, (code, out)
    code, out, _ = trilith(cluster, "-o", "table", "txn", text=txn.encode())
    assert code == 4 and b"A condition does not hold." in out, (code, out)
    assert trilith(cluster, "txn", "{}")[0] == 0 and trilith(cluster, "txn", "{")[0] == 1
    assert trilith(cluster, "txn", "/no/such/file")[0] == 1


def test_an_oversized_value_exits_with_1(cluster):
    code, _, err = trilith(cluster, "put", "cli/large", text=b"x" * 3000000)
    assert code == 1 and b"413" in err, (code, err)


@pytest.mark.parametrize(
    "line",
    [
        "",
        "fly",
        "get",
        "get ''",
        "get a b",
        "--by x incr k",
        "-o xml get k",
        "--no-such-option",
        "--timeout 4294968 get k",
        "--if-match 1 --if-absent put k v",
        "--idempotency-key '' put k v",
        "--limit 0 scan",
        "--limit 1 --count scan",
        "--consistency nonsense get k",
        "txn {} --if-match 1",
        "log show --cluster",
        "members --dry-run",
    ],
)
def test_a_usage_error_exits_with_2(cluster, line):
    assert trilith(cluster, *shlex.split(line))[0] == 2


def test_put_has_no_dry_run(cluster):
    assert trilith(cluster, "put", "cli/dry", "x", "--dry-run")[0] == 2
    assert trilith(cluster, "get", "cli/dry")[0] == 3


def test_a_missing_directory_or_member_exits_with_3(cluster):
    assert trilith(cluster, "inspect", __file__)[0] == 3
    code, _, err = trilith(cluster, "members", "remove", "127.0.0.1:9")
    assert code == 3 and b"no member has this address" in err, (code, err)


def test_an_unmet_condition_exits_with_4(cluster):
    for value in ("old", "new"):
        assert trilith(cluster, "put", "cli/present", value)[0] == 0
    assert trilith(cluster, "put", "cli/present", "x", "--if-absent")[0] == 4
    assert trilith(cluster, "put", "cli/present", "x", "--if-match", "1")[0] == 4


def test_an_unreachable_cluster_exits_with_5():
    command = [program("trilith"), "-e", "127.0.0.1:1", "--timeout", "1", "get", "k"]
    assert subprocess.run(command).returncode == 5


def test_status_counts_all_nodes(cluster):
    def shows_all_nodes():
        code, out, _ = trilith(cluster, "-o", "table", "status")
        return code == 0 and out.endswith(b"Can lose 1 more node.\n")

    # On a busy machine a node may briefly fail to respond.
    wait_for(shows_all_nodes, 10, "`trilith status` to count all nodes")


def test_status_before_there_is_a_cluster(new_cluster):
    node, runs = new_cluster(3, start=False).nodes[0].start(), []

    def shows_a_reason():
        runs.append(run_trilith([node], "-o", "table", "status", text=True))
        return "waiting for" in runs[-1].stdout

    wait_for(shows_a_reason, 20, "a bootstrapping node", node)
    lines = runs[-1].stdout.splitlines()
    assert lines[1].split() == [node.address, "bootstrap"] and "waiting for" in lines[2]
    assert lines[-1] == "There is no cluster yet." and runs[-1].returncode == 5


def test_an_export_cannot_control_the_terminal(cluster):
    assert run_trilith(cluster.nodes, "put", "escape\u009b", "v").returncode == 0
    command = [program("trilith"), "-e", cluster.view, "export", "--prefix", "escape", "-"]
    _, shown = run_on_terminal(["sh", "-c", f"{shlex.join(command)} >&2"])
    assert run_trilith(cluster.nodes, "delete", "escape\u009b").returncode == 0
    assert '"escape\\u009b"' in shown


# ---- with fake nodes ----


def ask_fakes(nodes, *args):
    """Runs trilith with the first node as its endpoint, and then closes all nodes."""
    try:
        r = run_trilith(nodes[:1], *args, text=True)
    finally:
        for node in nodes:
            node.close()
    return r.returncode, r.stdout, r.stderr


def disagreeing_nodes():
    """Returns three fake nodes. Only the second knows that its group cannot lose a voter, and the
    third has no group."""

    def respond(node, _, path, __):
        if path == "/v1/status":
            if node is nodes[2]:
                return {"stage": "bootstrap", "waits_for": "waiting for its seat", "groups": []}
            roles = ["leader", "follower"] if node is nodes[0] else ["follower", "leader"]
            groups = [{"group": group, "role": role} for group, role in enumerate(roles)]
            return {"stage": "running", "ready": True, "groups": groups}
        groups = [
            {"group": 0, "leader": nodes[0].address, "can_lose": 1},
            {"group": 1, "leader": nodes[1].address, "can_lose": 0 if node is nodes[1] else 1},
        ]
        groups = [
            {**g, "has_quorum": True, "peers": []} if g["leader"] == node.address else g
            for g in groups
        ]
        return {
            "served_by": node.address,
            "members": [{"address": n.address} for n in nodes],
            "groups": groups,
            "can_lose": 1,
        }

    nodes = [Fake(respond) for _ in range(3)]
    return nodes


def test_status_prefers_what_leaders_know():
    nodes = disagreeing_nodes()
    code, out, err = ask_fakes(nodes, "-o", "table", "status")
    assert code == 0, err
    rows = [line.split()[:3] for line in out.splitlines()[1:4]]
    assert rows == [
        [nodes[0].address, "follower", "ready"],
        [nodes[1].address, "leader", "ready"],
        [nodes[2].address, "bootstrap"],
    ]
    assert f"{nodes[2].address}: waiting for its seat.\n" in out
    assert out.endswith("Cannot lose another node.\n")


def test_status_in_json_prefers_what_leaders_know():
    code, out, err = ask_fakes(disagreeing_nodes(), "-o", "json", "status")
    assert code == 0, err
    status = json.loads(out)
    assert status["can_lose"] == 0
    assert [group["can_lose"] for group in status["groups"]] == [1, 0]


@pytest.mark.parametrize(
    "verb", ["status", "members", "events", "leader transfer --group 1 a:1", "token list"]
)
@pytest.mark.parametrize("http_status", [200, 400])
def test_a_response_cannot_control_the_terminal(verb, http_status):
    text = "a\x1b[2J\x07\n\u009b\x7fé"
    document = {
        "members": [{"address": "127.0.0.1:1", "role": text, "fault": text}],
        "groups": [],
        "last_backup": {"destination": text},
        "events": [{"text": text}],
        "leader": text,
        "tokens": [{"name": text}],
        "error": {"code": text, "message": text},
    }
    node = Fake(lambda *_: (http_status, document))
    _, out, err = ask_fakes([node], "-o", "table", *verb.split())
    assert "a?[2J?????é" in out + err
    assert (out + err).replace("\n", "").isprintable()


def test_the_keys_in_the_rights_of_a_token_are_not_masked():
    rights = dict.fromkeys(("read", "read_keys", "write", "write_keys"), ["a\0\x1b"])
    document = {"tokens": [{"name": "reader", **rights}]}
    _, out, err = ask_fakes([Fake(lambda *_: document)], "-o", "json", "token", "list")
    assert json.loads(out) == document, err


@pytest.mark.parametrize("is_connected, code", [(True, 0), (False, 5)])
def test_status_distinguishes_a_new_leader_from_a_partition(is_connected, code):
    def respond(node, *_):
        return {
            "ready": True,
            "without_leader": [1] if node is nodes[0] else [],
            "members": [{"address": n.address, "live": is_connected or n is node} for n in nodes],
            "groups": [{"group": 1}],
            "shards": [{"id": 1, "tablets": [1]}],
        }

    nodes = [Fake(respond), Fake(respond)]
    assert ask_fakes(nodes, "status")[0] == code


def test_status_shows_an_endpoint_that_has_just_started():
    def respond(node, *_):
        document = {"stage": "bootstrap", "members": [{"address": node.address, "live": True}]}
        return document if len(node.asked) > 1 else None

    _, out, err = ask_fakes([Fake(respond)], "status")
    assert out.splitlines()[1].split()[1:] == ["bootstrap"], out + err


def test_status_distinguishes_a_dead_node_from_an_unreachable_one():
    members = [{"address": "127.0.0.1:1", "live": True}, {"address": "127.0.0.1:2", "live": False}]
    node = Fake(lambda *_: {"members": members, "groups": [], "can_lose": 0})
    _, out, err = ask_fakes([node], "status")
    rows = [line.split() for line in out.splitlines()[1:3]]
    assert rows == [["127.0.0.1:1", "unreachable"], ["127.0.0.1:2", "down"]], err
    assert "127.0.0.1:1 does not respond to this command, but the cluster counts it as up.\n" in out


def test_no_quorum_is_reported_without_a_retry():
    def refuse(*_):
        time.sleep(0.5)  # A real node waits for a quorum, which makes a retry pointless.
        error = {"code": "no_quorum", "message": "no voter responds", "outcome": "not_executed"}
        return 503, {"error": error}

    node = Fake(refuse)
    code, _, err = ask_fakes([node], "incr", "stones")
    assert (code, len(node.asked)) == (5, 1), err
    assert "no voter responds" in err and "not executed" in err


def test_a_lost_response_moves_the_leadership_once():
    """The retry must name the same target as the first attempt."""

    def respond(node, _, path, body):
        asked = json.loads(body)
        if "dry_run" in path:
            return {
                "changed": True,
                "from": "a:1",
                "leader": "b:1",
                "refused": None,
                "reason": None,
            }
        node.posts.append(asked)
        leads = asked.get("address", "c:1" if len(node.posts) > 1 else "b:1")
        if len(node.posts) == 1:
            return None
        return {"changed": False, "from": leads, "leader": leads, "refused": None, "reason": None}

    node = Fake(respond)
    node.posts = []
    code, out, err = ask_fakes([node], "-o", "table", "leader", "transfer", "--group", "1")
    assert (code, out) == (0, "Group 1: b:1 leads already.\n"), err
    assert node.posts == [{"group": 1, "address": "b:1"}] * 2


def test_a_refused_transfer_is_not_retried():
    def refuse(*_):
        return {
            "changed": False,
            "leader": None,
            "refused": "no_successor",
            "reason": "no other voter",
        }

    node = Fake(refuse)
    code, _, err = ask_fakes([node], "leader", "transfer", "--group", "1")
    assert code == 1 and "no other voter (no_successor)" in err and len(node.asked) == 1


def test_a_scan_has_one_heading_for_all_its_pages():
    def respond(_node, _method, path, _body):
        number = int(path.partition("after=k")[2][:3] or 0)
        row = {
            "key": f"k{number + 1:03}",
            "value": "v" * (number % 9 + 1),
            "revision": number,
            "version": 1,
        }
        return {"items": [row], "count": 1, **({"next": row["key"]} if number < 299 else {})}

    code, out, err = ask_fakes([Fake(respond)], "-o", "table", "scan", "k", "--independent-pages")
    lines = out.splitlines()
    assert (code, err, len(lines), out.count("KEY")) == (0, "", 301, 1)
    assert lines[0].split() == ["KEY", "REVISION", "VERSION", "VALUE"]
    assert lines[300].split()[0] == "k300"
    assert {line.index("v") for line in lines[1:]} == {lines[0].index("VALUE")}, out
