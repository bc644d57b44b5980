"""Iterators over events, messages and query replies, for both ``for`` and ``async for``.

A thread blocks in the native queue with the GIL released, and Ctrl-C interrupts it. An event loop polls one file descriptor for
all of its streams, without a helper thread.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Callable, Generic, Optional, TypeVar, cast

from bruit import _native, _threads
from bruit._convert import Duration, seconds
from bruit._message import Gathered, Reply
from bruit._native import Message
from bruit.events import E, Kinds, from_raw, mask

if TYPE_CHECKING:
    import asyncio

    from bruit._loop_waker import LoopWaker
    from bruit._node_base import NodeBase

KIND_BITS: dict[str, int] = _native.event_kinds()


def resolve(waiter: asyncio.Future[Any], value: Any) -> None:
    if not waiter.done():
        waiter.set_result(value)


T = TypeVar("T")
S = TypeVar("S", bound="Stream[Any]")


class Stream(Generic[T]):
    """The base class of iterators that read a native queue, such as `EventStream`, `MessageStream` and `Query`."""

    def __init__(self, node: NodeBase, timeout: Optional[Duration]) -> None:
        self._node = node
        self._timeout = seconds(timeout, "timeout")
        self._lock = _threads.RLock()
        self._waker: Optional[LoopWaker] = None
        self._token = 0
        self._waiters: set[asyncio.Future[bool]] = set()
        self._pid = os.getpid()
        self._queue = self._attached()

    def _open(self, native: _native.Node) -> _native.Queue:
        """Open the native queue that this stream reads."""
        raise NotImplementedError

    def _made(self, item: Any) -> T:
        """Convert an item from the native queue to its public type."""
        raise NotImplementedError

    def __reduce__(self) -> Any:
        raise TypeError(f"a {type(self).__name__} cannot be copied or pickled; create another one from the same node")

    def __repr__(self) -> str:
        return f"<bruit.{type(self).__name__} of {self._node!r}>"

    def _attached(self) -> _native.Queue:
        queue = self._open(self._node._native)
        with self._node._lock:
            self._node._streams.add(self)
        return queue

    def _reattach(self) -> None:
        """Switch to the queue of a rebuilt native node. A blocked reader continues waiting on the new queue."""
        queue = self._attached()
        if self._pid != os.getpid():
            # After a fork, the old waiters and their loop's descriptors belong to the parent.
            self._pid, self._lock, self._waker, self._waiters = os.getpid(), _threads.RLock(), None, set()
        with self._lock:
            self._queue = queue
            if self._waker is not None:
                queue.set_waker(self._waker.native, self._token)

    @property
    def ended(self) -> bool:
        """True if the stream is closed or the node has stopped. Items that arrived before a stop remain readable."""
        return self._queue.ended

    def close(self) -> None:
        """Close the stream, wake any waiting readers, and discard unread items."""
        self._queue.close()

    def __enter__(self: S) -> S:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self: S) -> S:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    # Blocking interface.

    def __iter__(self: S) -> S:
        return self

    def __next__(self) -> T:
        item = self._next(self._timeout)
        if item is None:
            self._node._check_failure()
            raise StopIteration
        return item

    def next(self, timeout: Optional[Duration] = None) -> Optional[T]:
        """Return the next item, or None if `timeout` expires or the stream has ended. A `timeout` of None waits forever."""
        return self._next(seconds(timeout, "timeout"))

    def _next(self, timeout: Optional[float]) -> Optional[T]:
        while True:
            queue = self._queue
            item = queue.next(timeout)
            if item is not None:
                return self._made(item)
            if queue is self._queue:
                self._check_source()
                return None

    def _check_source(self) -> None:
        """Raise if a failure explains why there is no item."""

    # asyncio interface.

    def __aiter__(self: S) -> S:
        return self

    async def __anext__(self) -> T:
        item = await self.anext(self._timeout)
        if item is None:
            self._node._check_failure()
            raise StopAsyncIteration
        return item

    async def anext(self, timeout: Optional[Duration] = None) -> Optional[T]:
        """The coroutine version of `next`. Cancelling it loses no item."""
        # Imported here, so that programs without an event loop do not import asyncio.
        import asyncio

        loop = asyncio.get_running_loop()
        patience = seconds(timeout, "timeout")
        until = None if patience is None else loop.time() + patience
        while True:
            # Cancellation-safe, because nothing is awaited between taking an item and returning it.
            queue = self._queue
            ended = queue.ended
            item = queue.try_next()
            if item is not None:
                return self._made(item)
            if queue is self._queue and (ended or not await self._readable(loop, until)):
                self._check_source()
                return None

    def _ready(self) -> Optional[T]:
        """Return a queued item, if any, without the overhead of a coroutine."""
        item = self._queue.try_next()
        return None if item is None else self._made(item)

    def _reader(self) -> Callable[[], Optional[T]]:
        """Return the fastest available equivalent of `_ready`."""
        return self._ready

    async def _readable(self, loop: asyncio.AbstractEventLoop, until: Optional[float]) -> bool:
        """Wait until an item may be available. Returns False if the deadline `until` passes first."""
        waiter: asyncio.Future[bool] = loop.create_future()
        waker = self._bind(loop)
        self._waiters.add(waiter)
        # This reference also keeps an otherwise unreferenced task alive.
        waker.waiting[self._token] = self._wake
        timer = None if until is None else loop.call_at(until, resolve, waiter, False)
        try:
            return await waiter
        finally:
            if timer is not None:
                timer.cancel()
            self._waiters.discard(waiter)
            if not self._waiters:
                waker.waiting.pop(self._token, None)

    def _bind(self, loop: asyncio.AbstractEventLoop) -> LoopWaker:
        """Make the native queue wake this loop whenever it has an item."""
        from bruit._loop_waker import of

        waker = of(loop)
        with self._lock:
            if self._waker is not waker:
                if self._waiters:
                    raise RuntimeError(f"this {type(self).__name__} is being awaited in another event loop")
                self._waker, self._token = waker, waker.new_token()
                self._queue.set_waker(waker.native, self._token)
        return waker

    def _wake(self, _: object = None) -> None:
        """Wake every waiter to check for an item. Runs in the event loop."""
        for waiter in self._waiters:
            resolve(waiter, True)


class EventStream(Stream[E]):
    """An iterator (``for`` or ``async for``) over a node's events, in order, from the moment the stream is created.

    Iteration ends when:

    - the node has stopped or failed, and you have read all earlier events. Leaving alone does not end it; `Node.stop` does.
      After a failure, edition 2 raises `FailedError` instead.
    - the stream is closed.
    - `timeout` passes without an event. You can then iterate again.

    The stream buffers up to `buffer` events. A reader that falls behind gets an `EventsLost` with the number of dropped events,
    regardless of `kinds` and of the stream's static type, and should resynchronize from `Node.members`.

    Cancelling ``__anext__`` loses no event.
    """

    def __init__(self, node: NodeBase, kinds: Kinds, timeout: Optional[Duration], buffer: int) -> None:
        self._bits = mask(kinds, KIND_BITS)
        self._buffer = buffer
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> _native.Queue:
        return native.queue(self._bits, self._buffer)

    def _made(self, item: Any) -> E:
        return cast(E, from_raw(item))


class MessageStream(Stream[Message]):
    """An iterator (``for`` or ``async for``) over the messages of one topic or all topics, from the moment it is created.

    It ends like an `EventStream`. Cancelling ``__anext__`` loses no message.

    `inbox_bytes` limits the backlog of a slow reader. At the limit, senders of reliable messages and requests get backpressure,
    while the oldest best-effort messages are dropped and counted in `lost`. So are its oldest broadcasts, once the node's
    readers together are a further `broadcast_window` behind. Other readers keep receiving theirs.

    The stream also yields requests. Answer them with `Message.reply` or `Message.fail`.
    """

    def __init__(self, node: NodeBase, topic: str, timeout: Optional[Duration], history: bool = False) -> None:
        self._topic = topic
        self._history = history
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> _native.Queue:
        return native.message_queue(self._topic, self._history)

    @property
    def lost(self) -> int:
        """The number of messages dropped so far because the reader fell behind."""
        return self._queue.lost

    def _made(self, item: Any) -> Message:
        message: Message = item
        return message

    def _reader(self) -> Callable[[], Any]:
        return self._queue.try_next


class Query(Stream[Reply]):
    """A scatter-gather request: an iterator (``for`` or ``async for``) over the replies, in arrival order.

    Iteration ends when every queried member has replied or is gone, or when the query times out; `gathered` then has the outcome.
    A member that fails to answer is reported as a `Reply` with an `error`. Calling `close` or leaving a ``with`` block cancels
    the query.
    """

    def __init__(self, node: NodeBase, topic: str, query: _native.Query) -> None:
        self._topic = topic
        self._query = query
        super().__init__(node, None)

    def _open(self, native: _native.Node) -> Any:
        return self._query

    def _made(self, item: Any) -> Reply:
        sender, data, error = item
        return Reply(data, sender, self._topic, error)

    @property
    def heard(self) -> list[str]:
        """The members that have acknowledged the query (see `acks`), up to the point that you have read."""
        return self._query.heard()

    @property
    def gathered(self) -> Optional[Gathered]:
        """The outcome of the query. None while it is in progress, or if the node stopped first."""
        result = self._query.gathered()
        return None if result is None else Gathered(*result[:4], in_time=result[4] == 0)
