"""The client library for Trilith. `trilith.connect` returns a blocking client, and `trilith.aio` is
for asyncio."""

from . import aio, txn
from ._blocking import Client, Lease, Lock, Mirror, Transaction, Watch, connect
from ._data import Change, Item, Key, Value
from ._errors import (
    AccessDenied,
    Closed,
    ClusterChanged,
    Compacted,
    ConditionFailed,
    Conflict,
    Lost,
    NotFound,
    OutcomeUnknown,
    TrilithError,
    Unavailable,
    VersionNotKept,
)
from ._versions import Version, VersionIndex

__all__ = [
    "AccessDenied",
    "Change",
    "Client",
    "Closed",
    "ClusterChanged",
    "Compacted",
    "ConditionFailed",
    "Conflict",
    "Item",
    "Key",
    "Lease",
    "Lock",
    "Lost",
    "Mirror",
    "NotFound",
    "OutcomeUnknown",
    "Transaction",
    "TrilithError",
    "Unavailable",
    "Value",
    "Version",
    "VersionIndex",
    "VersionNotKept",
    "Watch",
    "aio",
    "connect",
    "txn",
]
