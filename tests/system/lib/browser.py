"""Chromium under the control of WebDriver, for the tests and the screenshots of the dashboard."""

import base64
import hashlib
import http.client
import json
import os
import shutil
import subprocess
import tarfile
import tempfile
import time

from lib.cluster import BUILD, base_directory, free_ports, wait_for

# These options keep Chromium from connecting to anything but loopback.
OPTIONS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--host-resolver-rules=MAP hostile.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)
ENTER, HOME = "\ue007", "\ue011"  # WebDriver's codes for the Enter and Home keys
DESKTOP, PHONE = (1200, 900), (375, 740)
AXE_VERSION = "4.14.2"
AXE_SHA256 = "e371a5d1ea99627ab4c1a55c4bcea983e309887f5e86d91472c28a56c84f4d5c"


def fetch_axe():
    """Returns the source of the accessibility checker axe-core, or None if npm cannot get it.
    Debian has no package of it."""
    name = f"axe-core-{AXE_VERSION}.tgz"
    path = os.path.join(BUILD, name)
    if not os.path.exists(path):
        with tempfile.TemporaryDirectory(dir=BUILD) as directory:
            command = ["npm", "pack", "--ignore-scripts", "--fetch-retries=1"]
            command += [f"axe-core@{AXE_VERSION}"]
            try:
                subprocess.run(command, cwd=directory, capture_output=True, check=True, timeout=120)
            except (OSError, subprocess.SubprocessError):
                return None
            os.rename(os.path.join(directory, name), path)
    with open(path, "rb") as file:
        assert (
            hashlib.file_digest(file, "sha256").hexdigest() == AXE_SHA256
        ), f"{path} has the wrong checksum"
    with tarfile.open(path) as archive:
        return archive.extractfile("package/axe.min.js").read().decode()


class Browser:
    """A context manager that runs headless Chromium and controls it through WebDriver."""

    def __enter__(self):
        chromium, driver = map(shutil.which, ("chromium", "chromedriver"))
        self.dir = tempfile.mkdtemp(prefix="trilith-system-", dir=base_directory())
        # The test chooses chromedriver's port, because without IPv6 chromedriver does not report a
        # port that it chose itself.
        (self.port,) = free_ports(1)
        self.process = subprocess.Popen(
            [driver, f"--port={self.port}"],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        self.path = "/session"
        try:
            assert any(
                "started successfully" in line for line in self.process.stdout
            ), "chromedriver has exited"
            arguments = [
                *OPTIONS,
                f"--user-data-dir={self.dir}",
                *["--no-sandbox"] * (os.geteuid() == 0),
            ]
            options = {
                "goog:chromeOptions": {"binary": chromium, "args": arguments},
                "acceptInsecureCerts": True,
                "goog:loggingPrefs": {"browser": "SEVERE"},
                "timeouts": {"script": 120000},
            }
            self.path += (
                "/" + self.call("", {"capabilities": {"alwaysMatch": options}})["sessionId"]
            )
            self.resize(*DESKTOP)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        try:
            if self.path != "/session":
                self.call("", method="DELETE")
        finally:
            self.process.terminate()
            self.process.wait()
            shutil.rmtree(self.dir, ignore_errors=True)

    def call(self, command, body=None, method="POST"):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=180)
        try:
            connection.request(
                method, self.path + command, json.dumps(body or {}) if method == "POST" else None
            )
            response = connection.getresponse()
            value = json.loads(response.read())["value"]
        finally:
            connection.close()
        assert response.status == 200, (command, body, value)
        return value

    def run(self, script, *arguments):
        return self.call("/execute/sync", {"script": script, "args": arguments})

    def open(self, url):
        self.call("/url", {"url": url})

    def element(self, selector):
        (identifier,) = self.call("/element", {"using": "css selector", "value": selector}).values()
        return "/element/" + identifier

    def click(self, selector):
        self.call(self.element(selector) + "/click")

    def point_at(self, selector):
        """Moves the mouse to the middle of an element, and returns that position."""
        x, y = self.run(
            "const element = document.querySelector(arguments[0]);"
            "element.scrollIntoView({block: 'nearest'});"
            "const box = element.getBoundingClientRect();"
            "return [box.x + box.width / 2, box.y + box.height / 2]",
            selector,
        )
        self.devtools("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)
        return x, y

    def click_at(self, x, y):
        for kind in ("mousePressed", "mouseReleased"):
            self.devtools(
                "Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1
            )

    def has_focus(self, selector):
        return self.run("return document.activeElement.matches(arguments[0])", selector)

    def type(self, selector, text):
        element = self.element(selector)
        self.call(element + "/clear")
        self.call(element + "/value", {"text": text})

    def devtools(self, command, **parameters):
        return self.call("/goog/cdp/execute", {"cmd": command, "params": parameters})

    def resize(self, width, height):
        self.devtools(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=False,
        )

    def set_scheme(self, scheme):
        self.devtools(
            "Emulation.setEmulatedMedia",
            features=[{"name": "prefers-color-scheme", "value": scheme}],
        )

    def console_errors(self):
        """Returns the errors that the browser's console has logged since the previous call."""
        return self.call("/se/log", {"type": "browser"})

    def save_screenshot(self, path, bottom="body"):
        """Saves the page, down to the end of an element, as a PNG file."""
        width, height = self.run(
            "return [innerWidth, "
            "document.querySelector(arguments[0]).getBoundingClientRect().bottom + scrollY + 10]",
            bottom,
        )
        clip = {"x": 0, "y": 0, "width": width, "height": int(height), "scale": 1}
        picture = self.devtools("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)
        with open(path, "wb") as file:
            file.write(base64.b64decode(picture["data"]))

    def texts(self, selector):
        """Returns the texts of the visible elements that match the CSS selector."""
        return self.run(
            "return [...document.querySelectorAll(arguments[0])].filter(e => e.checkVisibility())"
            ".map(e => e.textContent)",
            selector,
        )

    def text(self, selector):
        return "\n".join(self.texts(selector))

    def value(self, selector):
        return self.run("return document.querySelector(arguments[0]).value", selector)

    def wait_until(self, selector, holds, what):
        """Waits until the texts of the elements that match the selector satisfy a condition, and
        returns them."""
        seen = []

        def is_shown():
            seen[:] = self.texts(selector)
            # Sleep between polls of the page, because each costs CPU time in the test, chromedriver
            # and Chromium.
            return holds(seen) or time.sleep(0.1)

        try:
            wait_for(is_shown, 20, f"{what} in {selector}")
        except AssertionError as error:
            raise AssertionError(
                f"{error}: {seen}; the summary: {self.text('#summary').split()}; "
                f"the console: {self.console_errors()}"
            ) from None
        return seen

    def wait(self, selector, *parts):
        """Waits until each string in `parts` appears in the elements that match the selector."""
        return self.wait_until(
            selector, lambda texts: texts and all(p in "\n".join(texts) for p in parts), parts
        )

    def wait_count(self, selector, count):
        return self.wait_until(selector, lambda texts: len(texts) == count, f"{count} elements")

    def show(self, view):
        """Goes to a view of the dashboard."""
        link = f'#views [href="#{view}"]'
        self.wait(link)
        self.click(link)
        self.wait(link + "[aria-current=page]")
