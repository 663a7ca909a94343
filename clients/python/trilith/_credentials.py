"""The token and the TLS context of a client, which follow the changes of their files."""

import contextlib
import functools
import math
import os
import pathlib
import re
import ssl
import sys
from typing import NamedTuple

from ._runtime import now

CHECK_SECONDS = 1.0  # the time after which the files are read again
GRACE_SECONDS = 3.0  # the time for which refusals are retried
_CONVERSION = "convert UTF-16 with: iconv -f UTF-16 -t UTF-8"


class Files(NamedTuple):
    token: pathlib.Path | None
    ca: pathlib.Path | None
    cert: pathlib.Path | None
    key: pathlib.Path | None


def _checked_token(text: str) -> str:
    if not re.fullmatch("[!-~]+", token := text.strip()):
        raise ValueError("the token must be one word of printable ASCII characters")
    return token


def _read_token(path: pathlib.Path) -> str:
    try:
        return _checked_token(path.read_text("utf-8-sig"))
    except UnicodeDecodeError:
        raise ValueError(f"the token file is not UTF-8; {_CONVERSION}") from None
    except OSError as error:
        # The path is omitted, because it may be a token that was passed by mistake.
        raise OSError(error.errno, f"cannot read the token file: {error.strerror}") from None


def _new_context(files: Files) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # A trusted CA need not be a root.
    try:
        if files.ca is None:
            context.load_default_certs()
        else:
            context.load_verify_locations(files.ca)
        if files.cert is not None:
            context.load_cert_chain(files.cert, files.key, password="")
    except OSError as error:
        raise ValueError(
            f"ca, client_cert and client_key must name readable PEM files in UTF-8: {error}"
        ) from error
    return context


def _contents(*paths: pathlib.Path | None) -> list[bytes] | None:
    """Returns the contents of the files, or None if any of them cannot be read repeatedly, such as
    a pipe."""
    with contextlib.suppress(OSError):
        if all(path.is_file() for path in paths if path):
            return [path.read_bytes() for path in paths if path]
    return None


def _stamp(path: str | pathlib.Path) -> object:
    """Returns a value that changes whenever the file or the folder's listing does."""
    status = os.stat(path)
    return status.st_dev, status.st_ino, status.st_ctime_ns, status.st_size


@functools.lru_cache(maxsize=4)
def _shared_context(files: Files, _state: object) -> ssl.SSLContext:
    return _new_context(files)


def _tls_context(files: Files, contents: list[bytes] | None) -> ssl.SSLContext:
    """Returns a context for the files' present contents. Loading them costs more than a handshake,
    so clients share the context while the files are unchanged."""
    paths = [files.ca, files.cert, files.key]
    if contents is None or (files.ca is None and sys.platform == "win32"):
        return _new_context(files)
    system = ssl.get_default_verify_paths()[:2] if files.ca is None else ()
    try:
        state = (*contents, *(_stamp(path) for path in (*paths, *system) if path))
    except OSError:
        return _new_context(files)
    return _shared_context(files._replace(token=None), state)


class Credentials:
    def __init__(self, token: str | None, files: Files, uses_tls: bool) -> None:
        self._files = files
        self._tls_contents = _contents(files.ca, files.cert, files.key)
        self.token = (
            _read_token(files.token)
            if files.token
            else None
            if token is None
            else _checked_token(token)
        )
        self.tls = _tls_context(files, self._tls_contents) if uses_tls else None
        self._checked_at = now()
        self._grace_end = -math.inf  # infinite if the next refusal begins a grace period

    def refresh(self) -> None:
        """Reads the files again if that is due."""
        if now() >= self._checked_at + CHECK_SECONDS:
            self._reload()

    def record_success(self) -> None:
        self._grace_end = math.inf

    def may_retry(self, is_tls_failure: bool) -> bool:
        """Reads the files after a 401 response or a TLS failure, and returns whether to retry. The
        files and the nodes do not change at the same moment, so credentials that are new or have
        worked get a grace period."""
        if not (self._files.cert or (self._files.ca if is_tls_failure else self._files.token)):
            return False
        self._reload()
        self._grace_end = min(self._grace_end, now() + GRACE_SECONDS)
        return now() < self._grace_end

    def _reload(self) -> None:
        """Adopts the changes of the files. A missing or invalid file is probably being replaced,
        and is ignored."""
        files, before, self._checked_at = self._files, (self.token, self.tls), now()
        with contextlib.suppress(OSError, ValueError):
            if files.token and files.token.is_file():
                self.token = _read_token(files.token)
        with contextlib.suppress(ValueError):
            if self.tls and (contents := _contents(files.ca, files.cert, files.key)) not in (
                None,
                self._tls_contents,
            ):
                self.tls, self._tls_contents = _tls_context(files, contents), contents
        if (self.token, self.tls) != before:
            self._grace_end = math.inf
