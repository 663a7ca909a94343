"""Checks that a node with a damaged log moves its data into the folder set-aside and rejoins empty, but only if the
cluster can do without that data.

Every case has its own cluster, and the cases run at the same time, because each of them mostly waits.
"""

import concurrent.futures
import glob
import os
import re
import shutil

from lib.cluster import Cluster, wait_for
from lib.set_aside import check_keys, fail_by_check, fill, heals, overwrite_head, path_of, read


def fails_in_place(node, reason):
    """Starts a node with a damaged log, and checks that it exits with code 4 and leaves its data in place instead of
    rejoining empty."""
    identity, logged = read(path_of(node, "identity")), len(node.log_text())
    assert node.start().wait() == 4
    assert re.search(
        f"event=damaged_store_kept .*{reason}", node.log_text()[logged:]
    ), node.log_text()[logged:]
    assert read(path_of(node, "identity")) == identity and not os.path.exists(
        path_of(node, "set-aside", "identity")
    )


def first_of_the_view_heals():
    with Cluster(3) as cluster:
        fill(cluster)
        node = cluster.nodes[0]
        assert node.metrics()["trilith_set_aside"] == 0
        fail_by_check(node)
        heals(cluster, node)
        cluster.wait_equal()
        assert node.metrics()["trilith_set_aside"] == 1
        assert "set-aside" in node.request("GET", "/v1/status").json()["warning"]
        shutil.rmtree(path_of(node, "set-aside"))
        assert node.metrics()["trilith_set_aside"] == 0


def heals_through_the_mark():
    """Checks that a node with a damaged log rejoins through the addresses saved in its marker file `damaged` when its
    options name no running member."""
    with Cluster(3) as cluster:
        fill(cluster)
        node = cluster.nodes[1]
        fail_by_check(node)
        node.join = cluster.make_nodes(1)[0]
        heals(cluster, node)


def table_of_group_0_heals_in_one_start():
    with Cluster(4, options=["--shards", "2"]) as cluster:
        fill(cluster)
        node = cluster.nodes[2]
        node.kill()
        overwrite_head(*glob.glob(path_of(node, "kv.0.*", "data.mdb")))
        heals(cluster, node)


def nothing_moves_without_a_quorum():
    with Cluster(3) as cluster:
        fill(cluster)
        node, other = cluster.nodes[:2]
        node.kill()
        other.kill()
        overwrite_head(path_of(node, "log", "data.mdb"))
        fails_in_place(node, "no member confirms")
        cluster.wait_ready([other.start()])
        os.mkdir(path_of(node, "set-aside"))
        fails_in_place(node, "exists already")


def damage_everywhere_forms_no_cluster():
    with Cluster(3) as cluster:
        fill(cluster)
        for node in cluster.nodes:
            fail_by_check(node)
        for node in cluster.nodes:
            node.start()
        for node in cluster.nodes:
            assert node.wait() == 4 and not os.path.exists(path_of(node, "set-aside"))

        # Empty nodes must not form a new cluster while any of them still has damaged data in its folder set-aside.
        for kept in cluster.nodes[:2]:
            for node in cluster.nodes:
                node.kill()
                node.empty()
            os.makedirs(path_of(kept, "set-aside"))
            for node in cluster.nodes:
                node.start()
            first = cluster.nodes[0]
            texts = (
                [f"{n.address} (has no cluster)" for n in cluster.nodes[1:]]
                if kept is first
                else [f"{kept.address} (another view)"]
            )
            wait_for(
                lambda: all(text in first.log_text() for text in texts),
                10,
                "the first node to hear the others",
                first,
            )
            assert not any(node.ready() for node in cluster.nodes)


def an_interrupted_move_is_finished(moved):
    with Cluster(3) as cluster:
        fill(cluster)
        node = cluster.nodes[0]
        node.kill()
        names = set(os.listdir(node.dir)) - {"lock"}
        os.mkdir(path_of(node, "set-aside.part"))
        os.rename(path_of(node, moved), path_of(node, "set-aside.part", moved))
        cluster.wait_ready([node.start()])
        assert set(os.listdir(path_of(node, "set-aside"))) == names
        assert not os.path.exists(path_of(node, "set-aside.part"))
        check_keys(node)


def main():
    cases = (
        first_of_the_view_heals,
        heals_through_the_mark,
        table_of_group_0_heals_in_one_start,
        nothing_moves_without_a_quorum,
        damage_everywhere_forms_no_cluster,
        lambda: an_interrupted_move_is_finished("identity"),
        lambda: an_interrupted_move_is_finished("log"),
    )
    with concurrent.futures.ThreadPoolExecutor(len(cases)) as pool:
        for result in [pool.submit(case) for case in cases]:
            result.result()
    print("set_aside: ok")


if __name__ == "__main__":
    main()
