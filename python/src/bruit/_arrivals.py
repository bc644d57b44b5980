"""Delivers native completions to an event loop.

Each event loop polls one file descriptor, which signals replies to requests and streams that have items to read.
"""

from __future__ import annotations

import asyncio
import os
import weakref
from typing import Any, Callable

from bruit import _native, _threads
from bruit._iterators import resolve

_lock = _threads.Lock()
_of: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Arrivals] = weakref.WeakKeyDictionary()


class Arrivals:
    """The waiters of one event loop. Use it only from that loop.

    Each waiter has a number and a callback. The callback receives the reply, or None if the waiter's stream is readable.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.native = _native.Arrivals()
        self.waiting: dict[int, Callable[[Any], None]] = {}
        self._last = 0
        loop.add_reader(self.native.fileno(), self._come)

    def number(self) -> int:
        self._last += 1
        return self._last

    def _come(self) -> None:
        for number, answer in self.native.take():
            call = self.waiting.get(number)
            # A waiter that timed out or was cancelled is no longer in the table.
            if call is not None:
                call(answer)


def of(loop: asyncio.AbstractEventLoop) -> Arrivals:
    """Return the `Arrivals` of `loop`; call it from that loop. Raises `IoError` if file descriptors are exhausted."""
    with _lock:
        found = _of.get(loop)
        if found is None:
            found = _of[loop] = Arrivals(loop)
        return found


async def finished(pending: _native.Pending) -> int:
    """Await a call that runs on a native thread, by watching its file descriptor."""
    loop = asyncio.get_running_loop()
    descriptor = pending.fileno()
    while not pending.wait(0.0):
        if descriptor is None:
            # No thread could be started for the call, so poll it.
            await asyncio.sleep(0.005)
            continue
        done = loop.create_future()
        loop.add_reader(descriptor, resolve, done, None)
        try:
            await done
        finally:
            loop.remove_reader(descriptor)
        # The result is stored before the descriptor becomes readable.
    return pending.result()


def _after_fork_in_child() -> None:
    """Drop all `Arrivals`: an inherited event loop shares its file descriptors with the parent's."""
    global _lock, _of
    _lock, _of = _threads.Lock(), weakref.WeakKeyDictionary()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
