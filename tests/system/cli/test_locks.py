"""Tests `trilith lock`: the command that it runs, and the queue of its waiters."""

import json
import os
import pty
import signal
import subprocess
import sys
import time

import pytest

from lib.client_cluster import (
    SLEEPER,
    ClientCluster,
    enqueue,
    events_of,
    is_gone,
    pids_in_queue,
    queue_of,
)
from lib.cluster import program, wait_for

pytestmark = pytest.mark.needs("pgrep")

STUBBORN = ("sh", "-c", "trap 'echo term' TERM; echo $$; while :; do sleep 0.05; done 2>/dev/null")


@pytest.fixture(scope="module")
def cluster():
    with ClientCluster(1) as cluster:
        yield cluster


@pytest.fixture
def unused_cluster():
    with ClientCluster(1) as cluster:
        yield cluster


# ---- a lock with a single holder ----


def guard_of(holder):
    found = subprocess.run(["pgrep", "-P", str(holder.process.pid)], capture_output=True).stdout
    return int(found) if found else None


def test_command_gets_its_arguments_and_input_but_no_sockets(cluster):
    command = ["sh", "-c", 'cat; echo "$@"; exit 7', "sh", "--ttl", "--", *"x" * 40]
    assert cluster.run("lock", "k", "--", *command, input="in", code=7) == "in--ttl --" + " x" * 40
    cluster.run("lock", "k", "--", "/nowhere", code=127, message="No such file")
    cluster.run("get", "k", code=3)
    script = "ls -l /proc/$$/fd | grep -c -e socket -e timerfd; true"
    assert cluster.run("lock", "k", "--", "sh", "-c", script) == "0"
    assert is_gone(int(cluster.run("lock", "k", "--", "sh", "-c", "sleep 600 & echo $!")))


def test_each_holder_publishes_its_value(cluster):
    holder = cluster.start("lock", "k", "--ttl", "600", "--value", "10.0.0.1:80", "--", *SLEEPER)
    holder.pids()
    assert cluster.run("get", "k") == "10.0.0.1:80"
    cluster.run("lock", "k", "--timeout", "0", "--value", "10.0.0.1:80", "--", "true", code=4)
    waiter = cluster.start("lock", "k", "--ttl", "600", "--value", "", "--", *SLEEPER)
    holder.process.terminate()
    holder.end(128 + signal.SIGTERM)
    waiter.pids()
    assert cluster.json("get", "k")["value"] == ""
    waiter.process.terminate()
    waiter.end(128 + signal.SIGTERM)


def test_waiter_gets_the_lock_when_the_holder_ends(cluster):
    holder = cluster.start("lock", "k", "--ttl", "600", "--", *SLEEPER)
    pids = holder.pids()
    assert int(holder.line(0).split()[2]) == cluster.json("get", "k")["revision"]
    waiter, quitter = (cluster.start("lock", "k", "--", "echo", "mine") for _ in range(2))
    cluster.run("lock", "k", "--timeout", "1", "--", "true", code=4, message="holds the lock")
    quitter.until(lambda: guard_of(quitter), "the guard")
    quitter.process.terminate()
    quitter.until(lambda: quitter.process.poll() is not None, "the end of the wait")
    assert not waiter.lines and not quitter.lines
    holder.process.terminate()
    holder.end(128 + signal.SIGTERM)
    waiter.end(0)
    assert all(map(is_gone, pids))
    assert "without a TTL" not in str(waiter.errors + quitter.errors)


def test_timeout_0_tries_the_lock_once(cluster):
    once = ("lock", "once", "--timeout", "0", "--", "echo", "mine")
    assert cluster.run(*once) == "mine"
    cluster.run("put", "once", "other", "--ttl", "600")
    assert cluster.run(*once, code=4, message="holds the lock") == ""
    cluster.run("shell", input=" ".join(once), code=4, message="holds the lock")
    cluster.run("-e", "127.0.0.1:1", "--timeout", "1", *once, code=5)
    cluster.run("get", "once", "--timeout", "0", code=2, message="only lock")


def test_waiter_says_that_the_key_never_expires(cluster):
    cluster.run("put", "data", "v")
    cluster.run("lock", "data", "--timeout", "1", "--", "true", code=4, message="without a TTL")
    waiter = cluster.start("lock", "data", "--", "true")
    waiter.until(lambda: waiter.errors, "the message")
    cluster.run("del", "data")
    waiter.end(0, "without a TTL or lease")
    assert len(waiter.errors) == 1


def test_command_ends_with_a_killed_holder(cluster):
    holder = cluster.start("lock", "killed", "--ttl", "600", "--", *SLEEPER, start_new_session=True)
    holder.line(0)
    os.killpg(holder.process.pid, signal.SIGKILL)
    # Waiting for EOF on the output proves that killing `trilith lock` ended its command and that
    # command's child.
    holder.end(-signal.SIGKILL)


def test_command_ends_with_a_killed_guard(cluster):
    holder = cluster.start("lock", "unguarded", "--ttl", "600", "--", *SLEEPER)
    holder.line(0)
    os.kill(guard_of(holder), signal.SIGKILL)
    holder.end(128 + signal.SIGKILL, "guard")


def test_command_is_killed_when_the_lock_is_lost(cluster):
    holder = cluster.start("lock", "replaced", "--ttl", "6", "--", *STUBBORN)
    holder.line(0)
    cluster.run("put", "replaced", "other")
    holder.end(128 + signal.SIGKILL, "lost")
    assert "term" not in holder.lines and cluster.run("get", "replaced") == "other"


def test_command_of_a_stopped_holder_ends_in_time(cluster):
    holder = cluster.start("lock", "stopped", "--ttl", "3", "--", *STUBBORN, start_new_session=True)
    pid = holder.pids()[0]
    os.killpg(holder.process.pid, signal.SIGSTOP)
    cluster.run("lock", "stopped", "--", "sh", "-c", f"! kill -0 {pid}")
    holder.process.send_signal(signal.SIGCONT)
    holder.end(128 + signal.SIGKILL, "not renewed in time")
    assert holder.lines[1:] == ["term"]


def test_command_ends_in_time_while_a_renewal_hangs(cluster):
    # `trilith lock` must stop its command when its lease runs out, even while a renewal request is
    # hanging.
    holder = cluster.start("lock", "hanging", "--ttl", "3", "--timeout", "600", "--", *STUBBORN)
    pid = holder.pids()[0]
    cluster.nodes[0].pause()
    holder.until(lambda: is_gone(pid), "the command to be killed")
    cluster.nodes[0].resume()
    holder.end(128 + signal.SIGKILL, "not renewed in time")


# A worker that reports each signal, and exits only at the end of its input.
WORKER = """
import os, signal, sys
for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
    signal.signal(number, lambda *_: os.write(1, b"signal\\n"))
os.write(1, b"%d %d\\n" % (os.getppid(), os.getpid()))
sys.stdin.read()
print("finished")
"""


def start_job(cluster, key, ttl="600", trap=":"):
    """Starts a shell with a worker under a lock. Returns the holder and the shell's pid."""
    script = f'ulimit -c 0; exec 3<&0; {trap}; "$0" -c "$1" <&3 & wait'
    command = ("sh", "-c", script, sys.executable, WORKER)
    # A test that runs in the background inherits ignored signals.
    words = ("env", "--default-signal", program("trilith"), "lock", key, "--ttl", ttl, "--")
    holder = cluster.spawn(*words, *command, stdin=subprocess.PIPE)
    return holder, holder.pids()[0]


def finish_job(cluster, key, holder, shell, code):
    """Checks that the lock outlasts the shell, and is released when the worker has finished."""
    holder.until(lambda: not os.path.exists(f"/proc/{shell}"), "the end of the shell")
    cluster.run("get", key)
    holder.process.stdin.close()
    holder.end(code)
    assert "finished" in holder.lines
    cluster.run("get", key, code=3)


@pytest.mark.parametrize("name", ["SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM"])
def test_worker_finishes_after_a_signal_has_ended_its_shell(cluster, name):
    holder, shell = start_job(cluster, name, trap="trap 'exit 9' HUP INT QUIT TERM")
    holder.process.send_signal(signal.Signals[name])
    assert holder.line(1) == "signal"
    finish_job(cluster, name, holder, shell, 9)


def test_worker_finishes_after_a_signal_that_bypasses_the_holder(cluster):
    holder, shell = start_job(cluster, "direct")
    os.killpg(shell, signal.SIGINT)
    finish_job(cluster, "direct", holder, shell, 128 + signal.SIGINT)


def test_a_second_interrupt_ends_the_background_jobs_of_a_shell(cluster):
    script = """sh -c 'echo $PPID $$; exec sleep 600' & wait"""
    words = ("env", "--default-signal", program("trilith"), "lock", "twice", "--")
    holder = cluster.spawn(*words, "sh", "-c", script)
    shell, job = holder.pids()
    holder.process.send_signal(signal.SIGINT)
    holder.until(lambda: not os.path.exists(f"/proc/{shell}"), "the end of the shell")
    assert not is_gone(job)
    holder.process.send_signal(signal.SIGINT)
    holder.end(-signal.SIGINT)
    assert is_gone(job)


def test_lock_is_renewed_for_a_worker_until_it_is_lost(cluster):
    holder, shell = start_job(cluster, "ending", ttl="4")
    holder.process.terminate()
    holder.until(lambda: is_gone(shell), "the end of the shell")
    # An expiring key serves as a timer, which runs longer than the lock's TTL.
    cluster.run("put", "ending-clock", "", "--ttl", "5")
    wait_for(lambda: cluster.nodes[0].get("ending-clock").status == 404, 30, "the timer")
    assert not is_gone(holder.pids()[1])
    cluster.run("del", "ending")
    holder.end(128 + signal.SIGTERM, "lost")
    assert "finished" not in holder.lines


def test_worker_of_a_stopped_holder_ends_in_time(cluster):
    holder, _ = start_job(cluster, "overdue", ttl="3")
    holder.process.send_signal(signal.SIGSTOP)
    cluster.run("lock", "overdue", "--", "sh", "-c", f"! kill -0 {holder.pids()[1]}")
    holder.process.send_signal(signal.SIGCONT)
    holder.end(128 + signal.SIGTERM, "not renewed in time")


def test_command_reads_the_terminal(cluster):
    ours, theirs = pty.openpty()
    command = 'read a; echo "got $a"; read a; echo "got $a"'
    script = f'"$0" lock tty -- sh -c \'{command}\'; read b; echo "then $b"'
    shell = cluster.spawn("setsid", "--ctty", "sh", "-c", script, program("trilith"), stdin=theirs)
    os.write(ours, b"one\n")
    assert shell.line(0) == "got one"
    # The input begins with Ctrl-Z, which suspends the foreground job.
    os.write(ours, b"\x1atwo\nthree\n")
    shell.end(0)
    assert shell.lines == ["got one", "got two", "then three"]
    os.close(ours)
    os.close(theirs)


# ---- the queue of clients that wait for a lock ----


def expect_order(cluster, key, waiters):
    for waiter in waiters:
        waiter.end(0)
    fences = [int(waiter.lines[0]) for waiter in waiters]
    assert fences == sorted(fences) and not queue_of(cluster, key)


def log_length(cluster):
    return cluster.nodes[0].request("GET", "/v1/log?limit=1").json()["last"]


@pytest.mark.tier(3)
def test_hundred_waiters_need_few_log_entries(unused_cluster):
    first, began = log_length(unused_cluster), time.monotonic()
    unused_cluster.run("lock", "many", "--", "true")
    assert "grant" not in unused_cluster.run("-o", "table", "log", "show")
    unused_cluster.run("put", "many", "a holder that knows nothing of queues")
    waiters = [enqueue(unused_cluster, "many") for _ in range(100)]
    assert not any(waiter.lines for waiter in waiters)
    unused_cluster.run("del", "many")
    expect_order(unused_cluster, "many", waiters)
    count = log_length(unused_cluster) - first
    print(f"locks: 100 waiters: {count} log entries", flush=True)
    # A waiter with a long TTL needs three or four log entries, plus one renewal every 20 s.
    assert count <= 450 + 100 * ((time.monotonic() - began) // 20)


def test_waiters_keep_their_order_when_others_leave(cluster):
    cluster.run("put", "d", "")
    killed, quitter, paused, patient, revoked, last = (
        enqueue(cluster, "d", ttl=ttl) for ttl in (3, 600, 3, 9, 600, 600)
    )
    place = next(
        row for row in queue_of(cluster, "d") if f" {patient.process.pid} " in row["value"]
    )
    # An expiring key serves as a timer: a client still in the lock's queue at the expiry must have
    # renewed its lease.
    cluster.run("put", "d-clock", "", "--ttl", "9")
    quitter.process.terminate()
    quitter.end(128 + signal.SIGTERM)
    assert quitter.process.pid not in pids_in_queue(cluster, "d")
    cluster.run("lock", "d", "--ttl", "600", "--timeout", "1", "--", "true", code=4)
    assert set(pids_in_queue(cluster, "d")) <= {
        waiter.process.pid for waiter in (killed, paused, patient, revoked, last)
    }
    killed.process.kill()
    paused.process.send_signal(signal.SIGSTOP)
    wait_for(
        lambda: len(queue_of(cluster, "d")) == 3 and cluster.nodes[0].get("d-clock").status == 404,
        20,
        "two entries to expire",
    )
    assert queue_of(cluster, "d")[0]["key"] == place["key"]
    paused.process.send_signal(signal.SIGCONT)
    wait_for(lambda: len(queue_of(cluster, "d")) == 4, 20, "the paused waiter to join again")
    cluster.run("lease", "revoke", queue_of(cluster, "d")[1]["lease"])
    cluster.run("del", "d")
    # A client whose lease was revoked rejoins the lock's queue, so its position is not checked.
    revoked.end(0)
    expect_order(cluster, "d", [patient, last, paused])
    expect_order(cluster, "d", [last, revoked])


def test_queue_ignores_similar_keys(cluster):
    """Checks that a lock's queue ignores similarly named keys that belong to users or to other
    locks."""
    lease = cluster.run("lease", "grant", "--ttl", "600")
    cluster.run("put", "o~waiter~0", "")
    cluster.run("put", "o~waiter~1", "", "--lease", lease)
    keys = ("o/b", "o~waiter~", "o~waiter~2", "o")
    for key in keys:
        cluster.run("put", key, "")
    waiters = [enqueue(cluster, key) for key in keys]
    for key, waiter in reversed(list(zip(keys, waiters))):
        cluster.run("del", key)
        waiter.end(0)


def check_no_overtaking(cluster):
    """Checks that a client that releases a lock and at once requests it again does not overtake a
    slow waiter."""
    shell = cluster.start("shell", stdin=subprocess.PIPE)
    again = "lock 'loop' --ttl 600 -- printenv TRILITH_FENCE"
    print(
        f"{again}; until [ -e {cluster.dir}/go ]; do sleep 0.05; done\n{again}",
        file=shell.process.stdin,
        flush=True,
    )
    shell.line(0)
    waiter = enqueue(cluster, "loop")
    waiter.process.send_signal(signal.SIGSTOP)
    open(f"{cluster.dir}/go", "w").close()
    shell.until(lambda: pids_in_queue(cluster, "loop") == [shell.process.pid], "the shell to queue")
    waiter.process.send_signal(signal.SIGCONT)
    assert int(waiter.line(0)) < int(shell.line(1))


def test_holder_does_not_overtake_a_waiter(cluster):
    check_no_overtaking(cluster)


def test_queue_outlasts_a_restart(cluster):
    cluster.run("put", "r", "")
    waiters = [enqueue(cluster, "r") for _ in range(4)]
    cluster.nodes[0].kill()
    cluster.restart(cluster.nodes[0])
    cluster.run("del", "r")
    expect_order(cluster, "r", waiters)


def check_without_queue(cluster, key):
    cluster.run("put", key, "")
    waiter = cluster.start("lock", key, "--", "true")
    cluster.run("lock", key, "--timeout", "1", "--", "true", code=4, message="holds the lock")
    assert waiter.process.poll() is None
    cluster.run("del", key)
    waiter.end(0)
    assert all("holds data without a TTL" in line for line in waiter.errors), waiter.errors


def test_longest_key_is_locked_without_a_queue(cluster):
    check_without_queue(cluster, "k" * 4096)


# ---- a cluster with shards ----


@pytest.fixture(scope="module")
def sharded():
    with ClientCluster(2, "--shards", "1") as cluster:
        yield cluster


def test_watch_spans_all_tablets(sharded):
    watch = sharded.start("watch", "--prefix", "a/", "--limit", "3")
    since = json.loads(watch.line(0))["position"]
    assert since.count(".") == 23
    sharded.run("put", "a/key", "v")
    sharded.run("lock", "a/lock", "--", "true")
    watch.end(0)
    assert len(events_of(sharded.run("watch", "--since", since, "--limit", "3").splitlines())) == 3
    assert sharded.run("del", "--prefix", "a/") == "1"


def test_lease_needs_a_tag_with_shards(sharded):
    sharded.run("lease", "grant", "--ttl", "5", code=1, message="needs a tag")
    lease = sharded.run("lease", "grant", "--ttl", "600", "--tag", "a&b c")
    sharded.run("put", "{a&b c}key", "v", "--lease", lease)
    assert sharded.run("lease", "show", lease) == "{a&b c}key"


def test_key_with_an_empty_tag_is_locked_without_a_queue(sharded):
    check_without_queue(sharded, "{}lock")


@pytest.mark.parametrize("key", ["a/lock", "{a}lock", "a}{lock"])
def test_waiters_keep_their_order_with_shards(sharded, key):
    sharded.run("put", key, "")
    waiters = [enqueue(sharded, key) for _ in range(3)]
    sharded.run("del", key)
    expect_order(sharded, key, waiters)


def test_holder_does_not_overtake_a_waiter_with_shards(sharded):
    check_no_overtaking(sharded)
