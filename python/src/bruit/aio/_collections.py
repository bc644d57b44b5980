"""Collections for asyncio. Methods that block in `bruit` are coroutines here."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from typing import Any, Callable, Optional, TypeVar

from bruit import _native
from bruit._collections import (
    CounterBase,
    FlagBase,
    MapBase,
    Others,
    RegisterBase,
    SetBase,
    Shared,
    V,
    others_number,
)
from bruit._convert import Duration, seconds
from bruit._exchange import Exchange, exchange_from_bytes
from bruit._loop_waker import Expecting, finished
from bruit._text import TextBase
from bruit.errors import CanceledError, StateError, TimeoutError

C = TypeVar("C", bound="Waits[Any]")


async def confirmed(
    start: Callable[[_native.LoopWaker, int], Optional[int]],
    stop: Callable[[int], None],
    check: Callable[[], None],
    patience: Optional[float],
) -> None:
    """Wait until other members acknowledge this node's writes.

    `start` registers the native wait and `stop` cancels it. `check` raises a `TimeoutError` that names the missing members.
    """
    with Expecting() as (waker, token, reply):
        wait = start(waker, token)
        if wait is None:
            return
        try:
            error = await asyncio.wait_for(reply, patience)
        except asyncio.TimeoutError:
            try:
                return check()
            except TimeoutError as missing:
                raise missing from None
        finally:
            stop(wait)
    if error is not None:
        # Retention may have ended the wait.
        with contextlib.suppress(CanceledError, StateError, TimeoutError):
            return check()
        raise error


async def exchanged(
    start: Callable[[_native.LoopWaker, int], int], stop: Callable[[int], None], patience: Optional[float]
) -> Exchange:
    """Wait for the result of an exchange. `start` begins the exchange, and `stop` cancels the wait."""
    with Expecting() as (waker, token, reply):
        begun = start(waker, token)
        try:
            outcome = await asyncio.wait_for(reply, patience)
        except asyncio.TimeoutError:
            raise TimeoutError("the exchange did not finish in time; it continues in the background") from None
        finally:
            stop(begun)
    if isinstance(outcome, BaseException):
        raise outcome
    return exchange_from_bytes(outcome)


class Write:
    """The asyncio version of `bruit.Write`."""

    __slots__ = ("_number", "_opened")

    def __init__(self, opened: _native.Collection, number: int) -> None:
        self._opened = opened
        self._number = number

    async def wait(self, others: Others = "majority", timeout: Optional[Duration] = None, *, durable: bool = False) -> None:
        """See `bruit.Write.wait`. Cancelling the call does not undo the write."""
        start = functools.partial(self._opened._wait_start, self._number, others_number(others), durable)
        check = functools.partial(self._opened._wait, self._number, others_number(others), durable, 0.0)
        await confirmed(start, self._opened._stop_waiting, check, seconds(timeout, "timeout"))


class Waits(Shared[V, Write]):
    """The coroutine methods of all asyncio collections."""

    def _wrote(self, number: int) -> Write:
        return Write(self._opened, number)

    async def settled(self: C, timeout: Optional[Duration] = None) -> C:
        """See `bruit.Map.settled`: ``flags = await node.map("flags").settled(10)``."""
        await finished(self._opened._settled(seconds(timeout, "timeout")))
        return self

    async def exchange(self, member: Optional[str] = None, timeout: Optional[Duration] = None) -> Exchange:
        """See `bruit.Map.exchange`."""
        start = functools.partial(self._opened._exchange_start, member)
        return await exchanged(start, self._opened._stop_exchange, seconds(timeout, "timeout"))


class Map(MapBase[Write], Waits[bytes]):
    """The asyncio version of `bruit.Map`.

        await flags.put("banner", "back at 10:00", ttl=600).wait("majority", timeout=1)
        async for change in flags.watch(): ...

    Reads and writes are local, so they need no ``await``: ``flags["dark"] = b"1"``.
    """


class Set(SetBase[Write], Waits[bool]):
    """The asyncio version of `bruit.Set`. Await only the calls that wait: ``await bans.add("10.0.0.7").wait()``."""


class Counter(CounterBase[Write], Waits[int]):
    """The asyncio version of `bruit.Counter`. Await only the calls that wait: ``await hits.add().wait()``."""


class Register(RegisterBase[Write], Waits[bytes]):
    """The asyncio version of `bruit.Register`. Await only the calls that wait: ``await leader.put("n1").wait()``."""


class Flag(FlagBase[Write], Waits[bool]):
    """The asyncio version of `bruit.Flag`. Await only the calls that wait: ``await maintenance.enable().wait()``."""


class Text(TextBase[Write], Waits[str]):
    """The asyncio version of `bruit.Text`. Await only the calls that wait: ``await notes.insert(0, "hello").wait()``."""


class Rate(_native.Rate):
    """The asyncio version of `bruit.Rate`."""

    def __init__(self, counter: _native.Collection) -> None:
        self._counter = counter

    async def settled(self, timeout: Optional[Duration] = None) -> Rate:  # type: ignore[override]
        """See `bruit.Rate.settled`."""
        await finished(self._counter._settled(seconds(timeout, "timeout")))
        return self
