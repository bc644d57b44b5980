"""Runs the handlers of a `bruit.Node`: one call at a time, on one Python thread for each node.

The thread takes events, messages, byte streams and joiners from a native queue. It is a thread of Python, so that no thread of
the library ever waits for the interpreter. It refers to the queue, but not to the node.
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

from bruit import _log, _message, _native, _threads
from bruit._bytestream import ByteStream, error_text
from bruit._iterators import KIND_BITS, Stream
from bruit._message import ALL_TOPICS, Message
from bruit._native import Member
from bruit.errors import Refuse
from bruit.events import Event, EventsLost, Raw, from_raw

Handler = Callable[[Any], object]

_numbers = itertools.count()
_ASYNC = "this node calls handlers on a thread. Write def, or make a bruit.aio.Node"

_kept: dict[Callbacks, object] = {}
"""The running nodes that have handlers, so that they stay alive without any other reference."""


class Subscription:
    """The registration of a handler, as `on_event`, `on_message` and similar methods return it.

    Calling it calls the handler, so that these methods can be used as decorators.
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
        """End the subscription. After this the handler does not run: a call that runs on another thread is waited for.

        Inside the handler itself `cancel` returns at once. You may call it again.
        """
        self._callbacks.cancel(self)

    def __enter__(self) -> Subscription:
        return self

    def __exit__(self, *_: object) -> None:
        self.cancel()


class OwnThread(Subscription):
    """A subscription whose handler is called on a thread of its own, for each item of a stream. It may take its time."""

    def __init__(self, callbacks: Callbacks, fn: Handler, items: Stream[Any], name: str) -> None:
        super().__init__(callbacks, fn)
        self._items = items
        self._thread: Optional[_threads.Thread] = None
        self._is_calling = False
        self._work: list[_native.Work] = []
        # Before the thread runs, because it removes itself.
        callbacks._own_threads.add(self)
        try:
            self._thread = _threads.Thread(self._run, name)
        except BaseException:
            callbacks._own_threads.discard(self)
            items.close()
            raise

    def end(self) -> None:
        """Start no further call."""
        self._active = False
        self._items.close()

    def cancel(self) -> None:
        """End the subscription. After this the handler does not run: a call that runs on another thread is waited for."""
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
                    # Never fatal, as for other handlers.
                    _log.say(logging.ERROR, "handler %r failed on %r", self._fn, item, error=error)
                self._is_calling = False
                while self._work:
                    self._work.pop().release()
        except BaseException as error:
            _log.say(logging.ERROR, "handler %r gets nothing more", self._fn, error=error)
        finally:
            self._active = False
            self._callbacks._own_threads.discard(self)


def check_is_function(call: str, fn: Callable[..., object]) -> None:
    """Raises `TypeError` for a coroutine function: the thread of the handlers has no event loop."""
    if inspect.iscoroutinefunction(fn) or inspect.iscoroutinefunction(type(fn).__call__):
        raise TypeError(f"{call}: {fn!r} is a coroutine function; {_ASYNC}")


def check_outcome(outcome: object) -> None:
    """Raises `TypeError` for a coroutine, which a handler such as a lambda may return."""
    if inspect.iscoroutine(outcome):
        outcome.close()
        raise TypeError(f"the handler returned a coroutine; {_ASYNC}")


class _ByTopic:
    """Subscriptions by topic. A look-up takes no lock, and its time does not depend on the number of topics."""

    def __init__(self) -> None:
        self._by_topic: dict[str, tuple[Subscription, ...]] = {}

    def add(self, topic: str, subscription: Subscription) -> None:
        self._by_topic[topic] = (*self._by_topic.get(topic, ()), subscription)

    def remove(self, topic: str, subscription: Subscription) -> None:
        left = tuple(other for other in self._by_topic.get(topic, ()) if other is not subscription)
        if left:
            self._by_topic[topic] = left
        else:
            self._by_topic.pop(topic, None)

    def of(self, topic: str) -> Sequence[Subscription]:
        """The subscriptions to the topic and to all topics, in the order of their registration."""
        own, all_topics = self._by_topic.get(topic, ()), self._by_topic.get(ALL_TOPICS, ())
        if not all_topics or topic == ALL_TOPICS:
            return own
        return sorted((*own, *all_topics), key=lambda subscription: subscription._number) if own else all_topics


class Callbacks:
    """The subscriptions of one node, and the thread that calls their handlers.

    A call takes no lock, because there may be half a million calls a second. Instead, each side first writes and then reads:

    - A call sets `_running`, and then checks that its subscription is active. `cancel` clears that, and then reads `_running`.
    - The end of a call clears `_running`, and then releases `_waiters`. `cancel` joins these, and then reads `_running`.
    """

    def __init__(self, queue: _native.Queue) -> None:
        self._queue = queue
        self._pid = os.getpid()
        self._lock = _threads.RLock()
        # A dict, because it has an order, and because thousands of subscriptions may be canceled one by one.
        self._subscriptions: dict[Subscription, None] = {}
        self._for_events: tuple[Subscription, ...] = ()
        self._for_joiners: tuple[Subscription, ...] = ()
        self._for_messages, self._for_validation, self._for_streams = _ByTopic(), _ByTopic(), _ByTopic()
        self._listens_to_joiners = False
        # Handlers that wait for their history, by the number of their listener.
        self._late: dict[int, Subscription] = {}
        self._running: Optional[Subscription] = None
        self._done = 0
        self._waiters: list[Union[threading.Lock, _native.Work]] = []
        self._thread: Optional[_threads.Thread] = None
        self._own_threads: set[OwnThread] = set()
        self._closed = False

    # The thread's life.

    def start(self, name: str) -> None:
        """Start the thread, or rename it if it runs. `IoError`: the system has no thread left; the call can be tried again."""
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
        """The node has stopped: do not keep it alive any more."""
        with self._lock:
            _kept.pop(self, None)

    def is_current(self) -> bool:
        """Is the caller in a callback of this node?"""
        return self._thread is not None and self._thread.is_current()

    def finish(self, timeout: Optional[float]) -> None:
        """Wait until the handlers have handled what has arrived by now, so that the requests among it get their answers."""
        if self._thread is None or self.is_current() or os.getpid() != self._pid:
            return
        until = None if timeout is None else time.monotonic() + timeout
        # The items in the queue, and one that the thread may be handling.
        enough = self._done + self._queue.waiting + 1
        while (self._queue.waiting or self._queue.is_busy) and self._done < enough and not self._queue.ended:
            if until is not None and time.monotonic() >= until:
                break
            # Polled, because a notification by the queue would cost time for each message.
            time.sleep(0.001)

    def declare_work(self, native: _native.Node, blocks: bool) -> None:
        """Make a leave keep the node's claims until the running handlers have returned.

        blocks: the caller will wait for the leave. If it is a handler itself, the claims are left to their lease.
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
        """Start no further call."""
        with self._lock:
            self._closed = True
        self._queue.close()
        for one in list(self._own_threads):
            one.end()

    def join(self, timeout: Optional[float]) -> bool:
        """Wait until the calls that run have ended. Returns False if one did not end in time."""
        until = None if timeout is None else time.monotonic() + timeout
        for thread in (self._thread, *(one._thread for one in list(self._own_threads))):
            left = None if until is None else max(0.0, until - time.monotonic())
            if thread is not None and not thread.is_current() and not thread.join(left):
                return False
        return True

    def post(self, subscription: Subscription) -> None:
        """Call the handler of this subscription soon, with None."""
        self._queue.post(subscription)

    # Subscriptions.

    @property
    def subscriptions(self) -> list[Subscription]:
        """All subscriptions, in the order of their registration."""
        return list(self._subscriptions)

    def adopt(self, subscription: Subscription, native: _native.Node) -> None:
        """Call the handler of this subscription from now on."""
        subscription._callbacks = self
        with self._lock:
            # Listed before the queue listens, so that the first message finds its handler.
            self._list(subscription)
            try:
                if subscription._topic is not None and subscription._history:
                    # Late before the queue listens: the broadcasts until the end of the history are part of it.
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
                    # Once, and never undone: without a handler every joiner is accepted.
                    native.listen_to_joiners(self._queue)
                    self._listens_to_joiners = True
            except BaseException:
                self._unlist(subscription)
                self._late = {listener: late for listener, late in self._late.items() if late is not subscription}
                raise

    def cancel(self, subscription: Subscription) -> None:
        """See `Subscription.cancel`."""
        if os.getpid() != self._pid:
            # A thread that does not exist in this process may hold the lock. No handler runs here anyway.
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
        # This may be the last reference to the node. The node must not be deleted under the lock.
        del kept
        if not self.is_current():
            ended = _threads.Lock()
            ended.acquire()
            self._waiters.append(ended)
            if self._running is subscription:
                ended.acquire()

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

    # On the thread.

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
            # Otherwise this item, and all that it refers to, would stay alive until the next item arrives.
            del item

    def _handle_event(self, raw: Raw) -> None:
        event = from_raw(raw)
        bit = KIND_BITS[raw[0]]
        for subscription in self._for_events:
            if subscription._kinds & bit:
                self._call(subscription, event)
            elif isinstance(event, EventsLost):
                _log.say(logging.WARNING, "%d events were dropped before handler %r got them", event.count, subscription._fn)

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
        # The last handler was canceled while the stream waited.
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
        """Call the handler, or `fn` in its place. Returns False if the subscription was canceled, and the handler did not run."""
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
            # Never fatal, not even SystemExit: this thread has other handlers to call.
            _log.say(logging.ERROR, "handler %r failed on %r", subscription._fn, what, error=error)
            if isinstance(what, Message):
                _message.fail(what, error)
            elif isinstance(what, ByteStream):
                what.fail(error_text(error))
        finally:
            self._running = None
            while self._waiters:
                self._waiters.pop().release()
        return True
