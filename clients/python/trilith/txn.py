"""The conditions, operations and results of Client.txn()."""

from dataclasses import dataclass

from ._data import Json, Key, Value, decode, encode, key_bytes, value_bytes

__all__ = [
    "Condition",
    "Operation",
    "OperationResult",
    "Result",
    "absent",
    "append",
    "delete",
    "exists",
    "get",
    "has_revision",
    "has_value",
    "has_version",
    "incr",
    "put",
]


class _Clause:
    def __init__(self, key: Key, **members: object) -> None:
        self.key = key_bytes(key)
        self.json = encode("key", self.key)
        self.json.update((name, value) for name, value in members.items() if value is not None)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.json})"


class Condition(_Clause):
    """A condition on the state of a key before the transaction."""

    def __bool__(self) -> bool:
        # Otherwise `while lock.held:` would continue after the loss of the lock.
        raise TypeError("only a transaction can evaluate a condition; to check a lock, use is_lost")


class Operation(_Clause):
    """A read or a write of a key. A branch may write each key only once, and its reads do not see
    its writes."""


@dataclass(frozen=True, slots=True)
class OperationResult:
    key: bytes
    existed: bool  # true if the key existed before the transaction
    # the value from a get, the sum from an incr, or the length from an append
    value: bytes | int | None
    revision: int | None
    version: int | None

    @staticmethod
    def of_json(members: Json) -> "OperationResult":
        existed = any(members.get(name) for name in ("exists", "replaced", "deleted"))
        value = (
            decode("value", members)
            if members.get("exists")
            else members.get("value", members.get("length"))
        )
        return OperationResult(
            decode("key", members), existed, value, members.get("revision"), members.get("version")
        )


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a transaction. It counts as true if the conditions held."""

    succeeded: bool
    revision: int  # 0 for a transaction across tablets
    # None if the cluster has not kept them, as after some retries
    results: list[OperationResult] | None

    def __bool__(self) -> bool:
        return self.succeeded

    @staticmethod
    def of_json(members: Json) -> "Result":
        results = (
            None
            if members["results"] is None
            else list(map(OperationResult.of_json, members["results"]))
        )
        return Result(members["succeeded"], int(members["revision"]), results)


def exists(key: Key) -> Condition:
    return Condition(key, exists=True)


def absent(key: Key) -> Condition:
    return Condition(key, exists=False)


def has_revision(key: Key, revision: int) -> Condition:
    return Condition(key, revision=revision)


def has_version(key: Key, version: int) -> Condition:
    return Condition(key, version=version)


def has_value(key: Key, value: Value) -> Condition:
    return Condition(key, **encode("value", value_bytes(value)))


def get(key: Key) -> Operation:
    return Operation(key, op="get")


def put(
    key: Key,
    value: Value,
    *,
    ttl: int | None = None,
    lease: str | None = None,
    keep_expiry: bool = False,
    content_type: str | None = None,
) -> Operation:
    return Operation(
        key,
        op="put",
        ttl=ttl,
        lease=lease,
        keep_expiry=keep_expiry or None,
        content_type=content_type,
        **encode("value", value_bytes(value)),
    )


def append(
    key: Key,
    value: Value,
    *,
    ttl: int | None = None,
    lease: str | None = None,
    content_type: str | None = None,
) -> Operation:
    return Operation(
        key,
        op="append",
        ttl=ttl,
        lease=lease,
        content_type=content_type,
        **encode("value", value_bytes(value)),
    )


def incr(key: Key, by: int = 1, *, ttl: int | None = None, lease: str | None = None) -> Operation:
    return Operation(key, op="incr", by=by, ttl=ttl, lease=lease)


def delete(key: Key) -> Operation:
    return Operation(key, op="delete")
