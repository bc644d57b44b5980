"""Iterators over the events of a node, over its messages, and over the answers to a query, for ``for`` and ``async for``.

A thread waits in the native queue, without the GIL, and Ctrl-C interrupts it. In asyncio the event loop watches one descriptor
for all of its streams, so there is no thread between the library and the loop.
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

    from bruit._arrivals import Arrivals
    from bruit._node import NodeBase

KIND_BITS: dict[str, int] = _native.event_kinds()


def resolve(waiter: asyncio.Future[Any], value: Any) -> None:
    if not waiter.done():
        waiter.set_result(value)


T = TypeVar("T")
S = TypeVar("S", bound="Stream[Any]")


class Stream(Generic[T]):
    """The common part of `EventStream`, `MessageStream` and `Query`."""

    def __init__(self, node: NodeBase, timeout: Optional[Duration]) -> None:
        self._node = node
        self._timeout = seconds(timeout, "timeout")
        self._lock = _threads.RLock()
        self._arrivals: Optional[Arrivals] = None
        self._number = 0
        self._waiters: set[asyncio.Future[bool]] = set()
        self._pid = os.getpid()
        self._queue = self._attached()

    def _open(self, native: _native.Node) -> _native.Queue:
        """Open the native queue that this stream reads."""
        raise NotImplementedError

    def _made(self, item: Any) -> T:
        """Make what the reader gets from an item of the native queue."""
        raise NotImplementedError

    def __reduce__(self) -> Any:
        raise TypeError(f"a {type(self).__name__} cannot be copied or pickled; make another one from the same node")

    def __repr__(self) -> str:
        return f"<bruit.{type(self).__name__} of {self._node!r}>"

    def _attached(self) -> _native.Queue:
        queue = self._open(self._node._native)
        with self._node._lock:
            self._node._streams.add(self)
        return queue

    def _reattach(self) -> None:
        """Read the queue of the node's new native part. A reader that waits continues to wait, now for items of the new queue."""
        queue = self._attached()
        if self._pid != os.getpid():
            # The old waiters belong to the parent, and the descriptors of their loop are shared with the parent.
            self._pid, self._lock, self._arrivals, self._waiters = os.getpid(), _threads.RLock(), None, set()
        with self._lock:
            self._queue = queue
            if self._arrivals is not None:
                queue.ring(self._arrivals.native, self._number)

    @property
    def ended(self) -> bool:
        """True if the stream is closed or the node has stopped. Items that came before a stop can still be read."""
        return self._queue.ended

    def close(self) -> None:
        """End the stream. Readers that wait return, and items that were not read are dropped."""
        self._queue.close()

    def __enter__(self: S) -> S:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self: S) -> S:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    # For threads.

    def __iter__(self: S) -> S:
        return self

    def __next__(self) -> T:
        item = self._next(self._timeout)
        if item is None:
            raise StopIteration
        return item

    def next(self, timeout: Optional[Duration] = None) -> Optional[T]:
        """The next item. None after `timeout`, or when the stream has ended. With a `timeout` of None, wait for ever."""
        return self._next(seconds(timeout, "timeout"))

    def _next(self, timeout: Optional[float]) -> Optional[T]:
        while True:
            queue = self._queue
            item = queue.next(timeout)
            if item is not None:
                return self._made(item)
            if queue is self._queue:
                return None

    # For asyncio.

    def __aiter__(self: S) -> S:
        return self

    async def __anext__(self) -> T:
        item = await self.anext(self._timeout)
        if item is None:
            raise StopAsyncIteration
        return item

    async def anext(self, timeout: Optional[Duration] = None) -> Optional[T]:
        """As `next`, for coroutines. Cancelling it loses no item."""
        # Imported here, so that programs without an event loop do not import asyncio.
        import asyncio

        loop = asyncio.get_running_loop()
        patience = seconds(timeout, "timeout")
        until = None if patience is None else loop.time() + patience
        while True:
            # There is no await between taking an item and returning it. That makes cancelling safe.
            queue = self._queue
            ended = queue.ended
            item = queue.try_next()
            if item is not None:
                return self._made(item)
            if queue is self._queue and (ended or not await self._readable(loop, until)):
                return None

    def _ready(self) -> Optional[T]:
        """An item that is there already. This takes a fraction of the time of a coroutine."""
        item = self._queue.try_next()
        return None if item is None else self._made(item)

    def _reader(self) -> Callable[[], Optional[T]]:
        """A function that does what `_ready` does, as fast as possible."""
        return self._ready

    async def _readable(self, loop: asyncio.AbstractEventLoop, until: Optional[float]) -> bool:
        """Wait until there may be an item. Returns False if `until` has passed."""
        waiter: asyncio.Future[bool] = loop.create_future()
        self._watch(loop, waiter)
        timer = None if until is None else loop.call_at(until, resolve, waiter, False)
        try:
            return await waiter
        finally:
            if timer is not None:
                timer.cancel()
            self._waiters.discard(waiter)
            if not self._waiters:
                self._unwatch(loop)

    def _watch(self, loop: asyncio.AbstractEventLoop, waiter: asyncio.Future[bool]) -> None:
        arrivals = self._attend(loop)
        self._waiters.add(waiter)
        # This reference keeps a task alive that nothing else refers to.
        arrivals.waiting[self._number] = self._wake

    def _unwatch(self, loop: asyncio.AbstractEventLoop) -> None:
        del self._attend(loop).waiting[self._number]

    def _attend(self, loop: asyncio.AbstractEventLoop) -> Arrivals:
        """From now on the native queue wakes this loop when it has an item."""
        from bruit._arrivals import of

        arrivals = of(loop)
        with self._lock:
            if self._arrivals is not arrivals:
                if self._waiters:
                    raise RuntimeError(f"this {type(self).__name__} is being awaited in another event loop")
                self._arrivals, self._number = arrivals, arrivals.number()
                self._queue.ring(arrivals.native, self._number)
        return arrivals

    def _wake(self, _: object = None) -> None:
        """Let every waiter look for an item again. Called in the loop."""
        for waiter in self._waiters:
            resolve(waiter, True)


class EventStream(Stream[E]):
    """The events of one node, in order, from the moment at which the stream was made.

    Iterate it with ``for`` or with ``async for``. The iteration ends

    - when the node has stopped or failed, and all earlier events were read. A node that has left is not at its end: `Node.stop`
      follows.
    - when the stream was closed.
    - after `timeout` without an event. The stream can then be iterated again.

    At most `buffer` events wait in the stream. A reader that is too slow gets an `EventsLost` with the number of dropped events,
    whatever `kinds` it asked for and whatever the type of the stream says. It should then look at `Node.members`.

    Cancelling an ``__anext__`` loses no event, because an event leaves the stream only when it is returned.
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
    """The messages that a node receives under one topic, or under all topics, from the moment at which the stream was made.

    Iterate it with ``for`` or with ``async for``. It ends as an `EventStream` does, and cancelling an ``__anext__`` loses no
    message.

    `inbox_bytes` bounds what waits for a slow reader. Senders of reliable messages and of requests then wait. Of the best-effort
    messages and broadcasts the oldest are dropped, and `lost` says how many.

    The stream contains requests as well. The reader answers them with `Message.reply` or `Message.fail`.
    """

    def __init__(self, node: NodeBase, topic: str, timeout: Optional[Duration], history: bool = False) -> None:
        self._topic = topic
        self._history = history
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> _native.Queue:
        return native.message_queue(self._topic, self._history)

    @property
    def lost(self) -> int:
        """How many messages were dropped so far because the reader was too slow."""
        return self._queue.lost

    def _made(self, item: Any) -> Message:
        message: Message = item
        return message

    def _reader(self) -> Callable[[], Any]:
        return self._queue.try_next


class Query(Stream[Reply]):
    """A request to many members. It iterates over the answers, with ``for`` or ``async for``, in the order in which they arrive.

    It ends when every member that was asked has answered or is gone, or when its time is over. `gathered` then says how it ended.
    For a member that gives no answer there is a `Reply` with an `error`. `close`, and the end of a ``with`` block, cancel the
    query.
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

    # Each query has a descriptor of its own. There are at most `max_queries` of them.

    def _watch(self, loop: asyncio.AbstractEventLoop, waiter: asyncio.Future[bool]) -> None:
        self._waiters.add(waiter)
        loop.add_reader(self._query.fileno(), self._wake)

    def _unwatch(self, loop: asyncio.AbstractEventLoop) -> None:
        loop.remove_reader(self._query.fileno())

    @property
    def heard(self) -> list[str]:
        """The members that have confirmed the query (`acks`), as far as this query was read."""
        return self._query.heard()

    @property
    def gathered(self) -> Optional[Gathered]:
        """How the query ended. None while it goes on, and if the node was stopped first."""
        result = self._query.gathered()
        return None if result is None else Gathered(*result[:4], in_time=result[4] == 0)
