"""A cache backend for Django. See docs/guides/cache-backends.md.

CACHES = {"default": {"BACKEND": "bruit.django.Cache", "LOCATION": "/var/lib/shop"}}
"""

from __future__ import annotations

import hashlib
import math
import pickle
from collections.abc import Iterable, Mapping
from typing import Any, Optional

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured, SynchronousOnlyOperation

from bruit._backends import LazyCache, is_counter
from bruit._django_lock import Lock, LockError, LockNotOwnedError
from bruit._workers.settings import Directory
from bruit.errors import InvalidError

__all__ = ["Cache", "Lock", "LockError", "LockNotOwnedError"]

Version = Optional[int]

# Fixed, so that members with different versions of Python can read each other's values.
_PICKLE_PROTOCOL = 5

# The longest key of a cache, and of a lock, in bytes.
_KEY_MAX, _LOCK_MAX = 4096, 512


class Cache(BaseCache):  # type: ignore[misc]
    """A `bruit.Cache` on this process's worker in ``LOCATION``, which starts at the first use.

    ``OPTIONS`` are those of `bruit.Node.cache` and `bruit.worker`. Values are pickled, so every member of the cluster can run
    code in this process.
    """

    def __init__(self, location: Directory, params: Mapping[str, Any]) -> None:
        super().__init__(params)
        if not location or isinstance(location, (list, tuple)) or "://" in str(location):
            raise ImproperlyConfigured("bruit.django.Cache: set LOCATION to the workers' directory, such as '/var/lib/shop'")
        if culling := sorted({"MAX_ENTRIES", "CULL_FREQUENCY"} & params.get("OPTIONS", {}).keys()):
            raise ImproperlyConfigured(f"bruit.django.Cache evicts by size; replace {' and '.join(culling)} with max_bytes")
        self._cache = LazyCache("bruit.django.Cache", location, **{"name": "django", **params.get("OPTIONS", {})})

    def get_backend_timeout(self, timeout: Any = DEFAULT_TIMEOUT) -> Optional[float]:
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is None else max(float(seconds), 0.0)

    def make_and_validate_key(self, key: Any, version: Version = None) -> str:
        made: str = self.make_key(key, version)
        self.validate_key(made)
        return made if len(made) <= _KEY_MAX // 4 else _shortened(made, _KEY_MAX)

    def get(self, key: Any, default: Any = None, version: Version = None) -> Any:
        data = self._cache.blocking().get(self.make_and_validate_key(key, version))
        return default if data is None else _loads(data)

    def has_key(self, key: Any, version: Version = None) -> bool:
        return self._cache.blocking().get(self.make_and_validate_key(key, version)) is not None

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: Version = None) -> None:
        self._cache.blocking().set(self.make_and_validate_key(key, version), _dumps(value), self.get_backend_timeout(timeout))

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: Version = None) -> bool:
        key = self.make_and_validate_key(key, version)
        return self._cache.blocking().add(key, _dumps(value), self.get_backend_timeout(timeout))

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: Version = None) -> bool:
        return self._cache.blocking().touch(self.make_and_validate_key(key, version), self.get_backend_timeout(timeout))

    def delete(self, key: Any, version: Version = None) -> bool:
        return self._cache.blocking().delete(self.make_and_validate_key(key, version))

    def incr(self, key: Any, delta: int = 1, version: Version = None) -> int:
        cache = self._cache.blocking()
        try:
            return _incremented(key, cache.incr(self.make_and_validate_key(key, version), delta, create=False))
        except InvalidError as error:
            # It is a `ValueError`, which Django reserves for a missing key.
            raise TypeError(str(error)) from error

    def get_many(self, keys: Iterable[Any], version: Version = None) -> dict[Any, Any]:
        given = self._keys(keys, version)
        found = self._cache.blocking().get_many(given)
        return {given[key]: _loads(data) for key, data in found.items()}

    def set_many(self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: Version = None) -> list[Any]:
        entries = {self.make_and_validate_key(key, version): _dumps(value) for key, value in data.items()}
        self._cache.blocking().set_many(entries, self.get_backend_timeout(timeout))
        return []

    def delete_many(self, keys: Iterable[Any], version: Version = None) -> None:
        self._cache.blocking().delete_many(self._keys(keys, version))

    def clear(self) -> None:
        self._cache.blocking().clear()

    # As in django-redis.

    def ttl(self, key: Any, version: Version = None) -> Optional[int]:
        """Return the seconds until a key expires: 0 if it is missing, and None if it never does."""
        entry = self._cache.blocking().entry(self.make_and_validate_key(key, version))
        return 0 if entry is None else None if entry.ttl is None else math.ceil(entry.ttl)

    def lock(
        self,
        key: Any,
        version: Version = None,
        timeout: Optional[float] = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: Optional[float] = None,
        thread_local: bool = True,
    ) -> Lock:
        """Return a lock that the voters keep. It ends after `timeout` seconds, or without one when this process does."""
        name = _shortened(self.make_key(key, version), _LOCK_MAX)
        return Lock(self._cache.locks(), name, timeout, sleep, blocking, blocking_timeout, thread_local)

    # Django's own coroutines would use a thread, send one key at a time, and increment without atomicity.

    async def aget(self, key: Any, default: Any = None, version: Version = None) -> Any:
        cache = await self._cache.awaitable()
        data = await cache.get(self.make_and_validate_key(key, version))
        return default if data is None else _loads(data)

    async def ahas_key(self, key: Any, version: Version = None) -> bool:
        cache = await self._cache.awaitable()
        return await cache.get(self.make_and_validate_key(key, version)) is not None

    async def aset(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: Version = None) -> None:
        cache = await self._cache.awaitable()
        await cache.set(self.make_and_validate_key(key, version), await _adumps(value), self.get_backend_timeout(timeout))

    async def aadd(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: Version = None) -> bool:
        key = self.make_and_validate_key(key, version)
        cache = await self._cache.awaitable()
        return await cache.add(key, await _adumps(value), self.get_backend_timeout(timeout))

    async def atouch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: Version = None) -> bool:
        cache = await self._cache.awaitable()
        return await cache.touch(self.make_and_validate_key(key, version), self.get_backend_timeout(timeout))

    async def adelete(self, key: Any, version: Version = None) -> bool:
        cache = await self._cache.awaitable()
        return await cache.delete(self.make_and_validate_key(key, version))

    async def aincr(self, key: Any, delta: int = 1, version: Version = None) -> int:
        cache = await self._cache.awaitable()
        try:
            return _incremented(key, await cache.incr(self.make_and_validate_key(key, version), delta, create=False))
        except InvalidError as error:
            raise TypeError(str(error)) from error

    async def aget_many(self, keys: Iterable[Any], version: Version = None) -> dict[Any, Any]:
        given = self._keys(keys, version)
        cache = await self._cache.awaitable()
        found = await cache.get_many(given)
        return {given[key]: _loads(data) for key, data in found.items()}

    async def aset_many(self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: Version = None) -> list[Any]:
        cache = await self._cache.awaitable()
        entries = {self.make_and_validate_key(key, version): await _adumps(value) for key, value in data.items()}
        await cache.set_many(entries, self.get_backend_timeout(timeout))
        return []

    async def adelete_many(self, keys: Iterable[Any], version: Version = None) -> None:
        cache = await self._cache.awaitable()
        await cache.delete_many(self._keys(keys, version))

    async def aclear(self) -> None:
        cache = await self._cache.awaitable()
        await cache.clear()

    def _keys(self, keys: Iterable[Any], version: Version) -> dict[str, Any]:
        return {self.make_and_validate_key(key, version): key for key in keys}


def _shortened(key: str, limit: int) -> str:
    data = key.encode("utf-8", "surrogatepass")
    return key if len(data) <= limit else f"{key[:64]}#{hashlib.sha256(data).hexdigest()}"


def _dumps(value: Any) -> bytes:
    return b"%d" % value if is_counter(value) else pickle.dumps(value, _PICKLE_PROTOCOL)


async def _adumps(value: Any) -> bytes:
    try:
        return _dumps(value)
    except SynchronousOnlyOperation:
        # Pickling a queryset runs its query.
        return await sync_to_async(_dumps)(value)


def _loads(data: bytes) -> Any:
    return pickle.loads(data) if data.startswith(pickle.PROTO) else int(data)


def _incremented(key: Any, total: Optional[int]) -> int:
    if total is None:
        raise ValueError(f"cannot increment {key!r}, which is not in the cache; add it first")
    return total
