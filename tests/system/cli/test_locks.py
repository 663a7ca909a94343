"""Tests watches, expiring keys, leases and locks through the command line and the shell."""

import argparse
import contextlib
import json
import os
import pty
import random
import re
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from lib.balancer import Balancer
from lib.cluster import Cluster, program, run_trilith, wait_for

SLEEPER = ("sh", "-c", "sleep 600 & echo $$ $! $TRILITH_FENCE; wait")
STUBBORN = ("sh", "-c", "trap 'echo term' TERM; echo $$; while :; do sleep 0.05; done 2>/dev/null")


class Process:
    """A process whose lines of output are collected."""

    def __init__(self, command, env, **options):
        options.setdefault("stdin", subprocess.DEVNULL)
        self.process = subprocess.Popen(
            command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **options
        )
        self.lines, self.errors = [], []
        self.readers = [
            threading.Thread(
                target=lambda s=stream, l=lines: [l.append(line.rstrip("\n")) for line in s],
                daemon=True,
            )
            for stream, lines in (
                (self.process.stdout, self.lines),
                (self.process.stderr, self.errors),
            )
        ]
        for reader in self.readers:
            reader.start()

    def until(self, condition, what):
        try:
            wait_for(condition, 20, what)
        except AssertionError as error:
            raise AssertionError(
                f"{error}: {self.process.args} {self.process.poll()} {self.lines[-3:]} {self.errors}"
            ) from None

    def line(self, index):
        self.until(lambda: len(self.lines) > index, f"line {index}")
        return self.lines[index]

    def pids(self):
        return [int(word) for word in self.line(0).split()[:2]]

    def end(self, code, message=""):
        """Waits until the process and all children that share its output have exited, and checks the exit code and
        error message."""
        self.until(
            lambda: self.process.poll() is not None and not any(r.is_alive() for r in self.readers),
            "the end",
        )
        assert self.process.returncode == code and message in "\n".join(self.errors), (
            self.process,
            self.errors,
        )


class Setting(Cluster):
    """A cluster that also starts client processes, and kills them during its cleanup."""

    def __init__(self, count, *options, **more):
        super().__init__(count, ["--enable-fault-injection", *options], **more)
        self.processes = []
        self.client_env = {
            name: value for name, value in os.environ.items() if not name.startswith("TRILITH_")
        }
        self.client_env.update(TRILITH_ENDPOINTS=self.view, TRILITH_SHELL_HISTORY="")
        if self.keys:
            self.client_env.update(
                TRILITH_CA=self.keys.ca_file, TRILITH_TOKEN_FILE=f"{self.dir}/keys/root.token"
            )

    def __exit__(self, *error):
        for started in self.processes:
            started.process.kill()
            started.process.wait()
        super().__exit__(*error)

    def run(self, *words, code=0, message="", input=""):
        done = subprocess.run(
            [program("trilith"), *words],
            env=self.client_env,
            input=input,
            capture_output=True,
            text=True,
            timeout=120,
        )
        assert done.returncode == code and message in done.stderr, done
        return done.stdout.strip()

    def json(self, *words):
        return json.loads(self.run("-o", "json", *words))

    def spawn(self, *command, **options):
        self.processes.append(Process(command, self.client_env, **options))
        return self.processes[-1]

    def start(self, *words, **options):
        return self.spawn(program("trilith"), *words, **options)

    def restart(self, node):
        node.start()
        self.wait_ready([node])

    def set_links(self, node, action):
        for other in self.nodes:
            if other is not node:
                assert (
                    node.request(
                        "POST", f"/v1/faults/{action}-link", json.dumps({"to": other.address})
                    ).status
                    == 200
                )


def is_gone(pid):
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


def events_of(lines):
    return [event for line in list(lines) for event in json.loads(line)["events"]]


# ---- the commands for expiring keys, leases and watches ----


def check_expiry(c):
    watch = c.start("watch", "--prefix", "e/", "--previous", "--limit", "3")
    first = json.loads(watch.line(0))
    c.run("put", "e/a", "1", "--ttl", "500")
    assert 400 < c.json("get", "e/a")["ttl"] <= 500
    c.run("incr", "e/a", "--ttl", "900")
    assert c.json("get", "e/a")["ttl"] > 500
    c.run("touch", "e/a", "--ttl", "1", "--if-match", "1000", code=4)
    assert "touched" in c.run("-o", "table", "touch", "e/a", "--ttl", "1")
    watch.end(0)
    events = events_of(watch.lines)
    assert (
        [e["op"] for e in events] == ["put", "put", "delete"]
        and events[2]["expired"]
        and events[2]["previous"]["value"] == "2"
    )
    c.run("touch", "e/a", "--ttl", "1", code=3)
    again = events_of(
        c.run(
            "watch", "e/a", "--since", first["position"], "--keys-only", "--limit", "3"
        ).splitlines()
    )
    assert [e["revision"] for e in again] == [
        e["revision"] for e in events
    ] and "value" not in again[0]


def check_leases(c):
    lease = c.run("lease", "grant", "--ttl", "600")
    for batch in range(9):  # Attach enough keys to the lease that listing them takes several pages.
        puts = [
            {"op": "put", "key": f"l/{batch}/{i}", "value": "", "lease": lease} for i in range(120)
        ]
        c.run("txn", json.dumps({"then": puts}))
    c.run("append", "l/x", "v", "--lease", lease)
    assert c.json("get", "l/x")["lease"] == lease and c.run("lease", "renew", lease) == "600"
    shown = c.json("lease", "show", lease)
    assert len(shown["keys"]) == 1081 and shown["ttl"] == 600 and "next" not in shown
    assert len(set(c.run("lease", "show", lease).splitlines())) == 1081
    assert 0 < int(c.run("lease", "revoke", lease)) <= 1081
    wait_for(lambda: c.run("scan", "l/") == "", 20, "ticks to delete the other keys")
    for words in (
        ["lease", "renew"],
        ["lease", "keep"],
        ["lease", "show"],
        ["lease", "revoke"],
        ["put", "k", "v", "--lease"],
    ):
        c.run(*words, lease, code=3, message="no_lease")

    # A lease that `trilith lease keep` renews must outlive a key that is written later with the same TTL.
    kept = c.run("lease", "grant", "--ttl", "3")
    keeper = c.start("lease", "keep", kept)
    c.run("put", "l/clock", "", "--ttl", "3")
    wait_for(lambda: c.nodes[0].get("l/clock").status == 404, 20, "the key to expire")
    c.run("lease", "revoke", kept)
    keeper.end(3, "no_lease")


def check_ranges_and_log(c):
    for key in ("d/a", "d/b", "d/c", "d0"):
        c.run("put", key, "v")
    assert c.run("del", "--prefix", "d/", "--start", "d/c") == "1"
    assert c.json("del", "--prefix", "d/") == {"deleted": 2} and c.run("get", "d0") == "v"
    log = c.run("-o", "table", "log", "show", "--limit", "200")
    for part in (
        "touch",
        "grant",
        "renew",
        "revoke",
        "tick",
        "delete_range",
        "d/..d0",
        "e/a (ttl 500)",
        "l/x (lease ",
    ):
        assert part in log, (part, log)
    assert c.run("del", "--prefix", "", "--all") == "1"


def check_export(c):
    lease = c.run("lease", "grant", "--ttl", "700")
    c.run("put", "x/lease", "v", "--lease", lease)
    c.run("put", "x/large", "-", "--ttl", "500", input="v" * 1040000)
    c.run("put", "x/plain", "v")
    c.run("put", "x/ttl", "v", "--ttl", "300")

    def export():
        text = c.run("export", "-")
        rows = [json.loads(line) for line in text.splitlines()[:-1]]
        assert [(row["key"], (row.get("ttl", 0) + 99) // 100) for row in rows] == [
            ("x/large", 5),
            ("x/lease", 7),
            ("x/plain", 0),
            ("x/ttl", 3),
        ] and not any("lease" in row for row in rows), text[-300:]
        return text + "\n"

    text = export()
    c.run("del", "--all")
    # An import must restore a key's TTL even if the key already exists with the same value.
    c.run("put", "x/ttl", "v")
    c.run("import", "-", input=text)
    export()
    c.run(
        "import", "-", input='{"key":"a","value":"b","ttl":0}\n{"keys":1}\n', code=1, message="ttl"
    )


def check_bad_input(c):
    for line in (
        "put k v --ttl 0",
        "put k v --ttl -1",
        "put k v --ttl 1000000001",
        "put k v --lease x",
        "put k v --ttl 1 --lease 1",
        "touch k",
        "get k --ttl 1",
        "del",
        "del --prefix=",
        "del --start=",
        "del k --prefix p",
        "del --prefix p --all",
        "del --prefix p --if-match 1",
        "watch k --prefix p",
        "watch --since=",
        "lease",
        "lease grant",
        "lease what 1",
        "lease renew",
        "lease show x",
        "lease show 99999999999999999999",
        "lock k",
        "lock k --",
        "lock k true",
        "lock -- sleep 1",
        "lock k x -- true",
        "lock k --ttl 0 -- true",
    ):
        c.run(*line.split(), code=2)
    for since in ("x", "1.2", "-1"):
        c.run("watch", "--since", since, code=1, message="HTTP 400")
    c.run("watch", "--since", "999999999", code=1, message="position_ahead")
    c.run("lock", "k" * 5000, "--", "true", code=1, message="HTTP 4")
    c.run("watch", "-e", "127.0.0.1:1", "--timeout", "1", code=5)
    c.run("lock", "k", "-e", "127.0.0.1:1", "--timeout", "1", "--", "true", code=5)


def check_shell(c):
    lease = c.run("lease", "grant", "--ttl", "600")
    since = c.run("put", "s/first", "")
    lines = c.run(
        "shell",
        input=f"""put 's/a' [1] --ttl 500
        append 's/a' 2 --ttl 300
        incr 's/n' --lease {lease} -2
        put 's/plain' 1
        put 's/t' 1
        touch 's/t' --ttl 100
        watch --prefix 's/' --since {since} --keys-only --limit 1
        lock (1, 2) --ttl 30 -- echo "fence" $((TRILITH_FENCE > 0))
        lease show {lease}
        lease grant --ttl 5""",
    ).splitlines()
    assert (
        lines[2] == "-2"
        and events_of(lines[6:8])[0]["key"] == "s/a"
        and lines[8] == "fence 1"
        and lines[11] == "s/n"
    ), lines
    assert [
        (c.json("get", f"s/{key}").get("ttl", 0) + 99) // 100 for key in ("a", "n", "plain", "t")
    ] == [3, 6, 0, 1]
    for line in (
        "put 'k' 1 --ttl 0",
        "put 'k' 1 --ttl",
        "put 'k' 1 --all",
        "touch 'k'",
        "delete",
        "delete --prefix ''",
        "delete --prefix 1",
        "delete 'k' --all",
        "watch 'k' --prefix 'p'",
        "lock 'k'",
        "lock 'k' --",
        "lease grant 5",
        "lease grant --ttl x",
    ):
        c.run("shell", input=line, code=2)
    c.run("shell", input="put 'k' 1 --lease 1", code=3, message="no_lease")

    shell = c.start("shell", stdin=subprocess.PIPE)
    print("watch 's/a'\ndelete --prefix 's/'", file=shell.process.stdin, flush=True)
    shell.line(0)
    shell.process.send_signal(signal.SIGINT)
    shell.process.stdin.close()
    shell.end(0)
    assert shell.lines[-1] == "Deleted 5 keys.", shell.lines


def check_rights(c):
    with open(path := f"{c.dir}/shop.token", "w") as file:
        print(c.run("token", "add", "shop", "--write", "shop/"), file=file)
    shop = ("--token-file", path)
    c.run(*shop, "lock", "shop/lock", "--", "true")
    c.run("put", "shop/lock", "")
    waiter = enqueue(c, "shop/lock", *shop)
    c.run("del", "shop/lock")
    waiter.end(0)
    lease = c.run("lease", "grant", "--ttl", "60")
    for words in (
        ["watch"],
        ["del", "--all"],
        ["lock", "other", "--", "true"],
        ["lease", "keep", lease],
    ):
        c.run(*shop, *words, code=1, message="forbidden")
    watch = c.start(*shop, "watch", "--prefix", "shop/")
    watch.line(0)
    c.run("token", "remove", "shop")
    watch.end(1, "unauthenticated")


def test_verbs(_):
    with Setting(1, secured=True) as c:
        for check in (
            check_expiry,
            check_leases,
            check_ranges_and_log,
            check_export,
            check_bad_input,
            check_shell,
            check_rights,
        ):
            check(c)


def test_shards(_):
    with Setting(2, "--shards", "1") as c:
        watch = c.start("watch", "--prefix", "a/", "--limit", "3")
        since = json.loads(watch.line(0))["position"]
        assert since.count(".") == 23
        c.run("put", "a/key", "v")
        c.run("lock", "a/lock", "--", "true")
        watch.end(0)
        assert len(events_of(c.run("watch", "--since", since, "--limit", "3").splitlines())) == 3
        assert c.run("del", "--prefix", "a/") == "1"
        c.run("lease", "grant", "--ttl", "5", code=1, message="needs a tag")
        lease = c.run("lease", "grant", "--ttl", "600", "--tag", "a&b c")
        c.run("put", "{a&b c}key", "v", "--lease", lease)
        assert c.run("lease", "show", lease) == "{a&b c}key"
        check_without_queue(c, "{}lock")
        for key in ("a/lock", "{a}lock", "a}{lock"):
            c.run("put", key, "")
            waiters = [enqueue(c, key) for _ in range(3)]
            c.run("del", key)
            expect_order(c, key, waiters)
        check_loop(c)


# ---- a lock with a single holder ----


def check_command(c):
    assert (
        c.run(
            "lock",
            "k",
            "--",
            "sh",
            "-c",
            'cat; echo "$@"; exit 7',
            "sh",
            "--ttl",
            "--",
            *"x" * 40,
            input="in",
            code=7,
        )
        == "in--ttl --" + " x" * 40
    )
    c.run("lock", "k", "--", "/nowhere", code=127, message="No such file")
    c.run("get", "k", code=3)
    assert (
        c.run(
            "lock", "k", "--", "sh", "-c", "ls -l /proc/$$/fd | grep -c -e socket -e timerfd; true"
        )
        == "0"
    )
    assert is_gone(int(c.run("lock", "k", "--", "sh", "-c", "sleep 600 & echo $!")))

    holder = c.start("lock", "k", "--ttl", "600", "--", *SLEEPER)
    pids = holder.pids()
    assert int(holder.line(0).split()[2]) == c.json("get", "k")["revision"]
    waiter, quitter = c.start("lock", "k", "--", "echo", "mine"), c.start(
        "lock", "k", "--", "echo", "mine"
    )
    c.run("lock", "k", "--timeout", "1", "--", "true", code=4, message="holds the lock")
    quitter.until(lambda: guard_of(quitter), "the guard")
    quitter.process.terminate()
    quitter.until(lambda: quitter.process.poll() is not None, "the end of the wait")
    assert not waiter.lines and not quitter.lines
    holder.process.terminate()
    holder.end(128 + signal.SIGTERM)
    waiter.end(0)
    assert all(map(is_gone, pids))


def guard_of(holder):
    found = subprocess.run(["pgrep", "-P", str(holder.process.pid)], capture_output=True).stdout
    return int(found) if found else None


def check_deaths(c):
    holder = c.start("lock", "killed", "--ttl", "600", "--", *SLEEPER, start_new_session=True)
    holder.line(0)
    os.killpg(holder.process.pid, signal.SIGKILL)
    # Waiting for EOF on the output proves that killing `trilith lock` ended its command and that command's child.
    holder.end(-signal.SIGKILL)

    holder = c.start("lock", "unguarded", "--ttl", "600", "--", *SLEEPER)
    holder.line(0)
    os.kill(guard_of(holder), signal.SIGKILL)
    holder.end(128 + signal.SIGKILL, "guard")

    holder = c.start("lock", "replaced", "--ttl", "6", "--", *STUBBORN)
    holder.line(0)
    c.run("put", "replaced", "other")
    holder.end(128 + signal.SIGKILL, "lost")
    assert "term" not in holder.lines and c.run("get", "replaced") == "other"


def check_stops(c):
    holder = c.start("lock", "stopped", "--ttl", "3", "--", *STUBBORN, start_new_session=True)
    pid = holder.pids()[0]
    os.killpg(holder.process.pid, signal.SIGSTOP)
    c.run("lock", "stopped", "--", "sh", "-c", f"! kill -0 {pid}")
    holder.process.send_signal(signal.SIGCONT)
    holder.end(128 + signal.SIGKILL, "not renewed in time")
    assert holder.lines[1:] == ["term"]

    # `trilith lock` must stop its command when its lease runs out, even while a renewal request is hanging.
    holder = c.start("lock", "hanging", "--ttl", "3", "--timeout", "600", "--", *STUBBORN)
    pid = holder.pids()[0]
    c.nodes[0].pause()
    holder.until(lambda: is_gone(pid), "the command to be killed")
    c.nodes[0].resume()
    holder.end(128 + signal.SIGKILL, "not renewed in time")


def check_terminal(c):
    ours, theirs = pty.openpty()
    script = '"$0" lock tty -- sh -c \'read a; echo "got $a"; read a; echo "got $a"\'; read b; echo "then $b"'
    shell = c.spawn("setsid", "--ctty", "sh", "-c", script, program("trilith"), stdin=theirs)
    os.write(ours, b"one\n")
    assert shell.line(0) == "got one"
    os.write(
        ours, b"\x1atwo\nthree\n"
    )  # The input begins with Ctrl-Z, which suspends the foreground job.
    shell.end(0)
    assert shell.lines == ["got one", "got two", "then three"], shell.lines
    os.close(ours)
    os.close(theirs)


def test_holder(_):
    with Setting(1) as c:
        for check in (check_command, check_deaths, check_stops, check_terminal):
            check(c)


# ---- the queue of clients that wait for a lock ----


def queue_of(c, key):
    """Returns the entries of a lock's queue in their order."""
    rows = c.nodes[0].rows(f"{key}~waiter~")
    entries = (
        row
        for row in rows
        if re.fullmatch(rf"{re.escape(key)}~waiter~(\{{\d+\}})?{row.get('lease')}", row["key"])
    )
    return sorted(entries, key=lambda row: row["revision"])


def pids_in_queue(c, key):
    return [int(row["value"].split()[1]) for row in queue_of(c, key)]


def enqueue(c, key, *options, ttl=600):
    """Starts a `trilith lock` that will print its fencing token, and waits until it has joined the lock's queue."""
    waiter = c.start(*options, "lock", key, "--ttl", str(ttl), "--", "printenv", "TRILITH_FENCE")
    wait_for(lambda: waiter.process.pid in pids_in_queue(c, key), 20, "the waiter's entry")
    return waiter


def expect_order(c, key, waiters):
    for waiter in waiters:
        waiter.end(0)
    fences = [int(waiter.lines[0]) for waiter in waiters]
    assert fences == sorted(fences) and not queue_of(c, key), fences


def log_length(c):
    return c.nodes[0].request("GET", "/v1/log?limit=1").json()["last"]


def check_hundred_waiters(c):
    first = log_length(c)
    c.run("lock", "many", "--", "true")
    assert "grant" not in c.run("-o", "table", "log", "show")
    c.run("put", "many", "a holder that knows nothing of queues")
    waiters = [enqueue(c, "many") for _ in range(100)]
    assert not any(waiter.lines for waiter in waiters)
    c.run("del", "many")
    expect_order(c, "many", waiters)
    count = log_length(c) - first
    print(f"100 waiters: {count} log entries", flush=True)
    assert (
        count <= 800
    )  # Each client that waits for a lock needs six log entries, plus one lease renewal every 30 s.


def check_departures(c):
    c.run("put", "d", "")
    killed, quitter, paused, patient, revoked, last = (
        enqueue(c, "d", ttl=ttl) for ttl in (3, 600, 3, 9, 600, 600)
    )
    place = next(row for row in queue_of(c, "d") if f" {patient.process.pid} " in row["value"])
    # An expiring key serves as a timer: a client still in the lock's queue at the expiry must have renewed its lease.
    c.run("put", "d-clock", "", "--ttl", "9")
    quitter.process.terminate()
    quitter.end(128 + signal.SIGTERM)
    assert quitter.process.pid not in pids_in_queue(c, "d")
    c.run("lock", "d", "--ttl", "600", "--timeout", "1", "--", "true", code=4)
    assert set(pids_in_queue(c, "d")) <= {
        waiter.process.pid for waiter in (killed, paused, patient, revoked, last)
    }
    killed.process.kill()
    paused.process.send_signal(signal.SIGSTOP)
    wait_for(
        lambda: len(queue_of(c, "d")) == 3 and c.nodes[0].get("d-clock").status == 404,
        20,
        "two entries to expire",
    )
    assert queue_of(c, "d")[0]["key"] == place["key"]
    paused.process.send_signal(signal.SIGCONT)
    wait_for(lambda: len(queue_of(c, "d")) == 4, 20, "the paused waiter to join again")
    c.run("lease", "revoke", queue_of(c, "d")[1]["lease"])
    c.run("del", "d")
    revoked.end(
        0
    )  # A client whose lease was revoked rejoins the lock's queue, so its position is not checked.
    expect_order(c, "d", [patient, last, paused])
    expect_order(c, "d", [last, revoked])


def check_other_keys(c):
    """Checks that a lock's queue ignores similarly named keys that belong to users or to other locks."""
    lease = c.run("lease", "grant", "--ttl", "600")
    c.run("put", "o~waiter~0", "")
    c.run("put", "o~waiter~1", "", "--lease", lease)
    keys = ("o/b", "o~waiter~", "o~waiter~2", "o")
    for key in keys:
        c.run("put", key, "")
    waiters = [enqueue(c, key) for key in keys]
    for key, waiter in reversed(list(zip(keys, waiters))):
        c.run("del", key)
        waiter.end(0)


def check_loop(c):
    """Checks that a client that releases a lock and at once requests it again does not overtake a slow waiter."""
    shell = c.start("shell", stdin=subprocess.PIPE)
    again = "lock 'loop' --ttl 600 -- printenv TRILITH_FENCE"
    print(
        f"{again}; until [ -e {c.dir}/go ]; do sleep 0.05; done\n{again}",
        file=shell.process.stdin,
        flush=True,
    )
    shell.line(0)
    waiter = enqueue(c, "loop")
    waiter.process.send_signal(signal.SIGSTOP)
    open(f"{c.dir}/go", "w").close()
    shell.until(
        lambda: pids_in_queue(c, "loop") == [waiter.process.pid, shell.process.pid],
        "the shell to queue",
    )
    waiter.process.send_signal(signal.SIGCONT)
    assert int(waiter.line(0)) < int(shell.line(1))


def check_restart(c):
    c.run("put", "r", "")
    waiters = [enqueue(c, "r") for _ in range(4)]
    c.nodes[0].kill()
    c.restart(c.nodes[0])
    c.run("del", "r")
    expect_order(c, "r", waiters)


def check_without_queue(c, key):
    c.run("put", key, "")
    waiter = c.start("lock", key, "--", "true")
    c.run("lock", key, "--timeout", "1", "--", "true", code=4, message="holds the lock")
    assert waiter.process.poll() is None
    c.run("del", key)
    waiter.end(0)
    assert not waiter.errors, waiter.errors


def test_queue(_):
    with Setting(1) as c:
        for check in (check_hundred_waiters, check_other_keys, check_loop, check_restart):
            check(c)


def test_queue_departures(_):
    with Setting(1) as c:
        check_departures(c)
        check_without_queue(c, "k" * 4096)


# ---- watches and locks during node failures ----


def test_watch_failover(_):
    with Setting(3) as c:
        watch = c.start("watch", "n")
        watch.line(0)
        writer = c.spawn(program("tests/system/client_load"), c.view, "n", stdin=subprocess.PIPE)

        def advance():
            count = len(watch.lines)
            watch.until(lambda: len(watch.lines) > count + 50, "more changes")

        # Each node is made the leader and killed in turn, so the watch loses its node at least once.
        for node in c.nodes:
            advance()
            wait_for(
                lambda: c.leader() is node
                or run_trilith(c.nodes, "leader", "transfer", node.address).returncode == 0,
                20,
                "the transfer",
            )
            node.kill()
            advance()
            c.restart(node)
        # Isolate the node that now serves the watch. The node must end the watch, so that the client moves on.
        c.set_links(c.nodes[0], "fail")
        advance()
        c.set_links(c.nodes[0], "fix")
        writer.process.stdin.close()
        writer.end(0)
        last = int(c.run("incr", "n", "--by", "1000000"))
        watch.until(
            lambda: any(int(e["value"]) >= last for e in events_of(watch.lines[-5:])),
            "the last change",
        )
        events = events_of(watch.lines)
        assert [e["version"] for e in events] == list(range(1, len(events) + 1))


def test_contention(chance):
    """Checks that no two commands ever run under the same lock at once. Each command also takes a flock(1), which
    detects an overlap."""
    with Setting(3) as c:
        fences, overlaps = f"{c.dir}/fences", f"{c.dir}/overlaps"
        open(fences, "w").close()
        script = (
            f'exec 9>>{fences}; flock -n 9 || echo >>{overlaps}; echo $TRILITH_FENCE $0 >&9; trap "" TERM; sleep 0.05; '
            f"while [ -e {c.dir}/hold ]; do [ -e {c.dir}/held.$0 ] || touch {c.dir}/held.$0; sleep 0.05; done"
        )
        holders, is_over = {}, threading.Event()

        def contend(number):
            endpoints = [node.address for node in c.nodes[number % 3 :] + c.nodes[: number % 3]]
            while not is_over.is_set():
                name = f"{number}-{time.monotonic_ns()}"
                holders[name] = c.start(
                    "-e",
                    ",".join(endpoints),
                    "lock",
                    "the/lock",
                    "--ttl",
                    "2",
                    "--",
                    "sh",
                    "-c",
                    script,
                    name,
                )
                while holders[name].process.poll() is None and not is_over.wait(0.02):
                    pass

        def entries():
            with open(fences) as file:
                return [line.split() for line in file]

        def advance(more=3):
            count = len(entries())
            wait_for(lambda: len(entries()) >= count + more, 20, "more holders")

        @contextlib.contextmanager
        def held():
            """Yields the process that holds the lock, and keeps its command running during the `with` block."""
            open(f"{c.dir}/hold", "w").close()
            wait_for(lambda: os.path.exists(f"{c.dir}/held.{entries()[-1][1]}"), 20, "a holder")
            yield holders[entries()[-1][1]].process
            os.unlink(f"{c.dir}/hold")

        def kill_node():
            node = chance.choice([c.leader(), chance.choice(c.nodes)])
            node.kill()
            advance()
            c.restart(node)

        def cut_off_leader():
            node = c.leader()
            with held():
                c.set_links(node, "fail")
            advance()
            c.set_links(node, "fix")

        def signal_holder(number):
            with held() as process:
                fence = entries()[-1][0]
                process.send_signal(number)
                wait_for(
                    lambda: entries()[-1][0] != fence or process.returncode not in (None, -number),
                    20,
                    "the next holder",
                )
            process.send_signal(signal.SIGCONT)

        faults = [
            kill_node,
            kill_node,
            cut_off_leader,
            lambda: signal_holder(signal.SIGKILL),
            lambda: signal_holder(signal.SIGSTOP),
        ]
        chance.shuffle(faults)
        with ThreadPoolExecutor(8) as pool:
            contenders = [pool.submit(contend, number) for number in range(8)]
            try:
                for fault in faults:
                    advance()
                    fault()
                advance()
            finally:
                is_over.set()
        for contender in contenders:
            contender.result()
        tokens = [int(entry[0]) for entry in entries()]
        assert not os.path.exists(overlaps) and tokens == sorted(set(tokens)), tokens


def test_hanging_node(_):
    """Checks that a lock's holder renews its lease through another node in time when its first node stops
    responding."""
    with Setting(3) as c:
        leader = c.leader()
        first, second = (node for node in c.nodes if node is not leader)
        holder = c.start(
            "-e",
            f"{first.address},{second.address}",
            "lock",
            "k",
            "--ttl",
            "9",
            "--timeout",
            "600",
            "--",
            "cat",
            stdin=subprocess.PIPE,
        )
        print("running", file=holder.process.stdin, flush=True)
        holder.line(0)
        first.pause()
        assert leader.put("clock?ttl=8", b"").status == 201
        wait_for(lambda: leader.get("clock").status == 404, 20, "the key to expire")
        holder.process.stdin.close()
        holder.end(0)
        assert not holder.errors and leader.get("k").status == 404, holder.errors


def test_compacted(_):
    with Setting(1, "--history", "32MiB") as c:
        node = c.nodes[0]
        watch = c.start("watch")
        watch.line(0)
        watch.process.send_signal(signal.SIGSTOP)
        node.kill()  # The restart forces the watch to resume from a position that is no longer in the history.
        c.restart(node)
        for _ in range(24):
            assert node.put("filler", b"x" * 1000000).status in (200, 201)
        watch.process.send_signal(signal.SIGCONT)
        watch.end(1, "compacted")


def test_balancer(_):
    """Checks that clients behind a load balancer keep their locks and leases when the node that serves them hangs."""
    with Setting(3) as c, Balancer(c.followers()[:1]) as balancer:
        [stopped], leader = balancer.nodes, c.leader()
        at = ("-e", balancer.address)
        lease = c.run("lease", "grant", "--ttl", "9")
        keeper = c.start(*at, "lease", "keep", lease, "--timeout", "600")
        holder = c.start(*at, "lock", "k", "--ttl", "9", "--timeout", "600", "--", *SLEEPER)
        pid = holder.pids()[0]

        def operations():
            return c.run("-e", leader.address, "-o", "table", "log", "show", "--limit", "1000")

        wait_for(lambda: "renew" in operations(), 20, "the first renewal of the lease")
        stopped.pause()
        balancer.nodes = [leader]
        c.run("-e", leader.address, "put", "clock", "", "--ttl", "9")
        for words in (["incr", "n"], ["watch", "n", "--since", "0", "--limit", "1"]):
            with Balancer([stopped, leader, leader]) as other:
                c.run("-e", other.address, *words)
        wait_for(
            lambda: leader.get("clock").status == 404, 30, "a later key with the same TTL to expire"
        )
        assert not is_gone(pid) and not holder.errors and not keeper.errors, (
            holder.errors,
            keeper.errors,
        )
        assert (
            leader.get("k").status == 200
            and leader.request("GET", f"/v1/leases/{lease}").status == 200
        )
        assert leader.get("n").body == b"1"


def test_replaced_cluster(_):
    """Checks that a watch does not silently resume in a new cluster at the same address, even if that cluster has a
    higher revision."""
    with Setting(1) as c:
        node = c.nodes[0]
        for i in range(5):
            node.put(f"config/old{i}", "")
        watch = c.start("watch")
        since = json.loads(watch.line(0))["position"]
        watch.process.send_signal(signal.SIGSTOP)
        node.kill()
        node.empty()
        c.restart(node)
        for i in range(6):
            node.put(f"config/new{i}", "")
        watch.process.send_signal(signal.SIGCONT)
        watch.end(1, "wrong_cluster")
        assert not events_of(watch.lines), watch.lines
        c.run("watch", "--since", since, code=1, message="wrong_cluster")


def test_flood(_):
    """Checks that locks and leases still work while requests with an Idempotency-Key have used up their share of the
    idempotency records."""
    with Setting(1, "--idempotency-records", "256") as c:
        node = c.nodes[0]

        def is_full():
            return (
                node.put("flood", "", {"Idempotency-Key": str(time.monotonic_ns())}).status == 429
            )

        def renewals_count():
            return c.run("-o", "table", "log", "show", "--limit", "1000").count("touch")

        holder = c.start("lock", "old", "--ttl", "18", "--", *SLEEPER)
        holder.line(0)
        assert any(is_full() for _ in range(256))
        count = renewals_count()
        assert c.run("lock", "new", "--", "echo", "mine") == "mine"
        c.run("get", "new", code=3)
        assert c.run("shell", input="incr 'n'\n" * 50).split() == [str(i + 1) for i in range(50)]
        bench = c.spawn(
            program("trilith-bench"), "-t", node.address, "-c", "4", "--fill", "--keys", "300"
        )
        bench.end(0)
        assert (
            json.loads(bench.line(0))["ok"] == 300 and c.run("scan", "--count", "bench/") == "300"
        )
        holder.until(lambda: is_full() and renewals_count() >= count + 2, "two renewals")
        holder.process.terminate()
        holder.end(128 + signal.SIGTERM)
        assert not holder.errors, holder.errors
        c.run("get", "old", code=3)


def main():
    tests = {
        name.removeprefix("test_"): test
        for name, test in globals().items()
        if name.startswith("test_")
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=tests, help="run only this test")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", flush=True)
    # Reset SIGINT, because child processes would inherit an ignored signal and could not be interrupted.
    signal.signal(signal.SIGINT, signal.default_int_handler)

    def run_test(name):
        begin = time.monotonic()
        tests[name](random.Random(arguments.seed))
        print(f"{name}: ok in {time.monotonic() - begin:.1f} s", flush=True)

    with ThreadPoolExecutor(
        3
    ) as pool:  # The cases run concurrently, because they mostly wait for elections and TTLs.
        list(pool.map(run_test, [arguments.only] if arguments.only else tests))


if __name__ == "__main__":
    main()
