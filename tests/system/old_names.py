#!/usr/bin/env python3
"""The command line reads nodes that send the earlier names of JSON fields, as during a rolling upgrade.

A proxy in front of a real node renames the fields in its responses. upgrade.py runs real older programs.
"""

import json

from lib.cluster import Cluster, Fake, run_trilith, wait_for

OLD_NAMES = {"space": "room", "format_version": "formats"}


def make_proxy(node, names):
    def forward(_, method, path, body):
        response = node.request(method, path, body or None)
        return response.status, json.loads(
            response.body, object_pairs_hook=lambda pairs: {names.get(name, name): value for name, value in pairs})

    return Fake(forward)


def main():
    with Cluster(3, ["--enable-fault-injection"]) as cluster:
        first, second, old = cluster.nodes
        names = dict(OLD_NAMES)
        proxy = make_proxy(old, names)
        endpoints = [proxy, first, second]

        def can_stop():
            return run_trilith(endpoints, "members", "can-stop", first.address, text=True)

        def expect_not_counted(reason):
            wait_for(lambda: f"{old.address} does not count: {reason}" in can_stop().stdout, 30, reason)
            assert can_stop().returncode != 0

        wait_for(lambda: can_stop().returncode == 0, 30, "the old node to count")
        shown = run_trilith(endpoints, "-o", "json", "status", text=True).stdout
        assert '"format_version"' in shown and not any(f'"{name}"' in shown for name in OLD_NAMES.values()), shown

        names["space"] = "unknown_name"
        expect_not_counted("it does not report its free space")

        names.update(OLD_NAMES)
        assert run_trilith([old], "fault", "fullDisk", "on").returncode == 0
        expect_not_counted("it has no free space")
        assert f"{old.address} has no free space" in run_trilith(endpoints, "status", text=True).stdout
        proxy.close()
    print("old_names: status and can-stop read the fields of an older node")


if __name__ == "__main__":
    main()
