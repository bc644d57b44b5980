"""bruit for asyncio. The names are those of `bruit`, and every method that waits is a coroutine.

    async with bruit.aio.Node("a", bind="127.0.0.1:0", seeds=[...]) as node:
        print(await node.settled(timeout=10))
        async for event in node.events():
            ...
        print((await node.request("b", b"2+3", topic="sum")).data)

No call blocks the event loop. Events, messages and answers reach the loop through one descriptor that it watches, without a
thread in between. Other waits, such as `settled`, locks and agreed writes, each occupy a thread.
`_iterators.py` has the streams that ``async for`` reads, and `_arrivals.py` watches the descriptor.

Cancelling is safe everywhere:

- A cancelled wait for an event or a message loses no event and no message.
- A cancelled `request` is cancelled in the library as well.
- A cancelled `join`, `leave` or `stop` continues in the background, as after its `TimeoutError`.
- A cancelled `start` stops the node.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import logging
import sys
from collections.abc import Awaitable, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, Literal, Optional, TypeVar, Union, cast, overload

from bruit import _aioagreement, _aiomapof, _arrivals, _collections, _convert, _keys, _log, _mapof, _message, _native, _text
from bruit._aioagreement import AgreedKeys, Election, Lock
from bruit._aiocollections import Counter, Flag, Map, Register, Set, Text, Write
from bruit._aioeventlog import Appended, EventLog
from bruit._aiogroups import Group, MemberNews
from bruit._aiomapof import MapOf
from bruit._aiostream import ByteStream
from bruit._arrivals import finished
from bruit._bytestream import error_text
from bruit._callbacks import Handler
from bruit._convert import Duration, Key, OptionValue, Tags, seconds
from bruit._groups import States
from bruit._iterators import EventStream, MessageStream, Stream, resolve
from bruit._keys import MemberKeys
from bruit._logstore import LogRules, LogStore
from bruit._message import Data, Message, Reach, Reply, Synced
from bruit._native import Member, Members
from bruit._node import MessageHandler, NodeBase, Want, check_want, ended, is_satisfied, not_in_time, reach
from bruit.errors import BruitError, BusyError, InvalidError, IoError, Refuse, TimeoutError
from bruit.events import Event, Kinds, Writable

__all__ = [
    "AgreedKeys",
    "Appended",
    "ByteStream",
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
    "Register",
    "Set",
    "Subscription",
    "Text",
    "Write",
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
    """One member of a cluster, for asyncio. Its arguments and methods are those of `bruit.Node`.

    The ``async with`` block starts the node. At its end the node leaves, which takes at most `leave_timeout`, and then stops,
    also after an exception or when its task is cancelled. After a `KeyboardInterrupt` it stops at once.
    """

    def _make(self) -> None:
        super()._make()
        # Before the start, the native node may be replaced. The handlers and their streams stay.
        self._handlers: set[Subscription] = getattr(self, "_handlers", set())

    def _check_function(self, what: str, fn: Callable[..., object]) -> None:
        """Coroutine functions run in the event loop of the node."""

    async def start(self) -> Node:
        """As `bruit.Node.start`. If it is cancelled, the node is stopped."""
        self._finding.loop = asyncio.get_running_loop()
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
        """As `bruit.Node.join`. If it is cancelled, it continues in the background."""
        return await finished(self._native.join(_convert.addresses(addresses, "addresses"), seconds(timeout, "timeout")))

    async def settled(self, timeout: Optional[Duration] = None) -> Members:
        """As `bruit.Node.settled`."""
        await finished(self._native.settled(seconds(timeout, "timeout")))
        return self.members()

    async def keys(self, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """As `bruit.Node.keys`. If it is cancelled, it continues in the background."""
        pending, keys = _keys.ask(self._native, None, None, everywhere, timeout)
        await finished(pending)
        return _keys.answers(keys)

    async def install_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """As `bruit.Node.install_key`. If it is cancelled, it continues in the background."""
        pending, keys = _keys.ask(self._native, "install", key, everywhere, timeout)
        await finished(pending)
        return _keys.answers(keys)

    async def use_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """As `bruit.Node.use_key`. If it is cancelled, it continues in the background."""
        pending, keys = _keys.ask(self._native, "use", key, everywhere, timeout)
        await finished(pending)
        return _keys.answers(keys)

    async def remove_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """As `bruit.Node.remove_key`. If it is cancelled, it continues in the background."""
        pending, keys = _keys.ask(self._native, "remove", key, everywhere, timeout)
        await finished(pending)
        return _keys.answers(keys)

    async def leave(self, timeout: Optional[Duration] = 5.0) -> None:
        """As `bruit.Node.leave`. If it is cancelled, it continues in the background."""
        patience = seconds(timeout, "timeout")
        self._declare_work_in_loop(blocks=patience != 0)
        await finished(self._native.leave(patience))

    def _declare_work_in_loop(self, blocks: bool = False) -> None:
        self._declare_work(blocks)
        for subscription in list(self._handlers):
            subscription._declare_work(self._native, blocks)

    async def stop(self, timeout: Optional[Duration] = 5.0) -> None:
        """As `bruit.Node.stop`. Streams end, and a handler that still runs after the timeout is cancelled.

        If this call is cancelled, it continues in the background.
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
        if running := {task for one in here for task in one._others_tasks()}:
            await asyncio.wait(running, timeout=None if until is None else max(0.0, until - loop.time()))
        for subscription in here:
            subscription._give_up()
        if unflushed is not None:
            raise unflushed

    async def wait_for(self, want: Want, timeout: Optional[Duration] = None) -> Members:
        """As `bruit.Node.wait_for`."""
        loop = asyncio.get_running_loop()
        patience = seconds(timeout, "timeout")
        until = None if patience is None else loop.time() + patience
        check_want(want)
        with self.events(buffer=1) as changes:
            while True:
                members = self.members()
                if is_satisfied(want, members):
                    return members
                left = None if until is None else max(0.0, until - loop.time())
                if await changes.anext(left) is None:
                    raise ended(self) if changes.ended else not_in_time(self, want, members, timeout)

    @overload
    def on_event(self, fn: Handler, *, kinds: Kinds = None, concurrency: int = 1) -> Subscription: ...
    @overload
    def on_event(
        self, fn: None = None, *, kinds: Kinds = None, concurrency: int = 1
    ) -> Callable[[Handler], Subscription]: ...
    def on_event(
        self, fn: Optional[Handler] = None, *, kinds: Kinds = None, concurrency: int = 1
    ) -> Union[Subscription, Callable[[Handler], Subscription]]:
        """Call ``fn(event)`` in this event loop for every event of these kinds. If it returns an awaitable, it is awaited.

        concurrency: how many calls of this handler may run at a time. With 1, each call starts when the call before has ended.

        Exceptions of the handler are logged, and never fatal. Before `start` you need no event loop to register a handler: it is
        called in the loop in which the node starts, and gets all events.

        A running node with a handler runs until it is stopped or its last handler is canceled, even if nothing refers to it any
        more.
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
        """As `bruit.Node.group`, in this event loop. If a handler returns an awaitable, it is awaited before the next call.

        pool = await node.group("role=db", joined=connect, left=Connection.close)
        """
        group: Group[Any] = Group(self, tags, states, joined, left, updated)
        await group._begin(lambda update: self._subscribed(Subscription(self, update, MemberNews(self, None), 1)))
        self._groups = [*self._groups, group]
        return group

    def _subscribed(self, subscription: Subscription) -> Subscription:
        self._handlers.add(subscription)
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            if self._native.state == 0:
                return subscription  # It begins in the loop in which the node starts.
            subscription.cancel()
            raise RuntimeError("a running bruit.aio.Node takes handlers in an event loop: call this in a coroutine") from None
        try:
            subscription._begin()
        except BaseException:
            subscription.cancel()
            raise
        return subscription

    async def send(
        self,
        to: str,
        data: Data,
        *,
        topic: str = "",
        reliable: bool = False,
        receipt: bool = False,
        timeout: Optional[Duration] = None,
    ) -> Optional[int]:
        """As `bruit.Node.send`. If it is cancelled while it waits for room, nothing was sent."""
        _convert.member_name(to, "to")
        return await self._when_there_is_room(lambda: self._native.send(to, data, topic, reliable, receipt, 0.0), timeout)

    @overload
    async def broadcast(
        self,
        data: Data,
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
        data: Data,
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
        data: Data,
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        receipt: bool = False,
        exclude: Iterable[str] = (),
        timeout: Optional[Duration] = None,
    ) -> Union[int, Reach]:
        """As `bruit.Node.broadcast`. If it is cancelled while it waits for room, nothing was sent.

        With `receipt` the message was sent, and only the waiting ends.
        """
        names = _convert.names(exclude, "exclude")
        if receipt:
            patience = seconds(timeout, "timeout")
            return reach(await finished(self._native.broadcast_wait(data, topic, loopback, ordered, names, patience)))
        return await self._when_there_is_room(
            lambda: self._native.broadcast(data, topic, loopback, ordered, names, 0.0), timeout
        )

    async def _when_there_is_room(self, now: Callable[[], T], timeout: Optional[Duration]) -> T:
        """Call `now` until it raises no `BusyError`, or until the timeout."""
        patience = _convert.patience(timeout)
        try:
            return now()
        except BusyError:
            if patience == 0:
                raise
        loop = asyncio.get_running_loop()
        until = None if patience is None else loop.time() + patience
        with self.events(kinds=Writable) as room:
            while True:
                try:
                    return now()
                except BusyError:
                    left = None if until is None else max(0.0, until - loop.time())
                    if left == 0:
                        raise
                # The event may be about another member, or the node may have stopped. The next try will show it.
                await room.anext(left)

    async def ping(self, member: str, *, timeout: Optional[Duration] = 1.0) -> float:
        """As `bruit.Node.ping`."""
        patience = seconds(timeout, "timeout")
        return await finished(self._native.ping(_convert.member_name(member, "member"), patience)) / 1e9

    async def sync(self, member: Optional[str] = None, *, timeout: Optional[Duration] = 10.0) -> Synced:
        """As `bruit.Node.sync`."""
        name = None if member is None else _convert.member_name(member, "member")
        pending, synced = self._native.sync(name, seconds(timeout, "timeout"))
        await finished(pending)
        return _message.synced(synced)

    async def request(self, to: str, data: Data, *, topic: str = "", timeout: Optional[Duration] = 1.0) -> Reply:
        """As `bruit.Node.request`. If it is cancelled, so is the request, but the member may act on it all the same."""
        patience = seconds(timeout, "timeout")
        _convert.member_name(to, "to")
        loop = asyncio.get_running_loop()
        arrivals, answer = _arrivals.of(loop), loop.create_future()
        number = arrivals.number()
        arrivals.waiting[number] = functools.partial(resolve, answer)
        try:
            request = self._native.request_start(to, data, topic, patience, arrivals.native, number)
            try:
                outcome = await answer
            except asyncio.CancelledError:
                with contextlib.suppress(BruitError):
                    self._native.cancel(request)
                raise
        finally:
            del arrivals.waiting[number]
        if isinstance(outcome, BaseException):
            raise outcome
        return Reply(outcome, to, topic)

    @overload
    def on_message(
        self, what: MessageHandler, *, topic: Optional[str] = None, history: bool = False, concurrency: int = 1
    ) -> Subscription: ...
    @overload
    def on_message(
        self, what: str, fn: MessageHandler, *, history: bool = False, concurrency: int = 1
    ) -> Subscription: ...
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
        """As `bruit.Node.on_message`, in this event loop. If the handler returns an awaitable, it is awaited.

            @node.on_message("report", concurrency=10)
            async def report(message):
                return await database.fetch(message.data)

        concurrency: how many calls of this handler may run at a time. By default it is one: the handler gets its messages in
            order, and each call starts when the call before has ended. Ten requests that take 0.2 s each then take two seconds.
            Different handlers do not wait for each other.

        If a call raises, or if it awaits a task that is cancelled, only its own request fails. Before `start` you need no event
        loop to register a handler, as for `on_event`.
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
        """As `bruit.Node.on_validate`, in this event loop. If the handler returns an awaitable, it is awaited for the verdict.

        concurrency: how many broadcasts the handler may validate at a time.

        A call that is cancelled accepts its broadcast, whether `Subscription.cancel` or the handler itself cancels it.
        """
        topic, handler = _message.topic_and_handler("on_validate", what, fn, topic)
        if handler is None:
            return lambda given: self.on_validate(given, topic=topic, concurrency=concurrency)
        return self._subscribed(_ValidationSubscription(self, handler, _BroadcastsToValidate(self, topic), concurrency))

    def on_join(self, fn: JoinHandler) -> Subscription:
        """As `bruit.Node.on_join`, in this event loop. If the handler returns an awaitable, it is awaited for the decision.

        The handler is called for one joiner at a time.
        """
        _message.check_handler("on_join", fn)
        return self._subscribed(_JoinSubscription(self, fn, _Joiners(self), 1))

    async def open_stream(
        self, member: str, topic: str = "", *, compress: bool = False, timeout: Optional[Duration] = None
    ) -> ByteStream:
        """As `bruit.Node.open_stream`. The stream is read and written with ``await``."""
        patience = seconds(timeout, "timeout")
        return ByteStream(self._native.open_stream(_convert.member_name(member, "member"), topic, compress), patience)

    @overload
    def on_stream(self, what: StreamHandler, *, topic: Optional[str] = None) -> Subscription: ...
    @overload
    def on_stream(self, what: str, fn: StreamHandler) -> Subscription: ...
    @overload
    def on_stream(self, what: str, fn: None = None) -> Callable[[StreamHandler], Subscription]: ...
    @overload
    def on_stream(self, what: None = None, *, topic: Optional[str] = None) -> Callable[[StreamHandler], Subscription]: ...
    def on_stream(self, what: Any = None, fn: Any = None, *, topic: Optional[str] = None) -> Any:
        """Call ``fn(stream)`` in this event loop for each `ByteStream` that a member opens under a topic.

        The topic ``"*"`` stands for all topics.

            @node.on_stream("echo")
            async def echo(stream):
                async for line in stream:
                    await stream.write(line)

        Each call is a task of its own, as in asyncio's servers, so that calls do not wait for each other. The handler owns the
        stream. The stream closes when nothing refers to it any more. If the handler raises, the other side gets the error
        (`ByteStream.fail`).

        `Subscription.cancel` does not end calls that are running. `Node.stop` waits for them, and cancels those that still run
        after its timeout.
        """
        topic, handler = _message.topic_and_handler("on_stream", what, fn, topic)
        if handler is None:
            return lambda given: self.on_stream(given, topic=topic)
        return self._subscribed(_StreamSubscription(self, handler, _OpenedStreams(self, topic), None))

    # Opening a collection waits for nobody, so these are no coroutines.

    def map(self, name: str) -> Map:
        """As `bruit.Node.map`."""
        return Map(self._collection(_collections.MAP, name), self)

    @overload
    def set(self, key: str) -> Set: ...
    @overload
    def set(self, key: str, value: OptionValue) -> None: ...
    def set(self, key: str, value: Any = _MISSING) -> Optional[Set]:
        """As `bruit.Node.set`: ``set(name)`` is a set, and ``set(key, value)`` changes an option."""
        if value is _MISSING:
            return Set(self._collection(_collections.SET, key), self)
        self._set_option(key, value)
        return None

    def counter(self, name: str) -> Counter:
        """As `bruit.Node.counter`."""
        return Counter(self._collection(_collections.COUNTER, name), self)

    def register(self, name: str) -> Register:
        """As `bruit.Node.register`."""
        return Register(self._collection(_collections.MAP, name), self)

    def flag(self, name: str) -> Flag:
        """As `bruit.Node.flag`."""
        return Flag(self._collection(_collections.SET, name), self)

    def log(
        self,
        name: str,
        *,
        keep_time: Optional[Duration] = None,
        keep_bytes: Union[int, str, None] = None,
        keep_events: Optional[int] = None,
        keep_of_topic: Optional[int] = None,
        keep_of_member: Optional[int] = None,
        one_order: Optional[bool] = None,
        rules: Optional[LogRules] = None,
        store: Optional[LogStore] = None,
    ) -> EventLog:
        """As `bruit.Node.log`."""
        keep = {
            "keep_time": keep_time,
            "keep_bytes": keep_bytes,
            "keep_events": keep_events,
            "keep_of_topic": keep_of_topic,
            "keep_of_member": keep_of_member,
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
        """As `bruit.Node.map_of`."""
        return MapOf(self._collection(_mapof.number_of(kind), name), self, _aiomapof.INNER[kind])

    def text(self, name: str) -> Text:
        """As `bruit.Node.text`."""
        return Text(self._collection(_text.TEXT, name), self)

    async def set_voters(self, *names: str, timeout: Optional[Duration] = 30.0) -> None:
        """As `bruit.Node.set_voters`. If it is cancelled, it may be done all the same."""
        await finished(self._native.set_voters(list(names), False, seconds(timeout, "timeout")))

    async def reset_voters(self, *names: str, timeout: Optional[Duration] = 30.0) -> None:
        """As `bruit.Node.reset_voters`. If it is cancelled, it may be done all the same."""
        await finished(self._native.set_voters(list(names), True, seconds(timeout, "timeout")))

    def lock(self, name: str, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0) -> Lock:
        """As `bruit.Node.lock`: ``async with node.lock("nightly", timeout=5) as lock``."""
        return Lock(self, name, self._agreed_keys(name), timeout, permits, priority=priority)

    def only_one(
        self, name: str, *, timeout: Duration = 0
    ) -> Callable[[Callable[Concatenate[int, _P], Awaitable[T]]], Callable[_P, Awaitable[Optional[T]]]]:
        """As `bruit.Node.only_one`, for coroutines."""
        return lambda fn: _aioagreement.only_one(lambda: self.lock(name, timeout=timeout), fn)

    def election(
        self, name: str, *, priority: int = 0, tags: Tags = (), may_lead: Optional[Callable[[Member], bool]] = None
    ) -> Election:
        """As `bruit.Node.election`. `may_lead` is no coroutine, and is called in this event loop."""
        return Election(self, name, self._agreed_keys(name), priority=priority, tags=tags, may_lead=may_lead)

    def agreed(self, name: str) -> AgreedKeys:
        """As `bruit.Node.agreed`."""
        return AgreedKeys(self, name, self._agreed_keys(name, keep=True))

    async def _finish(self, timeout: Optional[float]) -> None:
        """Wait until the handlers have handled the messages that have arrived by now, so that requests get their answers."""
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
            _log.say(logging.INFO, "%s: %s", self.name, failed)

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
                    await self._finish(self._leave_timeout)
                    await self._leave_quietly()
                except asyncio.CancelledError:
                    if kind is not asyncio.CancelledError and self._native.has_volatile_writes():
                        await self._leave_quietly()
                    raise
        except BaseException:
            # Cancelled again: stop without another await.
            if self._native.state in (1, 2) and self._native.has_volatile_writes():
                _log.say(logging.ERROR, "%s: cancelled while it was leaving; its last writes may be lost", self.name)
            self._native.stop(0.0)
            self._quiet()
            self._stopped(False)
            raise
        try:
            await self.stop(5.0)
        except (TimeoutError, IoError) as failed:
            if error is None:
                raise
            _log.say(logging.WARNING, "%s", failed)


class Subscription:
    """The registration of a handler: a task in the event loop that reads a stream and calls the handler.

    Calling the subscription calls the handler.
    """

    # Whether a result of None has a meaning.
    _IS_DECISION = False

    def __init__(self, node: Node, fn: Handler, stream: Stream[Any], concurrency: Optional[int]) -> None:
        if concurrency is not None and (not isinstance(concurrency, int) or concurrency < 1):
            stream.close()
            raise InvalidError(f"concurrency = {concurrency!r}: expected how many calls may run at a time, 1 or more")
        self._others = node._handlers
        self._fn = fn
        self._stream = stream
        self._concurrency = concurrency
        self._task: Optional[asyncio.Task[None]] = None
        self._calls: set[asyncio.Task[None]] = set()
        self._waiters: list[asyncio.Future[None]] = []
        self._begun = 0
        self._is_calling = False
        self._is_over = False
        self._gave_up = False

    def __call__(self, what: Any) -> object:
        return self._fn(what)

    def __repr__(self) -> str:
        return f"<bruit.aio.Subscription of {self._fn!r}{'' if self.active else ', ended'}>"

    @property
    def active(self) -> bool:
        """False after `cancel`, and after the node has stopped."""
        return not self._is_over

    def cancel(self) -> None:
        """End the subscription. A call of the handler that is running is cancelled, unless it is the call that cancels."""
        self._fail_the_rest()
        self._stream.close()
        self._give_up()

    def _begin(self) -> None:
        """Start the task, in the event loop in which the handler is to be called."""
        if self._task is None and not self._is_over:
            # Raises if there is no event loop or no descriptor left. Then nothing is registered.
            loop = asyncio.get_running_loop()
            self._stream._attend(loop)
            self._task = loop.create_task(self._run())

    def _tasks(self) -> set[asyncio.Task[None]]:
        return self._calls if self._task is None else {self._task, *self._calls}

    def _others_tasks(self) -> set[asyncio.Task[None]]:
        """All tasks except the current one. If that is a call, also without the reader, which ends after its calls."""
        if self._task is None:
            return set()
        this = asyncio.current_task()
        return self._tasks() - ({this, self._task} if this in self._calls else {this})

    def _give_up(self) -> None:
        """Cancel the calls that are running, except the current one."""
        self._is_over = self._gave_up = True
        for task in self._others_tasks():
            task.cancel()
        if self._task is None:
            self._others.discard(self)

    def _has_messages(self, loop: asyncio.AbstractEventLoop) -> bool:
        """Does this subscription handle messages, in this event loop?"""
        return isinstance(self._stream, MessageStream) and self._task is not None and self._task.get_loop() is loop

    def _declare_work(self, native: _native.Node, blocks: bool) -> None:
        """As `Callbacks.declare_work`, for the calls that run in this event loop."""
        loop, here = asyncio.get_running_loop(), asyncio.current_task()
        if self._task is None or self._task.get_loop() is not loop:
            return
        # For each call: what ends with it, and its task.
        running: list[tuple[asyncio.Future[None], object]] = [(call, call) for call in self._calls]
        if self._is_calling:
            self._waiters.append(ended := loop.create_future())
            running.append((ended, self._task))
        for ended, task in running:
            ended.add_done_callback(functools.partial(_end_work, work := native.begin_work()))
            if blocks and task is here:
                work.abandon_claims()

    async def _finish(self) -> None:
        """Wait until the handler has handled what has arrived by now."""
        queue = self._stream._queue
        enough = self._begun + queue.waiting
        while self._begun < enough and queue.waiting and not self._is_over:
            # The next call starts when one has ended, or the reader is just about to start it.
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
                    # In a task of its own, so that a cancelled call does not end this task.
                    call = asyncio.get_running_loop().create_task(self._call(what, outcome))
                    self._calls.add(call)
                    call.add_done_callback(self._one_ended)
                    del call
                # Otherwise this item would stay alive until the next one arrives, and a request would wait for its answer.
                del what, outcome
                while self._concurrency is not None and len(self._calls) >= self._concurrency:
                    await self._one_ends()
            while self._calls:
                await self._one_ends()
        finally:
            # In every case, so that no requester waits for a handler that gets no more messages.
            self._is_over = True
            self._fail_the_rest()
            self._stream.close()
            self._others.discard(self)

    async def _one_ends(self) -> None:
        """Wait until a call of the handler has ended."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        await waiter

    def _one_ended(self, call: Optional[asyncio.Task[None]] = None) -> None:
        if call is not None:
            self._calls.discard(call)
        while self._waiters:
            resolve(self._waiters.pop(), None)

    def _fail_the_rest(self) -> None:
        """Tell the requesters of all requests that still wait in the stream that there is no handler any more."""
        if isinstance(self._stream, MessageStream):
            while (message := self._stream._queue.try_next()) is not None:
                _message.fail_without_handler(cast(Message, message))

    def _handler(self) -> Handler:
        """The function that gets the items."""
        return self._fn

    def _begin_calls(self, what: Any) -> tuple[Any, Optional[Awaitable[object]]]:
        """Call the handler for this item and those that wait, until it returns an awaitable. Return the item and the awaitable.

        This loop runs for each message, so it calls nothing but the reader and the handler.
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
                # `CancelledError` as well: the handler may ask for the result of a cancelled task.
                self._failed(what, error)
            what = read()
        return None, None

    async def _call(self, what: Union[Event, Message, ByteStream], outcome: Awaitable[object]) -> None:
        try:
            self._done(what, await outcome)
        except (KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError) and (self._gave_up or _is_cancelled(asyncio.current_task())):
                if isinstance(what, Message):
                    _message.fail_cancelled(what)
                raise
            self._failed(what, error)

    def _done(self, what: Union[Event, Message, ByteStream], outcome: object) -> None:
        if outcome is not None and isinstance(what, Message):
            _message.answer(what, outcome)

    def _failed(self, what: Union[Event, Message, ByteStream], error: BaseException) -> None:
        _log.say(logging.ERROR, "handler %r failed on %r", self._fn, what, error=error)
        if isinstance(what, Message):
            _message.fail(what, error)
        elif isinstance(what, ByteStream):
            what.fail(error_text(error))


def _end_work(work: _native.Work, _call: object) -> None:
    work.release()


# `asyncio.Task.cancelling`
_HAS_TASK_CANCELLING = sys.version_info >= (3, 11)


def _is_cancelled(task: Any) -> bool:
    """Was the task itself cancelled, and not only the awaitable that it waits for? Python 3.9 and 3.10 cannot tell."""
    return _HAS_TASK_CANCELLING and task.cancelling() > 0


class _BroadcastsToValidate(Stream[Message]):
    """The broadcasts of other members under a topic, before this node passes them on."""

    def __init__(self, node: NodeBase, topic: str) -> None:
        self._topic = topic
        super().__init__(node, None)

    def _open(self, native: _native.Node) -> _native.Queue:
        return native.validation_queue(self._topic)

    def _made(self, item: Any) -> Message:
        return cast(Message, item)


class _ValidationSubscription(Subscription):
    """The handler validates broadcasts: it returns a verdict."""

    _IS_DECISION = True

    def _done(self, what: Any, outcome: object) -> None:
        _message.send_verdict(what, [_message.broadcast_verdict(outcome)])

    def _failed(self, what: Any, error: BaseException) -> None:
        # A cancelled call accepts the broadcast.
        is_cancelled = isinstance(error, asyncio.CancelledError)
        if not is_cancelled:
            _log.say(logging.ERROR, "handler %r failed on %r", self._fn, what, error=error)
        _message.send_verdict(what, [is_cancelled])

    async def _call(self, what: Any, outcome: Awaitable[object]) -> None:
        try:
            await super()._call(what, outcome)
        except asyncio.CancelledError:
            _message.send_verdict(what, [True])
            raise


class _Joiners(Stream[_native.Joiner]):
    """The nodes that want to join through this node."""

    def __init__(self, node: NodeBase) -> None:
        super().__init__(node, None)

    def _open(self, native: _native.Node) -> _native.Queue:
        queue = native.queue(0, 1)
        native.listen_to_joiners(queue)
        return queue

    def _made(self, item: Any) -> _native.Joiner:
        return cast(_native.Joiner, item)


class _JoinSubscription(Subscription):
    """The handler decides about joiners."""

    _IS_DECISION = True

    def _handler(self) -> Handler:
        return lambda joiner: self._fn(joiner.member)

    def _done(self, what: Any, outcome: object) -> None:
        what.decide(_message.refusal(outcome))

    def _failed(self, what: Any, error: BaseException) -> None:
        if not isinstance(error, Refuse):
            _log.say(logging.ERROR, "handler %r failed on %r", self._fn, what.member, error=error)
        what.decide(_message.refusal(None, error))


class _OpenedStreams(Stream[ByteStream]):
    """The streams that members open under a topic."""

    def __init__(self, node: NodeBase, topic: str) -> None:
        self._topic = topic
        super().__init__(node, None)

    def _open(self, native: _native.Node) -> _native.Queue:
        return native.stream_queue(self._topic)

    def _made(self, item: Any) -> ByteStream:
        return ByteStream(item)


class _StreamSubscription(Subscription):
    """The handler gets byte streams. Its calls do not wait for each other, and `cancel` does not end them."""

    def cancel(self) -> None:
        """Take no more streams. Calls that are running continue."""
        self._is_over = True
        self._stream.close()
        if self._task is None:
            self._give_up()
