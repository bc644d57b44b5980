"""Parks a greenlet during a blocking call, so that its thread's other greenlets run.

As with asyncio, each hub watches one file descriptor for all wake-ups, and a wait needs no thread. This module never imports
gevent or creates a hub.
"""

from __future__ import annotations

import itertools
import os
import sys
from typing import Any, Callable, Optional

from bruit import _native

# gevent's event mask for a readable descriptor.
_READ = 1

# libuv, which is gevent's loop on Windows, warns about shorter timers.
_TIMER_MIN = 0.001

_tokens = itertools.count(1)


def current() -> Any:
    """Return the calling greenlet if its thread has a hub that it can yield to, and otherwise None."""
    hub = existing_hub()
    if hub is None or hub.dead:
        return None
    greenlet = sys.modules["greenlet"].getcurrent()
    return None if greenlet is hub else greenlet


def parker() -> Optional[Parker]:
    """Return a `Parker` for one call, or None if the caller must block its thread."""
    if current() is None:
        return None
    hub = existing_hub()
    dispatcher = getattr(hub, "bruit_dispatcher", None)
    if dispatcher is None or dispatcher.pid != os.getpid():
        dispatcher = hub.bruit_dispatcher = _Dispatcher(hub.loop)
    return Parker(hub.loop, dispatcher)


class Parker:
    def __init__(self, loop: Any, dispatcher: _Dispatcher) -> None:
        self._loop, self._parked = loop, dispatcher.parked
        self.waker, self.token = dispatcher.waker, next(_tokens)

    def park(self, seconds: float, fd: Optional[int] = None) -> None:
        """Yield until `waker` signals `token`, `fd` is readable, or the time has passed."""
        waiter = sys.modules["gevent.hub"].Waiter()
        watchers = [self._loop.timer(max(seconds, _TIMER_MIN)), *([] if fd is None else [self._loop.io(fd, _READ)])]
        self._parked[self.token] = waiter.switch
        try:
            for watcher in watchers:
                watcher.start(waiter.switch, None)
            waiter.get()
        finally:
            del self._parked[self.token]
            for watcher in watchers:
                watcher.stop()
                watcher.close()


class _Dispatcher:
    """Resumes the parked greenlets of one hub."""

    def __init__(self, loop: Any) -> None:
        self.waker, self.pid = _native.LoopWaker(), os.getpid()
        self.parked: dict[int, Callable[[None], None]] = {}
        # Unreferenced, so that it does not keep `gevent.wait` from returning.
        self._watcher = loop.io(self.waker.fileno(), _READ, ref=False)
        self._watcher.start(self._dispatch)

    def _dispatch(self) -> None:
        if self.pid != os.getpid():
            # A forked child must not consume its parent's wake-ups.
            self._watcher.stop()
            return
        for token, _ in self.waker.take():
            if (resume := self.parked.get(token)) is not None:
                resume(None)


def existing_hub() -> Any:
    # The public `get_hub` would create one.
    existing = getattr(sys.modules.get("gevent.hub"), "_get_hub", None)
    return None if existing is None else existing()
