"""Runs the manual's commands, as they are written, on an imitation of an installed machine.

Each command gets a mount namespace with the package's paths, in which only the data volume has free
space. The caller needs the marker `private_network`.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

from lib import transcripts
from lib.cluster import BUILD, ROOT, wait_for
from lib.engine import blocks_of

PAGE = "disaster-recovery.md"
# The descriptors keep the sources reachable when a mount hides their paths. The test executes the
# requests of systemctl, which are lines of the output.
SETUP = """
exec 3<"$1" 4<"$2" 5<"$3" 2>&1
mount -t tmpfs -o size=64k system /var/lib
mkdir /var/lib/{trilith,home,tmp}
cp /dev/fd/5/*.key /var/lib/home/ 2>/dev/null || true
mount -c --bind /dev/fd/3 /var/lib/trilith
mount -c --bind /dev/fd/4 /etc
for dir in /tmp /var/tmp; do [[ :$3:$PATH = *:$dir/* ]] || mount --bind /var/lib/tmp $dir; done
cd /var/lib/home
sudo() { if [ "$1" = -u ]; then shift 2; fi; "$@"; }
systemctl() { echo "systemctl $1"; read -r; }
journalctl() { cat "$LOG"; }
trilith() { if [ "$1" = recover ]; then command trilith "$@" <<<yes; else command trilith "$@"; fi; }
"""


def transcript_of(heading):
    """Returns each command that the page shows under a heading, with its documented output."""
    text = Path(ROOT, "docs", "operations", PAGE).read_text()
    section = text.split(f"# {heading}\n")[1].split("\n#")[0]
    return [part for part in transcripts.parse(section) if not isinstance(part, str)]


class Machine:
    """The machine of a node, whose /etc/trilith describes the node's cluster."""

    def __init__(self, node, programs=BUILD):
        self.node, self.programs = node, os.path.abspath(programs)
        self.config, self.work = Path(f"{node.dir}.etc/trilith"), Path(node.dir, "recovery")
        if self.config.exists():
            return
        self.config.mkdir(parents=True)
        shutil.copy("/etc/ld.so.cache", self.config.parent)
        (self.config.parent / "passwd").write_text("trilith:x:0:0::/:/bin/sh\n")
        (self.config.parent / "group").write_text("trilith:x:0:\n")
        text = f"address = {node.address}\ndata-dir = /var/lib/trilith\n#await-restore = false\n"
        if node.cluster.keys:
            shutil.copy(node.cluster.keys.secret_file, self.config / "secret")
            text += "secret-file = /etc/trilith/secret\n"
        (self.config / "trilith.conf").write_text(text)
        (self.config / "trilith.conf").chmod(0o644)

    def systemctl(self, verb):
        node = self.node
        if verb == "stop":
            if node.running:
                node.process.terminate()
                node.wait(120)
            return
        count = node.log_text().count("event=listening")
        awaits = "\nawait-restore = true" in (self.config / "trilith.conf").read_text()
        secret = [f"--secret-file={self.config}/secret"] if node.cluster.keys else []
        node.start(["--await-restore"] * awaits + secret)
        wait_for(lambda: node.log_text().count("event=listening") > count, 60, "the start", node)

    def run(self, commands, code=0):
        """Runs commands in a new shell, checks the exit code unless that is None, and returns the
        output."""
        node, output = self.node, ""
        os.makedirs(node.dir, exist_ok=True)
        with subprocess.Popen(
            ["timeout", "300", "unshare", "--mount", "bash", "-ec", SETUP + commands, "bash"]
            + [node.dir, self.config.parent, node.cluster.dir],
            env={"PATH": f"{self.programs}:{os.environ['PATH']}", "LOG": node.log}
            | {name: text for name, text in node.cluster.env.items() if name.startswith("TL_")},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as shell:
            for line in shell.stdout:
                if line.startswith("systemctl "):
                    self.systemctl(line.split()[1])
                    print(file=shell.stdin, flush=True)
                else:
                    output += line
        assert code in (None, shell.returncode), (commands, shell.returncode, output)
        return output

    def follow(self, *headings, page=PAGE, settings=""):
        """Runs the blocks under these headings in one shell, after the commands `settings`."""
        blocks = blocks_of(page)
        return self.run(settings + "".join(block for name in headings for block in blocks[name]))

    def run_on_volume(self, commands, code=0):
        return self.run(blocks_of(PAGE)["Work on the data volume"][0] + commands, code)

    def fetch(self, command, machine, name):
        """Runs the page's ssh command for another machine, and names the resulting file `name`."""
        remote = re.fullmatch(r"ssh admin@db2 (.*) > db2\.backup", command)[1]
        self.run_on_volume("")
        output = machine.run(f"{remote} > /dev/fd/5/{name}")
        shutil.move(Path(machine.node.cluster.dir, name), self.work)
        return output

    def collect(self, *machines):
        """Copies the files that other machines have saved, and the data that they have moved."""
        self.run_on_volume("")
        for machine in machines:
            for path in machine.work.glob("*.backup"):
                shutil.copy(path, self.work)
            for path in machine.work.glob("old-*"):
                shutil.copytree(path, self.work / path.name)
