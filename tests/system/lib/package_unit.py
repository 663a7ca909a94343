"""Tests when systemd restarts the Debian package's service. Each check runs on a machine with a
single-node cluster."""

import tempfile
import time

from lib.package_machine import CONFIG
from lib.secured import Certificate

MANY = 11
DROP_IN = "/run/systemd/system/trilith.service.d"


def configure(machine, **options):
    for name, value in options.items():
        name = name.replace("_", "-")
        machine.run(
            f"sudo sed -i '/^{name} /d' {CONFIG}"
            + (f"; echo '{name} = {value}' | sudo tee -a {CONFIG}" if value else "")
        )


def prepare(machine):
    configure(machine, address="127.0.0.1:8080")
    machine.run("trilith init keys")


def deliver(machine, *files):
    machine.run(f"sudo install -g trilith -m 640 {' '.join(files)} /etc/trilith/")


def expect_serving(machine):
    machine.wait("trilith --timeout 2s incr counter")


def expect_restarts(machine, code):
    """Checks that systemd keeps restarting a node that exits with `code`. --no-block is needed
    because some versions of systemctl wait through all restarts."""
    machine.run("sudo systemctl start --no-block trilith")
    machine.wait_log(f"Main process exited, code=exited, status={code}/", MANY + 1, timeout=90)


def expect_no_restart(machine, code):
    """Checks that systemd leaves the service in the state `failed`, without a restart, after the
    node exits with `code`."""
    machine.run("sudo systemctl restart --no-block trilith")
    machine.wait_log(f"Main process exited, code=exited, status={code}/")
    machine.wait_service("SubState", "failed")
    assert machine.log().count(f"status={code}/") == 1
    assert machine.service("ExecMainStatus") == str(code)


def check_signals(machine):
    machine.run(f"for i in $(seq {MANY}); do sudo systemctl restart trilith; done")
    expect_serving(machine)
    for count, signal in enumerate(["KILL"] * MANY + ["TERM"], 1):
        machine.run(f"sudo kill -{signal} {machine.service('MainPID')}")
        machine.wait_service("NRestarts", count)
        machine.wait_service("ActiveState", "active")
    expect_serving(machine)


def check_storage_failures(machine):
    """Checks that systemd keeps restarting a node after storage failures, which a file size limit
    causes."""
    configure(machine, start_timeout="1s")
    machine.run(
        f"""sudo mkdir {DROP_IN}
        printf '%s\\n' [Service] LimitFSIZE=100000 | sudo tee {DROP_IN}/test.conf
        sudo systemctl daemon-reload"""
    )
    expect_restarts(machine, 4)
    assert int(machine.run("sudo stat -c %s /run/trilith/storage-failures")) >= MANY
    assert not machine.succeeds("test -e /var/lib/trilith/storage-failures")
    configure(machine, start_timeout="5m")
    machine.wait_log("event=start_paused")
    machine.run(f"sudo rm -r {DROP_IN}; sudo systemctl daemon-reload")
    assert machine.service("ActiveState") == "activating"
    machine.run("sudo systemctl restart trilith", timeout=120)
    expect_serving(machine)
    assert machine.log().count("event=start_paused") == 1
    assert not machine.succeeds("test -e /run/trilith/storage-failures")


def check_late_secret(machine):
    """Checks that the service keeps restarting while its secret file is missing, and starts once
    the file appears."""
    configure(machine, start_timeout="1s")
    expect_restarts(machine, 1)
    configure(machine, start_timeout="5m")
    machine.run("sudo systemctl stop trilith")
    waits = machine.log().count("event=start_delayed")
    machine.run("sudo systemctl start --no-block trilith")
    machine.wait_log("event=start_delayed", waits + 1)
    pid = machine.service("MainPID")
    assert not machine.succeeds("curl http://127.0.0.1:8080/livez")
    deliver(machine, "keys/secret")
    expect_serving(machine)
    assert machine.service("MainPID") == pid


def check_early_certificate(machine):
    configure(machine, tls_cert="/etc/trilith/tls.pem", tls_key="/etc/trilith/tls.key")
    with tempfile.TemporaryDirectory() as directory:
        ca, now = Certificate(directory, "ca"), time.time()
        own = Certificate(directory, "tls", ca, period=(now + 30, now + 86400))
        machine.receive(ca.file, own.file, own.key_file)
    deliver(machine, "tls.pem", "tls.key")
    machine.run("sudo systemctl restart trilith")
    pid = machine.service("MainPID")
    machine.wait_log("event=reload_failed")
    machine.wait("trilith --ca /home/admin/ca.pem --timeout 2s incr counter")
    assert machine.service("MainPID") == pid


def check_failures_and_signals(machine):
    prepare(machine)
    deliver(machine, "keys/secret")
    check_storage_failures(machine)
    check_signals(machine)


def check_late_files_and_mistakes(machine):
    prepare(machine)
    check_late_secret(machine)
    check_early_certificate(machine)
    configure(machine, log_retain="much")
    expect_no_restart(machine, 2)
    configure(machine, log_retain=None, address="127.0.0.1:8090")
    expect_no_restart(machine, 3)
