"""Sets the rules that keep lasting versions."""

from lib.cluster import wait_for
from lib.secured import expect


def keep_versions(node, prefix, count):
    """Sets a rule, and waits until it has recorded the existing keys."""

    def is_ready():
        rules = expect(node.request("GET", f"/v1/version-rules?prefix={prefix}"), 200).json()
        return [rule["state"] for rule in rules["rules"]] == ["ready"]

    expect(node.request("PUT", f"/v1/version-rules?prefix={prefix}&count={count}"), 200)
    wait_for(is_ready, 60, "the rule", node)
