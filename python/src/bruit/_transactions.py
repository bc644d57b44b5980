"""The parts of a transaction on agreed keys: conditions and writes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from operator import index
from typing import Any, Generic, Optional, TypeVar, Union

from bruit import _native
from bruit._claims import Claimant, Grant
from bruit._collections import Key, Value, lifetime
from bruit._convert import Duration
from bruit.errors import InvalidError

T = TypeVar("T")


@dataclass(frozen=True)
class Put:
    """A write in `AgreedKeys.transact`. The fields are the arguments of `AgreedKeys.put`."""

    key: Key
    value: Value
    ttl: Optional[Duration] = None
    ephemeral: bool = False
    if_version: Optional[int] = None

    def _add_to(self, transaction: _native.Transaction) -> None:
        if self.ephemeral and self.ttl is not None:
            raise InvalidError(f"key {self.key!r}: expected either ttl or ephemeral, not both; nothing was written")
        key, value = as_bytes(self.key, "key"), as_bytes(self.value, "value")
        transaction.write(key, value, expected(self.if_version), lifetime(self.ttl), self.ephemeral)


@dataclass(frozen=True)
class Delete:
    """A deletion in `AgreedKeys.transact`. The fields are the arguments of `AgreedKeys.delete`."""

    key: Key
    if_version: Optional[int] = None

    def _add_to(self, transaction: _native.Transaction) -> None:
        transaction.write(as_bytes(self.key, "key"), None, expected(self.if_version), None, False)


class Operand(Generic[T]):
    """Stands for a key's version or value at the commit of a transaction. Comparing it makes a `Comparison`."""

    def __init__(self, name: str, key: Key, field: str) -> None:
        self._name = name
        self._key = as_bytes(key, "key")
        self._field = field

    def __repr__(self) -> str:
        return f"agreed({self._name!r}).{self._field}({self._key!r})"

    def __bool__(self) -> bool:
        raise TypeError(f"{self!r} reads nothing: compare it in transact(when=[…]), or read the key with entry()")

    def __eq__(self, other: T) -> Comparison:  # type: ignore[override]
        return Comparison(self, "==", other)

    def __ne__(self, other: T) -> Comparison:  # type: ignore[override]
        return Comparison(self, "!=", other)

    def __lt__(self, other: T) -> Comparison:
        return Comparison(self, "<", other)

    def __le__(self, other: T) -> Comparison:
        return Comparison(self, "<=", other)

    def __gt__(self, other: T) -> Comparison:
        return Comparison(self, ">", other)

    def __ge__(self, other: T) -> Comparison:
        return Comparison(self, ">=", other)


class Comparison:
    """A condition for `AgreedKeys.transact`, such as ``keys.version("a") == 3``. Only the voters evaluate it."""

    def __init__(self, operand: Operand[Any], operator: str, other: Any) -> None:
        self._operand = operand
        self._operator = operator
        self._other: Union[int, bytes, None]
        if operand._field == "version":
            self._other = as_revision(other, "version")
        else:
            self._other = None if other is None else as_bytes(other, "value")

    def __repr__(self) -> str:
        return f"{self._operand!r} {self._operator} {self._other!r}"

    def __bool__(self) -> bool:
        # Otherwise ``a and b`` and ``1 < version < 5`` would silently drop a condition.
        raise TypeError(f"{self!r} has no truth value: list each comparison separately in transact(when=[…])")

    def _add_to(self, transaction: _native.Transaction) -> None:
        if isinstance(self._other, int):
            transaction.when_version(self._operand._key, self._operator, self._other)
        else:
            transaction.when_value(self._operand._key, self._operator, self._other)


def native_transaction(
    name: str, when: Iterable[Comparison], then: Iterable[Union[Put, Delete]], while_holding: Union[Claimant, Grant, None]
) -> _native.Transaction:
    """Validate and convert a transaction on the agreed keys called `name`."""
    transaction = _native.Transaction()
    for condition in when:
        if not isinstance(condition, Comparison):
            raise TypeError(f"when: expected comparisons such as keys.version('a') == 3, not {condition!r}; nothing was written")
        if condition._operand._name != name:
            raise InvalidError(f"when: {condition!r}: expected a key of agreed({name!r}); nothing was written")
        condition._add_to(transaction)
    for write in then:
        if not isinstance(write, (Put, Delete)):
            raise TypeError(f"then: expected bruit.Put or bruit.Delete, not {write!r}; nothing was written")
        write._add_to(transaction)
    if while_holding is not None:
        if not isinstance(while_holding, (Claimant, Grant)):
            raise TypeError(f"while_holding: expected a lock or an election, not {while_holding!r}; nothing was written")
        while_holding._guard(transaction)
    return transaction


def writes_of(
    changes: Mapping[Any, Optional[Value]], if_versions: Mapping[Any, Optional[int]], ttl: Optional[Duration], ephemeral: bool
) -> list[Union[Put, Delete]]:
    """Convert the arguments of `AgreedKeys.write`."""
    unknown = [key for key in if_versions if key not in changes]
    if unknown:
        raise InvalidError(f"if_versions: {unknown[0]!r} is not among the keys to write; nothing was written")
    return [
        Delete(key, if_versions.get(key)) if value is None else Put(key, value, ttl, ephemeral, if_versions.get(key))
        for key, value in changes.items()
    ]


def expected(version: Optional[int]) -> Optional[int]:
    return None if version is None else as_revision(int(index(version)), "if_version")


def as_bytes(given: Value, what: str) -> bytes:
    if isinstance(given, str):
        return given.encode("utf-8", "surrogateescape")
    if isinstance(given, (bytes, bytearray, memoryview)):
        return bytes(given)
    raise TypeError(f"{what}: expected str or bytes, not {type(given).__name__}; nothing changed")


def as_revision(given: int, what: str) -> int:
    if isinstance(given, bool) or not isinstance(given, int):
        raise TypeError(f"{what}: expected an int, not {given!r}")
    if not 0 <= given < 1 << 64:
        raise InvalidError(f"{what} = {given}: expected 0, a key's version, or a revision")
    return given
