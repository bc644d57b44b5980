"""The collections of `bruit.aio`: those of `bruit`, where every method that waits is a coroutine."""

from __future__ import annotations

import asyncio
import functools
from typing import Any, Callable, Optional, TypeVar

from bruit import _arrivals, _native
from bruit._arrivals import finished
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
from bruit._iterators import resolve
from bruit._text import TextBase
from bruit.errors import TimeoutError

C = TypeVar("C", bound="Waits[Any]")


async def confirmed(
    start: Callable[[_native.Arrivals, int], Optional[int]],
    stop: Callable[[int], None],
    check: Callable[[], None],
    patience: Optional[float],
) -> None:
    """Wait until other members have what this node wrote.

    `start` begins the wait in the library, and `stop` ends it. `check` raises the `TimeoutError` that says who is missing.
    """
    loop = asyncio.get_running_loop()
    arrivals, answer = _arrivals.of(loop), loop.create_future()
    number = arrivals.number()
    arrivals.waiting[number] = functools.partial(resolve, answer)
    try:
        wait = start(arrivals.native, number)
        if wait is None:
            return
        try:
            error = await asyncio.wait_for(answer, patience)
        except asyncio.TimeoutError:
            try:
                return check()
            except TimeoutError as missing:
                raise missing from None
        finally:
            stop(wait)
    finally:
        del arrivals.waiting[number]
    if error is not None:
        raise error


async def exchanged(
    start: Callable[[_native.Arrivals, int], int], stop: Callable[[int], None], patience: Optional[float]
) -> Exchange:
    """Wait for the result of an exchange. `start` begins it in the library, and `stop` ends the wait."""
    loop = asyncio.get_running_loop()
    arrivals, answer = _arrivals.of(loop), loop.create_future()
    number = arrivals.number()
    arrivals.waiting[number] = functools.partial(resolve, answer)
    try:
        begun = start(arrivals.native, number)
        try:
            outcome = await asyncio.wait_for(answer, patience)
        except asyncio.TimeoutError:
            raise TimeoutError("the exchange has begun, and what is missing comes in the background") from None
        finally:
            stop(begun)
    finally:
        del arrivals.waiting[number]
    if isinstance(outcome, BaseException):
        raise outcome
    return exchange_from_bytes(outcome)


class Write:
    """As `bruit.Write`."""

    __slots__ = ("_number", "_opened")

    def __init__(self, opened: _native.Collection, number: int) -> None:
        self._opened = opened
        self._number = number

    async def wait(self, others: Others = "majority", timeout: Optional[Duration] = None) -> None:
        """As `bruit.Write.wait`. If it is cancelled, the write stays."""
        start = functools.partial(self._opened._wait_start, self._number, others_number(others))
        check = functools.partial(self._opened._wait, self._number, others_number(others), 0.0)
        await confirmed(start, self._opened._stop_waiting, check, seconds(timeout, "timeout"))


class Waits(Shared[V, Write]):
    """What waits, for coroutines."""

    def _wrote(self, number: int) -> Write:
        return Write(self._opened, number)

    async def settled(self: C, timeout: Optional[Duration] = None) -> C:
        """As `bruit.Map.settled`: ``flags = await node.map("flags").settled(10)``."""
        await finished(self._opened._settled(seconds(timeout, "timeout")))
        return self

    async def exchange(self, member: Optional[str] = None, timeout: Optional[Duration] = None) -> Exchange:
        """As `bruit.Map.exchange`."""
        start = functools.partial(self._opened._exchange_start, member)
        return await exchanged(start, self._opened._stop_exchange, seconds(timeout, "timeout"))


class Map(MapBase[Write], Waits[bytes]):
    """As `bruit.Map`. Reading and writing do not wait, so they are no coroutines: ``flags["dark"] = b"1"``.

    await flags.put("banner", "back at 10:00", ttl=600).wait("majority", timeout=1)
    async for change in flags.watch(): ...
    """


class Set(SetBase[Write], Waits[bool]):
    """As `bruit.Set`. Only what waits is a coroutine: ``await bans.add("10.0.0.7").wait()``."""


class Counter(CounterBase[Write], Waits[int]):
    """As `bruit.Counter`. Only what waits is a coroutine: ``await hits.add().wait()``."""


class Register(RegisterBase[Write], Waits[bytes]):
    """As `bruit.Register`. Only what waits is a coroutine: ``await leader.put("n1").wait()``."""


class Flag(FlagBase[Write], Waits[bool]):
    """As `bruit.Flag`. Only what waits is a coroutine: ``await maintenance.enable().wait()``."""


class Text(TextBase[Write], Waits[str]):
    """As `bruit.Text`. Only what waits is a coroutine: ``await notes.insert(0, "hello").wait()``."""
