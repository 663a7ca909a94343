"""The arguments of connect(), checked and completed from the environment."""

import ipaddress
import os
import pathlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeAlias

from ._credentials import Credentials, Files

Path: TypeAlias = str | os.PathLike[str]

_ADDRESS = re.compile(
    r"(?:(?:[\w-]{1,63}\.){0,126}[\w-]{1,63}\.?|\[([\w:.%-]+)\]):(\d{1,5})", re.ASCII
)
_ENDPOINT = re.compile(
    r"(?:(https?)://)?(.*?)(?::0*(\d+))?/?", re.ASCII | re.IGNORECASE | re.DOTALL
)
_DEFAULT_PORTS = {"http": "80", "https": "443"}
_BOOLEANS = {"yes": True, "true": True, "1": True, "no": False, "false": False, "0": False}


@dataclass(frozen=True)
class Settings:
    endpoints: list[str]  # origins, such as https://a:8080
    credentials: Credentials
    timeout: float
    routing: bool


def is_address(text: str) -> bool:
    """Returns whether the text is HOST:PORT, without characters that could change the meaning of a
    URL."""
    match = _ADDRESS.fullmatch(text)
    if match and match[1]:
        try:
            ipaddress.IPv6Address(match[1])
        except ValueError:
            return False
    return match is not None and 0 < int(match[2]) < 65536


def _variable(name: str) -> str | None:
    return os.environ.get(name) or None


def _origin_of(endpoint: str, default_scheme: str) -> str:
    match = _ENDPOINT.fullmatch(endpoint.strip())
    assert match is not None
    scheme = (match[1] or "").lower()
    address = f"{match[2]}:{match[3] or _DEFAULT_PORTS.get(scheme, '')}"
    if not is_address(address):
        raise ValueError(
            "each endpoint must be HOST:PORT, http://HOST[:PORT] or https://HOST[:PORT]"
        )
    return f"{scheme or default_scheme}://{address}"


def _is_loopback(origin: str) -> bool:
    """Returns whether the host is a loopback address. No name is resolved, because the result could
    change."""
    host = origin.partition("://")[2].rpartition(":")[0].strip("[]")
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host.lower() == "localhost"
    return address.is_loopback if address.version == 4 else address == ipaddress.ip_address("::1")


def _allows_plain_token(option: bool | None) -> bool:
    if option is None:
        if (text := _variable("TRILITH_ALLOW_PLAIN_TOKEN") or "no") not in _BOOLEANS:
            raise ValueError("TRILITH_ALLOW_PLAIN_TOKEN must be yes, true, 1, no, false or 0")
        return _BOOLEANS[text]
    if not isinstance(option, bool):
        raise TypeError("allow_plain_token must be True or False")
    return option


def _check_token_is_protected(origins: list[str]) -> None:
    for origin in origins:
        if origin.startswith("http:") and not _is_loopback(origin):
            raise ValueError(
                f"the token would be sent to {origin} in plain text; use https://, or allow that "
                "with allow_plain_token=True or TRILITH_ALLOW_PLAIN_TOKEN=yes"
            )


def make_settings(
    endpoints: str | Sequence[str] | None,
    token: str | None,
    token_file: Path | None,
    ca: Path | None,
    cert: Path | None,
    key: Path | None,
    timeout: float,
    routing: bool,
    allow_plain_token: bool | None,
) -> Settings:
    if token is None and token_file is None and cert is None:
        cert, key = _variable("TRILITH_CLIENT_CERT"), key or _variable("TRILITH_CLIENT_KEY")
        token_file = _variable("TRILITH_TOKEN_FILE")
    # TRILITH_CA may be set for other programs, so it does not conflict with http://.
    needs_tls = ca is not None or cert is not None
    if ca is None:
        ca = _variable("TRILITH_CA")
    if endpoints is None:
        endpoints = _variable("TRILITH_ENDPOINTS") or "127.0.0.1:8081"
    if isinstance(endpoints, str):
        endpoints = endpoints.strip().removesuffix(",").split(",")
    if token is not None and token_file is not None:
        raise ValueError("token and token_file exclude each other")
    if key is not None and cert is None:
        raise ValueError("client_key needs client_cert")
    if not timeout > 0:
        raise ValueError("the timeout must be a positive number of seconds")

    has_token = token is not None or token_file is not None
    origins = [
        _origin_of(endpoint, "https" if has_token or ca or cert else "http")
        for endpoint in endpoints
    ]
    if not origins:
        raise ValueError("at least one endpoint is required")
    has_tls = [origin.startswith("https:") for origin in origins]
    if needs_tls and not any(has_tls):
        raise ValueError("ca and client_cert need TLS, but all endpoints begin with http://")
    if not _allows_plain_token(allow_plain_token) and has_token:
        _check_token_is_protected(origins)
    # The paths must stay valid if the program changes its directory.
    files = Files(
        *(
            None if path is None else pathlib.Path(path).absolute()
            for path in (token_file, ca, cert, key)
        )
    )
    credentials = Credentials(token, files, any(has_tls))
    # An address that was received without TLS may be forged, and must not get the token.
    return Settings(origins, credentials, timeout, routing and (not has_token or all(has_tls)))
