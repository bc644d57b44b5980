"""Replicated collections (CRDTs): maps, sets, counters, registers and flags.

Every member that opens a collection holds a replica. Reads are local. A write is applied to the local replica before the call
returns, and then replicates asynchronously. Members may write concurrently, even during a partition; each class documents how it
resolves conflicts.

`bruit.aio` shares the base classes, which take the type of a write as the parameter `W`.
"""

from __future__ import annotations

import sys
from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, MutableMapping, MutableSet, ValuesView
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, Literal, Optional, TypeVar, Union, overload

from bruit import _native
from bruit._convert import Duration, seconds
from bruit._iterators import Stream
from bruit.errors import ChangedError, InvalidError, NotFoundError

if TYPE_CHECKING:
    from bruit._exchange import Exchange
    from bruit._node_base import NodeBase

Key = Union[str, bytes]
"""A key or a set element. A str is encoded as UTF-8."""

Value = Union[str, bytes, bytearray, memoryview]
"""A value to write to a map. It is read back as bytes."""

Others = Union[int, Literal["majority", "all"]]
"""The number of other members that must acknowledge a write."""

MAP, SET, COUNTER = 1, 2, 3
"""The collection kinds, numbered as in the C API."""

# The key under which a register, a flag or an unkeyed counter is stored in its map, set or counter.
ONLY = ""

T = TypeVar("T")
V = TypeVar("V")
W = TypeVar("W")
C = TypeVar("C", bound="Shared[Any, Any]")
_MISSING: Any = object()


@dataclass(frozen=True)
class Entry(Generic[V]):
    """One key of a collection, as read from the local replica or reported by a watch."""

    key: str
    value: Optional[V]
    """Bytes in a map, an int in a counter, True in a set. None if the key was deleted or has expired."""
    version: int
    """Increases with later writes to the key, and is the same on all members. 0 if the key no longer exists."""
    member: Optional[str]
    """The member that wrote the value. None if it is unknown or the key no longer exists."""


class Watch(Stream[Entry[V]]):
    """An iterator (``for`` or ``async for``) that yields an `Entry` for each changed key of a collection.

    It yields the existing keys first, then changes, including this node's own. Changes to one key arrive in order. A slow reader
    may skip intermediate values, but gets the latest value of every key.

    Iteration ends when the watch, the collection or the node is closed, or `timeout` passes without a change. Cancelling
    ``__anext__`` loses no change.
    """

    def __init__(
        self, node: NodeBase, opened: _native.Collection, prefix: Key, position: Optional[int], timeout: Optional[Duration]
    ) -> None:
        self._native = opened._watch(prefix, position)
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> Any:
        return self._native

    def _made(self, item: Any) -> Entry[V]:
        return Entry(*item)

    @property
    def position(self) -> Optional[int]:
        """A position from which another watch can resume: ``flags.watch(position=watch.position)``.

        The position advances only when all pending changes have been read, so the resumed watch misses nothing. It repeats
        only what you have read since. None until all the initial keys have been read.
        """
        return self._native.position


def others_number(given: Others) -> int:
    """Convert `given` to the native module's encoding."""
    if given == "majority":
        return -1
    if given == "all":
        return -2
    if isinstance(given, int) and not isinstance(given, bool) and given >= 0:
        return given
    raise InvalidError(f"others = {given!r}: expected 'majority', 'all', or the number of other members to wait for")


class Write:
    """A write that has been applied locally and is replicating to the other members."""

    __slots__ = ("_number", "_opened")

    def __init__(self, opened: _native.Collection, number: int) -> None:
        self._opened = opened
        self._number = number

    def wait(self, others: Others = "majority", timeout: Optional[Duration] = None, *, durable: bool = False) -> None:
        """Block until other members acknowledge this write and all of this node's earlier writes to the collection.

        others: ``"majority"`` waits until more than half of the replica set, counting this node, has the write. ``"all"`` waits
            for the whole set. A number waits for at least that many other members.
        timeout: None waits forever.
        durable: count only members that have fsynced the write, and also wait for this node's own fsync if it has a `data_dir`.

        The replica set consists of the members that have opened the collection. A member that is down stays in it until it is
        forgotten, and a node does not know the set until its seeds have answered.

        Raises `TimeoutError`, naming the missing members, if too few acknowledge in time; the write is not undone and keeps
        replicating. Raises `CanceledError` if the node is stopped or the collection is closed during the wait.
        """
        self._opened._wait(self._number, others_number(others), durable, seconds(timeout, "timeout"))


def lifetime(ttl: Optional[Duration]) -> Optional[float]:
    found = seconds(ttl, "ttl")
    if found == 0:
        raise InvalidError(f"ttl = {ttl!r}: expected more than 0, or None for no expiry")
    return found


class Shared(Generic[V, W]):
    """The base class of all collections. `V` is the value type."""

    def __init__(self, opened: _native.Collection, node: NodeBase) -> None:
        self._opened = opened
        # Keeps the node alive while the collection is in use.
        self._node = node

    def __reduce__(self) -> Any:
        raise TypeError(f"a {type(self).__name__} cannot be copied or pickled: it is a handle to replicated state")

    def __repr__(self) -> str:
        return f"<bruit.{type(self).__name__} {self._opened._name!r} of {self._node!r}>"

    def _wrote(self, number: int) -> W:
        raise NotImplementedError

    @property
    def name(self) -> str:
        """The cluster-wide name of the collection."""
        return self._opened._name

    @property
    def is_complete(self) -> bool:
        """True if the local replica has caught up with the other members since it was opened. See `settled`."""
        return self._opened._is_complete

    def choose_by(self, choice: Literal["any", "robin", "oldest", "reliable"]) -> None:
        """Set how this node selects peers for anti-entropy exchanges.

        - ``"any"``: any peer. This is the default.
        - ``"robin"``: round-robin.
        - ``"oldest"``: the peer that has waited longest for an exchange.
        - ``"reliable"``: mostly the peer that has responded best, while every other peer still gets a turn.
        """
        self._opened._choose_by(choice)

    def close(self) -> None:
        """Close the local replica, including every object and watch that refers to it.

        Other members keep their replicas. A collection that you do not close stays open until the node stops.

        Raises `IoError` if the latest changes could not be saved to `data_dir`. The collection is still closed.
        """
        self._opened._close()

    def __enter__(self: C) -> C:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Waits(Shared[V, Write]):
    """The blocking methods of all collections."""

    def _wrote(self, number: int) -> Write:
        return Write(self._opened, number)

    def settled(self: C, timeout: Optional[Duration] = None) -> C:
        """Block until the local replica has caught up with the other members, and return `self`.

            flags = node.map("flags").settled(10)

        Raises `TimeoutError` if it has not caught up in time. Replication continues. In edition 2 the default is the limit of an
        opening: `store_timeout` without progress.
        """
        self._opened._settled(seconds(timeout, "timeout")).wait_result()
        return self

    def exchange(self, member: Optional[str] = None, timeout: Optional[Duration] = None) -> Exchange:
        """Run an anti-entropy exchange with a member now, and return the result.

        Afterwards each side has everything that the other had. Members also run exchanges automatically.

        member: the peer's name. None selects one according to `choose_by`.
        timeout: None waits forever.

        Raises:

        - `NotFoundError`: this node knows of no such member with a replica open.
        - `UnreachableError`: the member is gone.
        - `TimeoutError`: the member did not respond, or `timeout` expired. Replication continues in the background.
        """
        from bruit._exchange import exchange_of

        return exchange_of(self._opened._exchange(member, seconds(timeout, "timeout")))


class Expiring(Shared[V, W]):
    """The TTL methods of maps and sets."""

    def ttl(self, key: Key) -> Optional[float]:
        """Return the seconds until a key expires, or None if it never does. Raises `KeyError` if the key does not exist."""
        try:
            return self._opened._ttl(key)
        except NotFoundError:
            raise KeyError(key) from None

    def touch(self, key: Key, ttl: Optional[Duration]) -> W:
        """Replace a key's TTL, or remove it with None. Raises `KeyError` if the key does not exist.

        This writes the current value again, so it competes with other members' concurrent writes like any other.
        """
        try:
            return self._wrote(self._opened._touch(key, lifetime(ttl)))
        except NotFoundError:
            raise KeyError(key) from None


def page_size(limit: int) -> int:
    if isinstance(limit, bool) or not isinstance(limit, int) or limit < 1:
        raise InvalidError(f"limit = {limit!r}: expected 1 or more")
    return min(limit, sys.maxsize)


def items_between(opened: _native.Collection, start: Key, stop: Optional[Key]) -> Iterator[tuple[str, Any]]:
    while page := opened._range(start, stop, 256):
        yield from page.items()
        start = next(reversed(page)) + "\0"


class MapBase(_native.Map, Expiring[bytes, W], MutableMapping[str, bytes]):
    """The base class of `bruit.Map` and `bruit.aio.Map`."""

    def __iter__(self) -> Iterator[str]:
        return self._iter()

    def siblings(self, key: Key) -> list[bytes]:
        """Return the values that members wrote to `key` concurrently, newest first. The next write replaces those it has seen."""
        return self._opened._siblings(key)

    def snapshot(self, prefix: Key = "") -> dict[str, bytes]:
        """Return the keys that start with `prefix` and their values, in byte order of the keys."""
        return self._items(prefix)

    def scan(self, prefix: Key = "", *, after: Optional[Key] = None, limit: int = 1000) -> dict[str, bytes]:
        """Return one page of `snapshot`: up to `limit` keys that follow `after`. Its cost does not depend on the size of the map.

            key = None
            while page := users.scan("user/", after=key):
                for key, value in page.items(): ...

        Pages are not one snapshot, but a key that exists throughout appears exactly once.
        """
        return self._scan(prefix, after, page_size(limit))

    def range(self, start: Key = "", stop: Optional[Key] = None) -> Iterator[tuple[str, bytes]]:
        """Iterate over the keys and values from `start` up to `stop`, which is excluded. It reads pages, like `scan`."""
        return items_between(self, start, stop)

    # The default `Mapping` views look up each key lazily, by which time another member may have deleted it.

    def keys(self) -> KeysView[str]:
        """Return a snapshot of the keys."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[bytes]:
        """Return a snapshot of the values."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, bytes]:
        """Return a snapshot of the keys and values."""
        return self.snapshot().items()

    def entry(self, key: Key) -> Optional[Entry[bytes]]:
        """Return a key's value, version and writer, or None if the key does not exist."""
        found = self._entry(key)
        return None if found is None else Entry(*found)

    def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: Optional[Duration] = None,
        if_local_version: Optional[int] = None,
        ephemeral: bool = False,
    ) -> W:
        """Write a value, like ``map[key] = value``, and return a `Write` that can `wait` for acknowledgements.

        ttl: the key expires on all members after this time. None never expires.
        if_local_version: write only if the key still has this `Entry.version`; 0 requires that it does not exist. This checks the
            local replica only. If another member writes concurrently, the last writer wins.
        ephemeral: the value lasts while this node is alive and has the map open. No other member can replace or delete it. It
            cannot have a `ttl`.

        Nothing changes if the call raises:

        - `ChangedError`: the key has a different version in the local replica.
        - `TooBigError`: the key exceeds 4 KiB, or the value exceeds 256 KiB.
        - `LimitError`: the `collection_bytes` or `collection_own_bytes` limit is reached.
        - `StateError`: the node or the collection is closed.
        """
        put = self._put_ephemeral if ephemeral else self._put
        return self._wrote(put(key, value, lifetime(ttl), if_local_version))

    def delete(self, key: Key) -> W:
        """Delete a key, like ``del map[key]``, and return the `Write`. Raises `KeyError` if the key does not exist."""
        number = self._delete(key)
        if number is None:
            raise KeyError(key)
        return self._wrote(number)

    @overload
    def pop(self, key: Key) -> bytes: ...
    @overload
    def pop(self, key: Key, default: Union[bytes, T]) -> Union[bytes, T]: ...
    def pop(self, key: Key, default: Any = _MISSING) -> Any:
        """Delete a key and return its value. Two members that pop concurrently may both get the value."""
        # Before the first sync, even the deletion of a missing key has an effect.
        was_complete, value = self._is_complete, self.get(key)
        if (value is not None or not was_complete) and self._delete(key) is not None and value is not None:
            return value
        if default is _MISSING:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[str, bytes]:
        """Delete an arbitrary key and return it with its value. Raises `KeyError` if the map is empty."""
        key = None
        while page := self.scan(after=key, limit=1):
            key, value = page.popitem()
            if self._delete(key) is not None:
                return key, value
        raise KeyError("popitem(): the map is empty, or has only other members' ephemeral keys")

    def setdefault(self, key: Key, default: Value = b"") -> bytes:
        """Return a key's value, first writing `default` if the local replica does not have the key."""
        while True:
            value = self.get(key)
            if value is not None:
                return value
            try:
                self._put(key, default, None, 0)
            except ChangedError:
                continue  # Another thread or member just wrote it.

    def clear(self) -> None:
        """Delete all keys in the local replica, in one write."""
        self._delete_all()

    def watch(self, prefix: Key = "", *, position: Optional[int] = None, timeout: Optional[Duration] = None) -> Watch[bytes]:
        """Watch the keys that start with `prefix`.

            for change in flags.watch("user/"):
                print(change.key, change.value)        # None: deleted, or expired

        position: the `Watch.position` of an earlier watch on this map. Only changes since then are reported.
        timeout: stop iterating after this long without a change. None waits forever.

        Raises `LostError` if too much has changed since `position`, or the map was reopened. In that case discard your cached
        keys, since some may have been deleted, and watch without a position.
        """
        return Watch(self._node, self, prefix, position, timeout)


class Map(MapBase[Write], Waits[bytes]):
    """A replicated dict (a last-writer-wins map CRDT): ``flags = node.map("flags")``.

        flags["dark"] = b"1"
        if flags.get("dark") == b"1": ...
        flags.put("banner", "back at 10:00", ttl=600).wait("majority", timeout=1)

    Keys are read as str and values as bytes, whichever language wrote them. You can write either as str, which is encoded as
    UTF-8. Key bytes that are not valid UTF-8 are read as surrogate escapes, as with `os.fsdecode`.

    Concurrent writes to a key are resolved by the writers' clocks: the last writer wins. A write always replaces the value that
    its member has seen, regardless of clocks. A delete removes only what its member has seen, so a concurrent write survives it.

    Iteration, `keys`, `values`, `items` and `snapshot` all read a snapshot, in byte order of the keys. Iteration and
    `range` start in constant time.
    """


class SetBase(_native.Collection, Expiring[bool, W], MutableSet[str]):
    """The base class of `bruit.Set` and `bruit.aio.Set`."""

    @classmethod
    def _from_iterable(cls, it: Iterable[T]) -> set[T]:
        """The results of ``&``, ``|``, ``-`` and ``^`` are plain sets."""
        return set(it)

    def __iter__(self) -> Iterator[str]:
        return self._iter()

    def snapshot(self, prefix: Key = "") -> set[str]:
        """Return the elements that start with `prefix`."""
        return set(self._keys(prefix))

    def scan(self, prefix: Key = "", *, after: Optional[Key] = None, limit: int = 1000) -> list[str]:
        """Return one page of the elements, like `Map.scan`."""
        return list(self._scan(prefix, after, page_size(limit)))

    def range(self, start: Key = "", stop: Optional[Key] = None) -> Iterator[str]:
        """Iterate over the elements from `start` up to `stop`, like `Map.range`."""
        return (element for element, _ in items_between(self, start, stop))

    def add(self, value: Key, *, ttl: Optional[Duration] = None, ephemeral: bool = False) -> W:  # type: ignore[override]
        """Add an element, and return a `Write` that can `wait` for acknowledgements. Errors are as for `Map.put`.

        ttl: the element expires on all members after this time. None never expires. Adding an element again replaces its TTL.
        ephemeral: as for `Map.put`. An element that several members have added this way stays until the last of them is gone.
        """
        if ephemeral:
            return self._wrote(self._put_ephemeral(value, b"", lifetime(ttl), None))
        return self._wrote(self._insert(value, lifetime(ttl)))

    def discard(self, value: Key) -> Optional[W]:  # type: ignore[override]
        """Remove an element and return the `Write`, or None if the element is not in the set."""
        number = self._delete(value)
        return None if number is None else self._wrote(number)

    def remove(self, value: Key) -> W:  # type: ignore[override]
        """Remove an element and return the `Write`. Raises `KeyError` if the element is not in the set."""
        written = self.discard(value)
        if written is None:
            raise KeyError(value)
        return written

    def pop(self) -> str:
        """Remove and return an arbitrary element. Raises `KeyError` if the set is empty."""
        value = None
        while page := self.scan(after=value, limit=1):
            value = page.pop()
            if self._delete(value) is not None:
                return value
        raise KeyError("pop(): the set is empty, or has only other members' ephemeral elements")

    def clear(self) -> None:
        """Remove all elements in the local replica, in one write."""
        self._delete_all()

    def watch(self, prefix: Key = "", *, position: Optional[int] = None, timeout: Optional[Duration] = None) -> Watch[bool]:
        """Watch the elements that start with `prefix`, like `Map.watch`. `Entry.value` is True, or None after removal."""
        return Watch(self._node, self, prefix, position, timeout)


class Set(SetBase[Write], Waits[bool]):
    """A replicated set (an add-wins, observed-remove set CRDT): ``bans = node.set("bans")``.

        bans.add("10.0.0.7", ttl=3600)
        if address in bans: ...

    Like the keys of a `Map`, elements are read as str and can be written as str or bytes.

    A removal affects only the additions that its member has seen, so an add wins over a concurrent remove.
    """


class CounterBase(_native.Counters, Shared[int, W], Mapping[str, int]):
    """The base class of `bruit.Counter` and `bruit.aio.Counter`."""

    def __iter__(self) -> Iterator[str]:
        return self._iter()

    def snapshot(self, prefix: Key = "") -> dict[str, int]:
        """Return the keys that start with `prefix` and their counts, in byte order of the keys."""
        return self._items(prefix)

    def scan(self, prefix: Key = "", *, after: Optional[Key] = None, limit: int = 1000) -> dict[str, int]:
        """Return one page of the keys and counts, like `Map.scan`."""
        return self._scan(prefix, after, page_size(limit))

    def keys(self) -> KeysView[str]:
        """Return a snapshot of the keys."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[int]:
        """Return a snapshot of the counts."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, int]:
        """Return a snapshot of the keys and counts."""
        return self.snapshot().items()

    @property
    def value(self) -> int:
        """The sum of all members' additions without a key, as far as they have reached this node."""
        return self[ONLY]

    def add(self, number: int = 1, *, key: Key = ONLY) -> W:
        """Add `number`, which may be negative, and return a `Write` that can `wait` for acknowledgements.

        Raises `LimitError` if this node's total would overflow 64 bits. Other errors are as for `Map.put`.
        """
        return self._wrote(self._add(key, number))

    def clear(self, key: Key = ONLY) -> W:
        """Reset one key, by removing the additions that this node has seen. Without a key, reset `value`.

        A member that adds to the key concurrently keeps its whole contribution, because that is stored as one number.
        """
        return self._wrote(self._clear(key))

    def range(self, start: Key = "", stop: Optional[Key] = None) -> Iterator[tuple[str, int]]:
        """Iterate over the keys and counts from `start` up to `stop`, like `Map.range`."""
        return items_between(self, start, stop)

    def watch(self, prefix: Key = "", *, position: Optional[int] = None, timeout: Optional[Duration] = None) -> Watch[int]:
        """Watch the keys that start with `prefix`, like `Map.watch`. `Entry.value` is the count."""
        return Watch(self._node, self, prefix, position, timeout)


class Counter(CounterBase[Write], Waits[int]):
    """A replicated counter (a PN-counter CRDT), or a family of counters by key: ``hits = node.counter("hits")``.

        hits.add(3)
        print(hits.value)

        pages = node.counter("pages")
        pages.add(key="/index")
        print(pages["/index"], max(pages, key=pages.get))

    The count is the sum of all members' additions, including those of members that are gone. Each addition counts exactly once,
    even across a partition. An unused key reads as 0.
    """


class RegisterBase(Shared[bytes, W]):
    """The base class of `bruit.Register` and `bruit.aio.Register`."""

    @property
    def value(self) -> Optional[bytes]:
        """The last writer's value, or None if there is no value."""
        values = self.values
        return values[0] if values else None

    @property
    def values(self) -> list[bytes]:
        """All concurrently written values, newest first. A later write replaces the values that its member has seen."""
        return self._opened._siblings(ONLY)

    def put(self, value: Value, *, ttl: Optional[Duration] = None) -> W:
        """Write a value, replacing all `values` that this node has seen. Arguments and errors are as for `Map.put`."""
        return self._wrote(self._opened._put(ONLY, value, lifetime(ttl), None))

    def delete(self) -> Optional[W]:
        """Delete the value and return the `Write`, or None if there is no value."""
        number = self._opened._delete(ONLY)
        return None if number is None else self._wrote(number)


class Register(RegisterBase[Write], Waits[bytes]):
    """A replicated value (a multi-value register CRDT): ``leader = node.register("leader")``.

        leader.put("n1")
        print(leader.value)

    After concurrent writes, `value` is the last writer's, as in a `Map`. `values` has all of them, so you can merge them and
    write the result. The register is the key "" of the map with the same name.
    """


class FlagBase(Shared[bool, W]):
    """The base class of `bruit.Flag` and `bruit.aio.Flag`."""

    def __bool__(self) -> bool:
        return ONLY in self._opened

    def enable(self, *, ttl: Optional[Duration] = None) -> W:
        """Enable the flag, for `ttl` if given, and return a `Write` that can `wait` for acknowledgements."""
        return self._wrote(self._opened._insert(ONLY, lifetime(ttl)))

    def disable(self) -> Optional[W]:
        """Disable the flag and return the `Write`, or None if the flag is not enabled."""
        number = self._opened._delete(ONLY)
        return None if number is None else self._wrote(number)


class Flag(FlagBase[Write], Waits[bool]):
    """A replicated boolean (an enable-wins flag CRDT): ``maintenance = node.flag("maintenance")``.

        maintenance.enable(ttl=600)
        if maintenance: ...

    An enable wins over a concurrent disable. The flag is the element "" of the set with the same name. For
    many flags use a `Set`, or a `Map` if they carry values.
    """
