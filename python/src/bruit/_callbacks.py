"""Runs the handlers of a `bruit.Node`, one call at a time, on one Python thread per node.

The thread takes events, messages, byte streams and join requests from a native queue. Using a Python thread means that no native
thread ever waits for the GIL. The thread holds a reference to the queue, but not to the node.
"""

from __future__ import annotations

import inspect
import itertools
import logging
import os
import threading
import time
from collections.abc import Sequence
from typing import Any, Callable, Optional, Union

from bruit import _logging, _message, _native, _threads
from bruit._bytestream import ByteStream, error_text
from bruit._iterators import KIND_BITS, Stream
from bruit._message import Message
from bruit._native import Member
from bruit.errors import Refuse
from bruit.events import Event, EventsLost, Raw, from_raw

Handler = Callable[[Any], object]

_numbers = itertools.count()
_ASYNC = "bruit.Node runs handlers on a thread: use a plain def, or a bruit.aio.Node"

_kept: dict[Callbacks, object] = {}
"""Keeps running nodes that have handlers alive, even without any other reference."""


class Subscription:
    """A registered handler, as returned by `on_event`, `on_message` and similar methods.

    Calling the subscription calls the handler, so a decorated function remains callable.
    """

    def __init__(
        self,
        callbacks: Callbacks,
        fn: Handler,
        *,
        kinds: int = 0,
        topic: Optional[str] = None,
        validates: Optional[str] = None,
        streams: Optional[str] = None,
        joiners: bool = False,
        history: bool = False,
    ) -> None:
        self._callbacks = callbacks
        self._fn = fn
        self._kinds = kinds
        self._topic = topic
        self._validates = validates
        self._streams = streams
        self._joiners = joiners
        self._history = history
        self._active = True
        self._number = next(_numbers)

    def __call__(self, what: Any) -> object:
        return self._fn(what)

    def __repr__(self) -> str:
        return f"<bruit.Subscription of {self._fn!r}{'' if self._active else ', canceled'}>"

    @property
    def active(self) -> bool:
        """False after `cancel`."""
        return self._active

    def cancel(self) -> None:
        """Unregister the handler, and wait for it to return if it is running on another thread.

        The handler is not called again. Inside the handler itself, `cancel` returns immediately. It is idempotent.
        """
        self._callbacks.cancel(self)

    def __enter__(self) -> Subscription:
        return self

    def __exit__(self, *_: object) -> None:
        self.cancel()


class OwnThread(Subscription):
    """A subscription that calls its handler for each item of a stream on a dedicated thread, where it may block."""

    def __init__(self, callbacks: Callbacks, fn: Handler, items: Stream[Any], name: str) -> None:
        super().__init__(callbacks, fn)
        self._items = items
        self._thread: Optional[_threads.Thread] = None
        self._is_calling = False
        self._work: list[_native.Work] = []
        # Register before starting the thread, which unregisters itself.
        callbacks._own_threads.add(self)
        try:
            self._thread = _threads.Thread(self._run, name)
        except BaseException:
            callbacks._own_threads.discard(self)
            items.close()
            raise

    def end(self) -> None:
        """Stop starting calls, without waiting for a running one."""
        self._active = False
        self._items.close()

    def cancel(self) -> None:
        """Unregister the handler, and wait for it to return if it is running on another thread."""
        self.end()
        if self._thread is not None and not self._thread.is_current():
            self._thread.join(None)

    def declare_work(self, native: _native.Node, blocks: bool) -> None:
        """See `Callbacks.declare_work`."""
        if self._is_calling and self._thread is not None:
            self._work.append(work := native.begin_work())
            if not self._is_calling:
                work.release()
            elif blocks and self._thread.is_current():
                work.abandon_claims()

    def _run(self) -> None:
        try:
            for item in self._items:
                if not self._active:
                    break
                self._is_calling = True
                try:
                    check_outcome(self._fn(item))
                except BaseException as error:
                    # As with other handlers, an exception is never fatal.
                    _logging.say(logging.ERROR, "handler %r failed on %r", self._fn, item, error=error)
                self._is_calling = False
                while self._work:
                    self._work.pop().release()
        except BaseException as error:
            _logging.say(logging.ERROR, "handler %r stopped because reading its input failed", self._fn, error=error)
        finally:
            self._active = False
            self._callbacks._own_threads.discard(self)


def check_is_no_generator(job: Callable[..., object]) -> None:
    if inspect.isgeneratorfunction(job) or inspect.isasyncgenfunction(job):
        raise TypeError(f"job: {job!r} is a generator function, so calling it does no work; remove the yield")


def check_is_function(call: str, fn: Callable[..., object]) -> None:
    """Raise `TypeError` for a coroutine function, because the handler thread has no event loop."""
    if inspect.iscoroutinefunction(fn) or inspect.iscoroutinefunction(type(fn).__call__):
        raise TypeError(f"{call}: {fn!r} is a coroutine function; {_ASYNC}")


def check_outcome(outcome: object) -> None:
    """Raise `TypeError` if a handler, such as a lambda, returned a coroutine."""
    if inspect.iscoroutine(outcome):
        outcome.close()
        raise TypeError(f"the handler returned a coroutine; {_ASYNC}")


class _ByTopic:
    """Subscriptions indexed by topic. Lookups are lock-free and take constant time in the number of topics."""

    def __init__(self) -> None:
        self._by_topic: dict[str, tuple[Subscription, ...]] = {}
        # The lengths of all prefixes that were ever subscribed to. A topic's length bounds their number.
        self._lengths: frozenset[int] = frozenset()

    def add(self, topic: str, subscription: Subscription) -> None:
        if topic.endswith("*"):
            self._lengths |= {len(topic) - 1}
        self._by_topic[topic] = (*self._by_topic.get(topic, ()), subscription)

    def remove(self, topic: str, subscription: Subscription) -> None:
        left = tuple(other for other in self._by_topic.get(topic, ()) if other is not subscription)
        if left:
            self._by_topic[topic] = left
        else:
            self._by_topic.pop(topic, None)

    def of(self, topic: str) -> Sequence[Subscription]:
        """Return the subscriptions to `topic` and to its prefixes, in registration order."""
        found: Sequence[Subscription] = self._by_topic.get(topic, ())
        for length in self._lengths:
            if more := self._by_topic.get(topic[:length] + "*"):
                found = sorted({*found, *more}, key=lambda subscription: subscription._number) if found else more
        return found


class Callbacks:
    """The subscriptions of one node, and the thread that calls their handlers.

    Dispatch is the hot path, so it takes no lock. Instead, each side writes its own flag before it reads the other's:

    - A call sets `_running`, then checks that its subscription is active. `cancel` deactivates it, then reads `_running`.
    - A finished call clears `_running`, then releases `_waiters`. `cancel` adds itself to `_waiters`, then reads `_running`.
    """

    def __init__(self, queue: _native.Queue) -> None:
        self._queue = queue
        self._pid = os.getpid()
        self._lock = _threads.RLock()
        # An ordered set with constant-time removal: thousands of subscriptions may be canceled one by one.
        self._subscriptions: dict[Subscription, None] = {}
        self._for_events: tuple[Subscription, ...] = ()
        self._for_joiners: tuple[Subscription, ...] = ()
        self._for_messages, self._for_validation, self._for_streams = _ByTopic(), _ByTopic(), _ByTopic()
        self._listens_to_joiners = False
        # Handlers that are still waiting for their history, by listener number.
        self._late: dict[int, Subscription] = {}
        self._running: Optional[Subscription] = None
        self._done = 0
        self._waiters: list[Union[threading.Lock, _native.Work]] = []
        self._thread: Optional[_threads.Thread] = None
        self._own_threads: set[OwnThread] = set()
        self._closed = False

    # Thread lifecycle.

    def start(self, name: str) -> None:
        """Start the thread, or rename it if it is running. Raises `IoError` if no thread can be started; you can retry."""
        with self._lock:
            if self._thread is not None:
                self._thread.rename(f"bruit-py {name}")
            elif not self._closed:
                self._thread = _threads.Thread(self._run, f"bruit-py {name}")

    def keep_alive(self, node: object, native: _native.Node) -> None:
        """Keep a running node with handlers alive until it is stopped, even if nothing else refers to it."""
        with self._lock:
            if self._subscriptions and native.state < 4:
                _kept[self] = node

    def let_go(self) -> None:
        """Stop keeping the node alive, once it has stopped."""
        with self._lock:
            _kept.pop(self, None)

    def is_current(self) -> bool:
        """Return True if the caller is running on this node's handler thread."""
        return self._thread is not None and self._thread.is_current()

    def finish(self, timeout: Optional[float]) -> None:
        """Wait until the handlers have processed the items queued so far, so that pending requests get their replies."""
        if self._thread is None or self.is_current() or os.getpid() != self._pid:
            return
        until = None if timeout is None else time.monotonic() + timeout
        # The items in the queue, and one that the thread may be handling.
        enough = self._done + self._queue.waiting + 1
        while (self._queue.waiting or self._queue.is_busy) and self._done < enough and not self._queue.ended:
            if until is not None and time.monotonic() >= until:
                break
            # Poll, because a notification from the queue would add overhead to every message.
            _threads.sleep(0.001)

    def declare_work(self, native: _native.Node, blocks: bool) -> None:
        """Make a leave keep the node's claims until the running handlers return.

        blocks: the caller will wait for the leave. If the caller is itself a handler, the claims expire with their lease.
        """
        if self._running is not None:
            self._waiters.append(work := native.begin_work())
            if self._running is None:
                work.release()
            elif blocks and self.is_current():
                work.abandon_claims()
        for one in list(self._own_threads):
            one.declare_work(native, blocks)

    def close(self) -> None:
        """Stop starting calls, without waiting for a running one."""
        with self._lock:
            self._closed = True
        self._queue.close()
        for one in list(self._own_threads):
            one.end()

    def join(self, timeout: Optional[float]) -> bool:
        """Wait for running calls to return. Returns False on timeout."""
        until = None if timeout is None else time.monotonic() + timeout
        for thread in (self._thread, *(one._thread for one in list(self._own_threads))):
            left = None if until is None else max(0.0, until - time.monotonic())
            if thread is not None and not thread.is_current() and not thread.join(left):
                return False
        return True

    def post(self, subscription: Subscription) -> None:
        """Schedule a call to this subscription's handler, with None as the argument."""
        self._queue.post(subscription)

    # Subscriptions.

    @property
    def subscriptions(self) -> list[Subscription]:
        """All subscriptions, in registration order."""
        return list(self._subscriptions)

    def adopt(self, subscription: Subscription, native: _native.Node) -> None:
        """Start dispatching to this subscription."""
        subscription._callbacks = self
        with self._lock:
            # Register before the queue listens, so that the first message finds its handler.
            self._list(subscription)
            try:
                if subscription._topic is not None and subscription._history:
                    # Mark it late before the queue listens: broadcasts up to the end marker belong to the history.
                    listener = self._queue.late_listener()
                    self._late[listener] = subscription
                    self._queue.listen_with_history(subscription._topic, listener)
                elif subscription._topic is not None:
                    self._queue.listen(subscription._topic)
                if subscription._validates is not None:
                    self._queue.validate(subscription._validates)
                if subscription._streams is not None:
                    self._queue.listen_to_streams(subscription._streams)
                if subscription._joiners and not self._listens_to_joiners:
                    # Never undone, which is harmless: without a handler, every joiner is accepted.
                    native.listen_to_joiners(self._queue)
                    self._listens_to_joiners = True
            except BaseException:
                self._unlist(subscription)
                self._late = {listener: late for listener, late in self._late.items() if late is not subscription}
                raise

    def cancel(self, subscription: Subscription) -> None:
        """See `Subscription.cancel`."""
        if os.getpid() != self._pid:
            # In a forked child the lock may be held by a thread that no longer exists, and no handlers run.
            subscription._active = False
            return
        kept = None
        with self._lock:
            subscription._active = False
            if subscription in self._subscriptions:
                self._unlist(subscription)
                if subscription._topic is not None:
                    self._queue.ignore(subscription._topic)
                if subscription._validates is not None:
                    self._queue.stop_validating(subscription._validates)
                if subscription._streams is not None:
                    self._queue.ignore_streams(subscription._streams)
            if not self._subscriptions:
                kept = _kept.pop(self, None)
        # This may be the last reference to the node, which must not be finalized under the lock.
        del kept
        if not self.is_current():
            ended = _threads.Lock()
            ended.acquire()
            self._waiters.append(ended)
            if self._running is subscription:
                _threads.acquire(ended, None)

    def _list(self, subscription: Subscription) -> None:
        self._subscriptions[subscription] = None
        if subscription._kinds:
            self._for_events += (subscription,)
        if subscription._joiners:
            self._for_joiners += (subscription,)
        for table, topic in self._tables(subscription):
            table.add(topic, subscription)

    def _unlist(self, subscription: Subscription) -> None:
        del self._subscriptions[subscription]
        if subscription._kinds:
            self._for_events = tuple(other for other in self._for_events if other is not subscription)
        if subscription._joiners:
            self._for_joiners = tuple(other for other in self._for_joiners if other is not subscription)
        for table, topic in self._tables(subscription):
            table.remove(topic, subscription)

    def _tables(self, subscription: Subscription) -> list[tuple[_ByTopic, str]]:
        given = (
            (self._for_messages, subscription._topic),
            (self._for_validation, subscription._validates),
            (self._for_streams, subscription._streams),
        )
        return [(table, topic) for table, topic in given if topic is not None]

    # Dispatch, on the handler thread.

    def _run(self) -> None:
        while True:
            item = self._queue.take()
            if item is None:
                return
            if isinstance(item, Message):
                self._validate(item) if item._needs_verdict else self._handle_message(item)
            elif isinstance(item, _native.Stream):
                self._handle_stream(ByteStream(item))
            elif isinstance(item, _native.Joiner):
                self._handle_joiner(item)
            elif isinstance(item, Subscription):
                self._call(item, None)
            else:
                self._handle_event(item)
            self._done += 1
            # Do not keep the item alive while waiting for the next one.
            del item

    def _handle_event(self, raw: Raw) -> None:
        event = from_raw(raw)
        bit = KIND_BITS[raw[0]]
        for subscription in self._for_events:
            if subscription._kinds & bit:
                self._call(subscription, event)
            elif isinstance(event, EventsLost):
                _logging.say(logging.WARNING, "dropped %d events before handler %r received them", event.count, subscription._fn)

    def _handle_message(self, message: Message) -> None:
        if self._late and message._is_broadcast:
            return self._handle_with_histories(message)
        is_handled = False
        for subscription in self._for_messages.of(message.topic):
            is_handled |= self._call(subscription, message)
        if not is_handled:
            _message.fail_without_handler(message)

    def _handle_with_histories(self, broadcast: Message) -> None:
        listener = broadcast._history_of
        if listener == 0:
            waiting = list(self._late.values())
            for subscription in self._for_messages.of(broadcast.topic):
                if subscription not in waiting:
                    self._call(subscription, broadcast)
        elif broadcast._ends_history:
            self._late.pop(listener, None)
        elif listener in self._late:
            self._call(self._late[listener], broadcast)

    def _handle_stream(self, stream: ByteStream) -> None:
        for subscription in self._for_streams.of(stream.topic):
            if self._call(subscription, stream):
                return
        # The last handler was canceled while the stream was queued.
        stream.close()

    def _validate(self, message: Message) -> None:
        verdicts: list[_message.Verdict] = [True]
        for subscription in self._for_validation.of(message.topic):
            if all(verdicts):
                verdicts.append(self._accepts(subscription, message))
        _message.send_verdict(message, verdicts)

    def _accepts(self, subscription: Subscription, message: Message) -> _message.Verdict:
        accepted: _message.Verdict = True

        def ask(message: Message) -> None:
            nonlocal accepted
            accepted = False
            accepted = _message.broadcast_verdict(subscription._fn(message))

        self._call(subscription, message, ask)
        return accepted

    def _handle_joiner(self, joiner: _native.Joiner) -> None:
        reason: Optional[str] = None

        def ask(member: Member) -> None:
            nonlocal reason
            try:
                reason = _message.refusal(subscription._fn(member))
            except BaseException as error:
                reason = _message.refusal(None, error)
                if not isinstance(error, Refuse):
                    raise

        for subscription in self._for_joiners:
            if reason is None:
                self._call(subscription, joiner.member, ask)
        joiner.decide(reason)

    def _call(
        self, subscription: Subscription, what: Union[Event, Message, ByteStream, Member, None], fn: Optional[Handler] = None
    ) -> bool:
        """Call the handler, or `fn` in its place. Returns False if the subscription was canceled and nothing ran."""
        self._running = subscription
        try:
            if self._closed or not subscription._active:
                return False
            outcome = (fn or subscription._fn)(what)
            if outcome is None:
                return True
            check_outcome(outcome)
            if isinstance(what, Message):
                _message.answer(what, outcome)
        except BaseException as error:
            # Never fatal, not even SystemExit: this thread serves other handlers too.
            _logging.say(logging.ERROR, "handler %r failed on %r", subscription._fn, what, error=error)
            if isinstance(what, Message):
                _message.fail(what, error)
            elif isinstance(what, ByteStream):
                what.fail(error_text(error))
        finally:
            self._running = None
            while self._waiters:
                self._waiters.pop().release()
        return True
