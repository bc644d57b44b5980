"""A cachelib cache: ``bruit.cachelib.Cache("/var/lib/shop")``. See docs/guides/cache-backends.md."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import timedelta
from typing import Any, Optional, Union

from cachelib import BaseCache
from cachelib.serializers import BaseSerializer

from bruit._backends import LazyCache, is_counter
from bruit._workers.settings import Directory

__all__ = ["Cache"]

Timeout = Union[int, timedelta, None]

# Tells a serialized value from a counter, whatever the serializer.
_SERIALIZED = b"="


class Cache(BaseCache):  # type: ignore[misc]
    """A `bruit.Cache` on this process's worker in `directory`, which starts at the first use.

    Values are pickled unless you replace `serializer`, so every member of the cluster can run code in this process.

    options: those of `bruit.Node.cache` and `bruit.worker`.
    """

    serializer = BaseSerializer()

    def __init__(
        self,
        directory: Directory,
        default_timeout: Union[int, timedelta] = 300,
        *,
        name: str = "cachelib",
        ignore_delete_many_errors: bool = True,
        **options: Any,
    ) -> None:
        super().__init__(default_timeout)
        self.ignore_delete_many_errors = ignore_delete_many_errors
        self._cache = LazyCache(f"cache {name!r}", directory, name=name, **options)

    def get(self, key: str) -> Any:
        return self._loads(self._cache.blocking().get(key))

    def get_many(self, *keys: str) -> list[Any]:
        found = self._cache.blocking().get_many(keys)
        return [self._loads(found.get(key)) for key in keys]

    def has(self, key: str) -> bool:
        return self._cache.blocking().get(key) is not None

    def set(self, key: str, value: Any, timeout: Timeout = None) -> bool:
        data = self._dumps(value)
        return data is not None and self._cache.blocking().set(key, data, self._ttl(timeout))

    def add(self, key: str, value: Any, timeout: Timeout = None) -> bool:
        data = self._dumps(value)
        return data is not None and self._cache.blocking().add(key, data, self._ttl(timeout))

    def set_many(self, mapping: Mapping[str, Any], timeout: Timeout = None) -> list[str]:
        serialized = {key: data for key, value in mapping.items() if (data := self._dumps(value)) is not None}
        self._cache.blocking().set_many(serialized, self._ttl(timeout))
        return list(serialized)

    def delete(self, key: str) -> bool:
        return self._cache.blocking().delete(key)

    def delete_many(self, *keys: str) -> list[str]:
        self._cache.blocking().delete_many(keys)
        return list(keys)

    def inc(self, key: str, delta: int = 1) -> int:
        return self._cache.blocking().incr(key, delta, self._ttl(None))

    def dec(self, key: str, delta: int = 1) -> int:
        return self.inc(key, -delta)

    def clear(self) -> bool:
        self._cache.blocking().clear()
        return True

    def _ttl(self, timeout: Timeout) -> Optional[int]:
        seconds: int = self._normalize_timeout(timeout)
        return max(seconds, 0) if seconds else None

    def _dumps(self, value: Any) -> Optional[bytes]:
        """Return None if the serializer has failed, which it logs."""
        if is_counter(value):
            return b"%d" % value
        data: Optional[bytes] = self.serializer.dumps(value)
        return None if data is None else _SERIALIZED + data

    def _loads(self, data: Optional[bytes]) -> Any:
        if data is None:
            return None
        return self.serializer.loads(data[1:]) if data.startswith(_SERIALIZED) else int(data)
