"""The channels and group memberships that one process holds. Any thread or event loop may use them."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import time
from collections.abc import Iterable
from typing import Callable, NamedTuple, Optional

from bruit import _threads
from bruit._iterators import resolve


class Queued(NamedTuple):
    expires: float
    data: bytes


class Mailboxes:
    def __init__(self, capacity: Callable[[str], int], expiry: float, group_expiry: float) -> None:
        self._capacity, self._expiry, self._group_expiry = capacity, expiry, group_expiry
        # Reentrant, because the garbage collector can finalize an abandoned `get`.
        self._lock = _threads.RLock()
        self._queues: dict[str, collections.deque[Queued]] = {}
        self._waiters: dict[str, set[asyncio.Future[None]]] = {}
        # The channels of each group, and when their membership ends.
        self._groups: dict[str, dict[str, float]] = {}
        self._expired = 0

    def put(self, channels: Iterable[str], data: bytes) -> int:
        """Queue a message on each channel that has room, and return the number of full ones."""
        message, full = Queued(time.monotonic() + self._expiry, data), 0
        woken: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
        with self._lock:
            for channel in channels:
                if self.peek(channel) is not None and len(self._queues[channel]) >= self._capacity(channel):
                    full += 1
                    continue
                self._queues.setdefault(channel, collections.deque()).append(message)
                for waiter in self._waiters.pop(channel, ()):
                    woken.setdefault(waiter.get_loop(), []).append(waiter)
        for loop, waiters in woken.items():
            with contextlib.suppress(RuntimeError):  # The event loop is closed.
                loop.call_soon_threadsafe(_wake, waiters)
        return full

    async def get(self, channel: str) -> bytes:
        """Wait for a channel's next message. Cancelling the call loses none."""
        while True:
            with self._lock:
                if (message := self.peek(channel)) is not None:
                    self.remove(channel, message)
                    return message.data
                waiter = asyncio.get_running_loop().create_future()
                self._waiters.setdefault(channel, set()).add(waiter)
            try:
                await waiter
            finally:
                with self._lock:
                    (waiters := self._waiters.get(channel, set())).discard(waiter)
                    if not waiters:
                        self._waiters.pop(channel, None)

    def peek(self, channel: str) -> Optional[Queued]:
        """Drop a channel's expired messages, and return the next one."""
        with self._lock:
            while (queue := self._queues.get(channel)) and queue[0].expires <= time.monotonic():
                self.remove(channel, queue[0])
                self._expired += 1
            return queue[0] if queue else None

    def remove(self, channel: str, message: Queued) -> None:
        """Remove a result of `peek`, unless it is gone."""
        with self._lock:
            if (queue := self._queues.get(channel)) and queue[0] is message:
                queue.popleft()
                if not queue:
                    del self._queues[channel]

    def nonempty(self) -> list[str]:
        with self._lock:
            return list(self._queues)

    def join(self, group: str, channel: str) -> None:
        with self._lock:
            self._groups.setdefault(group, {})[channel] = time.monotonic() + self._group_expiry

    def leave(self, group: str, channel: str) -> None:
        with self._lock:
            (channels := self._groups.get(group, {})).pop(channel, None)
            if not channels:
                self._groups.pop(group, None)

    def members(self, group: str) -> list[str]:
        """Drop a group's expired memberships, and return the others."""
        now = time.monotonic()
        with self._lock:
            for channel in [channel for channel, ends in self._groups.get(group, {}).items() if ends <= now]:
                self.leave(group, channel)
            return list(self._groups.get(group, ()))

    def sweep(self) -> int:
        """Drop all that has expired, and return the number of messages that have since the last call."""
        with self._lock:
            for group in list(self._groups):
                self.members(group)
            for channel in self.nonempty():
                self.peek(channel)
            expired, self._expired = self._expired, 0
            return expired

    def clear(self) -> None:
        with self._lock:
            self._queues.clear()
            self._groups.clear()


def _wake(waiters: list[asyncio.Future[None]]) -> None:
    for waiter in waiters:
        resolve(waiter, None)
