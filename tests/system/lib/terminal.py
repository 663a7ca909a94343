"""Runs the command line or a node on a pseudoterminal."""

import codecs
import os
import pty
import re
import select
import termios
import time

from lib.cluster import program, wait_for

ENABLED = ["--enable-fault-injection"]


class Terminal:
    """A trilith process that runs on a pseudoterminal. `command` can replace the path of the
    program with another command that runs it."""

    def __init__(self, history, *words, command=None):
        environment = {
            **os.environ,
            "TERM": "xterm",
            "LC_ALL": "C",
            "TRILITH_SHELL_HISTORY": history,
        }
        self.shown = ""
        # A read may end in the middle of a character.
        self.decoder = codecs.getincrementaldecoder("utf-8")("replace")

        command = command or [program("trilith")]
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            try:
                termios.tcsetwinsize(0, (40, 200))
                os.execvpe(command[0], [*command, *words], environment)
            finally:
                os._exit(127)

    def expect(self, pattern, timeout=90):
        """Waits until the terminal's output since the previous match contains the pattern."""
        deadline = time.monotonic() + timeout
        while not (found := re.search(pattern, self.shown)):
            ready, _, _ = select.select([self.fd], [], [], max(0, deadline - time.monotonic()))
            assert ready, f"waited {timeout} s for {pattern!r}: {self.shown!r}"
            try:
                self.shown += self.decoder.decode(os.read(self.fd, 4096))
            except OSError:
                raise AssertionError(f"ended before {pattern!r}: {self.shown!r}") from None
        self.shown = self.shown[found.end() :]
        return found.group()

    def complete(self, line, response):
        """Types a line that uses tab completion, and checks the response. Retries, because the
        lookup of keys may time out on a busy machine."""
        for _ in range(20):
            self.type(line)
            if re.fullmatch(response, self.expect(response + "|not closed|KEY_DOES_NOT_EXIST")):
                return
            self.expect("trilith> ")
        raise AssertionError(f"{line!r} was not completed")

    def type(self, text):
        os.write(self.fd, text.encode())

    def wait(self, timeout=90):
        """Waits for the process to exit and returns its exit code. Keeps reading the terminal, so
        that the process cannot block on output."""
        deadline = time.monotonic() + timeout
        try:
            while select.select([self.fd], [], [], max(0, deadline - time.monotonic()))[0]:
                self.shown += self.decoder.decode(os.read(self.fd, 4096))
            raise AssertionError(f"waited {timeout} s for the end: {self.shown!r}")
        except OSError:  # Reading a pseudoterminal fails once the child process has closed it.
            pass
        finally:
            os.close(self.fd)  # Closing the terminal sends SIGHUP to a shell that is still running.
            status = os.waitpid(self.pid, 0)[1]
        return os.waitstatus_to_exitcode(status)


class NodeTerminal:
    """A node whose standard input and output are a terminal."""

    def __init__(self, node):
        self.node, self.text = node, ""
        self.fd, child = pty.openpty()
        command = [node.program, "--address", node.address, "--view", node.cluster.view]
        command += ["--data-dir", node.dir, *ENABLED]
        node.spawn(
            command,
            stdin=child,
            stdout=child,
            start_new_session=True,
            env={**os.environ, **node.cluster.env},
        )
        os.close(child)

    def type(self, line, expected):
        """Types a line on the node's terminal, and returns the output once it matches the pattern
        `expected`."""
        self.text = ""
        os.write(self.fd, f"{line}\n".encode())

        def found():
            if select.select([self.fd], [], [], 0)[0]:
                self.text += os.read(self.fd, 65536).decode()
            return re.search(expected, self.text)

        try:
            wait_for(found, 20, expected, self.node)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.text!r}") from None
        return self.text
