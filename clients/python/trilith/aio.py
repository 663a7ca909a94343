"""The interface for asyncio. The errors and the types of data are those of the package
`trilith`."""

from ._client import Client, connect
from ._leases import Lease
from ._locks import Lock
from ._mirror import Mirror
from ._transact import Transaction
from ._watches import Watch

__all__ = ["Client", "Lease", "Lock", "Mirror", "Transaction", "Watch", "connect"]
