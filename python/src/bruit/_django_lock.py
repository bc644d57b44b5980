"""The lock of django-redis, on agreed keys: a cache may evict or lose an entry, and would then admit a second holder."""

from __future__ import annotations

import contextlib
import math
import secrets
import threading
import time
import types
from typing import Any, Optional, Union

from bruit import _threads
from bruit._agreement import AgreedKeys
from bruit.errors import ChangedError


class LockError(ValueError):
    """A lock from `bruit.django.Cache.lock` was not acquired in time, or is not held."""


class LockNotOwnedError(LockError):
    """The lock has expired, or belongs to another holder."""


class Lock:
    """The result of `bruit.django.Cache.lock`, with the methods of redis-py's lock."""

    def __init__(
        self,
        keys: AgreedKeys,
        name: str,
        timeout: Optional[float],
        sleep: float,
        blocking: bool,
        blocking_timeout: Optional[float],
        thread_local: bool,
    ) -> None:
        self._keys, self.name, self.timeout = keys, name, timeout or None
        self.sleep, self.blocking, self.blocking_timeout = sleep, blocking, blocking_timeout
        self.local: Any = threading.local() if thread_local else types.SimpleNamespace()

    def acquire(
        self,
        sleep: Optional[float] = None,
        blocking: Optional[bool] = None,
        blocking_timeout: Optional[float] = None,
        token: Union[str, bytes, None] = None,
    ) -> bool:
        """Return whether the lock was acquired. The arguments override those of `Cache.lock`."""
        own = token.encode() if isinstance(token, str) else token or secrets.token_hex(16).encode()
        pause = self.sleep if sleep is None else sleep
        patience = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        deadline = time.monotonic() + (math.inf if patience is None else patience)
        while self.locked() or not self._write(own, 0, self.timeout):
            if not (self.blocking if blocking is None else blocking) or time.monotonic() + pause > deadline:
                return False
            _threads.sleep(pause)
        self.local.token = own
        return True

    def locked(self) -> bool:
        """Return whether anybody holds the lock."""
        return self._keys.get(self.name, consistent=True) is not None

    def owned(self) -> bool:
        """Return whether this object holds it."""
        token = getattr(self.local, "token", None)
        return token is not None and self._keys.get(self.name, consistent=True) == token

    def release(self) -> None:
        """Raises `LockNotOwnedError` if the lock has expired."""
        self._replace(is_kept=False)
        self.local.token = None

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """Add to the time until the lock expires, or with `replace_ttl` set it."""
        if self.timeout is None:
            raise LockError(f"lock {self.name!r} has no timeout, so it cannot be extended")
        left = 0.0 if replace_ttl else max(0.0, getattr(self.local, "expires", 0.0) - time.monotonic())
        self._replace(is_kept=True, ttl=left + additional_time)
        return True

    def reacquire(self) -> bool:
        """Restart the timeout."""
        return self.extend(self.timeout or 0.0, replace_ttl=True)

    def __enter__(self) -> Lock:
        if not self.acquire():
            raise LockError(f"lock {self.name!r} is held by another thread or process")
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def _replace(self, *, is_kept: bool, ttl: Optional[float] = None) -> None:
        if (token := getattr(self.local, "token", None)) is None:
            raise LockError(f"lock {self.name!r} is not acquired")
        entry = self._keys.entry(self.name, consistent=True)
        if entry is None or entry.value != token or not self._write(token if is_kept else None, entry.version, ttl):
            self.local.token = None
            raise LockNotOwnedError(f"lock {self.name!r} has expired; give it a longer timeout")

    def _write(self, token: Optional[bytes], version: int, ttl: Optional[float]) -> bool:
        self.local.expires = time.monotonic() + (ttl or 0.0)
        with contextlib.suppress(ChangedError):
            if token is None:
                self._keys.write({self.name: None}, if_versions={self.name: version})
            else:
                self._keys.put(self.name, token, if_version=version, ttl=ttl, ephemeral=ttl is None)
            return True
        return False
