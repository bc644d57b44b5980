"""Keeps a `LogStore` from switching greenlets inside a native call, which holds locks and per-thread state.

A greenlet's calls to the store run on a helper thread while the greenlet's own thread blocks, as it does for a log on disk.
"""

from __future__ import annotations

import _queue
import functools
import os
import sys
import weakref
from collections.abc import Iterable, Iterator
from typing import Any, Callable, Optional

from bruit import _gevent, _threads
from bruit._logstore import LogStore
from bruit.errors import IoError


def guard(store: Optional[LogStore]) -> object:
    return _Guarded(store) if store is not None and "gevent" in sys.modules else store


class _Guarded:
    def __init__(self, store: LogStore) -> None:
        self._store = store

    def __getattr__(self, name: str) -> Any:
        method, helper = getattr(self._store, name), _helper()
        if helper is None:
            return method
        return functools.partial(helper.iterate if name == "read" else helper.call, method)


class _Helper:
    """A thread that serves one other thread, and ends with this object. gevent does not patch `_queue`."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self._calls: _queue.SimpleQueue[Any] = _queue.SimpleQueue()
        _threads.Thread(functools.partial(_serve, self._calls), "bruit-store")
        # Nodes still close their stores at exit.
        weakref.finalize(self, self._calls.put, None).atexit = False

    def call(self, function: Callable[..., Any], *arguments: object) -> Any:
        outcome: _queue.SimpleQueue[tuple[Any, Optional[BaseException]]] = _queue.SimpleQueue()
        self._calls.put((function, arguments, outcome))
        result, error = outcome.get()
        if error is not None:
            raise error
        return result

    def iterate(self, function: Callable[..., Iterable[object]], *arguments: object) -> Iterator[object]:
        items, end = self.call(lambda: iter(function(*arguments))), object()
        try:
            yield from iter(lambda: self.call(next, items, end), end)
        finally:
            self.call(getattr(items, "close", lambda: None))


def _serve(calls: _queue.SimpleQueue[Any]) -> None:
    for function, arguments, outcome in iter(calls.get, None):
        try:
            outcome.put((function(*arguments), None))
        except BaseException as error:
            outcome.put((None, error))


def _helper() -> Optional[_Helper]:
    """Return the calling thread's helper, or None if that thread has no greenlets to switch to."""
    hub = _gevent.existing_hub()
    if hub is None or sys.is_finalizing():
        return None
    helper = getattr(hub, "bruit_store_helper", None)
    if helper is None or helper.pid != os.getpid():
        try:
            helper = hub.bruit_store_helper = _Helper()
        except IoError:
            # Python 3.12 starts no thread at exit, and the store must still be closed.
            return None
    return helper
