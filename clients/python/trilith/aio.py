"""The interface for asyncio. The errors and the types of data are those of the package
`trilith`."""

from ._client import Client, connect
from ._leases import Lease, Lock
from ._transact import Transaction
from ._watches import Mirror, Watch

__all__ = ["Client", "Lease", "Lock", "Mirror", "Transaction", "Watch", "connect"]
