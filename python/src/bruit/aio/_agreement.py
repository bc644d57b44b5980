"""Locks, elections and agreed keys for asyncio. Methods that block in `bruit` are coroutines here."""

from __future__ import annotations

import asyncio
import functools
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Mapping
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar, cast

from bruit import _loop_waker, _native
from bruit._agreement import (
    LOOK,
    Agreed,
    AgreedWatch,
    ElectionBase,
    Following,
    Leadership,
    LockBase,
    MayLead,
    as_bytes,
    lock_patience,
    native_writes,
)
from bruit._collections import Key, Value
from bruit._convert import Duration, Tags, seconds
from bruit._iterators import resolve
from bruit._loop_waker import TIMER_MAX, finished
from bruit._metadata import OwnMeta
from bruit.aio._handlers import Subscription
from bruit.errors import BusyError, TimeoutError

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    from bruit.aio import Node

    _P = ParamSpec("_P")

T = TypeVar("T")
A = TypeVar("A", bound="AgreedKeys")
L = TypeVar("L", bound="Lock")
E = TypeVar("E", bound="Election")


async def granted(claim: _native.Claim, patience: Optional[float]) -> int:
    """Await the grant of `claim` and return its fencing token."""
    loop = asyncio.get_running_loop()
    waker = _loop_waker.of(loop)
    token = waker.new_token()
    until = None if patience is None else loop.time() + patience
    while (fence := claim.poll(waker.native, token)) is None:
        left = TIMER_MAX if until is None else until - loop.time()
        if left <= 0:
            # Raises `TimeoutError` or `NoQuorumError`, unless the grant has just arrived.
            return claim.wait(0.0)
        # Only the timer keeps the task alive. If the loop is closed first, the task is collected, which withdraws its claim.
        changed = loop.create_future()
        waker.waiting[token] = functools.partial(_resolve_weakly, weakref.ref(changed))
        timer = loop.call_later(min(left, TIMER_MAX), resolve, changed, None)
        try:
            await changed
        finally:
            timer.cancel()
            del waker.waiting[token]
    return fence


def _resolve_weakly(waiter: weakref.ref[asyncio.Future[None]], value: None) -> None:
    if (future := waiter()) is not None:
        resolve(future, value)


class AgreedKeys(Agreed):
    """The asyncio version of `bruit.AgreedKeys`.

        keys = await node.agreed("config").refresh()
        await keys.put("limit", "100")

    Reads are local, so they need no ``await``: ``keys["limit"]``.
    """

    async def put(self, key: Key, value: Value, *, if_version: Optional[int] = None, timeout: Optional[Duration] = 10.0) -> int:
        """See `bruit.AgreedKeys.put`. A cancelled call may still commit."""
        return await self.write({key: value}, if_versions={} if if_version is None else {key: if_version}, timeout=timeout)

    async def delete(self, key: Key, *, if_version: Optional[int] = None, timeout: Optional[Duration] = 10.0) -> int:
        """See `bruit.AgreedKeys.delete`. A cancelled call may still commit."""
        return await self.write({key: None}, if_versions={} if if_version is None else {key: if_version}, timeout=timeout)

    async def write(
        self,
        changes: Mapping[Any, Optional[Value]],
        *,
        if_versions: Mapping[Any, int] = {},  # noqa: B006 - never mutated
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """See `bruit.AgreedKeys.write`. A cancelled call may still commit."""
        return await finished(self._native.write(native_writes(changes, if_versions), seconds(timeout, "timeout")))

    async def refresh(self: A, timeout: Optional[Duration] = 10.0) -> A:
        """See `bruit.AgreedKeys.refresh`."""
        await finished(self._native.refresh(seconds(timeout, "timeout")))
        return self

    def lock(self, key: Key, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0) -> Lock:
        """See `bruit.AgreedKeys.lock`."""
        return Lock(self._node, f"{self._name}/{key!r}", self._native, timeout, permits, as_bytes(key, "key"), priority)

    def election(self, key: Key, *, priority: int = 0, tags: Tags = (), may_lead: Optional[MayLead] = None) -> Election:
        """See `bruit.AgreedKeys.election`."""
        name, bytes_ = f"{self._name}/{key!r}", as_bytes(key, "key")
        return Election(self._node, name, self._native, bytes_, priority=priority, tags=tags, may_lead=may_lead)


class Lock(LockBase):
    """The asyncio version of `bruit.Lock`.

        async with node.lock("nightly", timeout=5) as lock:
            await store.write(data, fence=lock.fence)

    `acquire` is a coroutine. `release` is not, because it never blocks.
    """

    async def acquire(self, timeout: Optional[Duration] = None) -> int:
        """See `bruit.Lock.acquire`. Cancelling the call withdraws the claim."""
        waits, patience = lock_patience(timeout)
        claim = self._claimed(waits)
        try:
            return self._granted(await granted(claim, patience))
        except BusyError as error:
            self._give_back()
            raise self._held_by_others(error) from None
        except BaseException:
            self._give_back()
            raise

    async def hand_over(self, to: str, timeout: Optional[Duration] = 10.0) -> None:
        """See `bruit.Lock.hand_over`. After cancellation this object no longer holds the lock, and `to` may hold it."""
        try:
            await finished(self._current().hand_over(to, seconds(timeout, "timeout")))
        except asyncio.CancelledError:
            self._handed_over()
            raise
        self._handed_over()

    async def __aenter__(self: L) -> L:
        await self.acquire(self._timeout)
        return self

    async def __aexit__(self, kind: object, error: Optional[BaseException], trace: object) -> None:
        self._end(error)


def only_one(make: Callable[[], Lock], fn: Callable[Concatenate[int, _P], Awaitable[T]]) -> Callable[_P, Awaitable[Optional[T]]]:
    """Wrap `fn` so that each call runs under a new lock object."""

    @functools.wraps(fn)
    async def call(*args: _P.args, **kwargs: _P.kwargs) -> Optional[T]:
        lock = make()
        try:
            fence = await lock.acquire(lock._timeout)
        except TimeoutError:
            return None
        try:
            result = await fn(fence, *args, **kwargs)
        except BaseException as error:
            lock._end(error)
            raise
        lock._end(None)
        return result

    return call


class Election(ElectionBase):
    """The asyncio version of `bruit.Election`.

    Example:

        async with node.election("scheduler") as election:
            async for state in election.watch():
                print(state.is_me, state.leader)
    """

    def _follow(self, changes: OwnMeta) -> Following:
        node = cast("Node", self._node)
        return node._subscribed(Subscription(node, self._review, changes, 1))

    async def __aenter__(self: E) -> E:
        self._begin()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.withdraw()

    async def watch(self, *, timeout: Optional[Duration] = None) -> AsyncIterator[Leadership]:
        """See `bruit.Election.watch`."""
        patience = seconds(timeout, "timeout")
        with AgreedWatch(self._node, self._native, None) as news:
            last, since = None, time.monotonic()
            while not news.ended and (state := self._looked()) is not None:
                if state != last:
                    last = state
                    yield state
                    since = time.monotonic()
                    continue
                left = LOOK if patience is None else since + patience - time.monotonic()
                if left <= 0:
                    return
                await news.anext(min(left, LOOK))

    async def hand_over(self, to: str, timeout: Optional[Duration] = 10.0) -> None:
        """See `bruit.Election.hand_over`. After cancellation this node has withdrawn, and `to` may be the leader."""
        try:
            await finished(self._current().hand_over(to, seconds(timeout, "timeout")))
        except asyncio.CancelledError:
            self.withdraw()
            raise
        self.withdraw()
