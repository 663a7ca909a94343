"""Follows the installation guide with the static archive, on containers with systemd. They have the
oldest and the newest Debian that the manual names, on which the programs were not built."""

import pytest

from lib.cluster import BUILD
from lib.engine import Network
from lib.package import YES, Manual, build_image
from lib.package_machine import Machine
from lib.static_archive import find_archive

pytestmark = [pytest.mark.tier(4), pytest.mark.timing("default"), pytest.mark.needs("docker")]


class Settings:
    directory = BUILD  # the directory with the archive


def try_and_install(manual):
    first = manual.cluster[0]
    trial = manual.use_block("install.md", "Trying Trilith", 1)
    output = first.run(f"{{\n{trial}}} <<<\"put 'stone' 'granite'\nget 'stone'\"")
    assert output.endswith("'granite'"), output

    manual.follow("install.md", "Install the archive")
    manual.follow("install.md", "Create the secret", settings=manual.settings)
    manual.follow("install.md", "Configure and start")
    manual.follow("install.md", "Write", settings=manual.settings)
    assert first.run(f"ps -o user= {first.service('MainPID')}") == "trilith"
    assert first.run("stat -c %U /usr/local/bin/trilithd") == "root"


def upgrade(manual):
    pids = manual.each("MainPID")
    manual.follow("install.md", "Install the newer archive")
    assert manual.each("MainPID") == pids
    assert manual.follow("install.md", "Restart the nodes").endswith("granite")
    assert set(manual.each("MainPID")).isdisjoint(pids)
    manual.follow("install.md", "Finish the upgrade")


def recover_a_point_in_time(manual):
    first = manual.cluster[0]
    # The machines share no file system, so only the first one may make backups.
    for machine in manual.cluster:
        machine.run(
            "systemctl is-active trilith-backup.timer; systemctl is-enabled trilith-archive"
        )
        machine.run("sudo systemctl stop trilith-backup.timer; sudo apt-get install -y zstd age")
    assert ".backup.zst " in manual.follow("backup.md", "Backups on a schedule")
    manual.follow("backup.md", "The log archive", each=[first])

    def archive(value):
        manual.trilith(f"put shop/stone {value}")
        first.wait(f"trilith export --archive - | grep {value}", 120)

    archive("shale")
    moment = f"moment={first.run('date +@%s.%3N')}\n"
    archive("slate")
    first.run("sudo systemctl stop trilith-archive; age-keygen -o backup.key")
    manual.follow("restore.md", "Prepare the machines")
    manual.follow("restore.md", "Recovering a point in time without shards", settings=YES + moment)
    assert manual.trilith("get shop/stone") == "shale"
    assert first.run("sudo find /var/lib/trilith ! -user trilith ! -name 'old-*'") == ""


def remove(manual):
    first, foreign = manual.cluster[0], "/usr/local/share/trilith-backups"
    first.run(f"sudo mkdir {foreign}")
    manual.follow("install.md", "Remove the archive's files")
    assert first.run("sudo find /usr/local /etc/systemd -name '*trilith*'") == foreign
    assert "trilith" not in first.run("ps -eo comm")
    first.run("sudo ls /var/lib/trilith/identity /etc/trilith/trilith.conf")
    manual.follow("install.md", "Delete the data")


@pytest.mark.parametrize("suite", ["bullseye", "trixie"])
def test_the_guide_works_from_the_demo_to_the_removal(suite, settings):
    image = build_image("machine", {"age", "zstd"}, suite)
    manual = Manual()
    with Network() as network:
        manual.cluster = [Machine(network, image, name) for name in ("db1", "db2", "db3")]
        manual.machines = {machine.name: machine for machine in manual.cluster}
        for machine in manual.cluster:
            machine.wait_booted()
            machine.receive(str(find_archive(settings.directory)))

        try_and_install(manual)
        upgrade(manual)
        recover_a_point_in_time(manual)
        remove(manual)
