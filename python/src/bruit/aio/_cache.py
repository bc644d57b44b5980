"""`bruit.aio.Cache`: the partitioned cache with coroutines."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Optional, Union, overload

from bruit._cache import CacheBase, CacheEntry, K, T, chunks, hits
from bruit._collections import Key, Value
from bruit._convert import Duration, seconds
from bruit._loop_waker import finished
from bruit._native import RateVerdict


class Cache(CacheBase):
    """See `bruit.Cache`. A cancelled operation continues in the background, and may still be applied."""

    _is_blocking = False

    @overload
    async def get(self, key: Key) -> Optional[bytes]: ...
    @overload
    async def get(self, key: Key, default: T) -> Union[bytes, T]: ...
    async def get(self, key: Key, default: object = None) -> object:
        """See `bruit.Cache.get`."""
        value = await finished(self._client.get(key))
        return default if value is None else value

    async def entry(self, key: Key) -> Optional[CacheEntry]:
        """See `bruit.Cache.entry`."""
        found = await finished(self._client.entry(key))
        return None if found is None else CacheEntry(*found)

    async def set(self, key: Key, value: Value, ttl: Optional[Duration] = None, *, if_version: Optional[int] = None) -> bool:
        """See `bruit.Cache.set`."""
        return bool(await finished(self._client.set(key, value, seconds(ttl, "ttl"), if_version)))

    async def add(self, key: Key, value: Value, ttl: Optional[Duration] = None) -> bool:
        """See `bruit.Cache.add`."""
        return bool(await finished(self._client.set(key, value, seconds(ttl, "ttl"), 0)))

    @overload
    async def incr(self, key: Key, by: int = 1, ttl: Optional[Duration] = None) -> int: ...
    @overload
    async def incr(self, key: Key, by: int = 1, ttl: Optional[Duration] = None, *, create: bool) -> Optional[int]: ...
    async def incr(self, key: Key, by: int = 1, ttl: Optional[Duration] = None, *, create: bool = True) -> object:
        """See `bruit.Cache.incr`."""
        return await finished(self._client.incr(key, by, seconds(ttl, "ttl"), create))

    async def touch(self, key: Key, ttl: Optional[Duration] = None) -> bool:
        """See `bruit.Cache.touch`."""
        return bool(await finished(self._client.touch(key, seconds(ttl, "ttl"))))

    async def delete(self, key: Key, *, if_version: Optional[int] = None) -> bool:
        """See `bruit.Cache.delete`."""
        return bool(await finished(self._client.delete(key, if_version)))

    @overload
    async def pop(self, key: Key) -> Optional[bytes]: ...
    @overload
    async def pop(self, key: Key, default: T) -> Union[bytes, T]: ...
    async def pop(self, key: Key, default: object = None) -> object:
        """See `bruit.Cache.pop`."""
        value = await finished(self._client.pop(key))
        return default if value is None else value

    async def get_many(self, keys: Iterable[K]) -> dict[K, bytes]:
        """See `bruit.Cache.get_many`."""
        found: dict[K, bytes] = {}
        for chunk in chunks(keys):
            found.update(hits(chunk, await finished(self._client.get_many(chunk))))
        return found

    async def set_many(self, mapping: Mapping[K, Value], ttl: Optional[Duration] = None) -> None:
        """See `bruit.Cache.set_many`."""
        for chunk in chunks(list(mapping.items())):
            await finished(self._client.set_many(chunk, seconds(ttl, "ttl")))

    async def delete_many(self, keys: Iterable[Key]) -> int:
        """See `bruit.Cache.delete_many`."""
        return sum([await finished(self._client.delete_many(chunk)) for chunk in chunks(keys)])

    async def acquire(self, key: Key, *, limit: int, window: Duration, cost: int = 1) -> RateVerdict:
        """See `bruit.Cache.acquire`."""
        verdict: RateVerdict = await finished(self._client.acquire(key, limit, seconds(window, "window"), cost))
        return verdict

    async def clear(self) -> None:
        """See `bruit.Cache.clear`."""
        await finished(self._client.clear())


Cache.__module__ = "bruit.aio"
