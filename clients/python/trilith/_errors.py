"""The exceptions of the library, and the error responses that they stand for."""

import json
from typing import Literal

# The exceptions that result from decoding a response that does not have the expected form.
MALFORMED = (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError)


class TrilithError(Exception):
    """A call has failed. `code` names the reason, and `status` is the HTTP status, or 0 without a
    response."""

    outcome: Literal["not_executed", "unknown"] = "not_executed"

    def __init__(self, code: str, message: str, status: int = 0) -> None:
        super().__init__(code, message, status)
        self.code, self.message, self.status = code, message, status

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class OutcomeUnknown(TrilithError):
    """The write may have taken effect, or may still do so. After every other error it has not."""

    outcome = "unknown"


class Unavailable(TrilithError):
    """No node has served the request within the timeout."""


class AccessDenied(TrilithError):
    """The credentials are missing or invalid, or lack a right."""


class NotFound(TrilithError):
    """The key or the lease does not exist."""


class ConditionFailed(TrilithError):
    """A condition does not hold. For a single write, `revision` is that of the key, or 0 if the key
    is absent."""

    revision: int | None = None


class Conflict(TrilithError):
    """Other clients have kept changing the keys of a transaction, or have kept a lock, for too
    long."""


class Compacted(TrilithError):
    """The position is too old, or belongs to another cluster."""


class ClusterChanged(Compacted):
    """The endpoints lead to another cluster than before, or the position belongs to another
    cluster."""


class VersionNotKept(Compacted):
    """No value of the key with this revision is among its lasting versions."""


class Lost(TrilithError):
    """A lock or a lease has ended, or may have ended, before its release."""


class Closed(TrilithError):
    """The client, or the object that it has returned, is closed."""


_BY_STATUS = {
    401: AccessDenied,
    403: AccessDenied,
    429: Unavailable,
    503: Unavailable,
    507: Unavailable,
}
_BY_CODE = {
    "not_found": NotFound,
    "no_lease": NotFound,
    "condition_failed": ConditionFailed,
    "compacted": Compacted,
    "wrong_cluster": ClusterChanged,
    "position_ahead": Compacted,
}


def error_of(status: int, body: bytes) -> TrilithError:
    """Returns the error that one response reports."""
    try:
        fields = json.loads(body)["error"]
        code, message = str(fields["code"]), str(fields["message"])
        is_unknown = fields["outcome"] != "not_executed"
    except MALFORMED:
        # A proxy may have passed the request on. Its page is not quoted, because the page could
        # repeat the token.
        fields, code = {}, "bad_response"
        message = f"the response with status {status} is not in Trilith's format"
        is_unknown = not 300 <= status < 500
    kind = (
        OutcomeUnknown if is_unknown else _BY_CODE.get(code, _BY_STATUS.get(status, TrilithError))
    )
    error = kind(code, message, status)
    if isinstance(error, ConditionFailed):
        error.revision = fields.get("revision")
    return error
