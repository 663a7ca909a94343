"""Quick checks of the files that deploy a node: the systemd units, the package's configuration and
the Kubernetes manifests.

It also tests the notifications that the unit waits for. test_package.py and test_statefulset.py use
these files in containers.
"""

import os
import re
import select
import shlex
import signal
import socket
import subprocess

import pytest

from lib.cluster import ROOT, program, wait_for
from lib.engine import blocks_of
from lib.kubernetes import ZONE, environment_of
from lib.mirrors import commit, read_files, read_state
from lib.needs import optional_module

yaml = optional_module("yaml")

pytestmark = pytest.mark.needs("systemd-analyze", "zstd", "py:yaml")

TIMEOUT = 60
# The package's trilith.conf omits the options that are only for the command line or for tests, and
# negations.
NOT_IN_FILE = {
    "config",
    "check-config",
    "help",
    "usage",
    "version",
    "allow-any-fs",
    "enable-fault-injection",
    "no-gap-filling",
}


@pytest.fixture
def cluster(new_cluster):
    """A secured cluster whose nodes have not been started."""
    return new_cluster(3, start=False, secured=True)


def read(name):
    with open(os.path.join(ROOT, name)) as file:
        return file.read()


def write(directory, name, text):
    with open(os.path.join(directory, name), "w") as file:
        file.write(text)
    return file.name


def run(*command, **options):
    done = subprocess.run(
        command,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT,
        **options,
    )
    assert done.returncode == 0, (command, done.stdout)
    return done.stdout


def has_message(manager):
    return bool(select.select([manager], [], [], 0)[0])


@pytest.fixture
def socket_path(tmp_path):
    """A path through /proc, because the directory's own path may be too long for a Unix socket."""
    descriptor = os.open(tmp_path, os.O_RDONLY)
    yield f"/proc/{os.getpid()}/fd/{descriptor}/notify"
    os.close(descriptor)


@pytest.mark.parametrize("is_abstract", [False, True], ids=["path", "abstract"])
def test_a_node_without_a_quorum_notifies_systemd(cluster, socket_path, is_abstract):
    node = cluster.nodes[0]
    name = f"@{os.path.basename(cluster.dir)}" if is_abstract else socket_path
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(name.replace("@", "\0"))
        with socket.create_server((node.host, node.port + 10000)):
            node.start(env={"NOTIFY_SOCKET": name})
            wait_for(
                lambda: "event=start_delayed" in node.log_text(),
                20,
                "the node to wait for its peer port",
                node,
            )
            assert not has_message(manager)
        manager.settimeout(TIMEOUT)
        assert manager.recv(100) == b"READY=1"
        socket.create_connection((node.host, node.port + 10000)).close()
        assert node.request("GET", "/readyz").status == 503
        assert node.kill(signal.SIGTERM) == 0
        assert manager.recv(100) == b"STOPPING=1" and not has_message(manager)


@pytest.mark.parametrize(
    "name",
    ["/nonexistent/notify", "relative", "/" + "x" * 200],
    ids=["missing", "relative", "long"],
)
def test_an_unusable_notification_socket_causes_only_a_warning(cluster, name):
    node = cluster.nodes[0].start(env={"NOTIFY_SOCKET": name})
    wait_for(lambda: "event=notify_failed" in node.log_text(), 20, "a warning", node)
    assert node.request("GET", "/livez").status == 200
    assert node.kill(signal.SIGTERM) == 0


def test_the_packaged_configuration_lists_every_option(cluster):
    """Checks that debian/trilith.conf lists every option with a valid value, and that its defaults
    match --help."""
    text, usage = read("debian/trilith.conf"), " ".join(run(program("trilithd"), "--help").split())
    values = dict(re.findall(r"^#?([a-z0-9-]+) = (.*)", text, re.MULTILINE))
    options = set(re.findall(r"--([a-z0-9-]+)", run(program("trilithd"), "--usage")))
    assert set(values) == options - NOT_IN_FILE
    for name, description in re.findall(r"--([a-z0-9-]+)=(.*?)(?= --[a-z0-9-]+\[?=|$)", usage):
        if default := re.search(r"\((\w+)\)", description):
            assert values[name] == default[1], (name, default[1])
    assert re.findall(r"^([a-z0-9-]+) =", text, re.MULTILINE) == ["data-dir", "secret-file"]
    text = re.sub(r"^#(?!join|replicas|tls-)(?=[a-z])", "", text, flags=re.MULTILINE)
    text = text.replace("/etc/trilith/secret", cluster.keys.secret_file).replace(
        "/var/lib/trilith", cluster.nodes[1].dir
    )
    run(program("trilithd"), "--check-config", "--config", write(cluster.dir, "trilith.conf", text))


def test_the_package_declares_the_build_dependencies():
    installed = re.findall(r"^build +(\S+)", read("scripts/install-packages"), re.MULTILINE)
    declared = re.findall(r"^ ([a-z0-9+.-]+)(?: <.*>)?,$", read("debian/control"), re.MULTILINE)
    assert {name for name in installed if name.endswith("-dev")} == {
        name for name in declared if name.endswith("-dev")
    }


def check_variables(cluster, variables):
    paths = {
        "TRILITH_DATA_DIR": cluster.nodes[1].dir,
        "TRILITH_SECRET_FILE": cluster.keys.secret_file,
        "TRILITH_ALLOW_ANY_FS": "yes",
    }
    assert "unknown_variable" not in run(
        program("trilithd"), "--check-config", env={**variables, **paths}
    )


def test_the_manifest_has_valid_variables_and_probes(cluster):
    objects = {
        (found["kind"], found["metadata"]["name"]): found["spec"]
        for found in yaml.safe_load_all(read("deploy/kubernetes.yml"))
    }
    pods = objects["StatefulSet", "trilith"]
    names, pod = objects["Service", pods["serviceName"]], pods["template"]["spec"]
    [container] = pod["containers"]
    assert pods["podManagementPolicy"] == "Parallel"
    assert names["publishNotReadyAddresses"]
    assert names["clusterIP"] == "None"
    for spec in objects.values():
        assert (
            spec["selector"].get("matchLabels", spec["selector"])
            == pods["template"]["metadata"]["labels"]
        ), spec
    assert (
        objects["PodDisruptionBudget", "trilith"]["maxUnavailable"] <= (pods["replicas"] - 1) // 2
    )
    assert "USER {runAsUser}:{runAsGroup}\n".format(**pod["securityContext"]) in read("Dockerfile")
    assert not pod["enableServiceLinks"]

    variables = environment_of(container, "trilith-0", "shop", {})
    assert environment_of(container, "trilith-0", "shop", {ZONE: "east"})["TRILITH_ZONE"] == "east"
    [spread] = pod["topologySpreadConstraints"]
    assert spread["topologyKey"] == ZONE and spread["labelSelector"] == pods["selector"]
    assert variables["TRILITH_VIEW"].split(",") == [
        f"trilith-{i}.{pods['serviceName']}.shop.svc:8080" for i in range(pods["replicas"])
    ]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    assert (
        os.path.dirname(variables["TRILITH_DATA_DIR"])
        == mounts[pods["volumeClaimTemplates"][0]["metadata"]["name"]]
    )
    assert os.path.dirname(variables["TRILITH_SECRET_FILE"]) == mounts["secret"]
    check_variables(cluster, variables)

    # Probe as the kubelet does, without TLS or a token. A node without a quorum must be live but
    # not ready.
    node = cluster.nodes[0].start()
    wait_for(lambda: "event=listening" in node.log_text(), 20, "the node to listen", node)
    cluster.tls, cluster.headers = None, {}
    for probe, status in (("startupProbe", 200), ("livenessProbe", 200), ("readinessProbe", 503)):
        assert node.request("GET", container[probe]["httpGet"]["path"]).status == status, probe


def test_the_manifest_with_zones_matches_the_basic_one(cluster):
    """Checks that each StatefulSet of the multi-zone manifest is pinned to its nodes' zone, and
    otherwise matches the basic manifest."""

    def common_part(spec):
        pod = spec["template"]["spec"]
        [container] = pod["containers"]
        variables = [
            entry
            for entry in container["env"]
            if entry["name"] not in ("TRILITH_VIEW", "TRILITH_SHARDS")
        ]
        return (
            {**spec, "replicas": 0, "selector": 0, "template": 0, "updateStrategy": 0},
            {**container, "env": variables},
            {**pod, "containers": 0, "nodeSelector": 0, "topologySpreadConstraints": 0},
        )

    *others, model = yaml.safe_load_all(read("deploy/kubernetes.yml"))
    *same_others, sets = yaml.safe_load_all(read("deploy/kubernetes-zones.yml"))
    assert same_others == others
    zones, views = {}, set()
    for found in sets["items"]:
        spec = found["spec"]
        pod, labels = spec["template"]["spec"], spec["template"]["metadata"]["labels"]
        assert common_part(spec) == common_part(model["spec"])
        assert spec["updateStrategy"] == {"type": "OnDelete"}
        assert (
            spec["selector"]["matchLabels"]
            == labels
            == {**model["spec"]["selector"]["matchLabels"], **pod["nodeSelector"]}
        )
        for i in range(spec["replicas"]):
            variables = environment_of(
                pod["containers"][0], f"{found['metadata']['name']}-{i}", "shop", labels
            )
            assert variables["TRILITH_ZONE"] == pod["nodeSelector"][ZONE]
            zones[variables["TRILITH_ADDRESS"]] = variables["TRILITH_ZONE"]
            views.add(variables["TRILITH_VIEW"])
    [view] = views
    assert sorted(view.split(",")) == sorted(zones) and len(set(zones.values())) == 3
    assert len(zones) == 3 * int(variables["TRILITH_SHARDS"])
    check_variables(cluster, variables)


def test_restarts_wait_until_dns_has_the_new_address():
    *_, nodes = yaml.safe_load_all(read("deploy/kubernetes.yml"))
    pause = nodes["spec"]["minReadySeconds"]
    assert pause > 30, "the time for which CoreDNS caches a name"
    [loop] = blocks_of("kubernetes.md")["Restarting the nodes of three zones"]
    assert loop.endswith(f"    sleep {pause}\ndone\n")


def test_a_node_has_a_directory_for_temporary_files():
    *_, nodes = yaml.safe_load_all(read("deploy/kubernetes.yml"))
    pod = nodes["spec"]["template"]["spec"]
    assert {"name": "tmp", "mountPath": "/tmp"} in pod["containers"][0]["volumeMounts"]
    assert {"name": "tmp", "emptyDir": {}} in pod["volumes"]


def backup_pod():
    cron_job = yaml.safe_load(read("deploy/kubernetes-backup.yml"))
    return cron_job["spec"]["jobTemplate"]["spec"]["template"]


def test_the_backup_pod_is_restricted_and_has_valid_settings(tmp_path):
    """Checks that the backup pod has a node's security restrictions, does not match the nodes'
    selector, and has valid settings."""
    *_, nodes = yaml.safe_load_all(read("deploy/kubernetes.yml"))
    model = nodes["spec"]["template"]["spec"]
    pod = backup_pod()
    [container], [node] = pod["spec"]["containers"], model["containers"]
    assert not nodes["spec"]["selector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    assert container["securityContext"] == node["securityContext"]
    assert {**pod["spec"]["securityContext"], "fsGroupChangePolicy": "OnRootMismatch"} == model[
        "securityContext"
    ]
    variables = environment_of(container, "backup", "shop", {})
    assert variables["TRILITH_ENDPOINTS"].removesuffix(":8080") in environment_of(
        node, "trilith-0", "shop", {}
    )["TRILITH_ALIAS"].split(",")
    run(
        program(container["command"][0]),
        "archive",
        "list",
        "--backup-config",
        write(tmp_path, "backup.conf", ""),
        env={**variables, "BACKUP_DESTINATION": tmp_path},
    )


def test_the_archiver_pod_matches_the_backup_pod():
    """Checks that the archiver's pod is the backup pod with another command, and that only its
    Deployment selects it."""
    job = backup_pod()["spec"]
    spec = yaml.safe_load(read("deploy/kubernetes-archive.yml"))["spec"]
    pod, labels = spec["template"]["spec"], spec["template"]["metadata"]["labels"]
    [spread], [container] = pod.pop("topologySpreadConstraints"), job["containers"]
    assert (
        spec["selector"]["matchLabels"]
        == spread["labelSelector"]["matchLabels"]
        == labels
        == {"app.kubernetes.io/name": "trilith-archive"}
    )
    del job["restartPolicy"]
    container.update(
        name="archive",
        command=["trilith", "archive", "follow"],
        env=[{"name": "BACKUP_CONTINUOUS", "value": "yes"}, *container["env"]],
    )
    assert pod == job


def test_the_recovery_pod_sees_the_data_as_a_node_does():
    *_, nodes = yaml.safe_load_all(read("deploy/kubernetes.yml"))
    model = nodes["spec"]["template"]["spec"]
    pod = yaml.safe_load(read("deploy/kubernetes-recover.yml"))["spec"]
    [container], [node] = pod["containers"], model["containers"]
    assert pod["securityContext"] == model["securityContext"]
    assert container["securityContext"] == node["securityContext"]
    assert container["volumeMounts"][0] == node["volumeMounts"][0]
    variables, wanted = (
        environment_of(each, "trilith-NUMBER", "shop", {}) for each in (container, node)
    )
    for name in ("TRILITH_ADDRESS", "TRILITH_VIEW", "TRILITH_DATA_DIR"):
        assert variables[name] == wanted[name]

    claim = yaml.safe_load(read("deploy/kubernetes-claim.yml"))
    assert claim["spec"] == nodes["spec"]["volumeClaimTemplates"][0]["spec"]


def test_the_sidecar_delivers_the_files_that_its_program_reads(new_cluster, tmp_path):
    *_, nodes = yaml.safe_load_all(read("deploy/kubernetes.yml"))
    text = read("deploy/kubernetes-mirror.yml").replace("/config", str(tmp_path))
    pod = yaml.safe_load(text)["spec"]["template"]["spec"]
    [sidecar], [web] = pod["initContainers"], pod["containers"]
    [node] = nodes["spec"]["template"]["spec"]["containers"]
    assert sidecar["securityContext"] == node["securityContext"]
    assert sidecar["restartPolicy"] == "Always"
    assert web["volumeMounts"] == [sidecar["volumeMounts"][0] | {"readOnly": True}]

    cluster = new_cluster(1)
    commit(cluster, "cfg/web/", {"routes.yml": "http: {}"})
    command = [program("trilith"), "-e", cluster.view, *sidecar["command"][1:]]
    with subprocess.Popen(command) as mirror:
        try:
            probe = sidecar["startupProbe"]["exec"]["command"]
            wait_for(lambda: subprocess.call(probe) == 0, TIMEOUT, "the startup probe")
            assert read_files(web["args"][0].partition("=")[2]) == {"routes.yml": "http: {}"}
        finally:
            mirror.terminate()


def mirror_command(executable):
    """Returns the words of the mirror's ExecStart, as systemd passes them on."""
    unit = read("debian/trilith-mirror@.service").replace("\\\n", " ")
    line = re.search(r"^ExecStart=(.*)", unit, re.MULTILINE)[1]
    assert "$" not in line.replace("$$", ""), "systemd would expand the variable"
    return shlex.split(line.replace("$$", "$").replace("/usr/bin/trilith", executable))


def test_the_mirror_unit_passes_each_setting_as_one_word(tmp_path):
    unit = read("debian/trilith-mirror@.service")
    name = "trilith-mirror@web.service"
    assert name not in run("systemd-analyze", "verify", "--man=no", write(tmp_path, name, unit))

    examples = re.findall(r"^#   (\w+)=(.*)", unit, re.MULTILINE)
    settings = {name: shlex.split(value)[0] for name, value in examples}
    command = mirror_command('/usr/bin/printf "%s\\n"')
    assert run(*command, env=settings | {"STATE_DIRECTORY": "/dir"}).splitlines() == [
        *"mirror cfg/web/ /dir --follow --mode 644 --wave 2".split(),
        *("--check", settings["MIRROR_CHECK"], "--", "/bin/sh", "-c", settings["MIRROR_COMMAND"]),
    ]


def test_the_mirror_unit_starts_repeatedly_in_its_state_directory(new_cluster, tmp_path):
    cluster = new_cluster(1)
    default = re.search(r"^Environment=(\w+)=(.*)", read("debian/trilith-mirror@.service"), re.M)
    settings = {"TRILITH_ENDPOINTS": cluster.view, "MIRROR_PREFIX": "cfg/", default[1]: default[2]}
    settings["STATE_DIRECTORY"] = tmp_path
    for state in ({"a": "1"}, {"a": "2"}):
        commit(cluster, "cfg/", state)
        tmp_path.chmod(0o755)  # systemd does this at each start.
        with subprocess.Popen(mirror_command(program("trilith")), env=settings) as mirror:
            try:
                wait_for(lambda: read_state(tmp_path) == state, TIMEOUT, "the files")
            finally:
                mirror.terminate()
        assert tmp_path.stat().st_mode & 0o777 == 0o700


def rate_unit(directory, name, text):
    """Verifies a systemd unit and returns its security rating. The program is replaced by
    /bin/true, because `systemd-analyze verify` requires it to exist."""
    unit = write(directory, name, re.sub(r"=/usr/bin/trilith\S*", "=/bin/true", text))
    output = run("systemd-analyze", "verify", "--man=no", unit)
    assert name not in output, output
    return re.search(
        rf"exposure level for {name}: (\S+)",
        run("systemd-analyze", "security", "--offline=yes", "--threshold=20", unit),
    )[1]


def test_the_template_unit_matches_the_basic_one(tmp_path):
    """Checks that the systemd template unit differs from trilith.service only in its name and
    paths."""
    unit = read("debian/trilith.service")
    template = run("sed", "-f", "debian/template-unit.sed", "debian/trilith.service", cwd=ROOT)
    assert {"StartLimitIntervalSec=0", "Restart=always", "RestartPreventExitStatus=2 3"} <= set(
        unit.splitlines()
    )
    changed = [
        new
        for old, new in zip(unit.splitlines(), template.splitlines(), strict=True)
        if new != old and new[0] != "#"
    ]
    assert changed == [
        "Description=Trilith database node %i",
        "ExecStart=/usr/bin/trilithd --config /etc/trilith/nodes/%i.conf",
        "StateDirectory=trilithd/%i",
        "RuntimeDirectory=trilithd/%i",
    ]
    [rating] = {
        rate_unit(tmp_path, "trilith.service", unit),
        rate_unit(tmp_path, "trilithd@1.service", template),
    }
    print(f"deployment: the unit has an exposure of {rating}")


def test_the_backup_and_archive_units_are_valid(tmp_path):
    """Checks the units of backups and of the log archive, for the first destination and for a
    further one."""

    def derive(script, text):
        return run("sed", "-f", f"{ROOT}/debian/{script}-unit.sed", write(tmp_path, "source", text))

    backup = read("debian/trilith.trilith-backup.service")
    units = backup, derive("archive", backup), read("debian/trilith.trilith-backup.timer")
    templates = [derive("destination", unit) for unit in units]
    for instance, (backup, archive, timer) in (("", units), ("@far", templates)):
        assert rate_unit(tmp_path, f"trilith-archive{instance}.service", archive) == rate_unit(
            tmp_path, f"trilith-backup{instance}.service", backup
        )
        assert {"Type=exec", "Restart=on-failure", "WantedBy=multi-user.target"} <= set(
            archive.splitlines()
        )
        assert "Wants=" not in archive
        output = run(
            "systemd-analyze",
            "verify",
            "--man=no",
            write(tmp_path, f"trilith-backup{instance}.timer", timer),
        )
        assert "trilith-backup" not in output, output
    config = "/etc/trilith/backup-%i.conf"
    for verb, template in zip(("run", "follow"), templates):
        assert {
            f"ConditionPathExists={config}",
            f"ExecStart=/usr/bin/trilith archive {verb} --backup-config {config}",
        } <= set(template.splitlines())
    assert "Wants=trilith-archive@%i.service" in templates[0].splitlines()
