"""Maps, sets and counters that all members share by name.

Every member that opens a collection has a copy of it. Reading needs no network. A write is in the own copy when the call returns,
and reaches the other members at once afterwards. Members may write at the same time, also while they cannot reach each other.
Each class says what is left then.

`bruit.aio` has the same classes. They differ only in what waits, so the common part takes the class of a write as `W`.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, MutableMapping, MutableSet, ValuesView
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, Literal, Optional, TypeVar, Union, overload

from bruit import _native
from bruit._convert import Duration, seconds
from bruit._iterators import Stream
from bruit.errors import ChangedError, InvalidError

if TYPE_CHECKING:
    from bruit._exchange import Exchange
    from bruit._node import NodeBase

Key = Union[str, bytes]
"""A key, or an element of a set. A str stands for its UTF-8 bytes."""

Value = Union[str, bytes, bytearray, memoryview]
"""What is written to a map. It is read back as bytes."""

Others = Union[int, Literal["majority", "all"]]
"""How many other members must have a write."""

MAP, SET, COUNTER = 1, 2, 3
"""The numbers of the kinds, in C as well."""

# A register is this key of a map, a flag is this element of a set, and a counter without keys is this key of counters.
ONLY = ""

T = TypeVar("T")
V = TypeVar("V")
W = TypeVar("W")
C = TypeVar("C", bound="Shared[Any, Any]")
_MISSING: Any = object()


@dataclass(frozen=True)
class Entry(Generic[V]):
    """One key of a collection, as it was read or as a change left it."""

    key: str
    value: Optional[V]
    """In a map: bytes. In a counter: a number. In a set: True. None: the key was deleted, or has expired."""
    version: int
    """A later write of the key has a higher version. It is the same at all members. 0 if the key is gone."""
    member: Optional[str]
    """The member that wrote the value. None if that is not known, or if the key is gone."""


class Watch(Stream[Entry[V]]):
    """The changes of a collection, for ``for`` and ``async for``: an `Entry` for each key that has changed.

    The keys that are there come first, then all changes, also those that this node makes. The changes of one key are in order. A
    slow reader gets the newest value of each key, and misses no key.

    The iteration ends when the watch, the collection or the node is closed, or after `timeout` without a change. Cancelling an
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
        """Where another watch can go on: ``flags.watch(position=watch.position)``.

        The position moves when all changes have been read. So the other watch misses nothing, but may repeat some changes. None:
        the keys that were there at the beginning have not all been read.
        """
        return self._native.position


def others_number(given: Others) -> int:
    """The number that the native module takes for `given`."""
    if given == "majority":
        return -1
    if given == "all":
        return -2
    if isinstance(given, int) and not isinstance(given, bool) and given >= 0:
        return given
    raise InvalidError(f"others = {given!r}: expected 'majority', 'all', or how many other members must have the write")


class Write:
    """A write of this node. This node has it, and it is on its way to the other members."""

    __slots__ = ("_number", "_opened")

    def __init__(self, opened: _native.Collection, number: int) -> None:
        self._opened = opened
        self._number = number

    def wait(self, others: Others = "majority", timeout: Optional[Duration] = None) -> None:
        """Wait until other members have this write, and all that this node wrote to the collection before.

        others: ``"majority"``: this node and the others that have it are more than half of the replica set: the members that
            have opened the collection. ``"all"``: all of them have it. A number: at least that many others have it. A member
            that is down stays in the set until it is forgotten, and a node whose seeds have not answered does not know the set.
        timeout: None: wait for ever.

        `TimeoutError`: not enough members have confirmed the write in time. It stays, and is still on its way. The text says
        who is missing. `CanceledError`: the node was stopped or the collection was closed meanwhile.
        """
        self._opened._wait(self._number, others_number(others), seconds(timeout, "timeout"))


def lifetime(ttl: Optional[Duration]) -> Optional[float]:
    found = seconds(ttl, "ttl")
    if found == 0:
        raise InvalidError(f"ttl = {ttl!r}: expected more than 0, or None to keep it for ever")
    return found


class Shared(Generic[V, W]):
    """The common part of all collections. `V` is the class of their values."""

    def __init__(self, opened: _native.Collection, node: NodeBase) -> None:
        self._opened = opened
        # A node that is in use must not go away.
        self._node = node

    def __reduce__(self) -> Any:
        raise TypeError(f"a {type(self).__name__} cannot be copied or pickled: it is shared by the members of a cluster")

    def __repr__(self) -> str:
        return f"<bruit.{type(self).__name__} {self._opened._name!r} of {self._node!r}>"

    def _wrote(self, number: int) -> W:
        raise NotImplementedError

    @property
    def name(self) -> str:
        """The name under which the members share it."""
        return self._opened._name

    @property
    def is_complete(self) -> bool:
        """True if this node has had all that the other members have since it opened the collection. See `settled`."""
        return self._opened._is_complete

    def choose_by(self, choice: Literal["any", "robin", "oldest", "reliable"]) -> None:
        """Say how this node chooses the members that it compares with, from now on.

        ``"any"``: any of them, as at first. ``"robin"``: one after the other. ``"oldest"``: the one that waits for the longest
        time. ``"reliable"``: mostly the one that has answered best; each of the others gets its turn as well.
        """
        self._opened._choose_by(choice)

    def close(self) -> None:
        """Close the collection at this node, with all objects and watches for it. This node then no longer has a copy.

        The other members keep theirs. Without this call the collection stays open until the node is stopped.

        `IoError`: the collection is closed, but its file in `data_dir` lacks the latest changes.
        """
        self._opened._close()

    def __enter__(self: C) -> C:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Waits(Shared[V, Write]):
    """What waits, for threads."""

    def _wrote(self, number: int) -> Write:
        return Write(self._opened, number)

    def settled(self: C, timeout: Optional[Duration] = None) -> C:
        """Wait until this node has what the other members have, and return this object: ``node.map("flags").settled(10)``.

        `TimeoutError`: it does not have everything yet. The rest is on its way.
        """
        self._opened._settled(seconds(timeout, "timeout")).wait_result()
        return self

    def exchange(self, member: Optional[str] = None, timeout: Optional[Duration] = None) -> Exchange:
        """Compare with another member now, and return what came of it. Afterwards each of the two has what the other one had.

        member: its name. None: one is chosen, as `choose_by` says.
        timeout: None: wait for ever.

        Members do this by themselves as well. `NotFoundError`: no such member has it open, as far as this node knows.
        `UnreachableError`: the member is gone. `TimeoutError`: it does not answer, or the time is over. Then what is missing
        comes in the background.
        """
        from bruit._exchange import exchange_of

        return exchange_of(self._opened._exchange(member, seconds(timeout, "timeout")))


class MapBase(_native.Map, Shared[bytes, W], MutableMapping[str, bytes]):
    """The common part of `bruit.Map` and `bruit.aio.Map`."""

    def __iter__(self) -> Iterator[str]:
        return iter(self._keys(""))

    def snapshot(self, prefix: Key = "") -> dict[str, bytes]:
        """All keys that begin with a prefix, and their values, in the order of the keys' bytes."""
        return self._items(prefix)

    # The views of `Mapping` look each key up when it is its turn. Until then another member may have deleted it.

    def keys(self) -> KeysView[str]:
        """The keys, as a snapshot."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[bytes]:
        """The values, as a snapshot."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, bytes]:
        """The keys and values, as a snapshot."""
        return self.snapshot().items()

    def entry(self, key: Key) -> Optional[Entry[bytes]]:
        """The value of a key, with its version and the member that wrote it. None: there is no such key."""
        found = self._entry(key)
        return None if found is None else Entry(*found)

    def put(
        self, key: Key, value: Value, *, ttl: Optional[Duration] = None, if_local_version: Optional[int] = None
    ) -> W:
        """Write a value, as ``map[key] = value`` does. Returns the write, to `wait` until other members have it.

        ttl: the key expires after this time, at all members. None: never.
        if_local_version: write only if the key still has this `Entry.version`, or 0: if there is no such key. This compares with
            this node's copy only. Another member may write at the same time, and then the later write wins.

        `ChangedError`: the key has another version here. `TooBigError`: the key has more than 4 KiB, or the value more than
        256 KiB. `LimitError`: the option `collection_bytes` or `collection_own_bytes` is reached.
        `StateError`: the node or the collection is closed. After these errors nothing has changed.
        """
        return self._wrote(self._put(key, value, lifetime(ttl), if_local_version))

    def delete(self, key: Key) -> W:
        """Delete a key, as ``del map[key]`` does. Returns the write. `KeyError`: there is no such key."""
        number = self._delete(key)
        if number is None:
            raise KeyError(key)
        return self._wrote(number)

    @overload
    def pop(self, key: Key) -> bytes: ...
    @overload
    def pop(self, key: Key, default: Union[bytes, T]) -> Union[bytes, T]: ...
    def pop(self, key: Key, default: Any = _MISSING) -> Any:
        """Delete a key and return its value. Two members that do so at the same time may both get it."""
        value = self.get(key)
        if value is not None and self._delete(key) is not None:
            return value
        if default is _MISSING:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[str, bytes]:
        """Delete some key, and return it with its value. `KeyError`: the map is empty."""
        for key, value in self.snapshot().items():
            if self._delete(key) is not None:
                return key, value
        raise KeyError("popitem(): the map is empty")

    def setdefault(self, key: Key, default: Value = b"") -> bytes:
        """The value of a key. If there is none in this node's copy, `default` is written."""
        while True:
            value = self.get(key)
            if value is not None:
                return value
            try:
                self._put(key, default, None, 0)
            except ChangedError:
                continue  # Another thread or member has just written it.

    def clear(self) -> None:
        """Delete all keys that this node sees, at once."""
        self._delete_all()

    def watch(
        self, prefix: Key = "", *, position: Optional[int] = None, timeout: Optional[Duration] = None
    ) -> Watch[bytes]:
        """Watch the keys that begin with a prefix.

            for change in flags.watch("user/"):
                print(change.key, change.value)        # None: deleted, or expired

        position: the `Watch.position` of an earlier watch of this map: only tell what has changed since.
        timeout: the iteration ends after this time without a change. None: never.

        `LostError`: too much has changed since that position, or the map was opened anew. Watch without a position then, and
        forget what you know of earlier keys: some may have been deleted.
        """
        return Watch(self._node, self, prefix, position, timeout)


class Map(MapBase[Write], Waits[bytes]):
    """A dict that all members share: ``flags = node.map("flags")``.

        flags["dark"] = b"1"
        if flags.get("dark") == b"1": ...
        flags.put("banner", "back at 10:00", ttl=600).wait("majority", timeout=1)

    Keys are read as str and values as bytes, whatever member wrote them in whatever language. Both may be written as str, which
    stands for its UTF-8 bytes. Bytes of a key that are not UTF-8 are read as surrogate escapes, as in `os.fsdecode`.

    If members write a key at the same time, the last writer wins, by their clocks. A write always replaces what its member sees,
    whatever the clocks say. A deletion deletes only what its member sees: a value that is written at the same time stays.

    Iterating, `keys`, `values`, `items` and `snapshot` read a snapshot, in the order of the keys' bytes.
    """


class SetBase(_native.Collection, Shared[bool, W], MutableSet[str]):
    """The common part of `bruit.Set` and `bruit.aio.Set`."""

    @classmethod
    def _from_iterable(cls, it: Iterable[T]) -> set[T]:
        """The results of ``&``, ``|``, ``-`` and ``^`` are plain sets."""
        return set(it)

    def __iter__(self) -> Iterator[str]:
        return iter(self._keys(""))

    def snapshot(self, prefix: Key = "") -> set[str]:
        """All elements that begin with a prefix."""
        return set(self._keys(prefix))

    def add(self, value: Key, *, ttl: Optional[Duration] = None) -> W:  # type: ignore[override]
        """Add an element. Returns the write, to `wait` until other members have it. The errors are those of `Map.put`.

        ttl: the element expires after this time, at all members. None: never. If it is in the set already, this is its new time.
        """
        return self._wrote(self._insert(value, lifetime(ttl)))

    def discard(self, value: Key) -> Optional[W]:  # type: ignore[override]
        """Remove an element. Returns the write, or None if the element is not in the set."""
        number = self._delete(value)
        return None if number is None else self._wrote(number)

    def remove(self, value: Key) -> W:  # type: ignore[override]
        """Remove an element. Returns the write. `KeyError`: the element is not in the set."""
        written = self.discard(value)
        if written is None:
            raise KeyError(value)
        return written

    def pop(self) -> str:
        """Remove some element and return it. `KeyError`: the set is empty."""
        for value in self:
            if self._delete(value) is not None:
                return value
        raise KeyError("pop(): the set is empty")

    def clear(self) -> None:
        """Remove all elements that this node sees, at once."""
        self._delete_all()

    def watch(
        self, prefix: Key = "", *, position: Optional[int] = None, timeout: Optional[Duration] = None
    ) -> Watch[bool]:
        """Watch the elements that begin with a prefix, as `Map.watch`. `Entry.value` is True, or None if the element is gone."""
        return Watch(self._node, self, prefix, position, timeout)


class Set(SetBase[Write], Waits[bool]):
    """A set that all members share: ``bans = node.set("bans")``.

        bans.add("10.0.0.7", ttl=3600)
        if address in bans: ...

    Elements are read as str, and may be written as str or bytes, as the keys of a `Map`.

    If one member adds an element and another one removes it at the same time, it is in the set: a removal removes only what its
    member sees.
    """


class CounterBase(_native.Counters, Shared[int, W], Mapping[str, int]):
    """The common part of `bruit.Counter` and `bruit.aio.Counter`."""

    def __iter__(self) -> Iterator[str]:
        return iter(self._keys(""))

    def snapshot(self, prefix: Key = "") -> dict[str, int]:
        """All keys that begin with a prefix, and their numbers, in the order of the keys' bytes."""
        return self._items(prefix)

    def keys(self) -> KeysView[str]:
        """The keys, as a snapshot."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[int]:
        """The numbers, as a snapshot."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, int]:
        """The keys and numbers, as a snapshot."""
        return self.snapshot().items()

    @property
    def value(self) -> int:
        """What all members have added without a key, as far as this node knows."""
        return self[ONLY]

    def add(self, number: int = 1, *, key: Key = ONLY) -> W:
        """Add a number, which may be negative. Returns the write, to `wait` until other members have it.

        `LimitError`: what this node has added would leave the range of 64 bits. The other errors are those of `Map.put`.
        """
        return self._wrote(self._add(key, number))

    def watch(
        self, prefix: Key = "", *, position: Optional[int] = None, timeout: Optional[Duration] = None
    ) -> Watch[int]:
        """Watch the keys that begin with a prefix, as `Map.watch`. `Entry.value` is the number."""
        return Watch(self._node, self, prefix, position, timeout)


class Counter(CounterBase[Write], Waits[int]):
    """A counter that all members share, or many counters with keys: ``hits = node.counter("hits")``.

        hits.add(3)
        print(hits.value)

        pages = node.counter("pages")
        pages.add(key="/index")
        print(pages["/index"], max(pages, key=pages.get))

    The number is the sum of what all members have added, those included that are gone. Each addition counts exactly once, also if
    members could not reach each other meanwhile. A key to which nobody has added is 0. Keys cannot be deleted.
    """


class RegisterBase(Shared[bytes, W]):
    """The common part of `bruit.Register` and `bruit.aio.Register`."""

    @property
    def value(self) -> Optional[bytes]:
        """The value that was written last. None: there is none."""
        values = self.values
        return values[0] if values else None

    @property
    def values(self) -> list[bytes]:
        """The values that members wrote at the same time, the newest first. One value, unless no member has written since."""
        return self._opened._siblings(ONLY)

    def put(self, value: Value, *, ttl: Optional[Duration] = None) -> W:
        """Write the value. It replaces all `values` that this node sees. The arguments and errors are those of `Map.put`."""
        return self._wrote(self._opened._put(ONLY, value, lifetime(ttl), None))

    def delete(self) -> Optional[W]:
        """Delete the value. Returns the write, or None if there is no value."""
        number = self._opened._delete(ONLY)
        return None if number is None else self._wrote(number)


class Register(RegisterBase[Write], Waits[bytes]):
    """One value that all members share: ``leader = node.register("leader")``.

        leader.put("n1")
        print(leader.value)

    If members write at the same time, `value` is that of the last writer, as in a `Map`. `values` has them all, so that a program
    can combine them, and write the result. Members in other languages find the value in the map of this name, under the key "".
    """


class FlagBase(Shared[bool, W]):
    """The common part of `bruit.Flag` and `bruit.aio.Flag`."""

    def __bool__(self) -> bool:
        return ONLY in self._opened

    def enable(self, *, ttl: Optional[Duration] = None) -> W:
        """Enable the flag. `ttl`: only for this time. Returns the write, to `wait` until other members have it."""
        return self._wrote(self._opened._insert(ONLY, lifetime(ttl)))

    def disable(self) -> Optional[W]:
        """Disable the flag. Returns the write, or None if the flag is not enabled."""
        number = self._opened._delete(ONLY)
        return None if number is None else self._wrote(number)


class Flag(FlagBase[Write], Waits[bool]):
    """A flag that all members share: ``maintenance = node.flag("maintenance")``.

        maintenance.enable(ttl=600)
        if maintenance: ...

    If one member enables it and another one disables it at the same time, it is enabled. Members in other languages find it in
    the set of this name, as the element "". For many flags use a `Set`, or a `Map` if they have values.
    """
