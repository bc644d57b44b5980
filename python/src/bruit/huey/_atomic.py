"""Linearizable read-modify-write operations on agreed keys, for huey's locks, revocations and counters."""

from __future__ import annotations

import contextlib
import time
from typing import Callable, Optional

from bruit._backends import TIMEOUT
from bruit._collections import Key
from bruit._node import Node
from bruit.errors import ChangedError, TimeoutError


class AtomicKeys:
    def __init__(self, node: Node, name: str) -> None:
        self._keys = node.agreed(name)

    def get(self, key: Key) -> Optional[bytes]:
        return self._keys.get(key, consistent=True)

    def put(self, key: Key, value: bytes) -> None:
        self._keys.put(key, value)

    def add(self, key: Key, value: bytes, ttl: Optional[float]) -> bool:
        try:
            self._keys.put(key, value, if_version=0, ttl=ttl)
        except ChangedError:
            return False
        return True

    def pop(self, key: Key) -> Optional[bytes]:
        return self._update(key, lambda _: None)

    def incr(self, key: Key, amount: int) -> int:
        return int(self._update(key, lambda old: b"%d" % (int(old or 0) + amount)) or 0) + amount

    def items(self) -> dict[str, bytes]:
        return self._keys.refresh().snapshot()

    def clear(self) -> None:
        for key in self.items():
            self._keys.delete(key)

    def _update(self, key: Key, change: Callable[[Optional[bytes]], Optional[bytes]]) -> Optional[bytes]:
        """Replace a value by compare-and-swap, and return the old one. None stands for a missing key."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            entry = self._keys.entry(key, consistent=True)
            old, version = (entry.value, entry.version) if entry else (None, 0)
            with contextlib.suppress(ChangedError):
                if (new := change(old)) != old:
                    self._keys.write({key: new}, if_versions={key: version})
                return old
        raise TimeoutError(f"agreed keys {self._keys.name!r}: others kept changing {key!r} for {TIMEOUT:g} s; try again")
