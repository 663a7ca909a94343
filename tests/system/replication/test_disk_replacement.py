"""Replaces all disks in turn. Only /readyz decides when the next node may be stopped."""

import pytest

from lib.load import Load
from lib.membership import expect_keys, write_keys

pytestmark = pytest.mark.slow


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "count, options", [(3, []), (6, ["--shards", "2"])], ids=["plain", "shards"]
)
def test_a_rolling_replacement_of_disks_loses_no_write(new_cluster, count, options):
    cluster = new_cluster(count, options)
    write_keys(cluster.nodes[0])
    with Load(cluster, clients=2, pause=0.01) as load:
        for node in cluster.nodes:
            before = load.acked
            node.kill()
            node.empty()
            cluster.wait_ready([node.start()])
            assert load.acked > before, "there is no load"
    expect_keys(cluster.nodes[0])
    load.check(cluster.nodes[0])
