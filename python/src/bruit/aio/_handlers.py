"""Runs the handlers of a `bruit.aio.Node` as tasks in its event loop."""

from __future__ import annotations

import asyncio
import functools
import inspect
import logging
import sys
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any, Optional, Union, cast

from bruit import _logging, _message, _native
from bruit._bytestream import error_text
from bruit._callbacks import Handler
from bruit._iterators import MessageStream, Stream, resolve
from bruit._message import Message
from bruit._node_base import NodeBase
from bruit.aio._bytestream import ByteStream
from bruit.errors import BusyError, InvalidError, Refuse
from bruit.events import Event

if TYPE_CHECKING:
    from bruit.aio import Node


class Subscription:
    """A registered handler: a task in the event loop that reads a stream and calls the handler.

    Calling the subscription calls the handler, so a decorated function remains callable.
    """

    # Whether a result of None is meaningful.
    _IS_DECISION = False

    def __init__(self, node: Node, fn: Handler, stream: Stream[Any], concurrency: Optional[int]) -> None:
        if concurrency is not None and (not isinstance(concurrency, int) or concurrency < 1):
            stream.close()
            raise InvalidError(f"concurrency = {concurrency!r}: expected the number of concurrent calls, 1 or more")
        self._registry = node._handlers
        self._fn = fn
        self._stream = stream
        self._concurrency = concurrency
        self._task: Optional[asyncio.Task[None]] = None
        self._calls: set[asyncio.Task[None]] = set()
        self._waiters: list[asyncio.Future[None]] = []
        self._begun = 0
        self._is_calling = False
        self._is_over = False
        self._is_aborted = False

    def __call__(self, what: Any) -> object:
        return self._fn(what)

    def __repr__(self) -> str:
        return f"<bruit.aio.Subscription of {self._fn!r}{'' if self.active else ', ended'}>"

    @property
    def active(self) -> bool:
        """False after `cancel`, and after the node has stopped."""
        return not self._is_over

    def cancel(self) -> None:
        """Unregister the handler and cancel its running calls, except the one that is calling `cancel`."""
        self._fail_queued()
        self._stream.close()
        self._abort()

    def _begin(self, loop: Optional[asyncio.AbstractEventLoop] = None) -> None:
        """Start the task in `loop` or the current event loop, where the handler will run."""
        if self._task is None and not self._is_over:
            # Raises without registering anything if there is no event loop or no free file descriptor.
            loop = loop or asyncio.get_running_loop()
            self._stream._bind(loop)
            self._task = loop.create_task(self._run())

    def _tasks(self) -> set[asyncio.Task[None]]:
        return self._calls if self._task is None else {self._task, *self._calls}

    def _other_tasks(self) -> set[asyncio.Task[None]]:
        """Return all tasks but the current one. From within a call, also omit the reader, which outlives its calls."""
        if self._task is None:
            return set()
        # A simulated node's handler can be cancelled while its loop is not running.
        this = asyncio.current_task() if self._task.get_loop().is_running() else None
        return self._tasks() - ({this, self._task} if this in self._calls else {this})

    def _abort(self) -> None:
        """Cancel all running calls except the current one."""
        self._is_over = self._is_aborted = True
        for task in self._other_tasks():
            task.cancel()
        if self._task is None:
            self._registry.pop(self, None)

    def _has_messages(self, loop: asyncio.AbstractEventLoop) -> bool:
        """Return True if this subscription handles messages in `loop`."""
        return isinstance(self._stream, MessageStream) and self._task is not None and self._task.get_loop() is loop

    def _declare_work(self, native: _native.Node, blocks: bool) -> None:
        """Like `Callbacks.declare_work`, for the calls that run in this event loop."""
        loop, here = asyncio.get_running_loop(), asyncio.current_task()
        if self._task is None or self._task.get_loop() is not loop:
            return
        # For each call: a future that completes with it, and its task.
        running: list[tuple[asyncio.Future[None], object]] = [(call, call) for call in self._calls]
        if self._is_calling:
            self._waiters.append(ended := loop.create_future())
            running.append((ended, self._task))
        for ended, task in running:
            ended.add_done_callback(functools.partial(_end_work, work := native.begin_work()))
            if blocks and task is here:
                work.abandon_claims()

    async def _finish(self) -> None:
        """Wait until the handler has processed the items queued so far."""
        queue = self._stream._queue
        enough = self._begun + queue.waiting
        while self._begun < enough and queue.waiting and not self._is_over:
            # Either a running call has to end first, or the reader is about to start the next one.
            await (self._one_ends() if self._calls or self._is_calling else asyncio.sleep(0))
        begun = set(self._calls)
        while begun & self._calls or self._is_calling and self._begun <= enough:
            await self._one_ends()

    async def _run(self) -> None:
        try:
            while (what := self._stream._ready()) is not None or (what := await self._stream.anext()) is not None:
                what, outcome = self._begin_calls(what)
                if outcome is None:
                    pass
                elif self._concurrency == 1 and _HAS_TASK_CANCELLING:
                    self._is_calling = True
                    try:
                        await self._call(what, outcome)
                    finally:
                        self._is_calling = False
                        self._one_ended()
                else:
                    # Use a separate task, so that cancelling the call does not end the reader.
                    call = asyncio.get_running_loop().create_task(self._call(what, outcome))
                    self._calls.add(call)
                    call.add_done_callback(self._one_ended)
                    del call
                # Drop the item now: an unanswered request fails only when its last reference is gone.
                del what, outcome
                while self._concurrency is not None and len(self._calls) >= self._concurrency:
                    await self._one_ends()
            while self._calls:
                await self._one_ends()
        finally:
            # Always, so that no requester waits for a handler that has stopped reading.
            self._is_over = True
            self._fail_queued()
            self._stream.close()
            self._registry.pop(self, None)

    async def _one_ends(self) -> None:
        """Wait until one call of the handler ends."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        await waiter

    def _one_ended(self, call: Optional[asyncio.Task[None]] = None) -> None:
        if call is not None:
            self._calls.discard(call)
        while self._waiters:
            resolve(self._waiters.pop(), None)

    def _fail_queued(self) -> None:
        """Fail all queued requests with `NoHandlerError`."""
        if isinstance(self._stream, MessageStream):
            while (message := self._stream._queue.try_next()) is not None:
                _message.fail_without_handler(cast(Message, message))

    def _handler(self) -> Handler:
        """Return the function that receives the items."""
        return self._fn

    def _begin_calls(self, what: Any) -> tuple[Any, Optional[Awaitable[object]]]:
        """Call the handler for `what` and for queued items until it returns an awaitable. Return that item and the awaitable.

        This is the hot path, so it calls nothing but the reader and the handler.
        """
        read, handler, is_decision = self._stream._reader(), self._handler(), self._IS_DECISION
        while what is not None:
            self._begun += 1
            try:
                outcome = handler(what)
                if outcome is not None and inspect.isawaitable(outcome):
                    return what, outcome
                if outcome is not None or is_decision:
                    self._done(what, outcome)
            except (KeyboardInterrupt, SystemExit):
                raise
            except BaseException as error:
                # Includes `CancelledError`: the handler may ask for the result of a cancelled task.
                self._failed(what, error)
            what = read()
        return None, None

    async def _call(self, what: Union[Event, Message, ByteStream], outcome: Awaitable[object]) -> None:
        try:
            self._done(what, await outcome)
        except (GeneratorExit, KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError) and (self._is_aborted or _is_cancelled(asyncio.current_task())):
                if isinstance(what, Message):
                    _message.fail_cancelled(what)
                elif isinstance(what, ByteStream) and not what.is_closing():
                    what.fail("the handler was cancelled")
                raise
            self._failed(what, error)

    def _done(self, what: Union[Event, Message, ByteStream], outcome: object) -> None:
        if outcome is not None and isinstance(what, Message):
            _message.answer(what, outcome)

    def _failed(self, what: Union[Event, Message, ByteStream], error: BaseException) -> None:
        _logging.say(logging.ERROR, "handler %r failed on %r", self._fn, what, error=error)
        # A request handler raises `BusyError` to ask for a retry.
        if not (isinstance(error, BusyError) and isinstance(what, Message) and what.is_request):
            cast("Node", self._stream._node)._on_handler_error(error)
        if isinstance(what, Message):
            _message.fail(what, error)
        elif isinstance(what, ByteStream):
            what.fail(error_text(error))


def _end_work(work: _native.Work, _call: object) -> None:
    work.release()


# `asyncio.Task.cancelling`
_HAS_TASK_CANCELLING = sys.version_info >= (3, 11)


def _is_cancelled(task: Any) -> bool:
    """Return True if the task itself was cancelled, not just what it awaits. Python 3.9 and 3.10 cannot tell."""
    return _HAS_TASK_CANCELLING and task.cancelling() > 0


class BroadcastsToValidate(Stream[Message]):
    """Other members' broadcasts on a topic, before this node forwards them."""

    def __init__(self, node: NodeBase, topic: str) -> None:
        self._topic = topic
        super().__init__(node, None)

    def _open(self, native: _native.Node) -> _native.Queue:
        return native.validation_queue(self._topic)

    def _made(self, item: Any) -> Message:
        return cast(Message, item)


class ValidationSubscription(Subscription):
    """A subscription whose handler returns a verdict on each broadcast."""

    _IS_DECISION = True

    def _done(self, what: Any, outcome: object) -> None:
        _message.send_verdict(what, [_message.broadcast_verdict(outcome)])

    def _failed(self, what: Any, error: BaseException) -> None:
        # A cancelled call accepts the broadcast.
        is_cancelled = isinstance(error, asyncio.CancelledError)
        if not is_cancelled:
            _logging.say(logging.ERROR, "handler %r failed on %r", self._fn, what, error=error)
        _message.send_verdict(what, [is_cancelled])

    async def _call(self, what: Any, outcome: Awaitable[object]) -> None:
        try:
            await super()._call(what, outcome)
        except asyncio.CancelledError:
            _message.send_verdict(what, [True])
            raise


class Joiners(Stream[_native.Joiner]):
    """The nodes that ask to join through this node."""

    def __init__(self, node: NodeBase) -> None:
        super().__init__(node, None)

    def _open(self, native: _native.Node) -> _native.Queue:
        queue = native.queue(0, 1)
        native.listen_to_joiners(queue)
        return queue

    def _made(self, item: Any) -> _native.Joiner:
        return cast(_native.Joiner, item)


class JoinSubscription(Subscription):
    """A subscription whose handler accepts or refuses joiners."""

    _IS_DECISION = True

    def _handler(self) -> Handler:
        return lambda joiner: self._fn(joiner.member)

    def _done(self, what: Any, outcome: object) -> None:
        what.decide(_message.refusal(outcome))

    def _failed(self, what: Any, error: BaseException) -> None:
        if not isinstance(error, Refuse):
            _logging.say(logging.ERROR, "handler %r failed on %r", self._fn, what.member, error=error)
        what.decide(_message.refusal(None, error))


class OpenedStreams(Stream[ByteStream]):
    """Incoming byte streams on a topic."""

    def __init__(self, node: NodeBase, topic: str) -> None:
        self._topic = topic
        super().__init__(node, None)

    def _open(self, native: _native.Node) -> _native.Queue:
        return native.stream_queue(self._topic)

    def _made(self, item: Any) -> ByteStream:
        return ByteStream._of(self._node, item)


class StreamSubscription(Subscription):
    """A subscription to byte streams. Its calls run concurrently, and `cancel` does not end them."""

    def cancel(self) -> None:
        """Stop accepting streams. Running calls continue."""
        self._is_over = True
        self._stream.close()
        if self._task is None:
            self._abort()
