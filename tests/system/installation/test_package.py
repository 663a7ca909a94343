"""Builds the Debian packages, and runs the commands of docs/operations on fresh machines, which are
containers with systemd.

The variable RELEASE is 12 or 13, and by default the release of this machine. The packages are built
from the committed HEAD. The test keeps the images trilith-test-minimal and trilith-test-machine,
which have nothing of Trilith.
"""

import json
import os
import re
import subprocess

import pytest

from lib import package_unit
from lib.cluster import ROOT
from lib.engine import Network, blocks_of, docker
from lib.package import (
    COMPILER,
    OBJECT_STORAGE,
    PAGES,
    SESSION_TOOLS,
    YES,
    Manual,
    build_machine_image,
    build_packages,
    debian_release,
    field,
    find_package,
    packages_to_test,
    program_version,
)
from lib.package_machine import Machine

pytestmark = [
    pytest.mark.tier(4),
    pytest.mark.timing("default"),
    pytest.mark.needs("docker", "git"),
]

FILES = (
    "/usr/share/man/man1/trilith.1.gz",
    "/usr/share/man/man8/trilithd.8.gz",
    "/usr/share/trilith/alerts.yml",
    "/usr/share/bash-completion/completions/trilith",
    "/usr/share/bash-completion/completions/trilithd",
    "/usr/share/doc/trilith/docs/grafana.json",
    "/usr/share/doc/trilith/docs/operations/install.md",
)
# A commit whose package has the program trilith-backup, which its units run.
OLD_REVISION = "d03f39e1"
OLD_DEPENDS = ["libinih1"]  # the dependencies that only this package has


class Settings:
    packages = ""  # a directory with packages of the release, which are then not built
    old_packages = ""  # the same for the packages of OLD_REVISION


# ---- the Debian packages and the machines ----


@pytest.fixture(scope="module")
def packages(settings):
    """The paths of the server's package and of the library's two packages."""
    with packages_to_test(settings.packages) as directory:
        names = ("trilith", "libtrilith2", "libtrilith-dev")
        yield [find_package(directory, name) for name in names]


@pytest.fixture(scope="module")
def image(packages):
    return build_machine_image(packages, OLD_DEPENDS)


@pytest.fixture
def new_machine(request, image):
    """A function that boots a machine, and copies a package to it."""
    machines, failures_count = [], request.session.testsfailed

    def boot(name, package):
        machine = Machine(network, image, name, limits_memory=name == "db3")
        machines.append(machine)
        machine.wait_booted()
        machine.receive(package)
        return machine

    with Network() as network:
        yield boot
        if request.session.testsfailed > failures_count:
            for machine in machines:
                print(f"--- {machine.name}", *machine.log().splitlines()[-15:], sep="\n")


@pytest.fixture
def machine(new_machine, packages):
    """A machine on which the server's package is installed, but not configured."""
    machine = new_machine("single", packages[0])
    Manual().follow("install.md", "Install the Debian package", each=[machine])
    return machine


def make_older(package, directory):
    """Returns a copy of the Debian package with a lower version number in its metadata and
    executables, to test package upgrades."""
    version = program_version(package)
    lower = re.sub(r"\d", "0", version)
    tree, older = (
        f"{directory}/older",
        f"{directory}/trilith_{lower}_{field(package, 'Architecture')}.deb",
    )
    subprocess.run(["dpkg-deb", "--raw-extract", package, tree], check=True)
    for name in ("DEBIAN/control", "usr/bin/trilithd", "usr/bin/trilith"):
        with open(f"{tree}/{name}", "r+b") as file:
            content, count = re.subn(
                rb"(?<![\d_.])" + re.escape(version.encode()), lower.encode(), file.read()
            )
            assert count > 0, f"{name} does not contain the version {version}"
            file.seek(0)
            file.write(content)
    os.remove(f"{tree}/DEBIAN/md5sums")
    subprocess.run(
        ["dpkg-deb", "--root-owner-group", "-Zgzip", "--build", tree, older],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    return older


# ---- running the procedures of the operations manual ----


def install(manual, package):
    first = manual.cluster[0]
    assert (first.service("ActiveState"), first.service("UnitFileState")) == (
        "inactive",
        "disabled",
    )
    first.run(f"ls -L {' '.join(FILES)}")
    assert first.run("systemd-analyze verify --man=no trilith.service 2>&1") == ""
    print(
        first.run(
            "systemd-analyze security --offline=yes --threshold=20 "
            "/lib/systemd/system/trilith.service | tail -n 1"
        )
    )
    manual.follow("install.md", "Create the secret", settings=manual.settings)
    manual.follow("install.md", "Configure and start")
    manual.follow("install.md", "Write", settings=manual.settings)
    manual.expect_version(package)
    assert (
        first.run("stat -c '%U %G %a' /var/lib/trilith /etc/trilith/secret")
        == "trilith trilith 700\nroot trilith 640"
    )
    assert first.run(f"ps -o user= {first.service('MainPID')}") == "trilith"


def use_the_service(manual):
    """Checks that a reload keeps the node's process, that systemd's sandbox permits background
    jobs, and that the node starts at boot."""
    _, second, third = manual.cluster
    pids = manual.each("MainPID")
    second.run("sudo systemctl reload trilith")
    second.wait_log("event=reloading")
    manual.follow("troubleshoot.md", "Scrubbing")
    second.wait_log("event=scrubbed")
    manual.follow("capacity.md", "Returning free space")
    second.wait_log("event=defragmented")
    assert manual.each("MainPID") == pids
    docker("restart", "--time", "60", third.id)
    third.wait_booted()
    assert third.service("ActiveState") == "active"


def upgrade(manual, package):
    pids = manual.each("MainPID")
    manual.follow("configure.md", "Configuration")
    for machine in manual.cluster:
        machine.receive(package)
    output = manual.follow("install.md", "Install the newer package")
    assert output.count("keeps running its previous version") == len(manual.cluster), output
    assert manual.each("MainPID") == pids and set(manual.each("UnitFileState")) == {"enabled"}
    assert program_version(package) not in manual.trilith("members")
    manual.cluster[0].run("grep -x 'log-retain = 256MiB' /etc/trilith/trilith.conf")
    output = manual.follow("install.md", "Restart the nodes")
    assert output.endswith("granite"), output
    manual.expect_version(package)
    manual.follow("install.md", "Finish the upgrade")


def observe(manual):
    manual.follow("monitor.md", "Monitoring")
    assert "\ntrilith_can_lose" in manual.follow("monitor.md", "Prometheus")
    assert "event=" in manual.follow("troubleshoot.md", "Troubleshooting")
    manual.follow("upgrade.md", "Checking whether a node can be stopped")
    assert "db2:8080" in manual.follow("upgrade.md", "Stopping and restarting")
    manual.follow("troubleshoot.md", "Damaged data", 2)
    manual.follow("troubleshoot.md", "Damaged data", 1)
    third = manual.cluster[2]
    assert third.run("sudo find /var/lib/trilith ! -user trilith") == ""
    third.run("sudo systemctl start trilith")
    third.wait("curl -f http://db3:8080/readyz")


def replace_the_secret(manual):
    first, pids = manual.cluster[0], manual.each("MainPID")
    old = first.run("cp keys/root.token old.token; cat keys/secret")
    first.run("".join([manual.settings, *blocks_of("../security.md")["Replacing the secret"]]))
    new = first.run("cat keys/secret")
    assert len(new) == len(old) and new != old and manual.each("MainPID") == pids
    assert {machine.run("sudo cat /etc/trilith/secret") for machine in manual.cluster} == {new}
    assert first.run("trilith --ca keys/ca.pem --token-file shop.token get shop/stone") == "granite"
    assert "unauthenticated" in first.run(
        "! trilith --ca keys/ca.pem --token-file old.token get shop/stone 2>&1"
    )


def start_a_new_cluster(manual):
    manual.follow("restore.md", "Prepare the machines")
    manual.follow("restore.md", "Start a new cluster")


def back_up_on_schedule(manual):
    """Follows the manual's steps for scheduled backups, with a local directory as the rclone
    remote. test_backup_s3.py tests the timers and S3."""
    first = manual.cluster[0]
    # Stop the backup timers, so that no other machine makes the backup that the test expects on the
    # first machine's disk.
    for machine in manual.cluster:
        machine.run(
            "systemctl is-active trilith-backup.timer; sudo systemctl stop trilith-backup.timer"
        )
    assert ".backup.zst " in manual.follow("backup.md", "Backups on a schedule")
    manual.follow("backup.md", OBJECT_STORAGE, 1)
    recipient = first.run("age-keygen -y backup.key")
    manual.follow(
        "backup.md",
        OBJECT_STORAGE,
        2,
        settings=f"endpoint=none access_key=none secret_key=none recipient={recipient}\n",
    )
    manual.trilith("put shop/stone slate")
    first.run(
        r"printf '[store]\ntype = alias\nremote = /mnt\n' | sudo tee /etc/trilith/rclone.conf; "
        "sudo trilith archive run --force"
    )
    start_a_new_cluster(manual)
    output = manual.follow("restore.md", "Restoring a scheduled backup", settings="exec 2>&1\n")
    assert ".backup.zst.age" in output, output
    assert manual.trilith("get shop/stone") == "slate"


def restore_a_point_in_time(manual):
    """Continues with the settings of back_up_on_schedule(), whose destination only the first
    machine can reach."""
    first = manual.cluster[0]
    first.run(
        "sudo find /mnt/backups/trilith -type f -delete; "
        "sudo sed -i /RECIPIENTS/d /etc/trilith/backup.conf"
    )
    manual.sign_and_archive([first])
    first.wait("trilith archive list | grep ^Period")
    manual.trilith("put shop/stone shale")
    first.wait("trilith export --archive - | grep shale")
    moment = f"moment={first.run('date +@%s.%3N')}\n"
    manual.trilith("delete --prefix shop/")
    first.wait("trilith export --archive --prefix shop/ - | grep '\"keys\":0'")
    changes = manual.follow("restore.md", "From the log archive", 1).splitlines()
    deleted = next(line.split()[0] for line in changes if "deleted 'shop/stone'" in line)
    manual.follow("restore.md", "From the log archive", 2, settings=f"moment={deleted}\n")
    assert manual.trilith("get shop/stone") == "shale"
    first.run("sudo systemctl stop trilith-archive")
    assert "is intact" in manual.follow("restore.md", "Choose the time", settings=moment)
    start_a_new_cluster(manual)
    manual.follow("restore.md", "Restoring a point in time", settings=moment)
    assert manual.trilith("get shop/stone") == "shale"

    manual.follow("restore.md", "Prepare the machines")
    manual.follow("restore.md", "Recovering a point in time without shards", settings=YES + moment)
    assert manual.trilith("get shop/stone") == "shale"
    add_the_other_machines(manual)


def add_the_other_machines(manual):
    """Starts the empty nodes, whose view names the recovered node."""
    for machine in manual.cluster[1:]:
        machine.run("sudo systemctl enable --now trilith")
    manual.wait_voters("db1:8080", "db2:8080", "db3:8080")


def recover_a_survivor(manual):
    """Continues with the settings of restore_a_point_in_time()."""
    first, *lost = manual.cluster
    manual.follow("disaster-recovery.md", "Check a backup")
    manual.trilith("put shop/stone marble")
    first.wait(
        "trilith -e db1:8080 --secret-file /etc/trilith/secret get --consistency local "
        "shop/stone | grep marble"
    )
    for machine in lost:
        machine.run("sudo systemctl stop trilith; sudo find /var/lib/trilith -mindepth 1 -delete")
    first.run("sudo rm -r /var/lib/trilith/recovery")
    manual.follow("disaster-recovery.md", "After a lost majority", settings=YES)
    assert first.run("sudo find /var/lib/trilith ! -user trilith") == ""
    assert "is intact" in manual.follow("disaster-recovery.md", "Check a backup")
    assert manual.trilith("get shop/stone") == "marble"
    add_the_other_machines(manual)

    shell = manual.use_block("disaster-recovery.md", "Work on the data volume", 1)
    first.run(f"sudo bash -ec '{shell}trilith backup --dir old-* db1.backup'")


def recover_from_a_total_loss(manual):
    """Continues with the settings of recover_a_survivor(), and then ends the backups."""
    first = manual.cluster[0]
    manual.follow("backup.md", "What to keep elsewhere")
    cluster = json.loads(manual.trilith("-o json verify --archive"))["cluster_id"][:16]
    first.run(
        f"sudo find /mnt/backups/trilith -mindepth 1 -maxdepth 1 ! -name {cluster} -exec rm -r {{}} +"
    )
    for machine in manual.cluster:
        machine.run(
            "sudo systemctl disable --now trilith; sudo find /var/lib/trilith -mindepth 1 -delete"
        )
    # On a new machine, systemd has not yet given the data directory to the node's user.
    first.run("sudo rm -r /etc/trilith; sudo chown root: /var/lib/trilith")

    manual.follow("disaster-recovery.md", "After a total loss", settings=YES)
    assert "is intact" in manual.follow("disaster-recovery.md", "Check a backup")
    assert first.run("sudo find /var/lib/trilith ! -user trilith") == ""
    assert first.run("trilith --ca keys/ca.pem --token-file shop.token get shop/stone") == "marble"
    add_the_other_machines(manual)
    for machine in manual.cluster:
        machine.run("sudo rm /etc/trilith/{backup.conf,rclone.conf,signing.key}")


def back_up_and_restore(manual):
    first = manual.cluster[0]
    manual.follow("backup.md", "Backups")
    back_up_on_schedule(manual)
    restore_a_point_in_time(manual)
    manual.trilith("put shop/stone basalt")
    start_a_new_cluster(manual)
    manual.follow("restore.md", "Restore the file")
    assert first.run("trilith --ca keys/ca.pem --token-file shop.token get shop/stone") == "granite"
    recover_a_survivor(manual)
    recover_from_a_total_loss(manual)


def change_members(manual):
    third, fourth = manual.machines["db3"], manual.machines["db4"]
    manual.follow("members.md", "Adding a node")
    manual.wait_voters("db1:8080", "db2:8080", "db3:8080", "db4:8080")
    manual.follow("members.md", "Removing a node")
    assert fourth.service("ExecMainStatus") == "3"
    manual.wait_voters("db1:8080", "db2:8080", "db3:8080")
    identity = third.run("sudo sha256sum /var/lib/trilith/identity")
    manual.follow("members.md", "Replacing a disk")
    assert third.run("sudo sha256sum /var/lib/trilith/identity") != identity
    manual.follow("members.md", "Replacing a disk", 1, 2)
    manual.follow("members.md", "Changing a node's address")
    manual.wait_voters("db1:8080", "db2:8080", "db3:8090")
    assert third.run("sudo trilith get --consistency local shop/stone") == "marble"


def can_limit_memory():
    return docker("info", "--format", "{{.MemoryLimit}}") == "true"


def limit_the_memory(manual):
    third = manual.machines["db3"]
    assert "event=small_memory" not in third.log()
    manual.follow("capacity.md", "Machines with little memory")
    if can_limit_memory():
        third.wait_log("event=small_memory")


def remove(manual):
    first = manual.cluster[0]
    manual.follow("install.md", "Remove the package")
    assert set(manual.each("ActiveState")) == {"inactive"}
    assert re.findall(r"event=(\w+)", first.log())[-1] == "stopped"
    first.run("test ! -e /usr/bin/trilithd; grep ^address /etc/trilith/trilith.conf")
    sums = "sudo find /var/lib/trilith /etc/trilith/secret -type f -exec sha256sum {} + | sort"
    kept = first.run(sums)
    output = manual.follow("install.md", "Purge the package")
    for path in ("/var/lib/trilith", "/etc/trilith/secret"):
        assert output.count(f"{path} was kept") == len(manual.cluster), output
    assert first.run(sums) == kept and "data.mdb" in kept
    assert first.run("ls /etc/trilith; find /etc/systemd -name 'trilith*'") == "secret"
    manual.follow("install.md", "Delete the data")


def run_several_nodes(manual, older, newer):
    """Tests several nodes per machine as services trilithd@NAME, from installing the package to
    purging it."""

    def each(name):
        return [
            machine.run(f"systemctl show --value --property {name} trilithd@{node}")
            for machine in manual.cluster
            for node in "12"
        ]

    first, _, third = manual.cluster
    for machine in manual.cluster:
        machine.receive(older)
    first.run("rm -rf keys")
    manual.follow("install.md", "Install the Debian package")
    manual.follow("install.md", "Create the secret", settings=manual.settings)
    manual.follow("install.md", "Start two nodes on each machine")
    assert (
        first.run("stat -c '%U %a' /var/lib/trilithd/[12] /run/trilithd/[12] | uniq")
        == "trilith 700"
    )
    pids = each("MainPID")
    for path, mode in (("/var/lib/trilithd/1", "rw"), ("/var/lib/trilithd/2", "ro")):
        options = first.run(
            f"sudo findmnt --task {pids[0]} --target {path} --noheadings --output VFS-OPTIONS | "
            "tail -n 1"
        )
        assert options.startswith(mode), (path, options)

    for machine in manual.cluster:
        machine.receive(newer)
    output = manual.follow("install.md", "Install the newer package")
    assert output.count("keeps running its previous version") == len(manual.cluster), output
    assert each("MainPID") == pids, output
    manual.follow("install.md", "Divide the memory")
    manual.follow("install.md", "Restart these nodes")
    assert manual.trilith("members").count(program_version(newer)) == len(pids)
    if can_limit_memory():
        assert third.run("sudo journalctl --unit 'trilithd@*' | grep -c event=small_memory") == "2"

    docker("stop", "--time", "60", third.id)
    assert manual.trilith("get shop/stone") == "granite"
    docker("start", third.id)
    third.wait_booted()
    assert set(each("ActiveState")) == {"active"}

    manual.follow("install.md", "Remove the package")
    assert set(each("MainPID")) == {"0"}
    assert manual.follow("install.md", "Purge the package").count(
        "/var/lib/trilithd was kept"
    ) == len(manual.cluster)
    first.run("sudo ls /var/lib/trilithd/{1,2}/identity /etc/trilith/nodes/{1,2}.conf")
    assert first.run("find /etc/systemd -type l -name 'trilith*'") == ""


def test_the_manual_works_from_installation_to_purge(new_machine, packages, tmp_path):
    newer, older = packages[0], make_older(packages[0], tmp_path)
    manual = Manual()
    manual.cluster = [new_machine(name, older) for name in ("db1", "db2", "db3")]
    machines = [*manual.cluster, new_machine("db4", newer)]
    manual.machines = {machine.name: machine for machine in machines}
    manual.follow("install.md", "Install the Debian package", each=machines)

    install(manual, older)
    use_the_service(manual)
    upgrade(manual, newer)
    observe(manual)
    replace_the_secret(manual)
    back_up_and_restore(manual)
    change_members(manual)
    limit_the_memory(manual)
    remove(manual)
    run_several_nodes(manual, older, newer)

    assert not manual.unused, f"blocks that were not run: {sorted(manual.unused)}"
    print(
        f"package: Debian {debian_release()}: installed {field(older, 'Version')}, "
        f"upgraded to {field(newer, 'Version')}, "
        f"ran the {sum(map(len, manual.blocks.values()))} blocks of {len(PAGES)} pages, and purged"
    )
    if not can_limit_memory():
        pytest.skip("the engine cannot limit memory, so the effect of MemoryMax was not checked")


# ---- tests on a single machine ----


def test_the_unit_restarts_after_failures_and_signals(machine):
    package_unit.check_failures_and_signals(machine)


def test_the_unit_waits_for_late_files_and_stops_after_mistakes(machine):
    package_unit.check_late_files_and_mistakes(machine)


# This script starts a node with two destinations, whose timers make a backup every five seconds.
# While /srv/pause exists, the backups of the first destination stop in the middle of their upload.
TWO_DESTINATIONS = r"""
put() { sudo install -D -g trilith -m "$1" /dev/stdin "$2"; }
trilith init keys; put 640 /etc/trilith/secret <keys/secret
printf 'address = db1:8080\nview = db1:8080\n' | sudo tee -a /etc/trilith/trilith.conf
sudo systemctl enable --now trilith
until sudo trilith put stone granite; do sleep 1; done

put 755 /usr/local/bin/zstd <<'END'
#!/bin/sh
while [ "$*" = -q ] && [ -e /srv/pause ] && grep -q trilith-backup.service /proc/self/cgroup; do
    touch /srv/backup/paused; sleep 0.1
done
exec /usr/bin/zstd "$@"
END
for name in backup backup-far; do
    sudo install -d -o trilith /srv/$name
    printf 'BACKUP_%s\n' DESTINATION=/srv/$name CONTINUOUS=yes APPEND_ONLY=yes INTERVAL=1s \
        SEGMENT_INTERVAL=1s | put 640 /etc/trilith/$name.conf
    printf '[Timer]\nOnCalendar=*:*:0/5\nRandomizedDelaySec=0\n' |
        put 644 /etc/systemd/system/trilith-${name/-/@}.timer.d/fast.conf
done
sudo systemctl daemon-reload
sudo systemctl restart trilith-backup.timer
sudo systemctl enable --now trilith-backup@far.timer
"""


def test_an_upgrade_keeps_the_backups_and_the_archive_running(
    new_machine, packages, settings, tmp_path
):
    """Upgrades the package of OLD_REVISION while its archivers run and a backup is in progress."""
    commands = f"git checkout -q {OLD_REVISION}\n{Manual().build_commands}"
    old = find_package(settings.old_packages or build_packages(commands, tmp_path), "trilith")
    machine = new_machine("db1", old)
    Manual().follow("install.md", "Install the Debian package", each=[machine])
    machine.run(TWO_DESTINATIONS)
    configs = {"": "/etc/trilith/backup.conf", "@far": "/etc/trilith/backup-far.conf"}
    names = {}
    for instance, config in configs.items():
        machine.wait(f"trilith-backup list --config {config} | grep ^Period")
        names[instance] = machine.run(f"sudo trilith-backup list --config {config}").split()[0]

    def show(unit, name):
        return machine.run(f"systemctl show --value --property {name} {unit}")

    machine.run("sudo touch /srv/pause")
    machine.wait("test -e /srv/backup/paused")
    paused = show("trilith-backup", "MainPID")
    machine.receive(packages[0])
    # The package's trilith.conf has changed, so dpkg would ask whether to keep the machine's.
    machine.run("sudo apt-get install -y -o Dpkg::Options::=--force-confold ./trilith_*.deb")
    machine.run("test ! -e /usr/bin/trilith-backup; sudo trilith put stone basalt")
    assert show("trilith-backup", "MainPID") == paused
    machine.run("sudo rm /srv/pause")

    def wait_stored(instance, match):
        machine.wait(f"journalctl --unit trilith-backup{instance} | grep '{match}.*Stored'", 60)

    wait_stored("", rf" trilith-backup\[{paused}\]: ")
    for instance, config in configs.items():
        wait_stored(instance, r" trilith\[[0-9]*\]: ")
        assert show(f"trilith-backup{instance}.timer", "UnitFileState") == "enabled"
        archiver = show(f"trilith-archive{instance}", "MainPID")
        assert machine.run(f"ps -o args= {archiver}").startswith("/usr/bin/trilith archive follow")

        # With the timer stopped, only the archiver can store the next write.
        machine.run(f"sudo systemctl stop trilith-backup{instance}.{{timer,service}}")
        machine.run(f"sudo trilith put last 'for {config}'")
        archive = f"--backup-config {config}"
        machine.wait(f"trilith export --archive {archive} - | grep 'for {config}'", 60)
        assert "Gap" not in machine.run(f"sudo trilith archive list {archive}")
        assert "granite" in machine.run(
            f"sudo trilith export --archive {archive} --at {names[instance]} -"
        )

    secret = "--secret-file /etc/trilith/secret"
    machine.run(
        "sudo systemd-run trilithd --address db1:9090 --view db1:9090 --data-dir /srv/new "
        f"{secret} --await-restore"
    )
    machine.run(f"sudo trilith -e db1:9090 {secret} restore --archive --at {names['']}")
    assert machine.run(f"sudo trilith -e db1:9090 {secret} get stone") == "granite"


def test_the_examples_in_c_build_with_the_library(machine, packages):
    machine.receive(*packages[1:])
    machine.run(f"sudo apt-get install -y ./lib*.deb {COMPILER}")
    for source in machine.run("ls /usr/share/doc/trilith/examples/*.c").split():
        machine.run(
            f"gcc -o example {source} $(pkg-config --cflags --libs trilith); ldd example | "
            "grep 'libtrilith.so.2 => /'"
        )


def test_the_examples_work_with_the_installed_programs(machine):
    """Runs the documents' examples that start their own clusters."""
    machine.receive(
        *(f"{ROOT}/{name}" for name in ("tests", "docs", "README.md", "pyproject.toml"))
    )
    machine.run(f"sudo apt-get install -y {SESSION_TOOLS}; sudo chown admin: /srv")
    pages = " or ".join(f"docs/operations/{page}" for page in PAGES)
    output = machine.run(
        "builddir=/usr/bin TRILITH_TEST_DIR=/srv /usr/bin/python3 -m pytest "
        f"tests/system/installation/test_documents.py -k '{pages}'",
        timeout=900,
    )
    # pytest also exits with 0 if it skips the tests.
    assert f" {len(PAGES)} passed" in output.splitlines()[-1], output
