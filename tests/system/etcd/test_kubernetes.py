"""Runs the control plane of Kubernetes on three nodes: API server, controller manager and
scheduler.

No kubelet is needed, because the pods are only assigned to a node.
"""

import concurrent.futures
import contextlib
import json
import os
import time
from urllib.parse import quote

import pytest

from lib.backups import kill_all
from lib.cluster import run_trilith, wait_for
from lib.etcd_api import Grpc, prefix
from lib.etcd_server import running_etcd
from lib.kubernetes import CONTROLLERS, CORE, TOKEN, Churn, ControlPlane, Writers, paced, versions
from lib.memory import limited_cluster
from lib.programs import restart_in_turn
from lib.secured import TIMEOUT, Certificate, add_token, bearer, expect, wait_live

pytestmark = [
    pytest.mark.tier(4),
    pytest.mark.timing("default"),
    pytest.mark.needs("etcd", "openssl"),
]

DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
EVENT_TTL_S = 10
# These options make the Kubernetes API server use more features of the database. Lists and watches
# of secrets bypass its cache.
DEMANDING = (
    "--watch-cache-sizes=secrets#0",
    "--etcd-compaction-interval=30s",
    f"--event-ttl={EVENT_TTL_S}s",
)
KINDS = ("configmaps", "secrets")


class Settings:
    bin = ""  # the directory of Kubernetes' programs, if they are not in the PATH


@pytest.fixture(autouse=True)
def programs_in_path(settings, monkeypatch):
    if settings.bin:
        monkeypatch.setenv("PATH", os.path.abspath(settings.bin), prepend=os.pathsep)


def wait_pods(plane, count):
    def are_assigned():
        pods = plane.get(f"{CORE}/pods")["items"]
        return [pod["spec"].get("nodeName") for pod in pods] == ["worker"] * count

    plane.wait_for(paced(are_assigned), TIMEOUT, f"{count} pods on the node")


def scale(plane, count):
    expect(plane.request("PATCH", f"{DEPLOYMENTS}/web", {"spec": {"replicas": count}}), 200)
    wait_pods(plane, count)


def check_deployment(plane):
    plane.create(
        "/api/v1/nodes", "worker", status={"capacity": {"cpu": "1", "memory": "1Gi", "pods": "100"}}
    )
    # The Kubernetes node never becomes ready, so the pods tolerate every taint.
    pod = {
        "containers": [{"name": "web", "image": "none"}],
        "tolerations": [{"operator": "Exists"}],
    }
    plane.create(
        DEPLOYMENTS,
        "web",
        spec={
            "replicas": 20,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod},
        },
    )
    wait_pods(plane, 20)


def check_pages(plane):
    """Checks that all pages of a Kubernetes list show the same revision, although objects change
    between the pages."""
    for kind in KINDS:
        path = f"{CORE}/{kind}"
        for number in range(200):
            plane.create(path, f"page-{number:03}")
        wanted, listed, revisions, token = versions(plane.get(path)["items"]), [], set(), ""
        lists_before = plane.metric("etcd_requests_total", 'operation="list"', f'resource="{kind}"')
        for number in range(199, 0, -2):
            page = plane.get(f"{path}?limit=30&continue={quote(token)}")
            listed += page["items"]
            revisions.add(page["metadata"]["resourceVersion"])
            assert page["metadata"].get("remainingItemCount", 0) == len(wanted) - len(listed)
            if not (token := page["metadata"].get("continue")):
                break
            expect(plane.request("DELETE", f"{path}/page-{number:03}"), 200)
            expect(
                plane.request("PATCH", f"{path}/page-{number - 1:03}", {"data": {"value": "AAAA"}}),
                200,
            )
            plane.create(path, f"page-{number:03}-new")
        assert len(listed) == len(wanted), (kind, revisions)
        assert versions(listed) == wanted, (kind, revisions)
        assert len(revisions) == 1, kind
        if kind == "secrets":
            lists = (
                plane.metric("etcd_requests_total", 'operation="list"', f'resource="{kind}"')
                - lists_before
            )
            assert lists >= len(wanted) / 30, "the pages did not come from the store"


def check_expiry(plane):
    """Checks that a Kubernetes event expires with its lease, and that a list's continue token
    expires when the history is compacted."""
    token = plane.get(f"{CORE}/secrets?limit=1")["metadata"]["continue"]
    began = time.monotonic()
    plane.create(f"{CORE}/events", "brief", involvedObject={"namespace": "default"})
    plane.wait_status(f"{CORE}/events/brief", 404)
    assert time.monotonic() - began >= EVENT_TTL_S, "the event expired early"
    plane.wait_status(f"{CORE}/secrets?limit=1&continue={quote(token)}", 410)


def wait_caches(plane):
    """Waits until every watch cache of the API server has reached the present revision, which shows
    that its watch works."""
    revision = plane.get(f"{CORE}/secrets?limit=1")["metadata"]["resourceVersion"]
    groups = [
        "/api/v1",
        *(
            f"/apis/{group['preferredVersion']['groupVersion']}"
            for group in plane.get("/apis")["groups"]
        ),
    ]
    paths = [
        f"{group}/{resource['name']}"
        for group in groups
        for resource in plane.get(group)["resources"]
        if "watch" in resource["verbs"]
    ]
    query = f"?resourceVersion={revision}&resourceVersionMatch=NotOlderThan&labelSelector=absent"
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda path: plane.wait_status(path + query, 200), paths))


def check_failures(plane, cluster):
    wait_caches(plane)
    initializations = plane.metric("apiserver_watch_cache_initializations_total")
    assert initializations > 0
    watch = plane.connect()
    revision = plane.get(f"{CORE}/secrets?limit=1")["metadata"]["resourceVersion"]
    watch.request(
        "GET", f"{CORE}/secrets?watch=1&resourceVersion={revision}", headers=bearer(TOKEN)
    )
    pool = concurrent.futures.ThreadPoolExecutor(1)
    watched = pool.submit(read_until_last, watch.getresponse())
    # Do not wait for the watch's reader thread: after a failure it ends only when the API server
    # stops.
    pool.shutdown(wait=False)
    with Writers(plane, "failure", KINDS * 2) as writers:
        writers.wait_progress()
        leader = cluster.leader()
        leader.kill()
        writers.wait_progress()
        leader.start()
        cluster.wait_ready()
        failed = len(writers.failures)
        restart_in_turn(cluster, writers.wait_progress)
    plane.create(f"{CORE}/secrets", "last")
    events = watched.result()
    watch.close()
    stored = {
        kind: {
            name: version
            for name, version in versions(plane.get(f"{CORE}/{kind}")["items"]).items()
            if name.startswith("failure-")
        }
        for kind in KINDS
    }
    for kind in KINDS:
        assert not writers.created[kind].items() - stored[kind].items()
    assert events == sorted(stored["secrets"].items(), key=lambda item: int(item[1]))
    wait_caches(plane)
    again = plane.metric("apiserver_watch_cache_initializations_total") - initializations
    assert again == 0, f"{again:.0f} watch caches were initialized again"
    scale(plane, 25)
    cluster.wait_equal()
    print(
        f"kubernetes: {len(writers.times)} objects were created and {initializations:.0f} caches "
        f"were kept; {failed} requests failed at the leader's death, and "
        f"{len(writers.failures) - failed} in the rolling restart"
    )


def read_until_last(stream):
    """Returns the name and the version of each object that a watch reports before the object
    `last`."""
    events = []
    for event in map(json.loads, stream):
        assert event["type"] == "ADDED", event
        if event["object"]["metadata"]["name"] == "last":
            return events
        events += versions([event["object"]]).items()
    raise AssertionError("the watch has ended")


def check_restore(plane, cluster):
    """Restores a backup while the Kubernetes API server keeps running, and checks that its caches
    return to the restored state."""

    def objects(query=""):
        return [
            versions(plane.get(path + query)["items"])
            for path in (f"{CORE}/configmaps", f"{CORE}/secrets", f"{CORE}/pods")
        ]

    def trilith(*words):
        secret = ["--secret-file", cluster.keys.secret_file] if cluster.keys else []
        done = run_trilith(cluster.nodes, *secret, *words)
        assert done.returncode == 0, done

    # The controllers are stopped, because they would exit anyway after 10 s without a lease
    # renewal.
    for name in CONTROLLERS:
        plane.kill(name)
    wanted, path = objects(), os.path.join(cluster.dir, "backup")
    trilith("backup", path)
    expect(plane.request("DELETE", f"{CORE}/configmaps/page-000"), 200)
    later = plane.create(f"{CORE}/configmaps", "later")
    for node in cluster.nodes:
        node.kill()
        node.empty()
    for node in cluster.nodes:
        wait_live(node.start(["--await-restore"]))
    trilith("restore", path)
    cluster.wait_ready()
    plane.wait_status(f"{CORE}/configmaps/later", 404)
    wait_caches(plane)
    assert objects() == wanted and objects("?resourceVersion=0") == wanted
    again = plane.create(f"{CORE}/configmaps", "later")
    assert int(again["metadata"]["resourceVersion"]) > int(later["metadata"]["resourceVersion"])
    plane.start_controllers()
    scale(plane, 30)


@pytest.mark.parametrize("is_secured", [False, True], ids=["plain", "tls"])
def test_the_control_plane_survives_failures_and_a_restore(new_cluster, is_secured):
    """With TLS, the API server has a client certificate. Each step uses the objects of earlier
    steps."""
    cluster = new_cluster(3, start=False, secured=is_secured)
    with ControlPlane(cluster.dir) as plane:
        if cluster.keys:
            cluster.options += ["--tls-client-ca", plane.ca.file]
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        options = []
        if cluster.keys:
            client = Certificate(cluster.dir, "kubernetes", plane.ca, usage="clientAuth")
            add_token(cluster.leader(), "kubernetes", certificate=True, write=[""])
            options = [
                f"--etcd-cafile={cluster.keys.ca_file}",
                f"--etcd-certfile={client.file}",
                f"--etcd-keyfile={client.key_file}",
            ]
        plane.start_api_server(
            [f"{'https' if cluster.keys else 'http'}://{node.address}" for node in cluster.nodes],
            *options,
            *DEMANDING,
        )
        plane.start_controllers()

        check_deployment(plane)
        check_pages(plane)
        check_expiry(plane)
        check_failures(plane, cluster)
        plane.check_running()
        check_restore(plane, cluster)
        plane.check_running()


# Without compaction by the API server, only a move can end an old watch.
MOVING = (
    "--watch-cache-sizes=secrets#0",
    "--etcd-compaction-interval=0",
    f"--event-ttl={3 * EVENT_TTL_S}s",
)


def move(plane, name, copy_data, pods_count):
    """Moves the control plane to another store, and restarts only the API server. `copy_data`
    returns the nodes of that store."""

    def objects():
        return {kind: versions(plane.get(f"{CORE}/{kind}")["items"]) for kind in KINDS}

    for kind in KINDS:
        plane.create(f"{CORE}/{kind}", name)
    wanted, began = objects(), time.monotonic()
    moved = plane.create(f"{CORE}/events", name, involvedObject={"namespace": "default"})
    revision = int(moved["metadata"]["resourceVersion"])

    plane.kill("kube-apiserver")
    nodes = copy_data()
    with Grpc(nodes[0]) as client:
        [event] = client.must("range", key=f"/registry/events/default/{name}".encode())["kvs"]
    assert event["mod_revision"] == revision and event["lease"]
    plane.start_api_server([f"http://{node.address}" for node in nodes], *MOVING)

    assert objects() == wanted
    for kind in KINDS:
        # This watch has not seen the event's revision.
        event = plane.get(
            f"{CORE}/{kind}?watch=1&resourceVersion={revision - 1}&timeoutSeconds={TIMEOUT}"
        )
        assert (event["type"], event["object"]["code"]) == ("ERROR", 410), event
    plane.wait_status(f"{CORE}/events/{name}", 404)
    assert time.monotonic() - began >= 3 * EVENT_TTL_S, "the event expired early"
    later = int(plane.create("/api/v1/namespaces", name)["metadata"]["resourceVersion"])
    assert later > revision
    plane.wait_status(f"/api/v1/namespaces/{name}/serviceaccounts/default", 200)
    scale(plane, pods_count)
    print(f"kubernetes: the move {name} raised the revision from {revision} to {later}")


@pytest.mark.needs("etcdctl", "py:hpack")
def test_a_running_control_plane_moves_from_etcd_and_back(new_cluster):
    """Follows the steps of docs/etcd-migration.md. The controllers keep running throughout."""
    cluster = new_cluster(3, ["--await-restore"], start=False)

    def copy_to_trilith():
        path = os.path.join(cluster.dir, "etcd.backup")
        for words in (["backup", "--etcd", f"http://{etcd.address}", path], ["restore", path]):
            done = run_trilith(cluster.nodes, *words)
            assert done.returncode == 0, done
        etcd.kill()
        return cluster.nodes

    def copy_to_etcd():
        def is_exported():
            words = "export", "--format", "etcd", "etcd.snapshot"
            done = run_trilith(cluster.nodes, *words, cwd=cluster.dir)
            assert done.returncode == 0 or b"have expired during the export" in done.stderr, done
            return done.returncode == 0

        wait_for(is_exported, TIMEOUT, "an export during which no lease expires")
        kill_all(cluster)
        return [stack.enter_context(running_etcd(cluster, is_restored=True))]

    with contextlib.ExitStack() as stack, ControlPlane(cluster.dir) as plane:
        etcd = stack.enter_context(running_etcd(cluster))
        for node in cluster.nodes:
            wait_live(node.start())
        plane.start_api_server([f"http://{etcd.address}"], *MOVING)
        # Without leader election the controllers outlast the pauses with their caches, as kubelets
        # do.
        plane.start_controllers("--leader-elect=false")
        check_deployment(plane)
        plane.wait_status(f"{CORE}/configmaps/kube-root-ca.crt", 200)

        move(plane, "to-trilith", copy_to_trilith, 30)
        move(plane, "to-etcd", copy_to_etcd, 40)
        plane.check_running()


# ---- many large objects ----


def wait_cache(plane, revision):
    """Waits until the cache of config maps has reached the revision."""
    query = f"resourceVersion={revision}&resourceVersionMatch=NotOlderThan&labelSelector=absent"
    plane.wait_status(f"{CORE}/configmaps?{query}", 200)


def check_caches_were_filled_once(plane):
    """Returns how often each cache was filled. That metric counts only the attempts that succeed,
    and the log has only those that fail."""
    wait_caches(plane)
    assert not [line for line in plane.log_lines("kube-apiserver") if "reinitializing" in line]
    counts = plane.series("apiserver_watch_cache_initializations_total")
    assert counts
    for labels, count in counts.items():
        # The API server creates two caches of service accounts when it starts.
        assert count <= (2 if '"serviceaccounts"' in labels else 1), labels
    return counts


def check_cache_equals_store(plane, node):
    start = b"/registry/configmaps/default/"
    with Grpc(node) as client:
        stored = client.must("range", **prefix(start), keys_only=True)
    wait_cache(plane, stored["header"]["revision"])
    with contextlib.closing(plane.connect()) as connection:
        accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
        headers = {**bearer(TOKEN), "Accept": accept}
        connection.request("GET", f"{CORE}/configmaps?resourceVersion=0", headers=headers)
        cached = versions(json.load(connection.getresponse())["items"])
    wanted = {row["key"][len(start) :].decode(): str(row["mod_revision"]) for row in stored["kvs"]}
    assert not cached.items() ^ wanted.items()


@contextlib.contextmanager
def large_plane(count, rate):
    """Starts an API server on `count` objects that change `rate` times a second, and checks its
    caches before and after the block. All programs have their default options."""
    with limited_cluster(3, 2 << 30) as cluster, ControlPlane(cluster.dir) as plane:
        with Churn(cluster.nodes, count, rate) as churn:
            plane.start_api_server([f"http://{node.address}" for node in cluster.nodes])
            counts = check_caches_were_filled_once(plane)
            # If a page has expired, the API server silently repeats the list without a limit.
            lists = ('operation="list"', 'resource="configmaps"')
            assert plane.metric("etcd_requests_total", *lists) > 0
            assert plane.metric("etcd_request_errors_total", *lists) == 0
            yield cluster, plane, churn
            assert check_caches_were_filled_once(plane) == counts
        check_cache_equals_store(plane, cluster.leader())
        assert all(node.running for node in cluster.nodes)


@pytest.mark.needs("cgroups", "disk", "py:hpack")
def test_a_large_cache_is_filled_at_the_first_attempt():
    with large_plane(count=7500, rate=300) as (_, _, churn):
        churn.wait_progress()


@pytest.mark.needs("cgroups", "disk", "py:hpack")
def test_a_large_cache_survives_a_frozen_follower_and_a_rolling_restart():
    with large_plane(count=15000, rate=100) as (cluster, plane, churn):
        # Freeze the node that feeds the cache. The API server notices that only when a ping times
        # out, and then resumes its watches on the other nodes.
        churn.wait_progress(1000)
        frozen = max(cluster.nodes, key=lambda node: node.metrics()["trilith_watch_messages_total"])
        churn.nodes = [node for node in cluster.nodes if node is not frozen]
        done = run_trilith(cluster.nodes, "leader", "transfer", churn.nodes[0].address)
        assert cluster.leader() is not frozen, done
        churn.wait_progress()
        frozen.pause()
        before = churn.updates_count
        churn.wait_progress()
        wait_cache(plane, churn.revision)
        missed = churn.updates_count - before
        assert missed > 2000, "the frozen node did not serve the watch"
        frozen.resume()
        check_caches_were_filled_once(plane)

        restart_in_turn(cluster, churn.wait_progress)
        plane.create(f"{CORE}/configmaps", "last")
    print(f"kubernetes: the cache caught up with {missed} updates after a node froze")
