"""Rolls good and bad releases out to twenty hosts in three waves, while nodes, mirrors and syncs
are killed."""

import concurrent.futures
import contextlib
import json
import random
import subprocess
import threading
import time

import pytest

from lib.cluster import program, run_trilith, wait_for
from lib.mirrors import LAYOUTS, Mirror, read_state

pytestmark = pytest.mark.timing("default")

WAVES = [1] * 2 + [2] * 6 + [3] * 12
FILES = ("a", "b/c", "b/d", "e")
LARGE_BYTES = 600_000  # Four files of this size need several steps.
# The text of each file is the name of its release, which says where it fails. Only one canary
# rejects the kind `picky`, so the later waves also see an approval of it.
CHECK = 'read name <"$TRILITH_GENERATION/a"; [ "${name%-*}" != invalid ]'
COMMAND = """read name <"$TRILITH_GENERATION/a"; echo "$name" >>"$0.runs"
case ${name%-*}:${0##*/} in broken:* | picky:0) exit 1; esac"""
BAD_KINDS = ("invalid", "broken", "picky")


class Settings:
    rounds = 1  # a round has three good and three bad releases, and each kind of fault twice
    shards = 1  # each shard has three nodes


def release_of(mirror):
    """Returns the name of the host's current release, and checks that the release is whole."""
    while (files := read_state(mirror.dir)) is None:
        assert (mirror.dir / "current").is_symlink(), f"{mirror.dir} has lost its link"
    names = {text.strip() for text in files.values()}
    assert sorted(files) == sorted(FILES) and len(names) == 1, f"{mirror.dir} mixes {names}"
    return names.pop()


def runs_of(mirror):
    return mirror.dir.with_suffix(".runs").read_text().split()


def check_generations(mirrors, is_over):
    """Reads each generation as soon as it is current."""
    links = {}
    while not is_over.wait(0.02):
        for mirror, wave in zip(mirrors, WAVES, strict=True):
            if links.get(mirror) != (link := (mirror.dir / "current").readlink()):
                links[mirror], name = link, release_of(mirror)
                assert not name.startswith(BAD_KINDS if wave > 1 else "invalid"), mirror.dir


class Rollout:
    def __init__(self, cluster, prefix, source, chooser):
        self.cluster, self.prefix, self.source, self.chooser = cluster, prefix, source, chooser
        self.mirrors, self.count = [], 0
        (source / "b").mkdir(parents=True)

    def prepare(self, kind):
        """Writes the next release to the source. Returns its name, and the words of its sync."""
        self.count += 1
        name = f"{kind}-{self.count}"
        size = LARGE_BYTES if self.chooser.random() < 0.3 else 0
        for file in FILES:
            (self.source / file).write_text(f"{name}\n".ljust(size))
        return name, ("sync", self.source, self.prefix, "--in-steps", "--overwrite")

    def run(self, words, fault=None):
        """Runs a sync or a rollback with --wait, and meanwhile calls the fault. Returns its result,
        or None if the fault has interrupted it."""
        command = [program("trilith"), "-e", self.cluster.view, "-o", "json", "--timeout", "90s"]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        with subprocess.Popen([*command, *words, "--yes", "--wait"], **pipes) as process:
            if fault:
                time.sleep(self.chooser.uniform(0, self.chooser.choice((0.08, 1.5))))
                fault(process)
            output, messages = process.communicate()
        if fault and process.returncode not in (0, 1):
            return None
        assert output, messages
        result = json.loads(output)
        assert result["delivered"] == (process.returncode == 0), messages
        assert result["delivered"] or result["hosts"]["rejected"], messages
        return result

    def deliver(self, name, words, fault=None):
        """Repeats a command until it has a verdict, checks that, and returns its result."""
        result = self.run(words, fault) or self.run(words)
        assert result["delivered"] == name.startswith("good"), f"{name}: {result}"
        if result["delivered"]:
            assert result["hosts"]["applied"] == len(WAVES), result
            for mirror in self.mirrors:
                assert release_of(mirror) == runs_of(mirror)[-1] == name, mirror.dir
        return result

    def kill_sync(self, process):
        process.kill()

    def kill_mirrors(self, _):
        for mirror in (
            self.chooser.choice(self.mirrors[:2]),
            *self.chooser.sample(self.mirrors, 3),
        ):
            mirror.kill()
            mirror.start()

    def kill_node(self, _):
        for node in self.cluster.nodes:
            if not node.running:
                node.start()
        self.cluster.wait_ready()
        self.chooser.choice(self.cluster.nodes).kill()


@pytest.mark.tier(3)
@pytest.mark.sample("unsharded")
@pytest.mark.parametrize("layout", list(LAYOUTS))
def test_no_bad_release_passes_the_canaries(new_cluster, layout, tmp_path, seed, settings):
    has_shards, prefix = LAYOUTS[layout]
    shards = settings.shards if has_shards else 1
    cluster = new_cluster(3 * shards, ["--shards", str(shards)] if has_shards else [])
    chooser, is_over = random.Random(seed), threading.Event()
    rollout = Rollout(cluster, prefix, tmp_path / "source", chooser)
    run_trilith(cluster.nodes, "versions", "keep", prefix, "--count", "20", check=True)
    name, words = rollout.prepare("good")
    run_trilith(cluster.nodes, *words, "--yes", check=True)

    with contextlib.ExitStack() as stack:
        for number, wave in enumerate(WAVES):
            directory = tmp_path / str(number)
            hooks = ("--wave", str(wave), "--check", CHECK, "--", "sh", "-c", COMMAND, directory)
            nodes = chooser.sample(cluster.nodes, len(cluster.nodes))
            rollout.mirrors.append(stack.enter_context(Mirror(nodes, prefix, directory, *hooks)))
        wait_for(
            lambda: run_trilith(cluster.nodes, "hosts", prefix).stdout.count(b"applied") == 20,
            30,
            "the reports of all hosts",
        )
        good_name, good_number = name, rollout.deliver(name, words)["release"]

        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1))
        stack.callback(is_over.set)
        reader = pool.submit(check_generations, rollout.mirrors, is_over)
        for _ in range(settings.rounds):
            faults = [rollout.kill_sync, rollout.kill_mirrors, rollout.kill_node] * 2
            chooser.shuffle(faults)
            for kind in chooser.sample(BAD_KINDS, len(BAD_KINDS)):
                rollout.deliver(*rollout.prepare(kind), faults.pop())
                time.sleep(chooser.uniform(0, 1.5))  # The later waves ask for their turn meanwhile.
                if chooser.random() < 0.4:
                    words = ("rollback", prefix, "--to", str(good_number), "--in-steps")
                else:
                    good_name, words = rollout.prepare("good")
                result = rollout.deliver(good_name, words, faults.pop())
                if words[0] == "sync" or result["written"]:
                    good_number = result["release"]

    reader.result()
    for mirror in rollout.mirrors[WAVES.index(2) :]:
        assert all(name.startswith("good") for name in runs_of(mirror)), mirror.dir
