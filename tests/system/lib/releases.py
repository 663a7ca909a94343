"""Makes releases of a prefix, and writes the reports of hosts without running their mirrors."""

import json
import os
from urllib.parse import quote

from lib.cluster import run_trilith
from lib.mirrors import Mirror, commit

HOSTS_PER_TXN = 40


class Site:
    """A prefix of an open cluster, with its source directory. The hosts mirror its folder web/."""

    def __init__(self, cluster, prefix, path):
        self.cluster, self.prefix, self.path = cluster, prefix, path
        self.base = f".trilith/hosts/{prefix}web/{{.hosts}}"
        self.source = path / "source/web"
        self.source.mkdir(parents=True)

    def run(self, *words, code=0):
        env = os.environ | {"SUDO_USER": "ann"}
        done = run_trilith(self.cluster.nodes, *words, text=True, env=env)
        assert done.returncode == code, done
        return done.stdout

    def keep_versions(self):
        self.run("versions", "keep", "--count", "20", "--", self.prefix)

    def sync(self, message, *words, code=0):
        """Makes a release whose file `version` has the message."""
        (self.source / "version").write_text(message)
        options = "--yes", "--message", message, *words
        self.run("sync", *options, "--", self.source.parent, self.prefix, code=code)

    def mirror(self, name, wave, *words):
        own = f"{self.prefix}web/"
        return Mirror(self.cluster.nodes, own, self.path / name, "--wave", str(wave), *words)

    def hosts(self):
        return [
            json.loads(row) for row in self.run("-o", "json", "hosts", self.prefix).splitlines()
        ]

    def position(self):
        """Returns the position of the newest release."""
        record = json.loads(self.run("get", f".trilith/releases/{self.prefix}"))
        return record["releases"][0]["position"]

    def digest(self):
        """Returns the digest that a mirror reports for the present state."""
        path = f"/v1/kv?prefix={quote(self.base)}report:&limit=1000"

        def applied():
            items = self.cluster.nodes[0].request("GET", path).json()["items"]
            reports = (json.loads(item["value"]) for item in items)
            return next((r["applied"] for r in reports if r.get("applied", "0") != "0"), None)

        with self.mirror("probe", 1) as mirror:
            mirror.wait_for(applied, "a report")
            digest = applied()
            mirror.process.terminate()
            mirror.process.wait(60)
        return digest

    def report(self, names, wave, applied, rejected=None, **texts):
        """Writes the keys of hosts that run a digest, or that are silent if `applied` is None."""
        for first in range(0, len(names), HOSTS_PER_TXN):
            values = {}
            for name in names[first : first + HOSTS_PER_TXN]:
                report = {"host": name, "directory": "/etc/web.d", "wave": wave, **texts}
                values[f"report:{name}"] = json.dumps(report)
                if applied is not None:
                    values[f"live-{wave}-{applied}:{name}"] = ""
                if rejected is not None:
                    values[f"rejected-{wave}-{rejected}:{name}"] = ""
            commit(self.cluster, self.base, values)
