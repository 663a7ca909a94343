"""Syncs 500 files again and again while nodes and mirrors are killed, and checks that each state
that a reader of a mirrored directory sees equals one commit."""

import concurrent.futures
import contextlib
import os
import random
import subprocess
import threading
import time

import pytest

from lib.cluster import program
from lib.mirrors import LAYOUTS, Mirror, read_state

pytestmark = pytest.mark.timing("default")

FILES_COUNT = 500
# The exit codes of a sync that an outage has interrupted.
INTERRUPTED = (4, 5, 6)


class Settings:
    rounds = 1  # the number of times that a node is killed; a round has ten syncs
    shards = 1  # each shard has three nodes


class Source:
    """A directory that changes at random. Its file `version` names its state in `states`."""

    def __init__(self, path, chooser):
        self.path, self.chooser, self.states = path, chooser, [{}]
        self.names = [f"folder{number % 10}/file{number}" for number in range(FILES_COUNT + 20)]
        for name in self.names:
            (path / name).parent.mkdir(parents=True, exist_ok=True)

    def change(self):
        """Adds and deletes some files, and rewrites either a few or all of the others."""
        old, version = self.states[-1], str(len(self.states))
        share = self.chooser.choice((0.05, 1))
        new = {
            name: old[name] if name in old and self.chooser.random() > share else version
            for name in self.chooser.sample(self.names, FILES_COUNT - 1)
        } | {"version": version}

        for name in old.keys() - new.keys():
            (self.path / name).unlink()
        for name, text in new.items() - old.items():
            (self.path / name).write_text(text)
        self.states.append(new)


class Reader:
    """Reads each generation of a mirror as soon as it is current."""

    def __init__(self, mirror, states, pool, is_over):
        self.mirror, self.states, self.versions = mirror, states, [0]
        self.future = pool.submit(self.run, is_over)

    def run(self, is_over):
        link, last = self.mirror.dir / "current", None
        while not is_over.wait(0.001):
            # Once the link exists, it must never be missing.
            if (last is None and not link.is_symlink()) or last == (name := os.readlink(link)):
                continue
            last = name
            if (files := read_state(self.mirror.dir)) is None:
                continue

            version = int(files.get("version", 0))
            wrong = files.items() ^ self.states[version].items()
            assert files and not wrong, f"{link} is no commit: {sorted(wrong)[:5]}"
            assert version >= self.versions[-1], f"{link} has gone back"
            self.versions.append(version)

    def wait_newest(self):
        def has_seen():
            if self.future.done():
                self.future.result()
            return self.versions[-1] == len(self.states) - 1

        self.mirror.wait_for(has_seen, f"the newest state in {self.mirror.dir}")


def sync(cluster, source, prefixes, fault=None):
    """Syncs all prefixes at once, and meanwhile calls `fault`. Returns whether all succeeded."""
    command = [program("trilith"), "-e", cluster.view, "sync", "--yes", source.path]
    pipes = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
    processes = [subprocess.Popen([*command, prefix], **pipes) for prefix in prefixes]
    if fault:
        fault()
    for process in processes:
        messages = process.communicate()[1]
        assert process.returncode in (0, *INTERRUPTED), messages
    return all(process.returncode == 0 for process in processes)


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "layouts", [["unsharded"], ["tagged", "untagged"]], ids=["unsharded", "with_shards"]
)
def test_each_state_of_a_mirror_is_one_commit(new_cluster, layouts, tmp_path, seed, settings):
    if layouts == ["unsharded"]:
        cluster = new_cluster(3)
    else:
        cluster = new_cluster(3 * settings.shards, ["--shards", str(settings.shards)])
    prefixes = [LAYOUTS[layout][1] for layout in layouts]
    chooser, is_over = random.Random(seed), threading.Event()
    source = Source(tmp_path / "source", chooser)

    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(2 * len(prefixes)))
        stack.callback(is_over.set)
        readers = []
        for number, prefix in enumerate(prefixes * 2):
            nodes = chooser.sample(cluster.nodes, len(cluster.nodes))
            mirror = stack.enter_context(Mirror(nodes, prefix, tmp_path / f"mirror{number}"))
            readers.append(Reader(mirror, source.states, pool, is_over))

        def kill_mirror():
            time.sleep(chooser.uniform(0, 0.05))
            mirror = chooser.choice(readers).mirror
            mirror.kill()
            mirror.start()

        def kill_node():
            time.sleep(chooser.uniform(0, 0.05))
            chooser.choice(cluster.nodes).kill()

        def start_node():
            next(node for node in cluster.nodes if not node.running).start()

        def catch_up():
            readers[0].mirror.wait_for(lambda: sync(cluster, source, prefixes), "a sync")
            for reader in readers:
                reader.wait_newest()

        faults = [None, kill_mirror, None, kill_mirror, kill_node]
        faults += [kill_mirror, None, start_node, kill_mirror, None]
        for fault in faults * settings.rounds:
            source.change()
            sync(cluster, source, prefixes, fault)
            if fault is None:
                catch_up()
                # After a pause, the mirrors apply the next change from their watches.
                time.sleep(chooser.choice((0, 0.25)))

    for reader in readers:
        reader.future.result()
        assert len(set(reader.versions)) > 4 * settings.rounds
