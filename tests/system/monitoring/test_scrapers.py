"""Tests how scrapers reach /metrics, and the metrics that etcd's monitoring reads."""

import contextlib
import json
import math
import os
import re
import resource
import subprocess
import time
import types
import urllib.parse
import urllib.request

import pytest

from lib.alerts import run
from lib.cluster import ROOT, free_ports, trusting, wait_for
from lib.etcd_api import CALLS, Grpc, message_of
from lib.http2 import PREFACE
from lib.secured import (
    UNKNOWN_TOKEN,
    Certificate,
    Session,
    add_token,
    ask,
    bearer,
    connect,
    expect,
    handshake_error,
    head,
    read,
    read_to_end,
    replace,
    stop,
    wait_logged,
    wait_metric,
)

pytestmark = pytest.mark.needs("openssl")

DAY = 86400
FOREIGN = "eyJhbGciOiJSUzI1NiJ9." + "e" * 900 + ".c2lnbmF0dXJl"
SCRAPERS_MAX = 128


def start(new_cluster, count, *options, secured=True, wrapper=()):
    """Starts a cluster. The attribute `public` of each node has the address of its metrics port."""
    cluster = new_cluster(count, options, start=False, secured=secured)
    for node, port in zip(cluster.nodes, free_ports(count)):
        node.public = types.SimpleNamespace(
            host=node.host, port=port, address=f"{node.host}:{port}"
        )
        node.wrapper = [*wrapper, *node.wrapper]
        node.start(["--metrics-listen", node.public.address])
    cluster.wait_ready()
    return cluster


def presenting(cluster, certificate):
    context = trusting(cluster.keys.ca_file)
    context.load_cert_chain(certificate.file, certificate.key_file)
    return context


# ---- Prometheus ----

WATCHES = '{JOB,grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}'
# Each query has a result on a healthy cluster with some puts and one watch.
QUERIES = [
    "sum(up{JOB}) == 3",
    "sum(etcd_server_has_leader{JOB}) == 3",
    "sum(etcd_server_is_leader{JOB}) == 1",
    "changes(etcd_server_leader_changes_seen_total{JOB}[1d])",
    "rate(etcd_server_proposals_failed_total{JOB}[5m]) < 5",
    "etcd_server_proposals_pending{JOB} == 0",
    "etcd_mvcc_db_total_size_in_bytes{JOB} / etcd_server_quota_backend_bytes{JOB} < 0.95",
    "etcd_mvcc_db_total_size_in_use_in_bytes{JOB} / etcd_mvcc_db_total_size_in_bytes{JOB}",
    "count(count by (server_id) (etcd_server_id{JOB})) == 3",
    "etcd_debugging_mvcc_db_total_size_in_bytes{JOB} == etcd_mvcc_db_total_size_in_bytes{JOB}",
    "etcd_disk_defrag_inflight{JOB} == 0",
    "etcd_debugging_mvcc_keys_total{JOB} == 1",
    "etcd_debugging_mvcc_current_revision{JOB} > etcd_debugging_mvcc_compact_revision{JOB}",
    "sum(etcd_debugging_mvcc_watcher_total{JOB}) == 1",
    "process_open_fds{JOB} / process_max_fds{JOB} > 0 < 0.8",
    "process_resident_memory_bytes{JOB} > 0",
    "max(changes(process_start_time_seconds{JOB}[5m])) == 0",
    f"sum(grpc_server_started_total{WATCHES}) - sum(grpc_server_handled_total{WATCHES}) == 1",
    'sum without (grpc_code) (rate(grpc_server_handled_total{JOB,grpc_code="Unavailable"}[5m]))'
    " / sum without (grpc_code) (rate(grpc_server_handled_total{JOB}[5m])) < 1",
    *(
        f"rate({name}_total{{JOB}}[5m]) > 0"
        for name in (
            "etcd_server_proposals_committed",
            "etcd_server_proposals_applied",
            "etcd_network_client_grpc_received_bytes",
            "etcd_network_client_grpc_sent_bytes",
            "etcd_network_peer_received_bytes",
            "etcd_network_peer_sent_bytes",
            "process_cpu_seconds",
        )
    ),
    *(
        f"histogram_quantile(0.99, rate({name}_seconds_bucket{{JOB}}[5m])) > 0 < 10"
        for name in (
            "grpc_server_handling",
            "etcd_disk_wal_fsync_duration",
            "etcd_network_peer_round_trip_time",
        )
    ),
]


@contextlib.contextmanager
def running_prometheus(directory, jobs):
    """Runs Prometheus, and yields a function that returns whether a query has a result."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    config = directory / "prometheus.yml"
    config.write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": jobs}))
    command = ["prometheus", f"--config.file={config}", f"--web.listen-address={address}"]
    command += [f"--storage.tsdb.path={directory}/series", "--log.level=warn"]
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def has_result(query):
        url = f"http://{address}/api/v1/query?query={urllib.parse.quote(query)}"
        with contextlib.suppress(OSError), opener.open(url, timeout=30) as response:
            return bool(json.load(response)["data"]["result"])
        return False

    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        try:
            yield has_result
        finally:
            process.kill()


@pytest.mark.tier(3)
@pytest.mark.needs("prometheus", "py:hpack")
def test_prometheus_scrapes_both_ways_and_etcds_queries_have_results(new_cluster, tmp_path):
    ca = Certificate(tmp_path, "ca")
    own = Certificate(tmp_path, "prometheus", ca)
    cluster = start(new_cluster, 3, "--tls-client-ca", ca.file)
    first, _, last = cluster.nodes
    add_token(first, "prometheus", certificate=True)
    jobs = [
        {
            "job_name": "etcd-certificate",
            "scheme": "https",
            "authorization": {"credentials": FOREIGN},
            "tls_config": {
                "ca_file": cluster.keys.ca_file,
                "cert_file": own.file,
                "key_file": own.key_file,
            },
            "static_configs": [{"targets": [node.address for node in cluster.nodes]}],
        },
        {
            "job_name": "etcd-public",
            "static_configs": [{"targets": [node.public.address for node in cluster.nodes]}],
        },
    ]
    with running_prometheus(tmp_path, jobs) as has_result, Grpc(first, cluster.keys.root) as client:

        def expect_result(query):
            for job in jobs:
                text = query.replace("JOB", f'job="{job["job_name"]}"')
                wait_for(lambda: has_result(text) or not client.call("put", key=b"a"), 60, text)

        client.watch(key=b"b")
        for query in QUERIES:
            expect_result(query)

        members = client.must("members")["members"]
        (lost,) = [member["ID"] for member in members if member["name"] == last.address]
        last.kill()
        failures = f'etcd_network_peer_sent_failures_total{{JOB,To="{lost:x}"}}'
        expect_result(f"count(irate({failures}[2m]) > 0.01) > 0")


def test_a_foreign_bearer_is_ignored_only_on_metrics_beside_a_valid_certificate(
    new_cluster, tmp_path
):
    ca = Certificate(tmp_path, "ca")
    cluster = start(new_cluster, 1, "--tls-client-ca", ca.file)
    (node,) = cluster.nodes
    add_token(node, "known", certificate=True, admin=True)
    known = presenting(cluster, Certificate(tmp_path, "known", ca))
    unknown = presenting(cluster, Certificate(tmp_path, "unknown", ca))
    forged = presenting(cluster, Certificate(tmp_path, "forged", subject="/CN=known"))

    with Session(node, known, bearer(FOREIGN)) as session:
        expect(session.request("GET", "/metrics"), 200)
        expect(session.request("POST", "/metrics"), 401)
        for path in ("/v1/status", "/v1/kv/metrics", "/metrics/../v1/status"):
            expect(session.request("GET", path), 401)
        for ours in (UNKNOWN_TOKEN, "trl_", " trl_" + FOREIGN):
            expect(session.request("GET", "/metrics", headers=bearer(ours)), 401)
        expect(session.request("GET", "/metrics", headers={"Authorization": "Basic YTpi"}), 401)
    for tls in (cluster.tls, unknown, forged):
        expect(ask(node, bearer(FOREIGN), "GET", "/metrics", tls=tls), 401)


# ---- the port for metrics ----


@pytest.mark.parametrize("secured", [False, True], ids=["open", "secured"])
def test_the_metrics_port_serves_nothing_else(new_cluster, secured):
    cluster = start(new_cluster, 1, *["--allow-plain-http"] * secured, secured=secured)
    (node,) = cluster.nodes
    served = {"/metrics", "/livez", "/readyz", "/health"}
    paths = set(re.findall(r'\{"(/[^"]*)"', read(f"{ROOT}/src/http/router/router.c")))
    assert served < paths
    paths |= {"/ui/", "/v1/kv/a", "/v3/kv/range", "/grpc.health.v1.Health/Check"}
    with Session(node.public, None, cluster.headers) as session:
        for path in served:
            expect(session.request("GET", path, headers=bearer(UNKNOWN_TOKEN)), 200)
            expect(session.request("POST", path), 405)
        for path in paths - served:
            for method in ("GET", "POST", "PUT"):
                expect(session.request(method, path), 404, "no_route")
        rebound = {"Host": "evil.example.com", "Accept-Language": "en"}
        expect(session.request("GET", "/metrics", headers=rebound), 421)

    large = head(
        "PUT", "/v1/kv/a", "Content-Length: 999999", *map(": ".join, cluster.headers.items())
    )
    for request, status in ((PREFACE, b"400"), (large, b"404")):
        with connect(node.public) as sock:
            sock.sendall(request)
            assert read_to_end(sock).startswith(b"HTTP/1.1 " + status)
    with contextlib.suppress(ConnectionResetError):
        assert handshake_error(node.public, cluster.tls or trusting())
    stop(node)


@pytest.mark.needs("prlimit")
@pytest.mark.usefixtures("many_files")
@pytest.mark.parametrize("secured", [False, True], ids=["open", "secured"])
def test_a_flood_of_one_port_displaces_no_client_of_the_other(new_cluster, secured):
    files = 512
    cluster = start(new_cluster, 1, secured=secured, wrapper=["prlimit", f"--nofile={files}"])
    (node,) = cluster.nodes
    with contextlib.ExitStack() as stack:
        # On the secured node this is the oldest connection of the flood's address.
        client = stack.enter_context(Session(node, cluster.tls, cluster.headers))
        for _ in range(files):
            with contextlib.suppress(ConnectionError):
                stack.enter_context(connect(node.public)).sendall(head("GET", "/metrics"))
        wait_metric(node, "trilith_http_preauth_evicted_total", files - SCRAPERS_MAX)
        expect(client.request("PUT", "/v1/kv/a"), 201)

        scraper = stack.enter_context(Session(node.public, None))

        def count_accepted():
            body = expect(scraper.request("GET", "/metrics"), 200).body
            return int(re.search(rb"\ntrilith_http_connections_accepted_total (\d+)", body)[1])

        before = count_accepted()
        for _ in range(files):
            stack.enter_context(connect(node))
        wait_for(lambda: count_accepted() >= before + files, 20, "the main port to be full", node)
        expect(ask(node.public, {}, "GET", "/livez", tls=None), 200)
        stop(node)


# ---- the values ----


@pytest.mark.needs("promtool", "py:hpack")
def test_each_call_is_counted_once_with_its_outcome(new_cluster):
    cluster = start(new_cluster, 1)
    (node,) = cluster.nodes

    def count(name, *labels):
        return sum(
            value
            for series, value in node.metrics().items()
            if series.startswith(f"grpc_server_{name}{{")
            and all(f'"{label}"' in series for label in labels)
        )

    with Grpc(node, cluster.keys.root) as client:
        put = {"key": b"a", "value": bytes(5000)}
        client.must("put", **put)
        received = node.metrics()["etcd_network_client_grpc_received_bytes_total"]
        assert received == len(message_of("put", put)) * count("started_total")
        client.must("range", key=b"a")
        client.watch(key=b"a", start_revision=1).read()
        assert 10000 < node.metrics()["etcd_network_client_grpc_sent_bytes_total"] < 10500

        holder, waiter = (client.must("grant", TTL=600)["ID"] for _ in range(2))
        client.must("lock", name=b"l", lease=holder)
        client.start("lock", message_of("lock", {"name": b"l", "lease": waiter}))
        wait_for(lambda: count("started_total", "Lock") == 2, 20, "the second lock", node)
        assert count("started_total") - count("handled_total") == 2
    wait_for(lambda: count("handled_total", "Canceled") == 2, 20, "the calls to end", node)
    assert count("handling_seconds_count", "Lock") == 0
    assert count("handled_total", "Put", "etcdserverpb.KV", "unary", "OK") == 1
    assert node.metrics()["etcd_server_proposals_pending"] == 0

    # This gives each method its series, and so makes the response as large as it gets.
    with Grpc(node) as outsider:
        for name in CALLS:
            outsider.start(name, b"").read()
    expect(ask(node, {}, "POST", "/v3/kv/lease/revoke"), 400)
    wait_for(lambda: count("started_total") == count("handled_total"), 20, "the calls", node)
    assert count("handled_total", "LeaseRevoke", "InvalidArgument") == 2
    body = expect(ask(node.public, {}, "GET", "/metrics", tls=None), 200).body
    run("promtool", "check", "metrics", text_in=body.decode())


def test_the_process_metrics_agree_with_the_kernel(new_cluster):
    began = time.time()
    (node,) = new_cluster(1).nodes
    pid = node.process.pid
    metrics = node.metrics()
    assert began - 1 < metrics["process_start_time_seconds"] < time.time()
    assert 0 < metrics["process_cpu_seconds_total"] < (time.time() - began) * os.cpu_count()
    assert metrics["process_max_fds"] == resource.prlimit(pid, resource.RLIMIT_NOFILE)[0]

    def agrees():
        metrics = node.metrics()
        pages = map(int, read(f"/proc/{pid}/statm").split())
        # The connection of the scrape has been closed since.
        return metrics["process_open_fds"] - len(os.listdir(f"/proc/{pid}/fd")) in (0, 1) and all(
            0.6 < metrics[f"process_{kind}_memory_bytes"] / count / resource.getpagesize() < 1.4
            for kind, count in zip(("virtual", "resident"), pages)
        )

    wait_for(agrees, 20, "the metrics to agree with /proc", node)


def test_expiring_client_certificates_and_cas_are_reported(new_cluster, tmp_path):
    now = int(time.time())
    root = Certificate(tmp_path, "root", days=400)
    ca = Certificate(
        tmp_path,
        "ca",
        root,
        period=(now - 300 * DAY, now + 20 * DAY),
        extensions=["basicConstraints=CA:TRUE"],
    )
    trusted = str(tmp_path / "trusted.pem")
    other = Certificate(tmp_path, "other", days=100)
    replace(trusted, read(other.file), read(ca.file))
    cluster = start(new_cluster, 1, "--tls-client-ca", trusted)
    (node,) = cluster.nodes
    add_token(node, "billing", certificate=True)

    def after_use(name, begin, end, status=200):
        own = Certificate(tmp_path, name, ca, period=(now + begin * DAY, now + end * DAY))
        expect(ask(node, {}, "GET", "/v1/status", tls=presenting(cluster, own)), status)
        metrics = node.metrics()
        assert not [series for series in metrics if name in series]
        expiry = metrics["trilith_client_certificate_expiry_timestamp_seconds"]
        return (expiry - now) / DAY, metrics["trilith_client_certificate_expiring"]

    assert after_use("refused-client", -100, 1, 401) == (math.inf, 0)
    assert after_use("billing", -1, 3) == (3, 0)
    assert after_use("billing", -100, 2) == (2, 1)
    wait_logged(node, r'event=client_certificate_expires .*client=127\S+ name="?billing')

    name = "trilith_client_ca_expiry_timestamp_seconds"
    assert node.metrics()[name] == now + 20 * DAY
    renewed = Certificate(tmp_path, "renewed", subject="/CN=ca", days=200)
    replace(trusted, read(trusted), read(renewed.file))
    wait_metric(node, name, now + 99 * DAY)
    assert node.metrics()[name] < now + 101 * DAY
