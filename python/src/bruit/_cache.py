"""`bruit.Cache`: the partitioned cache with blocking methods, and what it shares with `bruit.aio.Cache`."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple, Optional, TypeVar, Union, overload

from bruit import _native
from bruit._collections import Key, Value
from bruit._convert import Duration, seconds
from bruit._native import RateVerdict

K = TypeVar("K", bound=Key)
T = TypeVar("T")

# The keys in one native call, which holds the engine's lock while it sends them. Not derived.
_CHUNK = 1000


class CacheEntry(NamedTuple):
    """The result of `Cache.entry`."""

    value: bytes
    version: int
    """Changes with the value. Pass it as `if_version` for a compare-and-set."""
    ttl: Optional[float]
    """Seconds until the entry expires, or None if it does not."""


class CacheStats(NamedTuple):
    """This member's part of a cache."""

    entries: int
    """Includes backup copies, and expired entries that are not yet freed."""
    bytes: int
    """Their memory, which counts towards `max_bytes`."""
    hits: int
    """Counts this member's own reads, as does `misses`."""
    misses: int
    evictions: int
    members: int
    """The members that have the cache open, including this one."""
    is_settled: bool
    """All of them agree on the owners, and no entries are moving to this member."""


class CacheBase:
    _is_blocking: bool

    def __init__(self, handle: _native.CacheHandle, timeout: Optional[Duration]) -> None:
        self._handle = handle
        self._client = handle.client(seconds(timeout, "timeout"), self._is_blocking)

    def stats(self) -> CacheStats:
        """Return the statistics of this member's part."""
        return CacheStats(*self._handle.stats())

    def close(self) -> None:
        """Close the cache for the whole node, without blocking. Other members take over its entries."""
        self._handle.close()

    def __repr__(self) -> str:
        return f"<{type(self).__module__}.Cache {self._handle.name!r}{' closed' if self._handle.is_closed else ''}>"


class Cache(CacheBase):
    """A cache that is partitioned over the members that have it open: ``pages = node.cache("pages")``.

    Each key has one owner, which serializes its operations. A read may miss, but returns no stale value unless the network is
    partitioned. Keys and values are `str` or `bytes`, and reads return `bytes`. A `ttl` of None means that the entry stays until
    it is evicted.

    Calls for many keys are not atomic, and the timeout applies to each 1,000 keys. Operations raise:

    - `TooBigError`: a key exceeds 4 KiB, or a value exceeds 16 MiB or half of its owner's `max_bytes`.
    - `TimeoutError`, `UnreachableError`, `CanceledError`: the operation may or may not have been applied.
    - `StateError`: the cache is closed, or the node is not running.
    """

    _is_blocking = True

    @overload
    def get(self, key: Key) -> Optional[bytes]: ...
    @overload
    def get(self, key: Key, default: T) -> Union[bytes, T]: ...
    def get(self, key: Key, default: object = None) -> object:
        """Return a key's value, or `default` for a miss."""
        value = self._client.get(key)
        return default if value is None else value

    def entry(self, key: Key) -> Optional[CacheEntry]:
        """Return a key's value, version and TTL, or None for a miss."""
        found = self._client.entry(key)
        return None if found is None else CacheEntry(*found)

    def set(self, key: Key, value: Value, ttl: Optional[Duration] = None, *, if_version: Optional[int] = None) -> bool:
        """Store a value. With `if_version`, return False instead unless the entry has that version; 0 stands for no entry."""
        return bool(self._client.set(key, value, seconds(ttl, "ttl"), if_version))

    def add(self, key: Key, value: Value, ttl: Optional[Duration] = None) -> bool:
        """Store a value unless the key exists. Returns whether it did."""
        return bool(self._client.set(key, value, seconds(ttl, "ttl"), 0))

    @overload
    def incr(self, key: Key, by: int = 1, ttl: Optional[Duration] = None) -> int: ...
    @overload
    def incr(self, key: Key, by: int = 1, ttl: Optional[Duration] = None, *, create: bool) -> Optional[int]: ...
    def incr(self, key: Key, by: int = 1, ttl: Optional[Duration] = None, *, create: bool = True) -> object:
        """Add to a decimal integer, and return the sum. The entry keeps its TTL.

        A missing key starts at 0 and gets `ttl`; with ``create=False``, the result is None instead. Raises `InvalidError` unless
        the value and the sum are signed 64-bit integers.
        """
        return self._client.incr(key, by, seconds(ttl, "ttl"), create)

    def touch(self, key: Key, ttl: Optional[Duration] = None) -> bool:
        """Replace a key's TTL. Returns whether the key exists."""
        return bool(self._client.touch(key, seconds(ttl, "ttl")))

    def delete(self, key: Key, *, if_version: Optional[int] = None) -> bool:
        """Delete a key, with `if_version` only if it has that version. Returns whether an entry was deleted."""
        return bool(self._client.delete(key, if_version))

    @overload
    def pop(self, key: Key) -> Optional[bytes]: ...
    @overload
    def pop(self, key: Key, default: T) -> Union[bytes, T]: ...
    def pop(self, key: Key, default: object = None) -> object:
        """Atomically delete a key and return its value, or `default` for a miss."""
        value = self._client.pop(key)
        return default if value is None else value

    def get_many(self, keys: Iterable[K]) -> dict[K, bytes]:
        """Return the values of those keys that exist."""
        found: dict[K, bytes] = {}
        for chunk in chunks(keys):
            found.update(hits(chunk, self._client.get_many(chunk)))
        return found

    def set_many(self, mapping: Mapping[K, Value], ttl: Optional[Duration] = None) -> None:
        """Store several values."""
        for chunk in chunks(list(mapping.items())):
            self._client.set_many(chunk, seconds(ttl, "ttl"))

    def delete_many(self, keys: Iterable[Key]) -> int:
        """Delete several keys, and return how many existed."""
        return sum([self._client.delete_many(chunk) for chunk in chunks(keys)])

    def acquire(self, key: Key, *, limit: int, window: Duration, cost: int = 1) -> RateVerdict:
        """Admit and count a request, unless that would exceed `limit` in any `window`. Unlike `Rate.acquire`, this is exact.

        A `cost` of 0 only asks whether one more request fits. Raises `InvalidError` if the key holds an ordinary value.
        """
        verdict: RateVerdict = self._client.acquire(key, limit, seconds(window, "window"), cost)
        return verdict

    def clear(self) -> None:
        """Remove all entries, on all members."""
        self._client.clear()


def chunks(items: Iterable[T]) -> Iterator[list[T]]:
    if isinstance(items, (str, bytes)):
        raise TypeError(f"keys: expected several keys, not one; write [{items!r}]")
    rest = iter(items)
    while chunk := list(itertools.islice(rest, _CHUNK)):
        yield chunk


def hits(keys: list[K], values: list[Optional[bytes]]) -> dict[K, bytes]:
    return {key: value for key, value in zip(keys, values) if value is not None}


Cache.__module__ = CacheEntry.__module__ = CacheStats.__module__ = "bruit"
