"""Tests the package's scheduled backups and log archive under systemd, with SeaweedFS as an S3
server, by the commands of docs/operations/backup.md and restore.md.

Each test has a secured cluster on three machines, which is being written to. RELEASE and the images
are those of test_package.py.
"""

import collections
import contextlib
import functools
import http.client
import json
import os
import random
import secrets
import ssl
import time
import types

import pytest

from lib import package
from lib.alerts import expect_alert, is_overdue
from lib.backups import rows_of_export
from lib.cluster import BUILD, wait_for
from lib.engine import Network, docker
from lib.log_archive import times_in
from lib.package_machine import Container, Machine
from lib.transactions import Bank

pytestmark = [
    pytest.mark.tier(4),
    pytest.mark.timing("default"),
    pytest.mark.needs("docker", "promtool"),
]

CONFIG_FILE = "/etc/trilith/backup.conf"
RCLONE = "sudo rclone --config /etc/trilith/rclone.conf"
LIST_BACKUPS = f"{RCLONE} lsf -R --files-only --exclude '*.manifest' store:backups/trilith"
LOSS_SECONDS_MAX = 30
# The two kinds of clusters: the section of install.md, and the units, ports, data and options of
# each machine's nodes.
Kind = collections.namedtuple("Kind", "section units ports data options")
PLAIN = Kind(
    "Configure and start", "trilith", [8080], "/var/lib/trilith", "/etc/trilith/trilith.conf"
)
SHARDED = Kind(
    "Start two nodes on each machine",
    "trilithd@1 trilithd@2",
    [8081, 8082],
    "/var/lib/trilithd",
    "/etc/trilith/nodes/*.conf",
)
DIGEST_OF_BLOBS = """export - | grep -F '"blob/' | sort | sha256sum"""
# The keys are written in order, so a consistent backup has no gaps in their numbers.
WRITER = (
    "for i in `seq 100000`; do until trilith put count/$i $i; do sleep 1; done; sleep 0.3; done"
)


class Settings:
    weed = f"{BUILD}/seaweedfs/bin/weed"  # the statically linked program of SeaweedFS
    packages = ""  # a directory with packages of the release, which are then not built


def start_s3(network, image, weed, secret_key):
    """Starts an S3 server and returns its container. The server stores its objects on the small
    file system /objects, and does not reclaim the space of deleted objects, so that a full file
    system stays full."""
    identity = {
        "name": "trilith",
        "credentials": [{"accessKey": "trilith", "secretKey": secret_key}],
        "actions": [f"{action}:backups" for action in ("List", "Read", "Write")],
    }
    server = Container(
        network.run(
            *["--network-alias", "s3", "--tmpfs", "/objects:size=1g"],
            *["--volume", f"{os.path.realpath(weed)}:/usr/bin/weed:ro"],
            *["--env", f"CONFIG={json.dumps({'identities': [identity]})}"],
            *["--env", "WEED_LEVELDB2_ENABLED=true", "--env", "WEED_LEVELDB2_DIR=/srv", image],
            *["sh", "-ec"],
            'echo "$CONFIG" >/s3.json; exec weed server -ip=127.0.0.1 -ip.bind=0.0.0.0 '
            "-dir=/objects -master.dir=/srv -volume.max=30 "
            "-master.garbageThreshold=2 -s3 -s3.config=/s3.json",
        )
    )
    wait_for(lambda: server.succeeds("sleep 1; curl http://s3:8333"), 60, "the S3 server")
    server.run("echo s3.bucket.create -name backups | weed shell")
    return server


def metrics_of(machine):
    lines = machine.run(
        """curl -fsS --cacert keys/ca.pem -H "Authorization: Bearer $(cat keys/root.token)" https://db1:8081/metrics |
        grep ^trilith_backup_"""
    ).splitlines()
    return {name: float(value) for name, value in map(str.split, lines)}


def log_of(machine, unit="trilith-backup"):
    return machine.run(f"sudo journalctl --sync; sudo journalctl --unit {unit} --output cat")


def configure(machine, *lines):
    machine.run(f"printf '%s\\n' {' '.join(lines)} | sudo tee -a {CONFIG_FILE}")


def wait_ready(manual, kind):
    for machine in manual.cluster:
        for port in kind.ports:
            machine.wait(f"curl --fail http://{machine.name}:{port}/readyz", 60)


def start_cluster(manual, kind, path):
    for machine in manual.cluster:
        machine.wait_booted()
        machine.receive(path)
    manual.follow("install.md", "Install the Debian package")
    manual.follow("install.md", "Create the secret", settings=manual.settings)
    manual.follow("install.md", kind.section)
    wait_ready(manual, kind)


def use_s3(manual, secret_key):
    manual.follow("backup.md", package.OBJECT_STORAGE, 1)
    recipient = manual.cluster[0].run("age-keygen -y backup.key")
    manual.follow(
        "backup.md",
        package.OBJECT_STORAGE,
        2,
        settings=f"endpoint=http://s3:8333 access_key=trilith secret_key={secret_key} "
        f"recipient={recipient}\n",
    )


def start_empty(manual, kind):
    """Deletes the data of all nodes, and starts a cluster that waits for a restore."""
    package.in_parallel(
        lambda machine: machine.run(
            f"""sudo systemctl stop {kind.units}; sudo find {kind.data} -mindepth 1 -delete
        sudo install -d -o trilith -g trilith /var/lib/trilith /var/lib/trilith/recovery
        grep -q ^await-restore {kind.options} || echo 'await-restore = true' | sudo tee -a {kind.options}"""
        ),
        manual.cluster,
    )
    package.in_parallel(
        lambda machine: machine.run(f"sudo systemctl start {kind.units}"), manual.cluster
    )


@pytest.fixture(scope="module")
def server_package(settings):
    """The path of the package `trilith`."""
    with package.packages_to_test(settings.packages) as directory:
        yield package.find_package(directory, "trilith")


@pytest.fixture(scope="module")
def image(server_package):
    return package.build_machine_image([server_package])


@pytest.fixture
def network():
    with Network() as network:
        yield network


@pytest.fixture
def secret_key():
    return secrets.token_hex(16)


@pytest.fixture
def server(network, image, settings, secret_key):
    """The container of the S3 server."""
    return start_s3(network, image, settings.weed, secret_key)


@pytest.fixture
def manual(request, network, image, server):
    """The manual, with three new machines beside the S3 server."""
    manual, failures_count = package.Manual(), request.session.testsfailed
    manual.machines = {name: Machine(network, image, name) for name in ("db1", "db2", "db3")}
    manual.cluster = list(manual.machines.values())
    yield manual

    if request.session.testsfailed > failures_count:
        for machine in filter(lambda machine: machine.succeeds("true"), manual.cluster):
            for unit in ("trilith-backup", "trilith-archive"):
                lines = log_of(machine, unit).splitlines()[-20:]
                print(f"--- {machine.name}, {unit}", *lines, sep="\n")


# ---- scheduled backups ----


def start_writing(first):
    # Write enough data that the backup needs a multipart upload.
    first.run(
        "for i in {1..40}; do head -c 1000000 /dev/urandom | sudo trilith put blob/$i -; done"
    )
    first.run(f"echo '{WRITER}' >writer; sudo systemd-run --unit writer sh $PWD/writer")
    first.wait("trilith get count/3")


def check_timers(manual):
    """Checks that only one machine uploads a backup although the timers of all machines start the
    service. The timers are sped up."""
    first = manual.cluster[0]
    for machine in manual.cluster:
        machine.run(
            r"""systemctl is-enabled trilith-backup.timer; systemctl is-active trilith-backup.timer
            printf '[Timer]\nOnCalendar=*:*:0/10\nRandomizedDelaySec=0\n' |
                sudo install -D -m 644 /dev/stdin /etc/systemd/system/trilith-backup.timer.d/fast.conf
            sudo systemctl daemon-reload"""
        )
    for machine in manual.cluster:
        machine.wait("journalctl --unit trilith-backup | grep Finished", 60)
        machine.run("sudo systemctl stop trilith-backup.timer")
    for machine in manual.cluster:
        machine.run("sudo systemctl start trilith-backup")
    names = first.run(LIST_BACKUPS).split()
    assert (
        len(names) == len({os.path.basename(name)[:11] for name in names}) > 0
    ), f"expected one backup in each hour: {names}"
    assert (
        first.run(f"{RCLONE} cat --head 21 store:backups/trilith/{names[-1]}")
        == "age-encryption.org/v1"
    )
    assert "store:backups/trilith" in manual.trilith("status")
    expect_alert(metrics_of(first), False)


@contextlib.contextmanager
def failing_run(manual, what, *settings):
    """Starts the backup service on db1 with additional settings. After the `with` block, checks
    that the backup has failed cleanly."""
    first, second, _ = manual.cluster
    backups = second.run("sudo trilith archive list")
    wait_for(lambda: is_overdue(metrics_of(first)), 20, "a backup to be due")
    first.run(f"sudo cp -p {CONFIG_FILE} saved.conf")
    configure(first, *settings)
    first.run("sudo systemctl start --no-block trilith-backup")
    yield
    first.wait("systemctl is-failed trilith-backup", 120)
    first.run(f"sudo mv saved.conf {CONFIG_FILE}; sudo systemctl reset-failed trilith-backup")
    assert second.run("sudo trilith archive list") == backups
    expect_alert(metrics_of(first), True)
    assert "\ntrilith: archive:" in log_of(first), f"no message reports {what}"


def pause_upload(machine):
    """Suspends rclone with SIGSTOP once it has read a megabyte of the backup, and returns its
    pid."""
    return machine.run(
        """sudo -u trilith sh -c '
        until pid=$(pgrep -f "^rclone rcat") && grep -Eq "^rchar: [0-9]{7}" /proc/$pid/io; do sleep 0.02; done
        kill -STOP $pid; echo $pid'"""
    )


def check_failures(manual):
    first, second, _ = manual.cluster
    for machine in manual.cluster:
        configure(machine, "BACKUP_INTERVAL=1s", "BACKUP_KEEP_{HOURLY,DAILY,WEEKLY}=0")
    first.run(
        """sudo trilith token add backup --backup | sudo install -g trilith -m 640 /dev/stdin /etc/trilith/backup.token
        sudo install -m 644 keys/ca.pem /etc/trilith/"""
    )
    configure(
        first, "BACKUP_TOKEN_FILE=/etc/trilith/backup.token", "TRILITH_CA=/etc/trilith/ca.pem"
    )
    first.run("sudo systemctl start trilith-backup")

    with failing_run(manual, "a wrong credential", "RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY=hunter2"):
        first.wait("journalctl --unit trilith-backup | grep -E 'SignatureDoesNotMatch|Forbidden'")
    assert "hunter2" not in log_of(first)
    with failing_run(manual, "a killed uploader"):
        first.run(f"sudo kill -KILL {pause_upload(first)}")
    with failing_run(manual, "killed nodes"):
        uploader = pause_upload(first)
        second.run(f"sudo systemctl kill --signal KILL {SHARDED.units}")
        first.run(f"sudo kill -CONT {uploader}")
    wait_ready(manual, SHARDED)


def check_takeover(manual):
    """Checks that a running backup renews the lock that excludes other backups, and that another
    machine takes over when the lock's holder dies."""
    first, second, third = manual.cluster
    backups = first.run("sudo trilith archive list")
    third.run("sudo systemctl start --no-block trilith-backup")
    pause_upload(third)
    ticks = log_of(second).count("Finished")
    second.run("sudo systemctl start trilith-backup.timer")
    second.wait(f"test $(journalctl --unit trilith-backup | grep -c Finished) -ge {ticks + 9}", 90)
    assert first.run("sudo trilith archive list") == backups
    docker("kill", third.id)
    second.wait(f"journalctl --unit trilith-backup | grep 'Deleted .*{backups.split()[0]}'", 90)
    second.run("sudo systemctl stop trilith-backup.timer; sudo systemctl start trilith-backup")
    assert len(first.run(LIST_BACKUPS).split()) == 1
    docker("start", third.id)
    third.wait_booted()
    third.run("sudo systemctl stop trilith-backup.timer; sudo systemctl start trilith-backup")
    wait_ready(manual, SHARDED)


def check_full_destination(manual, server):
    """Checks that a backup fails cleanly when the S3 server's disk fills up during the upload."""
    server.run(
        "sudo fallocate -l $(($(df --output=avail /objects | tail -n 1) - 20000))K /objects/filler"
    )
    with failing_run(manual, "a full destination", "RCLONE_LOW_LEVEL_RETRIES=1"):
        wait_for(
            lambda: server.succeeds(
                "sleep 0.5; test $(df --output=avail /objects | tail -n 1) -lt 10000"
            ),
            60,
            "the disk to fill",
        )


def check_restore(manual, acknowledged):
    first = manual.cluster[0]
    first.run("sudo systemctl stop writer")
    digest = manual.trilith(DIGEST_OF_BLOBS)
    start_empty(manual, SHARDED)
    manual.follow("restore.md", "Restoring a scheduled backup")
    assert manual.trilith(DIGEST_OF_BLOBS) == digest
    numbers = written_numbers(manual)
    assert numbers == list(range(1, len(numbers) + 1)), (numbers, acknowledged)
    assert len(numbers) >= acknowledged, (numbers, acknowledged)
    print(
        f"backup_s3: all disks were emptied, and the restore returned 40 MB "
        f"and the writer's first {len(numbers)} keys"
    )


def written_numbers(manual):
    return sorted(map(int, manual.trilith(r"""export - | grep -oP '"count/\K\d+'""").split()))


def test_scheduled_backups_survive_failures_and_restore_the_cluster(
    manual, server_package, server, secret_key
):
    start_cluster(manual, SHARDED, server_package)
    start_writing(manual.cluster[0])
    use_s3(manual, secret_key)
    check_timers(manual)
    check_failures(manual)
    acknowledged = len(written_numbers(manual))
    check_takeover(manual)
    check_full_destination(manual, server)
    check_restore(manual, acknowledged)


# ---- the log archive ----


def connect(manual, kind):
    """Returns the part of a Cluster that the clients of this process need to reach the machines."""
    first = manual.cluster[0]
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(cadata=first.run("cat keys/ca.pem"))
    tls.check_hostname = False  # Only the machines can resolve their names.
    hosts = [machine.run("hostname -I").split()[0] for machine in manual.cluster]
    nodes = [
        types.SimpleNamespace(
            connection=functools.partial(http.client.HTTPSConnection, host, port, context=tls)
        )
        for host in hosts
        for port in kind.ports
    ]
    return types.SimpleNamespace(
        nodes=nodes, headers={"Authorization": f"Bearer {first.run('cat keys/root.token')}"}
    )


def kill_archiver(manual):
    """Kills the archiver that has the claim, and waits until an archiver has taken over."""

    def claims():
        return [
            machine
            for machine in manual.cluster
            for _ in range(log_of(machine, "trilith-archive").count("Archiving to"))
        ]

    holders = claims()
    for machine in set(holders):
        machine.run("sudo systemctl kill --signal KILL trilith-archive")
    wait_for(lambda: time.sleep(1) or len(claims()) > len(holders), 30, "another claim")


@pytest.mark.parametrize("kind", [PLAIN, SHARDED], ids=["plain", "sharded"])
def test_the_log_archive_restores_a_destroyed_cluster(
    manual, server_package, kind, secret_key, seed
):
    start_cluster(manual, kind, server_package)
    chooser = random.Random(seed)
    first, second, _ = manual.cluster
    for machine in manual.cluster:
        machine.run("sudo systemctl stop trilith-backup.timer")
    use_s3(manual, secret_key)
    with Bank(connect(manual, kind), 1) as bank:
        manual.sign_and_archive()
        first.wait("sleep 1; trilith archive list | grep ^Period")
        if kind is SHARDED:
            first.run("sudo systemd-run --unit reshard --remain-after-exit trilith reshard 3")
        kill_archiver(manual)
        if kind is SHARDED:
            first.wait("systemctl show --value --property SubState reshard | grep -x exited", 60)
        second.run(f"sudo systemctl kill --signal KILL {kind.units}")
        bank.wait_progress(10)
        wait_ready(manual, kind)
        recovered = time.time()
        # The restore must have the writes of all the failures, so the clients continue for as long
        # as writes may be lost.
        while time.time() < recovered + LOSS_SECONDS_MAX:
            bank.wait_progress(10)
    destroyed, units = time.time(), f"trilith-archive {kind.units}"
    package.in_parallel(
        lambda machine: machine.run(
            f"sudo systemctl kill --signal KILL {units}; sudo systemctl stop {units}"
        ),
        manual.cluster,
    )
    start_empty(manual, kind)
    listing = first.run("sudo trilith archive list")
    assert "Gap" not in listing, listing
    manifests = first.run(
        f"{RCLONE} cat --include '*.segment.*.manifest' store:backups/trilith | grep '^{{'"
    ).splitlines()
    points = sorted(json.loads(line)["time_ms"] / 1000 for line in manifests)

    def check(export, moment):
        # The archiver obtains each restore point after it has read the time of the previous restore
        # point.
        *_, previous, _ = 0, 0, *(point for point in points if point <= moment)
        bank.check_state(rows_of_export(export), previous, moment)

    # The takeover leaves a time without restore points, which a restore refuses.
    periods = [times_in(line) for line in listing.splitlines() if line.startswith("Period")]
    recovered = next(max(begin, recovered) for begin, end in periods if end > recovered)
    for moment in (round(chooser.uniform(*chooser.choice(periods)), 3) for _ in range(20)):
        check(
            first.run(f"sudo trilith export --archive --identity backup.key --until @{moment} -"),
            moment,
        )
    manual.follow("restore.md", "Restoring a point in time", settings=f"moment=@{recovered:.3f}\n")
    check(manual.trilith("export -"), recovered)
    start_empty(manual, kind)
    for machine in manual.cluster:  # The archivers must not store the empty cluster.
        machine.run("sudo systemctl start trilith-archive")
    manual.follow("restore.md", "Restoring a scheduled backup")
    bank.check_state(
        rows_of_export(manual.trilith("export -")), destroyed - LOSS_SECONDS_MAX, destroyed
    )
    count = sum(teller.operations for teller in bank.tellers)
    print(f"backup_s3: the log archive of {count} transfers was restored:\n{listing}")
