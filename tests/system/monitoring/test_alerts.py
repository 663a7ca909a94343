"""Tests the alert rules of docs/alerts.yml, and the PromQL of docs/operations/monitor.md and
docs/grafana.json. promtool evaluates them on the metrics of real nodes."""

import glob
import itertools
import json
import os
import re
import shutil
import string
import tempfile
import time

import pytest

from lib.alerts import RULES, STEPS, case, check_rules, run
from lib.cluster import ROOT, Cluster, base_directory, trusting, wait_for
from lib.needs import optional_module
from lib.secured import Certificate

yaml = optional_module("yaml")

pytestmark = pytest.mark.needs("openssl", "promtool")

PAGE = os.path.join(ROOT, "docs", "operations", "monitor.md")
# This pattern matches metric names in the documentation, but not libtrilith's types and functions.
METRIC = re.compile(r"(?<!`struct )\btrilith_[a-z0-9_]+\b(?!\(\))")
DASHBOARD = os.path.join(ROOT, "docs", "grafana.json")
RISES = f"0+100x{STEPS}"
ZERO, ONE = f"0x{STEPS}", f"1x{STEPS}"
LOST_MAJORITY = {
    "TrilithNodeDown",
    "TrilithNotReady",
    "TrilithWithoutLeader",
    "TrilithCannotLoseNode",
    "TrilithNodeMustReturn",
}

# For each alert, the patterns of the time series to change, and the values that must raise the
# alert.
CAUSES = {
    "TrilithNodeDown": {r"^up\{": ZERO},
    "TrilithNotReady": {r"^trilith_ready\{": ZERO},
    "TrilithWithoutLeader": {r"_tablets_without_leader\{": ONE},
    "TrilithCannotLoseNode": {r"^trilith_can_lose\{": ZERO},
    "TrilithReplacementBlocked": {r"^trilith_replacement_blocked\{": ONE},
    "TrilithDependsOnZone": {r"^trilith_survives_zone_loss\{": ZERO},
    "TrilithReplicaLags": {r"_applied_index\{.*group=\"1\"": ZERO},
    "TrilithReplicasDiffer": {r"_digest_differing_members\{": ONE},
    "TrilithOtherClusterCalls": {r"^trilith_called_by_other_cluster\{": ONE},
    "TrilithStoreSetAside": {r"^trilith_set_aside\{": ONE},
    "TrilithTableDamaged": {r"^trilith_tables_damaged_total\{": RISES},
    "TrilithDiskDamaged": {r"^trilith_pages_rewritten_total\{": RISES},
    "TrilithTableNotRepaired": {r"^trilith_damaged_tables\{": ONE},
    "TrilithScrubTooOld": {r"^trilith_scrub_age_seconds\{": f"300000x{STEPS}"},
    "TrilithBackupOverdue": {r"^trilith_backup_destination_age_seconds\{": f"200000x{STEPS}"},
    "TrilithArchiveOverdue": {r"^trilith_archive_age_seconds\{": f"400x{STEPS}"},
    "TrilithLeaderChangesOften": {r"_leader_changes_total\{": RISES},
    "TrilithRestartsOften": {r"_uptime_seconds\{": "0 120 240 " * (STEPS // 3)},
    "TrilithDiskSlow": {r"_log_commit_seconds_bucket\{.*le=\"\+Inf\"": RISES},
    "TrilithDiskSaturated": {r"^trilith_disk_saturated\{": ONE},
    "TrilithDiskStalls": {r"_log_commits_slow_total\{": RISES},
    "TrilithReadOnly": {r"^trilith_read_only\{": ONE},
    "TrilithNoFreeSpace": {r"^trilith_has_free_space\{": ZERO},
    "TrilithDiskFillsUp": {r"^trilith_free_bytes\{": f"20000000000-200000000x{STEPS}"},
    "TrilithMapNearlyFull": {r"_map_used_bytes\{.*group=\"1\"": f"1000000000000x{STEPS}"},
    "TrilithLogNearlyFull": {r"_log_used_bytes\{": f"60000000000x{STEPS}"},
    "TrilithRequestsFail": {r"_http_requests_total\{family=\"kv\",.*status=\"503\"": RISES},
    "TrilithClientsRefused": {r"_http_connections_refused_total\{": RISES},
    "TrilithLoopLags": {r"_loop_lag_seconds_bucket\{.*le=\"\+Inf\"": RISES},
    "TrilithTentativeWritesWait": {r"^trilith_tentative_writes\{": f"3x{STEPS}"},
    "TrilithKeysLocked": {r"^trilith_intent_age_seconds\{": f"60x{STEPS}"},
    "TrilithIdempotencyLimit": {r"_idempotency_refusals_total\{": RISES},
    "TrilithTentativeWritesDropped": {r"_tentative_writes_dropped_total\{": RISES},
    "TrilithAuthDisabled": {r"^trilith_auth_disabled\{": ONE},
    "TrilithReloadFails": {r"^trilith_reload_failed\{": ONE},
    # promtool's clock starts at 0, so this certificate expires in 13 days.
    "TrilithCertificateExpires": {
        r"^trilith_certificate_expiry_timestamp_seconds\{": f"{13 * 86400}x{STEPS}"
    },
    "TrilithClientCaExpires": {r"_client_ca_expiry_timestamp_seconds\{": f"{29 * 86400}x{STEPS}"},
    "TrilithClientCertificateExpires": {r"_client_certificate_expiring\{": f"1x{STEPS - 20} 0x19"},
    "TrilithTokenExpires": {r"_tokens_expiring\{": ONE},
    "TrilithTokenExpired": {r"_tokens_expired\{": ONE},
    "TrilithPeersRefused": {r"_peer_connections_refused_total\{reason=\"secret\"": RISES},
}


def scrape(cluster):
    """Returns the value of each time series of the cluster, with the labels job and instance that
    Prometheus would add."""
    series = {}
    for node in cluster.nodes:
        labels = f'instance="{node.address}",job="trilith"'
        series[f"up{{{labels}}}"] = int(node.running)
        if node.running:
            for name, value in node.metrics().items():
                name = f"{name[:-1]},{labels}}}" if name.endswith("}") else f"{name}{{{labels}}}"
                series[name] = value
    return series


def scrape_at_rest(cluster):
    """Returns the metrics once all nodes are connected and have applied all entries. The tests
    repeat each sample for hours of simulated time, so a transient value would raise an alert."""
    found = {}

    def is_at_rest():
        found.clear()
        found.update(scrape(cluster))
        indexes = {}
        for name, value in found.items():
            if group := re.search(r'_(?:commit|applied)_index\{group="(\d+)"', name):
                indexes.setdefault(group[1], set()).add(value)
        is_connected = all(
            value == 1
            for name, value in found.items()
            if name.startswith(("trilith_can_lose{", "trilith_ready{"))
        )
        return is_connected and all(len(values) == 1 for values in indexes.values())

    wait_for(is_at_rest, 20, "all nodes to be connected, and all entries to be applied")
    return found


def has_noticed(node):
    """Returns whether all relevant metrics of the node show the loss of the majority. They change
    at different times."""
    found = node.metrics()
    return (
        found["trilith_ready"] == 0
        and found['trilith_shard_tablets_without_leader{shard="1"}'] == 1
        and found["trilith_can_lose"] < 0
        and any(name.startswith("trilith_must_return") for name in found)
    )


@pytest.fixture(scope="module")
def scraped():
    """The metrics of a cluster while it is `healthy`, and after it has `lost` its majority. The
    cluster is secured and has zones and a certificate of its own, so that it has all metrics."""
    directory = tempfile.mkdtemp(dir=base_directory())
    authority = Certificate(directory, "trilith-ca")
    own = Certificate(directory, "node", authority)
    cluster = Cluster(
        3,
        ["--enable-fault-injection", "--tls-cert", own.file, "--tls-key", own.key_file],
        secured=True,
    )
    cluster.tls = trusting(authority.file)
    cluster.spread_over("a", "b", "c")
    with cluster:
        left, *others = cluster.nodes
        assert left.put("stone", "granite").status == 201
        archived = json.dumps({"name": "near", "time_ms": int(time.time() * 1000)})
        assert left.request("POST", "/v1/schedule/archived", archived).status == 200
        record = '{"name":"near","destination":"/backups","bytes":1}'
        assert left.request("POST", "/v1/schedule/record", record).status == 200
        wait_for(
            lambda: left.metrics()["trilith_backup_size_bytes"] == 1, 20, "the record of the backup"
        )
        for node in others:
            node.kill()
        wait_for(
            lambda: left.put("stone", "slate", repeats=False).status == 503,
            20,
            "writes to be refused",
        )
        wait_for(lambda: has_noticed(left), 20, "the node to notice")
        lost = scrape(cluster)
        for node in others:
            node.start()
        cluster.wait_ready()
        wait_for(lambda: left.put("stone", "slate").status == 200, 20, "writes to be accepted")
        return {"healthy": scrape_at_rest(cluster), "lost": lost}


@pytest.mark.tier(3)
@pytest.mark.needs("py:yaml")
def test_each_alert_fires_only_for_its_cause(scraped, tmp_path):
    healthy, lost = scraped["healthy"], scraped["lost"]
    with open(RULES) as file:
        text = file.read()
    names = [rule["alert"] for group in yaml.safe_load(text)["groups"] for rule in group["rules"]]
    assert sorted(names) == sorted({*CAUSES, *LOST_MAJORITY})
    metrics = {"up", *METRIC.findall(text)}
    cases = [
        case("healthy", healthy, {}, (), metrics),
        case("lost majority", lost, {}, LOST_MAJORITY, metrics),
        case("renewed", healthy, {r"_expiring\{": f"1x{STEPS - 35} 0x34"}, (), metrics),
    ]
    cases += [case(name, healthy, causes, [name], metrics) for name, causes in CAUSES.items()]
    run("promtool", "check", "rules", RULES)
    check_rules(tmp_path, RULES, cases)
    print(f"alerts: {len(names)} alerts fire for their causes alone")


def fences(kind):
    with open(PAGE) as file:
        found = re.findall(rf"^```{kind}\n(.*?)^```$", file.read(), re.DOTALL | re.MULTILINE)
    assert found, f"{PAGE} has no {kind}"
    return "".join(found)


def expect_results(directory, healthy, queries):
    """Checks that each PromQL query has a result, by turning the query into an alert that must
    fire."""
    rules = os.path.join(directory, "queries.json")
    alerts = [
        {"alert": f"query {i}: {query}".replace('"', "'"), "expr": f"count({query}) > 0"}
        for i, query in enumerate(queries)
    ]
    with open(rules, "w") as file:
        json.dump({"groups": [{"name": "queries", "rules": alerts}]}, file)
    metrics = {"up", *METRIC.findall("\n".join(queries))}
    names = [alert["alert"] for alert in alerts]
    check_rules(directory, rules, [case("queries", healthy, {}, names, metrics)])
    print(f"alerts: {len(queries)} queries have results")


def test_each_documented_query_has_a_result(scraped, tmp_path):
    queries = [line for line in fences("promql").splitlines() if line and not line.startswith("#")]
    expect_results(tmp_path, scraped["healthy"], queries)


def having_labels(query, labels):
    """Returns a PromQL query that keeps only the results with all of the labels. `unless on (label)
    vector(1)` drops the results that lack a label."""
    return f"({query})" + "".join(f" unless on ({label}) vector(1)" for label in labels)


def test_each_grafana_query_has_a_result_with_the_labels_of_its_legend(scraped, tmp_path):
    with open(DASHBOARD) as file:
        dashboard = json.load(file)
    source, *variables = dashboard["templating"]["list"]
    values = {"job": "trilith", "instance": ".*", "__rate_interval": "10m"}
    assert {variable["name"] for variable in variables} == {"job", "instance"}
    queries, cells = [], []
    for variable in variables:
        series, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
        queries.append(having_labels(series, [label]))
    for panel in dashboard["panels"]:
        x, y, width, height = (panel["gridPos"][name] for name in "xywh")
        cells += itertools.product(range(x, x + width), range(y, y + height))
        if panel["type"] != "row":
            assert (
                panel["targets"] and panel["datasource"]["uid"] == f"${{{source['name']}}}"
            ), panel["title"]
            for target in panel["targets"]:
                assert all(
                    'job="$job"' in selector
                    for selector in re.findall(r"\btrilith_\w+({.*?})?", target["expr"])
                ), target
                queries.append(
                    having_labels(target["expr"], re.findall(r"{{(\w+)}}", target["legendFormat"]))
                )
    assert len(cells) == len(set(cells)), "panels overlap"
    queries = [string.Template(query).substitute(values) for query in queries]
    expect_results(tmp_path, scraped["healthy"], queries)


def test_the_documented_configuration_is_valid(tmp_path):
    path = tmp_path / "prometheus.yml"
    path.write_text(fences("yaml"))

    # promtool requires the files that the configuration names to exist.
    shutil.copy(RULES, tmp_path)
    Certificate(tmp_path, "trilith-ca")
    (tmp_path / "trilith.token").touch()
    run("promtool", "check", "config", path)


@pytest.mark.tier(3)
@pytest.mark.parametrize("options", [[], ["--shards", "2"]], ids=["one_group", "shards"])
def test_promtool_accepts_the_metrics(new_cluster, options):
    for node in new_cluster(4, ["--enable-fault-injection", *options]).nodes:
        response = node.request("GET", "/metrics")
        assert response.status == 200
        run("promtool", "check", "metrics", text_in=response.body.decode())


def test_each_documented_metric_exists(scraped):
    known = {series.split("{")[0] for series in [*scraped["healthy"], *scraped["lost"]]}
    # The documentation refers to a histogram metric by its name without the suffix _bucket.
    known |= {re.sub("_bucket$", "", name) for name in known}
    with open(os.path.join(ROOT, "include", "trilith", "client.h")) as file:
        # Accept libtrilith's C identifiers, which look like metric names because they begin with
        # trilith_.
        known |= set(METRIC.findall(file.read()))
    for page in [RULES, DASHBOARD, *glob.glob(f"{ROOT}/docs/**/*.md", recursive=True)]:
        with open(page) as file:
            unknown = set(METRIC.findall(file.read())) - known
        assert not unknown, f"{page}: no node has {', '.join(sorted(unknown))}"
