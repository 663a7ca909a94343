"""Tests a watch with the EventSource of Chromium."""

import pytest

from lib.browser import Browser
from lib.cluster import Cluster, wait_for

pytestmark = [pytest.mark.needs("browser"), pytest.mark.tier(3)]

WATCH = """
    window.keys = [];
    window.errorsCount = 0;
    window.source = new EventSource("/v1/watch?prefix=k");
    source.onmessage = ({ data }) => keys.push(...(JSON.parse(data).events ?? []).map((e) => e.key));
    source.onerror = () => errorsCount++;"""


def test_a_browser_resumes_after_an_outage():
    with Cluster(3) as cluster, Browser() as browser:
        node, *others = cluster.nodes

        def wait_until(condition):
            closed = "source.readyState === EventSource.CLOSED"
            wait_for(lambda: browser.run(f"return {condition} || {closed}"), 60, condition)
            assert not browser.run(f"return {closed}")

        browser.open(f"http://{node.address}/v1/status")
        browser.run(WATCH)
        wait_until("source.readyState === EventSource.OPEN")
        assert node.put("k1", "").status == 201
        wait_until("keys.length === 1")

        for other in others:
            other.kill()
        wait_until("errorsCount >= 3")  # The watch has ended, and two attempts were refused.
        node.kill()
        for other in others:
            other.start()
        cluster.wait_ready(others)
        assert others[0].put("k2", "").status == 201
        node.start()
        wait_until("keys.length >= 2")
        assert browser.run("return keys") == ["k1", "k2"]
