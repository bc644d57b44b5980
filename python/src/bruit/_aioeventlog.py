"""The event log of `bruit.aio`: that of `bruit`, where every method that waits is a coroutine."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Callable, Optional, cast, overload

from bruit import _arrivals, _native
from bruit._aiocollections import confirmed, exchanged
from bruit._collections import Others, others_number
from bruit._convert import Duration, seconds
from bruit._eventlog import EventHandler, EventLogBase
from bruit._exchange import Exchange
from bruit._iterators import resolve
from bruit._message import Data, check_handler

if TYPE_CHECKING:
    from bruit.aio import Node, Subscription


class Appended:
    """As `bruit.Appended`."""

    __slots__ = ("_log", "number")

    number: int
    """The `LogEvent.number` of the last event."""

    def __init__(self, log: _native.EventLog, number: int) -> None:
        self._log = log
        self.number = number

    async def wait(self, others: Others = "majority", timeout: Optional[Duration] = None) -> None:
        """As `bruit.Appended.wait`. If it is cancelled, the events stay in the log."""
        start = functools.partial(self._log.wait_start, self.number, others_number(others))
        check = functools.partial(self._log.wait, self.number, others_number(others), 0.0)
        await confirmed(start, self._log.stop_waiting, check, seconds(timeout, "timeout"))


class EventLog(EventLogBase):
    """As `bruit.EventLog`. Appending may wait for the disk, so it is a coroutine as well.

        appended = await orders.append(b"17", topic="paid")
        await appended.wait("majority", timeout=1)

        async for event in orders.follow("billing"):
            await handle(event)
            event.done()
    """

    async def append(self, data: Data, topic: str = "") -> Appended:
        """As `bruit.EventLog.append`. If it is cancelled, the event may be added all the same."""
        return await self.append_all([(topic, data)])

    async def append_all(self, events: Iterable[tuple[str, Data]]) -> Appended:
        """As `bruit.EventLog.append_all`. If it is cancelled, the events may be added all the same.

        What several coroutines append at the same time is written together.
        """
        loop = asyncio.get_running_loop()
        arrivals, answer = _arrivals.of(loop), loop.create_future()
        number = arrivals.number()
        arrivals.waiting[number] = functools.partial(resolve, answer)
        try:
            self._log.append_start(list(events), arrivals.native, number)
            outcome = await answer
        finally:
            del arrivals.waiting[number]
        if isinstance(outcome, BaseException):
            raise outcome
        return Appended(self._log, int.from_bytes(outcome, "little"))

    async def exchange(self, member: Optional[str] = None, timeout: Optional[Duration] = None) -> Exchange:
        """As `bruit.EventLog.exchange`."""
        start = functools.partial(self._log.exchange_start, member)
        return await exchanged(start, self._log.stop_exchange, seconds(timeout, "timeout"))

    @overload
    def on_event(
        self,
        fn: EventHandler,
        *,
        reader: Optional[str] = None,
        topic: str = "",
        position: Optional[int] = None,
        own: Optional[bool] = None,
        concurrency: int = 1,
    ) -> Subscription: ...
    @overload
    def on_event(
        self,
        fn: None = None,
        *,
        reader: Optional[str] = None,
        topic: str = "",
        position: Optional[int] = None,
        own: Optional[bool] = None,
        concurrency: int = 1,
    ) -> Callable[[EventHandler], Subscription]: ...
    def on_event(
        self,
        fn: Optional[EventHandler] = None,
        *,
        reader: Optional[str] = None,
        topic: str = "",
        position: Optional[int] = None,
        own: Optional[bool] = None,
        concurrency: int = 1,
    ) -> Any:
        """As `bruit.EventLog.on_event`, in this event loop. If the handler returns an awaitable, it is awaited.

        concurrency: how many calls of this handler may run at a time. With more than one, events may be `LogEvent.done` before
            earlier ones are.
        """
        if fn is None:
            return lambda given: self.on_event(
                given, reader=reader, topic=topic, position=position, own=own, concurrency=concurrency
            )
        from bruit.aio import Subscription

        check_handler("on_event", fn)
        node = cast("Node", self._node)
        stream = self.follow(reader, topic, position=position, own=own)
        return node._subscribed(Subscription(node, fn, stream, concurrency))
