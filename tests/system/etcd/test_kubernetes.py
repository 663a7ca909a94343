"""Runs the control plane of Kubernetes on three nodes: API server, controller manager and scheduler.

kubernetes.py [--bin DIRECTORY] [plain] [tls] [move]
kubernetes.py [--bin DIRECTORY] --compare

With `tls` the cluster is secured, and the API server has a client certificate. No kubelet is needed, because the pods are only
assigned to a node. With `move` the control plane begins on etcd.
--compare tests nothing, and prints figures of an API server on Trilith and on etcd.
"""

import argparse
import concurrent.futures
import itertools
import json
import os
import re
import statistics
import subprocess
import sys
import time

from urllib.parse import quote

from lib.cluster import ROOT, Cluster, cpu_us, run_trilith, wait_for
from lib.etcd_server import running_etcd
from lib.kubernetes import CONTROLLERS, CORE, TOKEN, ControlPlane, paced
from lib.programs import restart_in_turn
from lib.secured import TIMEOUT, Certificate, add_token, bearer, expect, wait_live

sys.path.insert(0, os.path.join(ROOT, "bench"))
import compare  # noqa: E402

DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
EVENT_TTL_S = 10
# These options make the Kubernetes API server use more features of the database. Lists and watches of secrets bypass
# its cache.
DEMANDING = (
    "--watch-cache-sizes=secrets#0",
    "--etcd-compaction-interval=30s",
    f"--event-ttl={EVENT_TTL_S}s",
)
KINDS = ("configmaps", "secrets")


def versions(items):
    return {item["metadata"]["name"]: item["metadata"]["resourceVersion"] for item in items}


class Writers:
    """A context manager that runs one thread for each entry of `kinds`, which keeps creating Kubernetes objects of that
    kind."""

    def __init__(self, plane, prefix, kinds):
        self.plane, self.prefix, self.kinds, self.numbers = plane, prefix, kinds, itertools.count()
        self.created, self.times, self.failures, self.is_over = (
            {kind: {} for kind in kinds},
            [],
            [],
            False,
        )

    def __enter__(self):
        self.pool = concurrent.futures.ThreadPoolExecutor(len(self.kinds))
        self.results = [self.pool.submit(self.write, kind) for kind in self.kinds]
        return self

    def __exit__(self, kind, *_):
        self.is_over = True
        self.pool.shutdown(wait=kind is None)
        for result in self.results if kind is None else ():
            result.result()

    def write(self, kind):
        while not self.is_over:
            document = {
                "metadata": {"name": f"{self.prefix}-{next(self.numbers)}"},
                "data": {"value": "AAAA" * 256},
            }
            response = self.plane.request("POST", f"{CORE}/{kind}", document)
            if response.status == 201:
                self.created[kind].update(versions([response.json()]))
                self.times.append(time.monotonic())
            else:
                # Kubernetes must not return 409, which would mean that Trilith executed a write that it reported as not
                # executed.
                assert response.status == 429 or response.status >= 500, response
                self.failures.append(response)

    def wait_progress(self, count=50):
        wanted = {kind: len(created) + count for kind, created in self.created.items()}

        def has_progressed():
            for result in self.results:
                if result.done():
                    result.result()
            return all(len(self.created[kind]) >= wanted[kind] for kind in wanted)

        self.plane.wait_for(has_progressed, TIMEOUT, "new objects")


# ---- tests of the Kubernetes control plane ----


def wait_pods(plane, count):
    def are_assigned():
        return [pod["spec"].get("nodeName") for pod in plane.get(f"{CORE}/pods")["items"]] == [
            "worker"
        ] * count

    plane.wait_for(paced(are_assigned), TIMEOUT, f"{count} pods on the node")


def scale(plane, count):
    expect(plane.request("PATCH", f"{DEPLOYMENTS}/web", {"spec": {"replicas": count}}), 200)
    wait_pods(plane, count)


def check_deployment(plane, _):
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


def check_pages(plane, _):
    """Checks that all pages of a Kubernetes list show the same revision, although objects change between the pages."""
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
            assert page["metadata"].get("remainingItemCount", 0) == len(wanted) - len(listed), page[
                "metadata"
            ]
            if not (token := page["metadata"].get("continue")):
                break
            expect(plane.request("DELETE", f"{path}/page-{number:03}"), 200)
            expect(
                plane.request("PATCH", f"{path}/page-{number - 1:03}", {"data": {"value": "AAAA"}}),
                200,
            )
            plane.create(path, f"page-{number:03}-new")
        assert len(listed) == len(wanted) and versions(listed) == wanted and len(revisions) == 1, (
            kind,
            revisions,
        )
        if kind == "secrets":
            lists = (
                plane.metric("etcd_requests_total", 'operation="list"', f'resource="{kind}"')
                - lists_before
            )
            assert lists >= len(wanted) / 30, "the pages did not come from the store"


def check_expiry(plane, _):
    """Checks that a Kubernetes event expires with its lease, and that a list's continue token expires when the history
    is compacted."""
    token = plane.get(f"{CORE}/secrets?limit=1")["metadata"]["continue"]
    began = time.monotonic()
    plane.create(f"{CORE}/events", "brief", involvedObject={"namespace": "default"})
    plane.wait_status(f"{CORE}/events/brief", 404)
    assert time.monotonic() - began >= EVENT_TTL_S, "the event expired early"
    plane.wait_status(f"{CORE}/secrets?limit=1&continue={quote(token)}", 410)


def wait_caches(plane):
    """Waits until every watch cache of the API server has reached the present revision, which shows that its watch
    works."""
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
    # Do not wait for the watch's reader thread: after a failure it ends only when the API server stops.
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
        assert not (lost := writers.created[kind].items() - stored[kind].items()), lost
    assert events == sorted(
        stored["secrets"].items(), key=lambda item: int(item[1])
    ), "the watch differs from the list"
    wait_caches(plane)
    again = plane.metric("apiserver_watch_cache_initializations_total") - initializations
    assert again == 0, f"{again:.0f} watch caches were initialized again"
    scale(plane, 25)
    cluster.wait_equal()
    return (
        f"{len(writers.times)} objects were created and {initializations:.0f} caches were kept; {failed} requests failed at the "
        f"leader's death, and {len(writers.failures) - failed} in the rolling restart"
    )


def read_until_last(stream):
    """Returns the name and the version of each object that a watch reports before the object `last`."""
    events = []
    for event in map(json.loads, stream):
        assert event["type"] == "ADDED", event
        if event["object"]["metadata"]["name"] == "last":
            return events
        events += versions([event["object"]]).items()
    raise AssertionError("the watch has ended")


def check_restore(plane, cluster):
    """Restores a backup while the Kubernetes API server keeps running, and checks that its caches return to the
    restored state."""

    def objects(query=""):
        return [
            versions(plane.get(path + query)["items"])
            for path in (f"{CORE}/configmaps", f"{CORE}/secrets", f"{CORE}/pods")
        ]

    def trilith(*words):
        secret = ["--secret-file", cluster.keys.secret_file] if cluster.keys else []
        done = run_trilith(cluster.nodes, *secret, *words)
        assert done.returncode == 0, done

    # The controllers are stopped, because they would exit anyway after 10 s without a lease renewal.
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


def test(name):
    with Cluster(3, start=False, secured=name == "tls") as cluster, ControlPlane(
        cluster.dir
    ) as plane:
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
        for check in (check_deployment, check_pages, check_expiry, check_failures, check_restore):
            began = time.monotonic()
            remark = check(plane, cluster)
            plane.check_running()
            print(
                f"passed in {time.monotonic() - began:.0f} s: {name}, {check.__name__}{f': {remark}' if remark else ''}",
                flush=True,
            )


def test_move():
    """Moves a running control plane from etcd by the steps of docs/etcd.md, and restarts only the API server."""

    def objects():
        return {kind: versions(plane.get(f"{CORE}/{kind}")["items"]) for kind in KINDS}

    # Without compaction by the API server, only the restore can end an old watch.
    options = (
        "--watch-cache-sizes=secrets#0",
        "--etcd-compaction-interval=0",
        f"--event-ttl={3 * EVENT_TTL_S}s",
    )
    with Cluster(3, ["--await-restore"], start=False) as cluster, running_etcd(
        cluster
    ) as etcd, ControlPlane(cluster.dir) as plane:
        for node in cluster.nodes:
            wait_live(node.start())
        plane.start_api_server([f"http://{etcd.address}"], *options)
        # Without leader election the controllers outlast the pause with their caches, as kubelets do.
        plane.start_controllers("--leader-elect=false")
        check_deployment(plane, cluster)
        for kind in KINDS:
            plane.create(f"{CORE}/{kind}", "before")
        plane.wait_status(f"{CORE}/configmaps/kube-root-ca.crt", 200)
        wanted, began = objects(), time.monotonic()
        revision = plane.create(f"{CORE}/events", "moved", involvedObject={"namespace": "default"})[
            "metadata"
        ]["resourceVersion"]

        plane.kill("kube-apiserver")
        path = os.path.join(cluster.dir, "etcd.backup")
        for words in (["backup", "--etcd", f"http://{etcd.address}", path], ["restore", path]):
            done = run_trilith(cluster.nodes, *words)
            assert done.returncode == 0, done
        etcd.kill()
        expect(cluster.leader().get(quote("/registry/events/default/moved", safe="")), 200)
        plane.start_api_server([f"http://{node.address}" for node in cluster.nodes], *options)

        assert objects() == wanted
        for kind in KINDS:
            event = plane.get(
                f"{CORE}/{kind}?watch=1&resourceVersion={revision}&timeoutSeconds={TIMEOUT}"
            )
            assert (event["type"], event["object"]["code"]) == ("ERROR", 410), event
        plane.wait_status(f"{CORE}/events/moved", 404)
        assert time.monotonic() - began >= 3 * EVENT_TTL_S, "the event expired early"
        later = plane.create("/api/v1/namespaces", "later")["metadata"]["resourceVersion"]
        plane.wait_status("/api/v1/namespaces/later/serviceaccounts/default", 200)
        scale(plane, 30)
        print(f"passed: move, in which the revision rose from {revision} to {later}", flush=True)


# ---- comparing the performance of Trilith and etcd ----


class Trilith(compare.Trilith):
    def __init__(self):
        super().__init__("", ())
        self.dir = self.cluster.dir

    def kill(self, index):
        self.cluster.nodes[index].kill()

    def start_again(self, index):
        self.cluster.nodes[index].start()
        self.cluster.wait_ready()


class Etcd(compare.Etcd):
    def __init__(self):
        super().__init__("", ())

    def kill(self, index):
        self.processes[index].kill()
        self.processes[index].wait()

    def start_again(self, index):
        self.run(self.processes[index].args)
        self.processes[index] = self.processes.pop()
        health = ["etcdctl", "--endpoints", ",".join(self.addresses), "endpoint", "health"]
        wait_for(
            lambda: subprocess.run(health, capture_output=True, timeout=TIMEOUT).returncode == 0,
            30,
            "etcd to be healthy",
        )


def memory_mb(pids, field):
    total = 0
    for pid in pids:
        with open(f"/proc/{pid}/status") as file:
            total += int(re.search(rf"^{field}:\s*(\d+)", file.read(), re.MULTILINE)[1])
    return total * 1024 / 1e6


def measure(store, objects, kills):
    """Measures a Kubernetes API server on this database, and returns one row of the table of results."""
    with ControlPlane(store.dir) as plane:
        plane.start_api_server([f"http://{address}" for address in store.addresses])
        cpu_before, began = cpu_us(store.pids()), time.monotonic()
        with Writers(plane, "rate", ["configmaps"] * 32) as writers:
            writers.wait_progress(objects)
        assert not writers.failures, writers.failures[0]
        rate = len(writers.times) / (time.monotonic() - began)
        store.settle()
        cpu = (cpu_us(store.pids()) - cpu_before) / len(writers.times)
        memory = [memory_mb(store.pids(), field) for field in ("VmRSS", "RssAnon")]
        pauses = []
        for number in range(kills):
            with Writers(plane, f"pause-{number}", ["configmaps"]) as writers:
                writers.wait_progress(200)
                leader = store.addresses.index(store.leader())
                store.kill(leader)
                writers.wait_progress(200)
            pauses.append(
                max(after - before for before, after in itertools.pairwise(writers.times))
            )
            store.start_again(leader)
    return [
        f"{rate:.0f}",
        f"{cpu:.0f}",
        f"{statistics.median(pauses):.2f}",
        f"{max(pauses):.2f}",
        *(f"{mb:.0f}" for mb in memory),
    ]


def print_comparison(objects, kills):
    print(
        "| store | objects/s | store's CPU us per object | pause s, median | longest | resident MB | of it anonymous |"
    )
    print("|---|---|---|---|---|---|---|", flush=True)
    for name, kind in (("Trilith", Trilith), ("etcd", Etcd)):
        store = kind()
        try:
            store.start()
            print("|", " | ".join((name, *measure(store, objects, kills))), "|", flush=True)
        finally:
            store.stop()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("cases", nargs="*", choices=[[], "plain", "tls", "move"])
    parser.add_argument(
        "--bin", help="the directory of Kubernetes' programs, if they are not in the PATH"
    )
    parser.add_argument("--compare", action="store_true")
    parser.add_argument(
        "--objects",
        type=int,
        default=10000,
        help="how many config maps of 1 KiB --compare creates, on 32 connections",
    )
    parser.add_argument(
        "--kills",
        type=int,
        default=5,
        help="how often --compare kills the leader while one client creates objects",
    )
    args = parser.parse_args()
    if args.bin:
        os.environ["PATH"] = os.path.abspath(args.bin) + os.pathsep + os.environ["PATH"]
    if args.compare:
        print_comparison(args.objects, args.kills)
        return
    for name in args.cases or ("plain", "tls", "move"):
        if name == "move":
            test_move()
        else:
            test(name)
    print("kubernetes: ok")


if __name__ == "__main__":
    main()
