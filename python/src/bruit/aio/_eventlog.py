"""The event log for asyncio. Methods that block in `bruit` are coroutines here."""

from __future__ import annotations

import functools
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Callable, Optional, Union, cast, overload

from bruit import _native
from bruit._collections import Others, others_number
from bruit._convert import Duration, seconds
from bruit._eventlog import EventLogBase
from bruit._exchange import Exchange
from bruit._logquery import IdempotencyKey, key_bytes
from bruit._logreader import EventHandler
from bruit._loop_waker import Expecting, finished
from bruit._message import Payload, check_handler
from bruit.aio._collections import confirmed, exchanged
from bruit.aio._handlers import Subscription

if TYPE_CHECKING:
    from bruit.aio import Node


async def _stored(start: Callable[..., None], *arguments: object) -> bytes:
    """Queue a change for the log's worker, and return its encoded result."""
    with Expecting() as (waker, token, reply):
        start(*arguments, waker, token)
        outcome: Union[bytes, BaseException] = await reply
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome


class Appended:
    """The asyncio version of `bruit.Appended`."""

    __slots__ = ("_log", "is_duplicate", "number")

    number: int
    """The `LogEvent.number` of the last event."""
    is_duplicate: bool
    """Nothing was appended, because the idempotency key was known. `wait` then waits for the original events."""

    def __init__(self, log: _native.EventLog, number: int, is_duplicate: bool = False) -> None:
        self._log = log
        self.number = number
        self.is_duplicate = is_duplicate

    async def wait(self, others: Others = "majority", timeout: Optional[Duration] = None) -> None:
        """See `bruit.Appended.wait`. Cancelling the call does not remove the events."""
        start = functools.partial(self._log.wait_start, self.number, others_number(others))
        check = functools.partial(self._log.wait, self.number, others_number(others), 0.0)
        await confirmed(start, self._log.stop_waiting, check, seconds(timeout, "timeout"))


class EventLog(EventLogBase):
    """The asyncio version of `bruit.EventLog`. `append` is a coroutine, because it may wait for the disk.

    appended = await orders.append(b"17", topic="paid")
    await appended.wait("majority", timeout=1)

    async for event in orders.follow("billing"):
        await handle(event)
        event.done()
    """

    def __len__(self) -> int:
        """Like `len` of a `bruit.EventLog`, but at a client only the first call waits for a store, for at most 0.5 s."""
        self._node._check_failure()
        return len(self._log)

    async def append(self, data: Payload, topic: str = "", *, idempotency_key: Optional[IdempotencyKey] = None) -> Appended:
        """See `bruit.EventLog.append`. A cancelled call may still append the event."""
        return await self.append_all([(topic, data)], idempotency_key=idempotency_key)

    async def append_all(
        self, events: Iterable[tuple[str, Payload]], *, idempotency_key: Optional[IdempotencyKey] = None
    ) -> Appended:
        """See `bruit.EventLog.append_all`. A cancelled call may still append the events.

        Appends and purges take effect in call order, and concurrent appends are written together (group commit).
        """
        batch, key = list(events), None if idempotency_key is None else key_bytes(idempotency_key)
        outcome = await _stored(self._log.append_start, batch, key)
        number = int.from_bytes(outcome[:8], "little")
        if (confirming := self._log.await_stores(number)) is not None:
            await finished(confirming)
        return Appended(self._log, number, bool(outcome[8]))

    async def purge(self) -> None:
        """See `bruit.EventLog.purge`. A cancelled call may still purge."""
        await _stored(self._log.purge_start)

    async def delete_group(self, group: str, topic: str = "") -> None:
        """See `bruit.EventLog.delete_group`."""
        await finished(self._log.delete_group(group, topic))

    async def redrive(self, group: str, topic: str = "") -> int:
        """See `bruit.EventLog.redrive`. A cancelled call may still redrive."""
        return await finished(self._log.redrive(group, topic))

    async def settled(self, timeout: Optional[Duration] = None) -> EventLog:
        """See `bruit.EventLog.settled`: ``orders = await node.log("orders").settled(10)``."""
        await finished(self._log.settled(seconds(timeout, "timeout")))
        return self

    async def exchange(self, member: Optional[str] = None, timeout: Optional[Duration] = None) -> Exchange:
        """See `bruit.EventLog.exchange`."""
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
        """Like `bruit.EventLog.on_event`, but runs the handler in this event loop and awaits its result if it is awaitable.

        concurrency: the maximum number of concurrent calls to this handler. Above 1, an event may be marked `LogEvent.done`
            before earlier events are.
        """
        if fn is None:
            return lambda given: self.on_event(
                given, reader=reader, topic=topic, position=position, own=own, concurrency=concurrency
            )
        check_handler("on_event", fn)
        node = cast("Node", self._node)
        stream = self.follow(reader, topic, position=position, own=own)
        return node._subscribed(Subscription(node, fn, stream, concurrency))
