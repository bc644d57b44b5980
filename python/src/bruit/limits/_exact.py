"""The exact storages, on a cache.

A fixed window is a counter with a TTL, and a moving window is `Cache.acquire`. A sliding window counter has one entry for each
window of the wall clock. Those also use `acquire`, as an atomic increment with a bound.
"""

from __future__ import annotations

import math
import time
from typing import Any, Optional

from limits.storage.base import TimestampedSlidingWindow

from bruit._backends import LazyCache
from bruit._cache import CacheEntry
from bruit._loop_waker import finished
from bruit.limits._base import ERRORS, AsyncBase, Base, SlidingWindow, parse, stored_key

# The highest limit. The quota that remains under it gives an entry's count.
_UNLIMITED = (1 << 32) - 1


class Storage(Base, TimestampedSlidingWindow):  # type: ignore[misc]
    """``bruit:///var/lib/shop``. The options are those of `bruit.Node.cache` and `bruit.worker`."""

    STORAGE_SCHEME = ("bruit",)

    def __init__(self, uri: str, wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions)
        directory, options = parse(uri, options)
        self._cache = LazyCache("bruit.limits", directory, **options)

    def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        return self._cache.blocking().incr(stored_key("fixed", key), amount, expiry)

    def get(self, key: str) -> int:
        return int(self._cache.blocking().get(stored_key("fixed", key), 0))

    def get_expiry(self, key: str) -> float:
        return _expiry(self._cache.blocking().entry(stored_key("fixed", key)))

    def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        return self._acquire(stored_key("moving", key), limit, expiry, amount)

    def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        count, ttl = self._read(stored_key("moving", key), expiry)
        return time.time() + ttl - expiry, min(count, limit)

    def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        previous, current, left = _windows(key, expiry)
        count, _ = self._read(previous, expiry)
        return self._acquire(current, max(0, limit - math.floor(count * left / expiry)), 2 * expiry, amount)

    def get_sliding_window(self, key: str, expiry: int) -> SlidingWindow:
        previous, current, left = _windows(key, expiry)
        (before, _), (count, _) = self._read(previous, expiry), self._read(current, expiry)
        return before, left if before else 0.0, count, left + expiry

    def clear(self, key: str) -> None:
        self._cache.blocking().delete_many([stored_key("fixed", key), stored_key("moving", key)])

    def clear_sliding_window(self, key: str, expiry: int) -> None:
        self._cache.blocking().delete_many(_windows(key, expiry)[:2])

    def reset(self) -> None:
        self._cache.blocking().clear()

    def check(self) -> bool:
        try:
            self._cache.blocking().get("check")
        except ERRORS:
            return False
        return True

    def _acquire(self, key: str, limit: int, window: int, cost: int) -> bool:
        """A request without a cost is admitted even at the limit, as in the other storages."""
        return cost == 0 or bool(self._cache.blocking().acquire(key, limit=limit, window=window, cost=cost))

    def _read(self, key: str, expiry: int) -> tuple[int, float]:
        """Return an entry's count, and the time until its oldest request expires."""
        remaining, ttl = self._cache.blocking()._client.quota(key, _UNLIMITED, expiry)
        return _UNLIMITED - remaining, expiry if ttl is None else ttl


class AsyncStorage(AsyncBase, TimestampedSlidingWindow):  # type: ignore[misc]
    """``async+bruit:///var/lib/shop``. The options are those of `bruit.Node.cache` and `bruit.worker`."""

    STORAGE_SCHEME = ("async+bruit",)

    def __init__(self, uri: str, wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions)
        directory, options = parse(uri, options)
        self._cache = LazyCache("bruit.limits", directory, **options)

    async def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        cache = await self._cache.awaitable()
        return await cache.incr(stored_key("fixed", key), amount, expiry)

    async def get(self, key: str) -> int:
        cache = await self._cache.awaitable()
        return int(await cache.get(stored_key("fixed", key), 0))

    async def get_expiry(self, key: str) -> float:
        cache = await self._cache.awaitable()
        return _expiry(await cache.entry(stored_key("fixed", key)))

    async def acquire_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        return await self._acquire(stored_key("moving", key), limit, expiry, amount)

    async def get_moving_window(self, key: str, limit: int, expiry: int) -> tuple[float, int]:
        count, ttl = await self._read(stored_key("moving", key), expiry)
        return time.time() + ttl - expiry, min(count, limit)

    async def acquire_sliding_window_entry(self, key: str, limit: int, expiry: int, amount: int = 1) -> bool:
        previous, current, left = _windows(key, expiry)
        count, _ = await self._read(previous, expiry)
        return await self._acquire(current, max(0, limit - math.floor(count * left / expiry)), 2 * expiry, amount)

    async def get_sliding_window(self, key: str, expiry: int) -> SlidingWindow:
        previous, current, left = _windows(key, expiry)
        (before, _), (count, _) = await self._read(previous, expiry), await self._read(current, expiry)
        return before, left if before else 0.0, count, left + expiry

    async def clear(self, key: str) -> None:
        cache = await self._cache.awaitable()
        await cache.delete_many([stored_key("fixed", key), stored_key("moving", key)])

    async def clear_sliding_window(self, key: str, expiry: int) -> None:
        cache = await self._cache.awaitable()
        await cache.delete_many(_windows(key, expiry)[:2])

    async def reset(self) -> None:
        cache = await self._cache.awaitable()
        await cache.clear()

    async def check(self) -> bool:
        try:
            cache = await self._cache.awaitable()
            await cache.get("check")
        except ERRORS:
            return False
        return True

    async def _acquire(self, key: str, limit: int, window: int, cost: int) -> bool:
        cache = await self._cache.awaitable()
        return cost == 0 or bool(await cache.acquire(key, limit=limit, window=window, cost=cost))

    async def _read(self, key: str, expiry: int) -> tuple[int, float]:
        cache = await self._cache.awaitable()
        remaining, ttl = await finished(cache._client.quota(key, _UNLIMITED, expiry))
        return _UNLIMITED - remaining, expiry if ttl is None else ttl


def _expiry(entry: Optional[CacheEntry]) -> float:
    return time.time() + (0.0 if entry is None or entry.ttl is None else entry.ttl)


def _windows(key: str, expiry: int) -> tuple[str, str, float]:
    """Return the keys of the previous and the current window, and the time until the current one ends."""
    number, elapsed = divmod(time.time(), expiry)
    return stored_key(int(number) - 1, key), stored_key(int(number), key), expiry - elapsed
