"""The library's client for HTTP/1.1. It never repeats a request or replaces a socket, which would
hide an unknown outcome, and bypass the check of a leader's cluster id."""

from .connection import Connection, Response
from .pool import Pool

__all__ = ["Connection", "Pool", "Response"]
