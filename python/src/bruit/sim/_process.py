"""One run of a simulated node, and the stand-ins for the native classes through which `bruit.aio` waits.

A waiter registers its token with the process. Whenever the node has news, the process wakes all of them, and each looks again.
"""

from __future__ import annotations

import contextlib
import itertools
import weakref
from collections import deque
from collections.abc import Hashable
from typing import Any, Callable, ClassVar, Optional

from bruit import _native
from bruit._loop_waker import TIMER_MAX
from bruit._message import Data
from bruit.errors import BruitError, CanceledError, UnsupportedError
from bruit.sim._loop import Loop, Owner

NOT_YET: Any = object()

# Seconds between two checks of a condition whose change the engine does not report. Chosen.
POLL = 0.01


def unsupported(what: str) -> UnsupportedError:
    return UnsupportedError(f"{what} is not simulated; test it on real nodes, with bruit.aio.testing.run")


def canceled() -> CanceledError:
    return CanceledError("the node was stopped or has left, or the collection or log was closed")


class StandIn:
    """Replaces the native class `_REAL`. Whatever it lacks of that class raises `UnsupportedError`."""

    _REAL: ClassVar[type]

    def __getattr__(self, name: str) -> Any:
        if not name.startswith("__") and hasattr(self._REAL, name):
            raise unsupported(f"{self._REAL.__name__}.{name.lstrip('_').removesuffix('_start')}")
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")


class Process(Owner):
    """Everything that waits for one run of a node."""

    def __init__(self, name: str, loop: Loop, native: _native.SimNode) -> None:
        super().__init__(name)
        self.loop = loop
        self.native = native
        self.has_ended = False
        # The callbacks for the results of requests, writes and reads, by kind and number.
        self.results: dict[tuple[Hashable, int], Callable[[Any], object]] = {}
        self._tokens: dict[int, None] = {}
        self._queues: dict[Hashable, weakref.WeakValueDictionary[int, Queue]] = {}
        self._numbers = itertools.count()

    def deliver_news(self) -> None:
        """Route what the engine has reported, and wake the waiters."""
        raise NotImplementedError

    def listen(self, subject: Hashable, queue: Queue) -> None:
        self._queues.setdefault(subject, weakref.WeakValueDictionary())[next(self._numbers)] = queue

    def publish(self, subject: Hashable, item: object) -> bool:
        """Offer an item to the queues of a subject, and return whether there is one."""
        queues = [queue for queue in self._queues[subject].values() if not queue.ended] if subject in self._queues else []
        for queue in queues:
            queue.offer(item)
        return bool(queues)

    def wake_at_news(self, token: int) -> None:
        self._tokens[token] = None

    def wake_at_result(self, key: tuple[Hashable, int], token: int) -> None:
        self.results[key] = lambda value: self.loop.bruit_waker.wake(token, value)

    def notify(self) -> None:
        tokens, self._tokens = self._tokens, {}
        for token in tokens:
            self.loop.call_unowned(self.loop.bruit_waker.wake, token)

    def payload(self, data: Data) -> Data:
        """Apply the option ``str_payloads``."""
        given: object = data
        if isinstance(given, str) and self.native.get("str_payloads") == "true":
            return given.encode("utf-8", "surrogateescape")
        return data

    def clean_up(self, call: Callable[..., object], *args: object, later: bool = False) -> None:
        """Make a native call that must not fail: once the process is not paused, and never if it has ended."""
        if self.has_ended:
            return
        if later or self.is_frozen:
            self.loop.call_soon(self.clean_up, call, *args, context=self.context())
        else:
            with contextlib.suppress(BruitError):
                call(*args)

    def cancel_results(self, kind: Optional[Hashable] = None) -> None:
        for key in [key for key in self.results if kind in (None, key[0])]:
            self.results.pop(key)(canceled())
        self.notify()


class Pending:
    """Stands in for `_native.Pending`. `check` returns the result or `NOT_YET`, and `late` the error after `timeout`."""

    def __init__(
        self,
        process: Process,
        check: Callable[[], object],
        timeout: Optional[float] = None,
        late: Callable[[], BruitError] = canceled,
        every: float = TIMER_MAX,
    ) -> None:
        self._process, self._check, self._late, self._every = process, check, late, every
        self._until = float("inf") if timeout is None else process.loop.time() + timeout
        self._outcome = NOT_YET

    def wait(self, _timeout: Optional[float]) -> bool:
        if self._outcome is NOT_YET:
            try:
                self._outcome = self._check()
            except BruitError as error:
                self._outcome = error
        if self._outcome is NOT_YET and self._process.has_ended:
            self._outcome = canceled()
        if self._outcome is NOT_YET and self._process.loop.time() >= self._until:
            self._outcome = self._late()
        return self._outcome is not NOT_YET

    def poll(self, _waker: object, token: int) -> Optional[float]:
        if self.wait(0):
            return None
        self._process.wake_at_news(token)
        return min(self._every, self._until - self._process.loop.time())

    def result(self) -> Any:
        if isinstance(self._outcome, BaseException):
            raise self._outcome
        return self._outcome


class Queue(StandIn):
    """Stands in for `_native.Queue` and `_native.Subscription`."""

    _REAL = _native.Subscription
    lost = 0

    def __init__(self, process: Process, subject: Optional[Hashable] = None) -> None:
        self._process = process
        self._items: deque[Any] = deque()
        self._token = 0
        self._is_closed = False
        if subject is not None:
            process.listen(subject, self)

    @property
    def ended(self) -> bool:
        return self._is_closed or self._process.has_ended

    @property
    def waiting(self) -> int:
        return len(self._items)

    def offer(self, item: Any) -> None:
        self._items.append(item)

    def post(self, item: object) -> None:
        self._items.append(item)
        self._process.notify()

    def pop(self) -> Any:
        return self._items.popleft() if self._items else None

    def try_next(self) -> Any:
        item = None if self._process.is_frozen or self._is_closed else self.pop()
        if item is None:
            self._process.wake_at_news(self._token)
        return item

    def next(self, timeout: Optional[float]) -> Any:
        item = self.try_next()
        if item is None and timeout != 0 and not self.ended:
            raise UnsupportedError("a blocking read would stop the simulation; use async for, or await anext()")
        return item

    def set_waker(self, _waker: object, token: int) -> None:
        self._token = token
        self._process.wake_at_news(token)
        if self.ended:
            self._process.notify()

    def close(self) -> None:
        self._is_closed = True
        self._items.clear()
        self._process.notify()


class KeyWatch(Queue):
    """Yields the latest state of each changed key that starts with `prefix`."""

    def __init__(self, process: Process, subject: Hashable, prefix: bytes, read: Callable[[bytes], object]) -> None:
        super().__init__(process, subject)
        self._prefix, self._read = prefix, read
        self._queued: set[bytes] = set()

    def offer(self, item: bytes) -> None:
        if item.startswith(self._prefix) and item not in self._queued:
            self._queued.add(item)
            super().offer(item)

    def pop(self) -> Any:
        if self.ended or (key := super().pop()) is None:
            return None
        self._queued.remove(key)
        return self._read(key)
