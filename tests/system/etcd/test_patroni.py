"""Runs three members of Patroni, with their PostgreSQL servers, on three nodes. Patroni uses etcd's
JSON gateway.

With `tls` the cluster is secured, and Patroni logs in with a token. PostgreSQL refuses to run as
root, so for root the members run as the user nobody. Their files are in the temporary directory,
which that user can reach.
"""

import base64
import contextlib
import glob
import json
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request

import pytest

from lib.cluster import free_ports, run_trilith, wait_for
from lib.programs import Programs, restart_in_turn
from lib.secured import TIMEOUT, add_token, expect, read, replace

pytestmark = [
    pytest.mark.tier(4),
    pytest.mark.timing("default"),
    pytest.mark.needs("/usr/bin/patroni"),
]

SCOPE = "test"
LEADER_KEY = f"/service/{SCOPE}/leader"


def postgresql_directory():
    return max(glob.glob("/usr/lib/postgresql/[1-9][0-9]/bin"))


class Member:
    def __init__(self, group, name):
        self.group, self.name = group, name
        self.api_port, self.port = free_ports(2)
        self.file, self.data = os.path.join(group.dir, f"{name}.yml"), os.path.join(group.dir, name)

    def start(self):
        api, address = f"127.0.0.1:{self.api_port}", f"127.0.0.1:{self.port}"
        dcs = {"ttl": 20, "loop_wait": 2, "retry_timeout": 5, "postgresql": {"use_pg_rewind": True}}
        configuration = {
            "scope": SCOPE,
            "name": self.name,
            "etcd3": self.group.store,
            "watchdog": {"mode": "off"},
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {"dcs": dcs},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": postgresql_directory(),
                "data_dir": self.data,
                "pgpass": f"{self.data}.pgpass",
                "basebackup": {"checkpoint": "fast"},
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "parameters": {
                    "unix_socket_directories": "",
                    "shared_buffers": "16MB",
                    "wal_keep_size": "128MB",
                },
                "pg_hba": [
                    "host all all 127.0.0.1/32 trust",
                    "host replication all 127.0.0.1/32 trust",
                ],
            },
        }
        replace(self.file, json.dumps(configuration))
        self.group.give(self.file)
        environment = {"PATH": "/usr/bin:/bin", "HOME": self.group.dir, "LANG": "C.UTF-8"}
        self.group.start(
            self.name, ["/usr/bin/patroni", self.file], env=environment, **self.group.account
        )

    def kill(self):
        """Kills Patroni and its PostgreSQL server. PostgreSQL gets SIGQUIT, which acts like a crash
        but releases shared memory."""
        if self.name in self.group.processes:
            self.group.processes[self.name].kill()
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            pid = int(read(os.path.join(self.data, "postmaster.pid")).split()[0])
            if os.path.samefile(f"/proc/{pid}/cwd", self.data):
                os.kill(pid, signal.SIGQUIT)
                wait_for(lambda: not os.path.exists(f"/proc/{pid}/cwd"), 30, "PostgreSQL to end")

    def api(self, path, method="GET", document=None):
        """Calls Patroni's REST API and returns the parsed response, or an empty dict on failure."""
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.api_port}{path}",
            document and json.dumps(document).encode(),
            method=method,
        )
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(request, timeout=TIMEOUT) as response:
                return json.load(response)
        except OSError:
            return {}

    def sql(self, statement):
        """Runs an SQL statement with psql and returns its output, or None on failure."""
        command = [f"{postgresql_directory()}/psql", "-XAt", "-U", "postgres"]
        command += ["-h", "127.0.0.1", "-p", str(self.port), "-c", statement]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT)
        return done.stdout.strip() if done.returncode == 0 else None


class Group(Programs):
    """A Patroni cluster. `store` is the etcd3 section of its members' configuration."""

    def __init__(self, cluster):
        super().__init__(tempfile.mkdtemp(prefix="trilith-patroni-"))
        self.cluster, self.rows, self.marks, self.account = cluster, 0, 0, {}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            self.account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        self.give(self.dir)
        self.store = {"hosts": [node.address for node in cluster.nodes]}
        if cluster.keys:
            token = add_token(cluster.leader(), "patroni", write=[f"/service/{SCOPE}/"])
            self.store |= {
                "protocol": "https",
                "cacert": self.give(shutil.copy(cluster.keys.ca_file, self.dir)),
                "username": "patroni",
                "password": token,
            }
        self.members = [Member(self, name) for name in ("a", "b", "c")]

    def __exit__(self, *error):
        for member in self.members:
            member.kill()
        super().__exit__(*error)
        if "TRILITH_TEST_KEEP" not in os.environ:
            shutil.rmtree(self.dir, ignore_errors=True)

    def give(self, path):
        os.chown(path, self.account.get("user", -1), self.account.get("group", -1))
        return path

    @property
    def running(self):
        return [member for member in self.members if member.name in self.processes]

    def wait_for(self, condition, timeout, what):
        """Waits for the condition, polling at most five times a second, because most conditions run
        psql."""
        super().wait_for(lambda: condition() or time.sleep(0.2), timeout, what)

    def ask_store(self, call, **request):
        node = next(node for node in self.cluster.nodes if node.running)
        response = node.request("POST", f"/v3/{call}", json.dumps(request))
        return {} if response.status == 503 else expect(response, 200).json()

    def leader_row(self):
        key, rows = base64.b64encode(LEADER_KEY.encode()).decode(), []

        def exists():
            rows.extend(self.ask_store("kv/range", key=key).get("kvs", []))
            return rows

        self.wait_for(exists, TIMEOUT, "the leader's key")
        return rows[0]

    def wait_primary(self, timeline):
        """Waits until there is exactly one PostgreSQL primary, on this timeline, and a new row has
        reached all members. Returns the primary."""
        found = []

        def has_primary():
            found[:] = [
                member for member in self.running if member.sql("select pg_is_in_recovery()") == "f"
            ]
            return len(found) == 1 and found[0].api("/primary").get("timeline", 0) >= timeline

        self.wait_for(has_primary, TIMEOUT, "one primary")
        primary = found[0]
        assert primary.sql(
            "create table if not exists numbers (n int); insert into numbers values (1)"
        )
        self.rows += 1
        for member in self.running:
            self.wait_for(
                lambda: member.sql("select count(*) from numbers") == str(self.rows),
                TIMEOUT,
                f"the rows at {member.name}",
            )
        assert primary.api("/primary")["timeline"] == timeline
        assert base64.b64decode(self.leader_row()["value"]).decode() == primary.name
        return primary

    def wait_progress(self):
        """Waits until Patroni's leader has renewed its lease, and the watches of all members have
        reported a new write."""
        lease, left = self.leader_row()["lease"], []

        def is_renewed():
            if ttl := self.ask_store("lease/timetolive", ID=lease).get("TTL"):
                assert int(ttl) >= 0, "the leader's lease has expired"
                left.append(int(ttl))
            return left and left[-1] > min(left)

        self.wait_for(is_renewed, TIMEOUT, "the renewal of the leader's lease")
        self.marks += 1
        self.wait_for(
            lambda: self.running[0].api("/config", "PATCH", {"mark": self.marks}),
            TIMEOUT,
            "a write of Patroni",
        )
        for member in self.running:
            self.wait_for(
                lambda: member.api("/config").get("mark") == self.marks,
                TIMEOUT,
                f"the write at {member.name}",
            )


def check_bootstrap(group):
    """Starts all Patroni members at once, and checks that only one of them initializes the
    database."""
    for member in group.members:
        member.start()
    group.wait_primary(1)
    query = "select system_identifier from pg_control_system()"
    assert len({member.sql(query) for member in group.members}) == 1


def check_switchover(group):
    old = group.wait_primary(1)
    new = next(member for member in group.members if member is not old)
    # Debian 13's Patroni reports a healthy replica as "streaming" instead of "running".
    group.wait_for(
        lambda: sum(
            member["state"] in ("running", "streaming")
            for member in old.api("/cluster").get("members", [])
        )
        == 3,
        TIMEOUT,
        "all members to be registered",
    )
    command = ["/usr/bin/patronictl", "-c", old.file, "switchover"]
    command += ["--leader", old.name, "--candidate", new.name, "--force"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT)
    assert done.returncode == 0 and "Switchover failed" not in done.stdout, done
    assert group.wait_primary(2) is new


def check_rolling_restart(group):
    def state():
        """Returns the primary's name, start time and lease, which would change if Patroni demoted
        it or lost the lease."""
        primary = group.wait_primary(2)
        return (
            primary.name,
            primary.sql("select pg_postmaster_start_time()"),
            group.leader_row()["lease"],
        )

    before = state()
    restart_in_turn(group.cluster, group.wait_progress)
    assert state() == before


def check_new_terms(group):
    """Checks that Patroni keeps its primary across Raft elections. Patroni 4 reopens its watch
    whenever it sees a higher term."""
    before = group.wait_primary(2)
    for _ in range(5):
        done = run_trilith(
            group.cluster.nodes,
            *(["--secret-file", group.cluster.keys.secret_file] if group.cluster.keys else []),
            "leader",
            "transfer",
        )
        assert done.returncode == 0, done
        group.wait_progress()
    assert group.wait_primary(2) is before


def check_failover(group):
    old, leader = group.wait_primary(2), group.cluster.leader()
    leader.process.kill()
    old.kill()
    group.kill(old.name)
    leader.wait()
    new = group.wait_primary(3)
    leader.start()
    group.cluster.wait_ready()
    old.start()
    assert group.wait_primary(3) is new
    group.cluster.wait_equal()


@pytest.mark.parametrize("is_secured", [False, True], ids=["plain", "tls"])
def test_there_is_one_primary_through_switchovers_and_failures(new_cluster, is_secured):
    """Each step continues on the PostgreSQL timeline of the previous step."""
    with Group(new_cluster(3, secured=is_secured)) as group:
        check_bootstrap(group)
        check_switchover(group)
        check_rolling_restart(group)
        check_new_terms(group)
        check_failover(group)
