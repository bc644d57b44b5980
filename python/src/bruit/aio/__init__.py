"""The asyncio API. It mirrors `bruit`, with a coroutine in place of every method that waits.

    async with bruit.aio.join("a", bind="127.0.0.1:0", seeds=[...]) as node:
        flags = await node.map("flags").settled(timeout=10)
        async for event in node.events():
            ...
        print((await node.request("b", b"2+3", topic="sum")).data)

No call blocks the event loop, and a coroutine that waits for the cluster needs no thread: results reach the loop through one file
descriptor. Only `start`, `leave` and `stop` use a helper thread, because they may wait for the disk or the resolver.

Every call is safe to cancel:

- A cancelled wait for an event or a message loses no item.
- A cancelled `request` also cancels the underlying request.
- A cancelled `join`, `leave` or `stop` continues in the background, as it does after a `TimeoutError`.
- A cancelled `start` stops the node.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Iterable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, Literal, Optional, TypeVar, Union, cast, overload

from bruit import _convert, _keys, _logging, _loop_waker, _message, _text
from bruit._callbacks import Handler
from bruit._claims import delayed
from bruit._collections import COUNTER, MAP, SET
from bruit._convert import Duration, Key, OptionValue, Tags, seconds
from bruit._groups import States
from bruit._insight import Ticks
from bruit._iterators import EventStream, MessageStream
from bruit._join import EDITION
from bruit._keys import MemberKeys
from bruit._logstore import LogRules, LogStore
from bruit._loop_waker import finished
from bruit._mapof import number_of
from bruit._message import Message, Payload, Reach, Reply, Synced
from bruit._native import Member, Members
from bruit._node import MessageHandler
from bruit._node_base import NodeBase
from bruit._wait_for import Want, check_want, ended, is_endless, is_satisfied, not_in_time
from bruit._workers.settings import Directory, Settings
from bruit.aio._agreement import AgreedKeys, Election, Lock, only_one
from bruit.aio._bytestream import ByteStream
from bruit.aio._cache import Cache
from bruit.aio._collections import Counter, Flag, Map, Rate, Register, Set, Text, Write
from bruit.aio._eventlog import Appended, EventLog
from bruit.aio._groups import Group, MemberChanges
from bruit.aio._handlers import (
    BroadcastsToValidate,
    Joiners,
    JoinSubscription,
    OpenedStreams,
    StreamSubscription,
    Subscription,
    ValidationSubscription,
)
from bruit.aio._join import Joining
from bruit.aio._mapof import INNER, MapOf
from bruit.aio._sending import request, when_writable
from bruit.errors import BruitError, IoError, TimeoutError
from bruit.events import Kinds

__all__ = [
    "AgreedKeys",
    "Appended",
    "ByteStream",
    "Cache",
    "Counter",
    "Election",
    "EventLog",
    "EventStream",
    "Flag",
    "Group",
    "Lock",
    "Map",
    "MapOf",
    "MessageStream",
    "Node",
    "Rate",
    "Register",
    "Set",
    "Subscription",
    "Text",
    "Write",
    "join",
    "worker",
]

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    _P = ParamSpec("_P")

SelfNode = TypeVar("SelfNode", bound="Node")
StreamHandler = Callable[[ByteStream], object]
Validator = Callable[[Message], Union[_message.Verdict, Awaitable[_message.Verdict]]]
JoinHandler = Callable[[Member], Union[Optional[bool], Awaitable[Optional[bool]]]]
T = TypeVar("T")
_MISSING: Any = object()


class Node(NodeBase):
    """A cluster member for asyncio, with the same arguments and methods as `bruit.Node`.

    ``async with`` starts the node. On exit the node leaves the cluster, waiting up to `leave_timeout`, and then stops, even after
    an exception or a cancellation. After a `KeyboardInterrupt` it stops immediately.
    """

    def _make(self) -> None:
        super()._make()
        # The native node may be rebuilt before the start. Handlers and their streams carry over.
        self._handlers: dict[Subscription, None] = getattr(self, "_handlers", {})

    def _on_handler_error(self, error: BaseException) -> None:
        """Called with a handler's exception, after it is logged. The nodes of a test fail that test."""

    def _check_function(self, what: str, fn: Callable[..., object]) -> None:
        """Accept coroutine functions too: they run in the node's event loop."""

    async def start(self) -> Node:
        """See `bruit.Node.start`. Cancelling the call stops the node."""
        self._finding.loop = loop = asyncio.get_running_loop()
        # First, so that the node remains new if there is no free file descriptor.
        _loop_waker.of(loop)
        starting = self._starting()
        try:
            await finished(starting)
        except BruitError:
            raise
        except BaseException:
            self._native.stop(0.0)
            raise
        self._started()
        for subscription in list(self._handlers):
            subscription._begin()
        return self

    async def join(self, addresses: Union[str, Iterable[str]], timeout: Optional[Duration] = None) -> int:
        """See `bruit.Node.join`. A cancelled call continues in the background."""
        return await finished(self._native.join(_convert.addresses(addresses, "addresses"), seconds(timeout, "timeout")))

    async def settled(self, timeout: Optional[Duration] = None) -> Members:
        """See `bruit.Node.settled`."""
        await finished(self._native.settled(seconds(timeout, "timeout")))
        return self.members()

    async def keys(self, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """See `bruit.Node.keys`. A cancelled call continues in the background."""
        return _keys.answers(await finished(_keys.ask(self._native, None, None, everywhere, timeout)))

    async def install_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """See `bruit.Node.install_key`. A cancelled call continues in the background."""
        return _keys.answers(await finished(_keys.ask(self._native, "install", key, everywhere, timeout)))

    async def use_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """See `bruit.Node.use_key`. A cancelled call continues in the background."""
        return _keys.answers(await finished(_keys.ask(self._native, "use", key, everywhere, timeout)))

    async def remove_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """See `bruit.Node.remove_key`. A cancelled call continues in the background."""
        return _keys.answers(await finished(_keys.ask(self._native, "remove", key, everywhere, timeout)))

    async def leave(self, timeout: Optional[Duration] = 5.0) -> None:
        """See `bruit.Node.leave`. A cancelled call continues in the background."""
        patience = seconds(timeout, "timeout")
        self._declare_work_in_loop(blocks=patience != 0)
        await finished(self._native.leave(patience))

    def _declare_work_in_loop(self, blocks: bool = False) -> None:
        self._declare_work(blocks)
        for subscription in list(self._handlers):
            subscription._declare_work(self._native, blocks)

    async def stop(self, timeout: Optional[Duration] = 5.0) -> None:
        """See `bruit.Node.stop`. Streams end, and handlers that are still running after `timeout` are cancelled.

        A cancelled call continues in the background.
        """
        self._check_fork()
        loop = asyncio.get_running_loop()
        patience = seconds(timeout, "timeout")
        until = None if patience is None else loop.time() + patience
        self._declare_work_in_loop()
        stopping = self._native.stop(patience)
        self._quiet()
        unflushed = None
        try:
            await finished(stopping)
        except IoError as error:
            unflushed = error
        self._stopped(patience != 0)
        here = [one for one in self._handlers if one._task is None or one._task.get_loop() is loop]
        if running := {task for one in here for task in one._other_tasks()}:
            await asyncio.wait(running, timeout=None if until is None else max(0.0, until - loop.time()))
        for subscription in here:
            subscription._abort()
        if unflushed is not None:
            raise unflushed

    async def wait_for(self, want: Want, timeout: Optional[Duration] = None) -> Members:
        """See `bruit.Node.wait_for`."""
        loop = asyncio.get_running_loop()
        patience = seconds(timeout, "timeout")
        until = None if patience is None else loop.time() + patience
        check_want(want)
        with self.events(buffer=1) as changes:
            while True:
                is_last, members = is_endless(self, until), self.members()
                if is_satisfied(want, members):
                    return members
                if is_last:
                    raise ended(self)
                left = None if until is None else max(0.0, until - loop.time())
                if await changes.anext(left) is None:
                    raise ended(self) if changes.ended else not_in_time(self, want, members, timeout)

    @overload
    def on_event(self, fn: Handler, *, kinds: Kinds = None, concurrency: int = 1) -> Subscription: ...
    @overload
    def on_event(self, fn: None = None, *, kinds: Kinds = None, concurrency: int = 1) -> Callable[[Handler], Subscription]: ...
    def on_event(
        self, fn: Optional[Handler] = None, *, kinds: Kinds = None, concurrency: int = 1
    ) -> Union[Subscription, Callable[[Handler], Subscription]]:
        """Call ``fn(event)`` in this event loop for each event of the given `kinds`, awaiting the result if it is awaitable.

        concurrency: the maximum number of concurrent calls to this handler. With 1, calls run one after another.

        Exceptions from the handler are logged and are never fatal. Before `start`, you can register a handler without an event
        loop: it runs in the loop that starts the node, and receives every event.

        A handler keeps a running node alive, even without other references, until the node is stopped or its last handler is
        canceled.
        """
        if fn is None:
            return lambda given: self.on_event(given, kinds=kinds, concurrency=concurrency)
        _message.check_handler("on_event", fn)
        return self._subscribed(Subscription(self, fn, self.events(kinds=kinds), concurrency))

    @overload
    async def group(
        self,
        tags: Tags = (),
        *,
        states: Optional[States] = None,
        joined: Optional[Callable[[Member], Optional[Awaitable[None]]]] = None,
        left: Optional[Callable[[Member], object]] = None,
        updated: Optional[Callable[[Member, Member], object]] = None,
    ) -> Group[Member]: ...
    @overload
    async def group(
        self,
        tags: Tags = (),
        *,
        states: Optional[States] = None,
        joined: Callable[[Member], Awaitable[T]],
        left: Optional[Callable[[T], object]] = None,
        updated: Optional[Callable[[Member, T], Optional[Awaitable[Optional[T]]]]] = None,
    ) -> Group[T]: ...
    @overload
    async def group(
        self,
        tags: Tags = (),
        *,
        states: Optional[States] = None,
        joined: Callable[[Member], T],
        left: Optional[Callable[[T], object]] = None,
        updated: Optional[Callable[[Member, T], Optional[T]]] = None,
    ) -> Group[T]: ...
    async def group(
        self, tags: Tags = (), *, states: Optional[States] = None, joined: Any = None, left: Any = None, updated: Any = None
    ) -> Group[Any]:
        """Like `bruit.Node.group`, but runs the handlers in this event loop.

            pool = await node.group("role=db", joined=connect, left=Connection.close)

        If a handler returns an awaitable, it is awaited before the next call.
        """
        group: Group[Any] = Group(self, tags, states, joined, left, updated)
        await group._begin(lambda update: self._subscribed(Subscription(self, update, MemberChanges(self, None), 1)))
        self._groups = [*self._groups, group]
        return group

    def _subscribed(self, subscription: Subscription) -> Subscription:
        self._handlers[subscription] = None
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            if self._native.state == 0:
                return subscription  # Deferred to the loop that starts the node.
            subscription.cancel()
            raise RuntimeError("register handlers of a running bruit.aio.Node in an event loop, from a coroutine") from None
        try:
            subscription._begin()
        except BaseException:
            subscription.cancel()
            raise
        return subscription

    async def send(
        self,
        to: str,
        data: Payload,
        *,
        topic: str = "",
        reliable: bool = False,
        receipt: bool = False,
        timeout: Optional[Duration] = None,
    ) -> Optional[int]:
        """See `bruit.Node.send`. If the call is cancelled while it waits for queue space, nothing is sent."""
        _convert.member_name(to, "to")
        return await when_writable(self, lambda: self._native.send(to, data, topic, reliable, receipt, 0.0), timeout)

    @overload
    async def broadcast(
        self,
        data: Payload,
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        receipt: Literal[False] = False,
        exclude: Iterable[str] = (),
        timeout: Optional[Duration] = None,
    ) -> int: ...
    @overload
    async def broadcast(
        self,
        data: Payload,
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        receipt: Literal[True],
        exclude: Iterable[str] = (),
        timeout: Optional[Duration] = None,
    ) -> Reach: ...
    async def broadcast(
        self,
        data: Payload,
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        receipt: bool = False,
        exclude: Iterable[str] = (),
        timeout: Optional[Duration] = None,
    ) -> Union[int, Reach]:
        """See `bruit.Node.broadcast`. If the call is cancelled while it waits for queue space, nothing is sent.

        With `receipt`, the message has already been sent, and cancelling only ends the wait.
        """
        names = _convert.names(exclude, "exclude")
        if receipt:
            patience = seconds(timeout, "timeout")
            return Reach(*await finished(self._native.broadcast_wait(data, topic, loopback, ordered, names, patience)))
        return await when_writable(self, lambda: self._native.broadcast(data, topic, loopback, ordered, names, 0.0), timeout)

    async def broadcast_many(
        self,
        messages: Iterable[Payload],
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        timeout: Optional[Duration] = None,
    ) -> list[int]:
        """See `bruit.Node.broadcast_many`. If the call is cancelled while it waits for queue space, nothing is sent."""
        batch = _message.batch(messages)
        return await when_writable(self, lambda: self._native.broadcast_many(batch, topic, loopback, ordered, 0.0), timeout)

    async def ping(self, member: str, *, timeout: Optional[Duration] = 1.0) -> float:
        """See `bruit.Node.ping`."""
        patience = seconds(timeout, "timeout")
        return await finished(self._native.ping(_convert.member_name(member, "member"), patience))

    async def sync(self, member: Optional[str] = None, *, timeout: Optional[Duration] = 10.0) -> Synced:
        """See `bruit.Node.sync`."""
        name = None if member is None else _convert.member_name(member, "member")
        return Synced(*await finished(self._native.sync(name, seconds(timeout, "timeout"))))

    async def request(self, to: str, data: Payload, *, topic: str = "", timeout: Optional[Duration] = 1.0) -> Reply:
        """See `bruit.Node.request`. Cancelling the call cancels the request, but the member may still act on it."""
        return await request(self, to, data, topic, timeout)

    @overload
    def on_message(
        self, what: MessageHandler, *, topic: Optional[str] = None, history: bool = False, concurrency: int = 1
    ) -> Subscription: ...
    @overload
    def on_message(self, what: str, fn: MessageHandler, *, history: bool = False, concurrency: int = 1) -> Subscription: ...
    @overload
    def on_message(
        self, what: str, fn: None = None, *, history: bool = False, concurrency: int = 1
    ) -> Callable[[MessageHandler], Subscription]: ...
    @overload
    def on_message(
        self, what: None = None, *, topic: Optional[str] = None, history: bool = False, concurrency: int = 1
    ) -> Callable[[MessageHandler], Subscription]: ...
    def on_message(
        self, what: Any = None, fn: Any = None, *, topic: Optional[str] = None, history: bool = False, concurrency: int = 1
    ) -> Any:
        """Like `bruit.Node.on_message`, but runs the handler in this event loop and awaits its result if it is awaitable.

            @node.on_message("report", concurrency=10)
            async def report(message):
                return await database.fetch(message.data)

        concurrency: the maximum number of concurrent calls to this handler. With the default of 1 it handles messages one at a
            time, in order, so ten requests of 0.2 s each take two seconds. Different handlers do not wait for each other.

        If a call raises or awaits a cancelled task, only its own request fails. As with `on_event`, you can register a handler
        before `start` without an event loop.
        """
        topic, handler = _message.topic_and_handler("on_message", what, fn, topic)
        if handler is None:
            return lambda given: self.on_message(given, topic=topic, history=history, concurrency=concurrency)
        return self._subscribed(Subscription(self, handler, self.messages(topic, history=history), concurrency))

    @overload
    def on_validate(self, what: Validator, *, topic: Optional[str] = None, concurrency: int = 1) -> Subscription: ...
    @overload
    def on_validate(self, what: str, fn: Validator, *, concurrency: int = 1) -> Subscription: ...
    @overload
    def on_validate(self, what: str, fn: None = None, *, concurrency: int = 1) -> Callable[[Validator], Subscription]: ...
    @overload
    def on_validate(
        self, what: None = None, *, topic: Optional[str] = None, concurrency: int = 1
    ) -> Callable[[Validator], Subscription]: ...
    def on_validate(self, what: Any = None, fn: Any = None, *, topic: Optional[str] = None, concurrency: int = 1) -> Any:
        """Like `bruit.Node.on_validate`, but runs the handler in this event loop and awaits its verdict if it is awaitable.

        concurrency: the maximum number of broadcasts that the handler validates concurrently.

        A cancelled call accepts its broadcast, whether `Subscription.cancel` or the handler itself cancelled it.
        """
        topic, handler = _message.topic_and_handler("on_validate", what, fn, topic)
        if handler is None:
            return lambda given: self.on_validate(given, topic=topic, concurrency=concurrency)
        return self._subscribed(ValidationSubscription(self, handler, BroadcastsToValidate(self, topic), concurrency))

    def on_tick(self, fn: Callable[[], object]) -> Subscription:
        """Like `bruit.Node.on_tick`, but runs the handler in this event loop and awaits it if it is a coroutine function."""
        _message.check_nullary("on_tick", fn)
        return self._subscribed(Subscription(self, lambda _: fn(), Ticks(self, None), 1))

    def on_join(self, fn: JoinHandler) -> Subscription:
        """Like `bruit.Node.on_join`, but runs the handler in this event loop and awaits its decision if it is awaitable.

        The handler decides on one joiner at a time.
        """
        _message.check_handler("on_join", fn)
        return self._subscribed(JoinSubscription(self, fn, Joiners(self), 1))

    async def open_stream(
        self, member: str, topic: str = "", *, compress: bool = False, timeout: Optional[Duration] = None
    ) -> ByteStream:
        """See `bruit.Node.open_stream`. Returns a `bruit.aio.ByteStream`."""
        patience = seconds(timeout, "timeout")
        return ByteStream._of(self, self._native.open_stream(_convert.member_name(member, "member"), topic, compress), patience)

    @overload
    def on_stream(self, what: StreamHandler, *, topic: Optional[str] = None) -> Subscription: ...
    @overload
    def on_stream(self, what: str, fn: StreamHandler) -> Subscription: ...
    @overload
    def on_stream(self, what: str, fn: None = None) -> Callable[[StreamHandler], Subscription]: ...
    @overload
    def on_stream(self, what: None = None, *, topic: Optional[str] = None) -> Callable[[StreamHandler], Subscription]: ...
    def on_stream(self, what: Any = None, fn: Any = None, *, topic: Optional[str] = None) -> Any:
        """Call ``fn(stream)`` in this event loop for each incoming `ByteStream` on a topic, or on any topic (``"*"``).

            @node.on_stream("echo")
            async def echo(stream):
                async for line in stream:
                    await stream.write(line)

        As in an asyncio server, each call runs in its own task. The handler owns the stream, which closes when its last reference
        is dropped. If the handler raises, the peer receives the error (see `ByteStream.fail`).

        `Subscription.cancel` does not cancel running calls. `Node.stop` waits for them, and cancels any that outlast its timeout.
        """
        topic, handler = _message.topic_and_handler("on_stream", what, fn, topic)
        if handler is None:
            return lambda given: self.on_stream(given, topic=topic)
        return self._subscribed(StreamSubscription(self, handler, OpenedStreams(self, topic), None))

    # Opening a collection does not wait for other members, so these are plain methods.

    def cache(
        self,
        name: str,
        *,
        max_bytes: Union[int, str, None] = None,
        copies: Optional[int] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> Cache:
        """See `bruit.Node.cache`."""
        return Cache(self._cache(name, max_bytes, copies), timeout)

    def map(self, name: str) -> Map:
        """Like `bruit.Node.map`, but never waits: ``flags = await node.map("flags").settled(10)``.

        In edition 2, a read before the first synchronization raises `BusyError` instead of reporting keys as missing.
        """
        return Map(self._collection(MAP, name), self)

    @overload
    def set(self, key: str) -> Set: ...
    @overload
    def set(self, key: str, value: OptionValue) -> None: ...
    def set(self, key: str, value: Any = _MISSING) -> Optional[Set]:
        """See `bruit.Node.set`: ``set(name)`` opens a replicated set, and ``set(key, value)`` changes an option."""
        if value is _MISSING:
            return Set(self._collection(SET, key), self)
        self._set_option(key, value)
        return None

    def rate(self, name: str, window: Duration = 1.0) -> Rate:
        """See `bruit.Node.rate`."""
        return cast(Rate, self._rate(name, window, Rate))

    def counter(self, name: str) -> Counter:
        """See `bruit.Node.counter`."""
        return Counter(self._collection(COUNTER, name), self)

    def register(self, name: str) -> Register:
        """See `bruit.Node.register`."""
        return Register(self._collection(MAP, name), self)

    def flag(self, name: str) -> Flag:
        """See `bruit.Node.flag`."""
        return Flag(self._collection(SET, name), self)

    def log(
        self,
        name: str,
        *,
        keep_time: Optional[Duration] = None,
        keep_bytes: Union[int, str, None] = None,
        keep_events: Optional[int] = None,
        keep_of_topic: Optional[int] = None,
        keep_of_member: Optional[int] = None,
        keep_unacked: Optional[bool] = None,
        one_order: Optional[bool] = None,
        rules: Optional[LogRules] = None,
        store: Optional[LogStore] = None,
    ) -> EventLog:
        """See `bruit.Node.log`."""
        keep = {
            "keep_time": keep_time,
            "keep_bytes": keep_bytes,
            "keep_events": keep_events,
            "keep_of_topic": keep_of_topic,
            "keep_of_member": keep_of_member,
            "keep_unacked": keep_unacked,
        }
        return EventLog(self._event_log(name, {**keep, "one_order": one_order}, rules, store), self)

    @overload
    def map_of(self, name: str, kind: Literal["set"]) -> MapOf[Set]: ...
    @overload
    def map_of(self, name: str, kind: Literal["counter"]) -> MapOf[Counter]: ...
    @overload
    def map_of(self, name: str, kind: Literal["map"]) -> MapOf[Map]: ...
    @overload
    def map_of(self, name: str, kind: Literal["register"]) -> MapOf[Register]: ...
    @overload
    def map_of(self, name: str, kind: Literal["flag"]) -> MapOf[Flag]: ...
    def map_of(self, name: str, kind: str) -> MapOf[Any]:
        """See `bruit.Node.map_of`."""
        return MapOf(self._collection(number_of(kind), name), self, INNER[kind])

    def text(self, name: str) -> Text:
        """See `bruit.Node.text`."""
        return Text(self._collection(_text.TEXT, name), self)

    async def set_voters(self, *names: str, timeout: Optional[Duration] = 30.0) -> None:
        """See `bruit.Node.set_voters`. A cancelled call may still take effect."""
        await finished(self._native.set_voters(list(names), False, seconds(timeout, "timeout")))

    async def reset_voters(self, *names: str, timeout: Optional[Duration] = 30.0) -> None:
        """See `bruit.Node.reset_voters`. A cancelled call may still take effect."""
        await finished(self._native.set_voters(list(names), True, seconds(timeout, "timeout")))

    def lock(
        self, name: str, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0, delay: Duration = 0
    ) -> Lock:
        """See `bruit.Node.lock`: ``async with node.lock("nightly", timeout=5) as lock``."""
        return Lock(self, name, delayed(self._agreed_keys(name), delay), timeout, permits, priority=priority)

    def only_one(
        self, name: str, *, timeout: Duration = 0
    ) -> Callable[[Callable[Concatenate[int, _P], Awaitable[T]]], Callable[_P, Awaitable[Optional[T]]]]:
        """Like `bruit.Node.only_one`, for coroutine functions."""
        return lambda fn: only_one(lambda: self.lock(name, timeout=timeout), fn)

    def election(
        self,
        name: str,
        *,
        priority: int = 0,
        tags: Tags = (),
        may_lead: Optional[Callable[[Member], bool]] = None,
        delay: Duration = 0,
    ) -> Election:
        """See `bruit.Node.election`. `may_lead` must be a plain function, and is called in this event loop."""
        return Election(self, name, delayed(self._agreed_keys(name), delay), priority=priority, tags=tags, may_lead=may_lead)

    def agreed(self, name: str) -> AgreedKeys:
        """See `bruit.Node.agreed`."""
        return AgreedKeys(self, name, self._agreed_keys(name, keep=True))

    async def _finish(self, timeout: Optional[float]) -> None:
        """Wait until the handlers have processed the messages queued so far, so that pending requests get their replies."""
        if timeout == 0:
            return
        here, loop = asyncio.current_task(), asyncio.get_running_loop()
        handlers = [one for one in self._handlers if one._has_messages(loop) and here not in one._tasks()]
        if working := [loop.create_task(one._finish()) for one in handlers]:
            try:
                await asyncio.wait(working, timeout=timeout)
            finally:
                for task in working:
                    task.cancel()

    async def __aenter__(self: SelfNode) -> SelfNode:
        if self._must_start():
            await self.start()
        return self

    async def _leave_quietly(self) -> None:
        try:
            await self.leave(self._leave_timeout)
        except BruitError as failed:
            _logging.say(logging.INFO, "%s: %s", self.name, failed)

    async def __aexit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        if self._is_parents():
            return
        try:
            if self._native.state == 1 and not (kind is not None and issubclass(kind, KeyboardInterrupt)):
                try:
                    await finished(self._native.end_jobs(self._leave_timeout))
                    await self._finish(self._leave_timeout)
                    await self._leave_quietly()
                except asyncio.CancelledError:
                    if kind is not asyncio.CancelledError and self._native.has_volatile_writes():
                        await self._leave_quietly()
                    raise
        except BaseException:
            # Cancelled again: stop without another await.
            if self._native.state in (1, 2) and self._native.has_volatile_writes():
                _logging.say(logging.ERROR, "%s: cancelled while it was leaving; its last writes may be lost", self.name)
            self._native.stop(0.0)
            self._quiet()
            self._stopped(False)
            raise
        try:
            await self.stop(5.0)
        except (TimeoutError, IoError) as failed:
            if error is None:
                raise
            _logging.say(logging.WARNING, "%s", failed)


def join(name: Optional[str] = None, *, timeout: Optional[Duration] = 30.0, **options: Any) -> Joining:
    """Like `bruit.join`: ``async with bruit.aio.join(...) as node``, or ``node = await bruit.aio.join(...)``.

    Opening a collection or a log does not block the event loop, so await its ``settled()`` before the first read. Reads of
    agreed keys are coroutines too. Cancelling the call stops the node.
    """
    options.setdefault("edition", EDITION)
    return Joining(Node(name, **options), seconds(timeout, "timeout"))


def worker(
    directory: Directory, *, machine: Optional[str] = None, machines: Optional[Mapping[str, str]] = None, **options: Any
) -> Node:
    """Like `bruit.worker`, but the node starts and leaves with a block: ``async with bruit.aio.worker(directory) as node``."""
    from bruit.aio._worker import Worker

    return Worker(Settings(directory, machine, machines, options))


# Its released name, which reprs and `help` show.
Subscription.__module__ = __name__
