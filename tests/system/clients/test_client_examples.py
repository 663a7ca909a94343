"""Runs the example programs of each client library while the cluster fails.

A program finds the cluster in TRILITH_ENDPOINTS, TRILITH_CA and TRILITH_TOKEN_FILE, flushes each
line of output, and prints no error unless an outage ends it.

- `bank` reads lines until the end of its input. The balance of an account is in bank/NAME. After
  `FROM TO AMOUNT` it prints `moved`, or `refused` if FROM has too little. After `total` it prints
  the sum of all accounts at one moment.
- `job_queue add` stores each line of its input as a job below jobs/, and prints `added TEXT`.
- `job_queue work` runs until it is killed. It deletes a job and increments done/TEXT in one step,
  and then prints `done TEXT`.
- `discovery register NAME ADDRESS` stores ADDRESS in services/{NAME} under a lease, and prints
  `registered`. It revokes the lease and exits at the end of its input.
- `discovery follow` runs until it is killed. It prints its copy of services/ as a JSON object of
  whole keys and values, at first and after changes.
- `increments COUNT` increments the key `counter` COUNT times, concurrently, and prints each new
  value. This program belongs to the tests, and is not an example.
"""

import asyncio
import collections
import contextlib
import itertools
import json
import random
import re
import socket
import subprocess
import threading
import uuid
from pathlib import Path

import pytest

from lib.balancer import Balancer
from lib.client_libraries import EXAMPLES, LIBRARIES
from lib.client_programs import PATIENCE, Program, client_environment, kill, pause
from lib.cluster import free_ports, run_trilith, wait_for

pytestmark = pytest.mark.slow

EXAMPLE_LINES_MAX = 40
ACCOUNTS, BALANCE = ("ann", "bob", "cy", "dee", "eve"), 100


class Settings:
    rounds = 1  # the rounds of a killed leader, a paused leader and a reshard
    increments = 1000  # the increments that are sent through a proxy that loses responses


@pytest.fixture(scope="module", params=LIBRARIES)
def command(request):
    """A function that returns the command line of the library's program with a given name."""
    return request.param().command


@pytest.mark.parametrize("name", EXAMPLES)
def test_example_is_short_and_leaves_failures_to_the_library(command, name):
    with open(command(name)[-1]) as file:
        text = file.read()
    assert len(text.splitlines()) <= EXAMPLE_LINES_MAX
    assert not re.search(r"\b(except|suppress|catch)\b", text)


class Workload(contextlib.ExitStack):
    """A context manager that runs all example programs of a client library against one cluster, and
    kills them on exit."""

    def __init__(self, cluster, command, env, chance):
        super().__init__()
        self.cluster, self.command, self.env, self.chance = cluster, command, env, chance
        self.programs = []

    def start(self, name, *words):
        self.programs.append(Program([*self.command(name), *words], self.env))
        self.callback(self.programs[-1].kill)
        return self.programs[-1]

    def wait_for(self, condition, what):
        """Waits for the condition, and fails at once if an example program exits with an error."""

        def holds():
            for program in self.programs:
                assert (
                    not program.process.poll()
                ), f"{program.process.args} ended with {program.process.returncode}"
            return condition()

        wait_for(holds, PATIENCE, what)

    def put(self, node, key, value):
        headers = {"Idempotency-Key": uuid.uuid4().hex}
        self.wait_for(
            lambda: node.put(key, value, headers, timeout=PATIENCE).status < 300, f"a put of {key}"
        )

    def stored(self, prefix):
        return {row["key"]: row["value"] for row in self.cluster.nodes[0].rows(prefix)}

    def done(self):
        return [line.removeprefix("done ") for worker in self.workers for line in worker.lines]

    def begin(self):
        for account in ACCOUNTS:
            self.put(self.cluster.nodes[0], f"bank/{account}", str(BALANCE))
        self.tellers = [self.start("bank") for _ in range(2)]
        self.adder = self.start("job_queue", "add")
        self.workers = [self.start("job_queue", "work") for _ in range(2)]
        self.service = self.start("discovery", "register", "web", "10.0.0.1:80")
        self.follower = self.start("discovery", "follow")
        self.wait_for(
            lambda: self.service.lines == ["registered"] and self.follower.lines, "the registration"
        )

    def feed(self):
        """Sends more input to the example programs bank and job_queue, and waits until the first
        bank transfer has finished."""
        before = len(self.tellers[0].lines)
        for teller in self.tellers:
            for _ in range(10):
                teller.send(
                    "{} {} {}".format(
                        *self.chance.sample(ACCOUNTS, 2), self.chance.randint(1, BALANCE // 2)
                    )
                )
        self.tellers[0].send("total")
        for _ in range(8):
            self.adder.send(f"job{len(self.adder.sent)}")
        self.wait_for(lambda: len(self.tellers[0].lines) > before, "a transfer")

    def drain(self, node):
        """Writes a key for the example program discovery to find, and waits until the examples bank
        and job_queue have processed their input."""
        self.put(node, f"services/static{self.chance.getrandbits(32)}", node.address)
        self.wait_for(
            lambda: all(len(p.lines) == len(p.sent) for p in (*self.tellers, self.adder)),
            "the programs",
        )

    def check_bank(self):
        balances = dict.fromkeys((f"bank/{account}" for account in ACCOUNTS), BALANCE)
        outcomes = collections.Counter()
        for teller in self.tellers:
            teller.finish()
            for request, response in zip(teller.sent, teller.lines, strict=True):
                outcomes[response] += 1
                if response == "moved":
                    source, target, amount = request.split()
                    balances[f"bank/{source}"] -= int(amount)
                    balances[f"bank/{target}"] += int(amount)
                else:
                    assert response == (
                        str(BALANCE * len(ACCOUNTS)) if request == "total" else "refused"
                    ), request
        stored = {key: int(value) for key, value in self.stored("bank/").items()}
        assert stored == balances and min(stored.values()) >= 0 and outcomes["moved"]
        return f"{outcomes['moved']} transfers"

    def check_jobs(self):
        self.adder.finish()
        jobs = self.adder.sent
        assert self.adder.lines == [f"added {job}" for job in jobs]
        self.wait_for(lambda: len(self.done()) >= len(jobs), "all jobs")
        assert sorted(self.done()) == sorted(jobs), self.done()
        assert self.stored("done/") == {f"done/{job}": "1" for job in jobs}
        assert not self.stored("jobs/")
        return f"{len(jobs)} jobs"

    def check_discovery(self):
        stored = self.stored("services/")
        self.wait_for(
            lambda: json.loads(self.follower.lines[-1]) == stored, "the copy to equal the store"
        )
        assert stored.pop("services/{web}") == "10.0.0.1:80"
        self.service.finish()
        assert self.stored("services/") == stored
        self.wait_for(
            lambda: json.loads(self.follower.lines[-1]) == stored, "the copy to lose the service"
        )
        return f"{len(self.follower.lines)} states of the copy"

    def check(self):
        """Checks the results of all example programs, and returns a summary."""
        return ", ".join((self.check_bank(), self.check_jobs(), self.check_discovery()))


# ---- failures of nodes ----


def leaders_of(cluster):
    """Returns the nodes that lead a tablet, in the order of the endpoints."""
    tablets = cluster.nodes[0].request("GET", "/v1/tablets", timeout=PATIENCE).json()["tablets"]
    return [
        node
        for node in cluster.nodes
        if any(tablet["leader"] == node.address for tablet in tablets)
    ]


def reshard(cluster, work, count):
    """Changes the number of shards, and keeps sending input to the example programs until all data
    has moved."""
    results = []
    words = ("--secret-file", cluster.keys.secret_file, "reshard", str(count))
    mover = threading.Thread(
        target=lambda: results.append(run_trilith(cluster.nodes, *words, timeout=600)), daemon=True
    )
    mover.start()
    while mover.is_alive():
        work.feed()
        work.drain(cluster.nodes[0])
        mover.join(1)
    assert results[0].returncode == 0, results


@pytest.mark.tier(3)
def test_examples_outlast_faults_and_a_reshard(command, new_cluster, settings, seed):
    """Runs the example programs while, in each round, a leader is killed, a leader is paused, and
    the number of shards changes."""
    chance = random.Random(seed)
    cluster = new_cluster(6, ["--shards", "2"], secured=True)
    with Workload(cluster, command, client_environment(cluster), chance) as work:
        work.begin()
        for shards in itertools.islice(itertools.cycle((1, 2)), settings.rounds):
            for fault in (kill, pause):
                # Inject the fault into the leader that comes first among the endpoints, because
                # clients prefer the first endpoints.
                victim = (leaders_of(cluster) or cluster.nodes)[0]
                work.feed()
                with fault(victim):
                    work.feed()
                    work.drain(
                        chance.choice([node for node in cluster.nodes if node is not victim])
                    )
                cluster.wait_ready()
            reshard(cluster, work, shards)
        print(f"client_examples: {settings.rounds} rounds of faults, {work.check()}", flush=True)


@pytest.mark.tier(3)
def test_examples_work_behind_a_balancer(command, new_cluster, seed):
    """Runs the example programs through a load balancer while a node is killed. The members' own
    addresses accept connections but never respond."""
    cluster = new_cluster(3, ["--shards", "1"], secured=True, start=False)
    with contextlib.ExitStack() as stack:
        for node, port in zip(cluster.nodes, free_ports(3)):
            stack.enter_context(socket.create_server((node.host, node.port)))
            node.port = port
            node.start(["--listen", f"{node.host}:{port}"])
        cluster.wait_ready()
        balancer = stack.enter_context(Balancer(cluster.nodes))
        work = stack.enter_context(
            Workload(
                cluster, command, client_environment(cluster, balancer.address), random.Random(seed)
            )
        )
        work.begin()
        work.feed()
        cluster.nodes[-1].kill()
        work.feed()
        work.drain(cluster.nodes[0])
        print(f"client_examples: behind a balancer, {work.check()}", flush=True)


@pytest.mark.tier(3)
def test_examples_survive_a_long_outage_or_end_with_an_error(command, new_cluster):
    """Stops the cluster until every timeout and TTL of the examples has passed. To save time, the
    test runs copies in which these are two seconds."""

    def shorten(match):
        return match[1] + ("2000" if "Ms" in match[1] else "2")

    def start(name, *words):
        interpreter, source = command(name)
        text, count = re.subn(
            r"((?:timeout|timeoutMs|ttl)(?:=|: ))[\d_]+", shorten, Path(source).read_text()
        )
        assert count > 0
        # Node finds the library only from the directory of its project.
        copy = Path(Path(source).parent if interpreter == "node" else cluster.dir)
        copy /= f"short_{len(programs)}_{Path(source).name}"
        copy.write_text(text)
        programs.append(Program([interpreter, copy, *words], client_environment(cluster)))
        stack.callback(programs[-1].kill)
        return programs[-1]

    def expect(program, condition=lambda: False):
        """Waits until the program has done its work or has ended with an error. On a busy machine,
        the short times can end a program even without an outage."""
        process = program.process
        wait_for(lambda: condition() or process.poll() is not None, PATIENCE, f"{process.args}")
        assert process.poll() != 0, process.args

    cluster, programs = new_cluster(1), []
    node = cluster.nodes[0]
    with contextlib.ExitStack() as stack:
        node.put("jobs/1", "before")
        teller, adder = start("bank"), start("job_queue", "add")
        worker, follower = start("job_queue", "work"), start("discovery", "follow")
        service = start("discovery", "register", "web", "10.0.0.1:80")
        for program in (worker, follower, service):
            expect(program, lambda: program.lines)

        with kill(node):
            teller.send("total")
            adder.send("during")
            for program in (teller, adder, service):
                expect(program)
        cluster.wait_ready()

        node.put("jobs/2", "after")
        node.put("services/after", "10.0.0.2:80")
        expect(worker, lambda: "done after" in worker.lines)
        expect(follower, lambda: "services/after" in "".join(follower.lines))


# ---- lost responses ----


class LossyProxy:
    """A proxy for plain HTTP/1.1 that loses some responses after the node has sent them. It then
    closes the connection, sends only a part of the response, or sends an error page of its own."""

    PAGE = (
        b"HTTP/1.1 %d Error\r\nContent-Type: text/html\r\nConnection: close\r\n"
        b"Content-Length: 13\r\n\r\n<html></html>"
    )

    def __init__(self, nodes, chance, share):
        self.nodes, self.chance, self.share = itertools.cycle(nodes), chance, share
        self.lost_count = 0

    @staticmethod
    async def read_message(reader):
        head = await reader.readuntil(b"\r\n\r\n")
        length = re.search(rb"(?im)^content-length: *(\d+)", head)
        return head + await reader.readexactly(int(length[1]) if length else 0)

    async def serve(self, from_client, to_client):
        node = next(self.nodes)
        from_node, to_node = await asyncio.open_connection(node.host, node.port)
        with contextlib.closing(to_client), contextlib.closing(to_node), contextlib.suppress(
            OSError, EOFError, asyncio.CancelledError
        ):
            while True:
                to_node.write(await self.read_message(from_client))
                response = await self.read_message(from_node)
                if self.chance.random() < self.share:
                    break
                to_client.write(response)
            self.lost_count += 1
            to_client.write(
                self.chance.choice(
                    (b"", response[:-3], self.PAGE % self.chance.choice((502, 503, 504)))
                )
            )


@pytest.mark.tier(3)
def test_increments_count_once_although_responses_are_lost(command, cluster, settings, seed):
    """Checks that each increment takes effect once and returns its own value, although one response
    in twenty is lost."""
    count = settings.increments

    async def run_client():
        async with await asyncio.start_server(proxy.serve, "127.0.0.1", 0) as server:
            env = client_environment(cluster, f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            return await asyncio.to_thread(
                subprocess.check_output, [*command("increments"), str(count)], env=env, timeout=900
            )

    proxy = LossyProxy(cluster.nodes, random.Random(seed), 0.05)
    values = sorted(map(int, asyncio.run(run_client()).split()))
    stored = int(cluster.nodes[0].get("counter").body)
    assert stored == count and values == list(range(1, count + 1)) and proxy.lost_count > 0
    print(f"client_examples: {count} increments, {proxy.lost_count} responses lost", flush=True)
