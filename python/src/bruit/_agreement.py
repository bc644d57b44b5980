"""Consensus-backed keys. `_locks` and `_elections` claim them.

Unlike a collection, which accepts writes on both sides of a partition, these change only with a quorum: a majority of the voters
named by the `quorum` option. That gives mutual exclusion and compare-and-swap. To start, and after losing their majority, the
voters must all be up.

The base class here holds the non-blocking methods, which `bruit.aio` shares.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Optional, TypeVar

from bruit import _native
from bruit._claims import KeyChanges
from bruit._collections import Key, Value
from bruit._convert import Duration, Tags, seconds
from bruit._elections import Election, MayLead
from bruit._locks import Lock
from bruit.errors import InvalidError

if TYPE_CHECKING:
    from bruit._node_base import NodeBase

A = TypeVar("A", bound="Agreed")


def as_bytes(given: Value, what: str) -> bytes:
    if isinstance(given, str):
        return given.encode("utf-8", "surrogateescape")
    if isinstance(given, (bytes, bytearray, memoryview)):
        return bytes(given)
    raise TypeError(f"{what}: expected str or bytes, not {type(given).__name__}; nothing changed")


@dataclass(frozen=True)
class AgreedEntry:
    """An agreed key, as read from the local replica or reported by a watch."""

    key: str
    value: Optional[bytes]
    """None if the key was deleted, or is held as a lock and has no value."""
    version: int
    """Increases with each change to the key. 0 if the key no longer exists."""
    member: Optional[str]
    """The member that wrote the value."""
    holders: Mapping[str, int] = field(default_factory=dict)
    """The members that hold the key as a lock, with their fencing tokens."""
    is_old: bool = False
    """True if the voters have lost their majority since this write, so later writes may have been lost."""


def made(raw: tuple[Any, ...]) -> AgreedEntry:
    key, value, version, member, holders, is_old = raw
    return AgreedEntry(key.decode("utf-8", "surrogateescape"), value, version, member, dict(holders), is_old)


class AgreedWatch(KeyChanges[AgreedEntry]):
    """An iterator (``for`` or ``async for``) that yields an `AgreedEntry` for each changed key.

    It yields the existing keys first, then changes. A slow reader may skip intermediate states, but gets the latest state of
    every key. Iteration ends when the watch is closed, the node stops, or `timeout` passes without a change.
    """

    def _made(self, item: Any) -> AgreedEntry:
        return made(item)


def native_writes(
    changes: Mapping[Any, Optional[Value]], if_versions: Mapping[Any, int]
) -> list[tuple[bytes, Optional[bytes], Optional[int]]]:
    """Convert writes to the native module's format."""
    unknown = [key for key in if_versions if key not in changes]
    if unknown:
        raise InvalidError(f"if_versions: {unknown[0]!r} is not among the keys to write; nothing was written")
    return [
        (as_bytes(key, "key"), None if value is None else as_bytes(value, "value"), if_versions.get(key))
        for key, value in changes.items()
    ]


class Agreed(Mapping[str, bytes]):
    """The read methods shared by `bruit.AgreedKeys` and `bruit.aio.AgreedKeys`."""

    def __init__(self, node: NodeBase, name: str, keys: _native.Agreed) -> None:
        self._node = node
        self._name = name
        self._native = keys

    def __reduce__(self) -> Any:
        raise TypeError(f"{type(self).__name__} cannot be copied or pickled: it is a handle to cluster state; use snapshot()")

    def __repr__(self) -> str:
        return f"<{type(self).__module__.replace('._agreement', '')}.{type(self).__name__} {self._name!r} of {self._node!r}>"

    @property
    def name(self) -> str:
        """The cluster-wide name of these keys."""
        return self._name

    def entry(self, key: Key) -> Optional[AgreedEntry]:
        """Return a key's value, version, writer and holders, or None if it has neither a value nor a holder."""
        raw = self._native.entry(as_bytes(key, "key"))
        return None if raw is None else made(raw)

    def __getitem__(self, key: Key) -> bytes:
        found = self.entry(key)
        if found is None or found.value is None:
            raise KeyError(key)
        return found.value

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self.snapshot())

    def snapshot(self, prefix: Key = "") -> dict[str, bytes]:
        """Return the keys that start with `prefix` and their values, in byte order of the keys."""
        entries = map(made, self._native.entries(as_bytes(prefix, "prefix")))
        return {entry.key: entry.value for entry in entries if entry.value is not None}

    def keys(self) -> KeysView[str]:
        """Return a snapshot of the keys."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[bytes]:
        """Return a snapshot of the values."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, bytes]:
        """Return a snapshot of the keys and values."""
        return self.snapshot().items()

    def watch(self, *, timeout: Optional[Duration] = None) -> AgreedWatch:
        """Watch all keys for changes.

            for change in keys.watch():
                print(change.key, change.value)        # None: deleted

        timeout: stop iterating after this long without a change. None waits forever.
        """
        return AgreedWatch(self._node, self._native, timeout)


class AgreedKeys(Agreed):
    """A small key-value store replicated by Raft consensus: ``keys = node.agreed("config").refresh()``.

        keys.put("limit", "100")
        entry = keys.entry("limit")
        keys.put("limit", "200", if_version=entry.version)      # ChangedError if another write came first

    Reads use the local replica, which starts empty at the first read and may lag. Call `refresh` first to see every write
    committed so far. A write takes one or two round trips. Keys and values have the same types as in a `Map`.

    The voters keep the values in memory only. Use agreed keys for configuration and decisions, and a `Map` for data.
    """

    def put(self, key: Key, value: Value, *, if_version: Optional[int] = None, timeout: Optional[Duration] = 10.0) -> int:
        """Write a value and return the key's new version.

        if_version: compare-and-swap: write only if the key still has this `AgreedEntry.version`. 0 requires that the key has
            neither a value nor a holder.
        timeout: None waits forever. 0 returns 0 without waiting. Unacknowledged writes can commit in any order.

        Nothing is written if the call raises:

        - `ChangedError`: the key has a different version.
        - `TooBigError`: the key exceeds 1 KiB, or the key and value together exceed 16 KiB.
        - `LimitError`: the voters' store is full.
        - `StateError`: the node is not running, or the `quorum` option names no voters.

        After `NoQuorumError` (too few voters answered in time) or `TimeoutError` (the voters are reachable but have not confirmed
        this write), the write may still commit. Pass `if_version` to make a retry safe.
        """
        return self.write({key: value}, if_versions={} if if_version is None else {key: if_version}, timeout=timeout)

    def delete(self, key: Key, *, if_version: Optional[int] = None, timeout: Optional[Duration] = 10.0) -> int:
        """Delete a key's value, if it has one. Arguments and errors are as for `put`."""
        return self.write({key: None}, if_versions={} if if_version is None else {key: if_version}, timeout=timeout)

    def write(
        self,
        changes: Mapping[Any, Optional[Value]],
        *,
        if_versions: Mapping[Any, int] = {},  # noqa: B006 - never mutated
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """Write several keys atomically and return the version of the last. A value of None deletes the key.

            keys.write({"from": "70", "to": "30"}, if_versions={"from": 7, "to": 9})

        The commit is all or nothing, but a read from a member's replica can observe part of it. Errors are as for `put`.
        """
        return self._native.write(native_writes(changes, if_versions), seconds(timeout, "timeout")).wait_result()

    def refresh(self: A, timeout: Optional[Duration] = 10.0) -> A:
        """Wait until the local replica has every write committed before this call, and return `self`.

        Raises `NoQuorumError` if too few voters answer in time, or `TimeoutError` if they answer but the replica has not caught
        up. The replica remains readable.
        """
        self._native.refresh(seconds(timeout, "timeout")).wait_result()
        return self

    def lock(self, key: Key, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0) -> Lock:
        """Return a lock on one key, like `Node.lock`.

        `AgreedEntry.holders` lists the holders. The lock does not prevent writes to the key's value.

        priority: the waiter with the highest priority gets the lock next. Ties go to the earliest.
        """
        return Lock(self._node, f"{self._name}/{key!r}", self._native, timeout, permits, as_bytes(key, "key"), priority)

    def election(self, key: Key, *, priority: int = 0, tags: Tags = (), may_lead: Optional[MayLead] = None) -> Election:
        """Return a leader election on one key, like `Node.election`."""
        name, bytes_ = f"{self._name}/{key!r}", as_bytes(key, "key")
        return Election(self._node, name, self._native, bytes_, priority=priority, tags=tags, may_lead=may_lead)
