"""The maps, sets and counters of a simulated node: the methods of `bruit.aio` over stand-ins for their native base classes."""

from __future__ import annotations

import sys
from abc import ABCMeta
from collections.abc import Iterator
from typing import Any, Optional

from bruit import _native, aio
from bruit._collections import SET, Key, Value
from bruit._transactions import as_bytes
from bruit.errors import TimeoutError
from bruit.sim._process import NOT_YET, KeyWatch, Pending, StandIn, unsupported
from bruit.sim._replica import Replica


class Collection(StandIn):
    """Stands in for `_native.Collection`. Like it, a new object refers to the same replica as its first argument."""

    _REAL = _native.Collection
    _replica: Replica
    _kind: int

    def __new__(cls, same: Collection, *_others: object) -> Collection:
        return cls._of(same._replica, same._kind)

    @classmethod
    def _of(cls, replica: Replica, kind: int) -> Collection:
        made = object.__new__(cls)
        made._replica, made._kind = replica, kind
        return made

    def __len__(self) -> int:
        return self._replica.native.count()

    def __contains__(self, key: Key) -> bool:
        return self._entry(key) is not None

    @property
    def _name(self) -> str:
        return self._replica.name

    @property
    def _is_complete(self) -> bool:
        return self._replica.native.is_complete()

    @property
    def _is_closed(self) -> bool:
        return self._replica.is_closed

    def _close(self) -> None:
        self._replica.close()

    # Reads.

    def _entry(self, key: Key) -> Optional[_native._RawEntry]:
        return next(iter(self._replica.native.entries(b"", _key(key), _key(key) + b"\0", 1)), None)

    def _scan(self, prefix: Key, after: Optional[Key], limit: int) -> dict[str, Any]:
        return self._page(_key(prefix), b"" if after is None else _key(after) + b"\0", None, limit)

    def _range(self, first: Key, end: Optional[Key], limit: int) -> dict[str, Any]:
        return self._page(b"", _key(first), None if end is None else _key(end), limit)

    def _page(self, prefix: bytes, first: bytes, end: Optional[bytes], limit: int) -> dict[str, Any]:
        return {entry[0]: entry[1] for entry in self._replica.native.entries(prefix, first, end, limit)}

    def _items(self, prefix: Key) -> dict[str, Any]:
        return self._scan(prefix, None, sys.maxsize)

    def _keys(self, prefix: Key) -> list[str]:
        return list(self._items(prefix))

    def _iter(self) -> Iterator[str]:
        return iter(self._items(""))

    def _siblings(self, key: Key) -> list[bytes]:
        return self._replica.native.siblings(_key(key))

    def _ttl(self, key: Key) -> Optional[float]:
        return self._replica.native.ttl(_key(key))

    def _watch(self, prefix: Key, position: Optional[int]) -> KeyWatch:
        if position is not None:
            raise unsupported("a watch from a position")
        # Earlier changes are part of the initial keys.
        self._replica.process.deliver_news()
        watch = KeyWatch(self._replica.process, self._replica.native.id, _key(prefix), self._change)
        for key in self._keys(prefix):
            watch.offer(_key(key))
        return self._replica.adopt(watch)

    def _change(self, key: bytes) -> _native._RawEntry:
        return self._entry(key) or (key.decode("utf-8", "surrogateescape"), None, 0, None)

    # Writes.

    def _put(self, key: Key, value: Value, ttl: Optional[float], if_local_version: Optional[int]) -> int:
        return self._replica.native.put(_key(key), as_bytes(value, "value"), ttl, if_local_version, False)

    def _put_ephemeral(self, key: Key, value: Value, ttl: Optional[float], if_local_version: Optional[int]) -> int:
        data = None if self._kind == SET else as_bytes(value, "value")
        return self._replica.native.put(_key(key), data, ttl, if_local_version, True)

    def _insert(self, element: Key, ttl: Optional[float]) -> int:
        return self._replica.native.put(_key(element), None, ttl, None, False)

    def _add(self, key: Key, number: int) -> int:
        return self._replica.native.add(_key(key), number)

    def _touch(self, key: Key, ttl: Optional[float]) -> int:
        return self._replica.native.touch(_key(key), ttl)

    def _delete(self, key: Key) -> Optional[int]:
        return self._replica.native.delete(_key(key))

    def _clear(self, key: Key) -> int:
        return self._replica.native.clear(_key(key))

    def _delete_all(self) -> Optional[int]:
        return None if len(self) == 0 and self._is_complete else self._replica.native.clear(None)

    # Waits.

    def _settled(self, timeout: Optional[float]) -> Pending:
        late = TimeoutError("the local replica has not caught up yet; replication continues")
        return Pending(self._replica.process, lambda: self._is_complete or NOT_YET, timeout, lambda: late)

    def _wait_start(self, write: int, others: int, durable: bool, _waker: object, token: int) -> Optional[int]:
        return self._replica.begin_wait(write, others, durable, token)

    def _wait(self, write: int, others: int, durable: bool, _timeout: Optional[float]) -> None:
        self._replica.native.time_out(write, others, durable)

    def _stop_waiting(self, wait: int) -> None:
        self._replica.stop_waiting(wait)


class _Values(Collection):
    def get(self, key: Key, default: object = None, /) -> Any:
        entry = self._entry(key)
        return default if entry is None else entry[1]


class _Map(_Values):
    def __getitem__(self, key: Key) -> Any:
        if (value := self.get(key)) is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: Key, value: Value) -> None:
        self._put(key, value, None, None)

    def __delitem__(self, key: Key) -> None:
        if self._delete(key) is None:
            raise KeyError(key)


class _Counters(_Values):
    def __getitem__(self, key: Key) -> Any:
        return self.get(key, 0)


def _key(key: Key) -> bytes:
    return as_bytes(key, "key")


def _rebased(real: ABCMeta, stand_in: type[Collection]) -> Any:
    """Return a virtual subclass of `real` with the same Python methods, and `stand_in` in place of its native base class.

    A true subclass is impossible, because an object of the native class needs a running node.
    """
    copied = [cls for cls in real.__mro__ if issubclass(cls, _native.Collection) and cls.__module__ != _native.__name__]
    inherited = [cls for cls in real.__mro__ if not issubclass(cls, _native.Collection) and cls.__module__ != "typing"]
    methods = {name: value for cls in copied[::-1] for name, value in vars(cls).items() if callable(value) or _is_wrapper(value)}
    names = {"__doc__": real.__doc__, "__module__": __name__}
    return real.register(ABCMeta(real.__name__, (stand_in, *inherited), {**methods, **names}))


def _is_wrapper(value: object) -> bool:
    return isinstance(value, (property, classmethod, staticmethod))


Map = _rebased(aio.Map, _Map)
Set = _rebased(aio.Set, Collection)
Counter = _rebased(aio.Counter, _Counters)
