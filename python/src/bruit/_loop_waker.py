"""Wakes an event loop for native results, so that a waiting coroutine needs no thread.

Each event loop polls one file descriptor, which signals replies, readable streams, and calls that can make progress.
"""

from __future__ import annotations

import asyncio
import functools
import os
import weakref
from typing import Any, Callable, Optional, TypeVar

from bruit import _native, _threads
from bruit._iterators import resolve
from bruit._platform import system

T = TypeVar("T")

# The longest timer, in seconds. Chosen: any value works.
TIMER_MAX = 3600.0

_lock = _threads.Lock()
_of: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, LoopWaker] = weakref.WeakKeyDictionary()


class LoopWaker:
    """The waiters of one event loop. Use it only from that loop.

    Each waiter has a token and a callback. The callback receives the reply, or None if the waiter should poll again.
    """

    is_inherited = False

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.native = _native.LoopWaker()
        self._pid = os.getpid()
        self.waiting: dict[int, Callable[[Any], None]] = {}
        self._last = 0
        system.add_reader(loop, self.native.fileno(), self._dispatch)

    def new_token(self) -> int:
        self._last += 1
        return self._last

    def _dispatch(self) -> None:
        # A wake-up is signalled once, so a child must leave it to the owner. Once that has exited, the child's loop would spin.
        if self.is_inherited and _exists(self._pid):
            return
        for token, answer in self.native.take():
            call = self.waiting.get(token)
            # A waiter that timed out or was cancelled is no longer in the table.
            if call is not None:
                call(answer)


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True


def of(loop: asyncio.AbstractEventLoop) -> LoopWaker:
    """Return the `LoopWaker` of `loop`; call it from that loop. Raises `IoError` if file descriptors are exhausted."""
    # The simulator's loop has its own.
    found: Optional[LoopWaker] = _of.get(loop) or getattr(loop, "bruit_waker", None)
    if found is None:
        with _lock:
            found = _of[loop] = LoopWaker(loop)
    return found


class Expecting:
    """Yields a waker and a token to pass to a native call, and the future that receives its reply or exception as a result.

    It runs for every append and request, and a generator would cost several times as much.
    """

    __slots__ = ("_token", "_waker")

    def __enter__(self) -> tuple[_native.LoopWaker, int, asyncio.Future[Any]]:
        loop = asyncio.get_running_loop()
        waker = self._waker = of(loop)
        token = self._token = waker.new_token()
        reply = loop.create_future()
        waker.waiting[token] = functools.partial(resolve, reply)
        return waker.native, token, reply

    def __exit__(self, *_: object) -> None:
        del self._waker.waiting[self._token]


async def finished(pending: _native.Pending[T]) -> T:
    """Await a native call. If the caller is cancelled, the call continues until it ends or the event loop closes."""
    if not pending.wait(0.0):
        done = asyncio.get_running_loop().create_future()
        _Poller(pending, done).poll()
        await done
    return pending.result()


class _Poller:
    """Polls a native call after each wake-up and at its deadline, and resolves `done` when it has finished.

    Only its timer keeps it alive, so the call is garbage once the event loop is closed.
    """

    def __init__(self, pending: _native.Pending[Any], done: asyncio.Future[None]) -> None:
        self._pending = pending
        self._done = done
        self._timer: Optional[asyncio.TimerHandle] = None
        self._waker = of(done.get_loop())
        self._token = token = self._waker.new_token()
        waiting = self._waker.waiting
        this = weakref.ref(self, lambda _: waiting.pop(token, None))
        waiting[token] = lambda _: poller.poll() if (poller := this()) is not None else None

    def poll(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        left = self._pending.poll(self._waker.native, self._token)
        if left is None:
            self._waker.waiting.pop(self._token, None)
            resolve(self._done, None)
        else:
            self._timer = self._done.get_loop().call_later(min(left, TIMER_MAX), self.poll)


def _after_fork_in_child() -> None:
    """Drop every `LoopWaker`: an inherited event loop shares its file descriptors with the parent's."""
    global _lock, _of
    for waker in _of.values():
        waker.is_inherited = True
    _lock, _of = _threads.Lock(), weakref.WeakKeyDictionary()


system.after_fork_in_child(_after_fork_in_child)
