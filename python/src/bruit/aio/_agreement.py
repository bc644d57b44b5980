"""Locks, elections and agreed keys for asyncio. Methods that block in `bruit` are coroutines here."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Mapping
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar, Union, cast

from bruit import _loop_waker, _native
from bruit._agreement import Agreed, as_bytes, native_writes
from bruit._claims import KeyChanges
from bruit._collections import Key, Value
from bruit._convert import Duration, Tags, seconds
from bruit._elections import LOOK, ElectionBase, Following, Leadership, MayLead
from bruit._iterators import resolve
from bruit._locks import ASKING, RETRY, Acquisition, Deadline, Default, LockBase, Refusal, lock_patience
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


def _resolve_from_any_thread(waiter: weakref.ref[asyncio.Future[None]]) -> None:
    if (future := waiter()) is not None:
        with contextlib.suppress(RuntimeError):  # The event loop is closed.
            future.get_loop().call_soon_threadsafe(resolve, future, None)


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

    Tasks can share one object like an `asyncio.Lock`. `release` never blocks, so it is not a coroutine. `locked` is one, unlike
    in `asyncio.Lock`, because it asks the voters.
    """

    async def acquire(self, timeout: Union[Duration, Default, None] = Default.TIMEOUT) -> int:
        """See `bruit.Lock.acquire`. Cancelling the call withdraws the claim."""
        return self._unless_refused(await self._attempt(*self._patience(timeout))).fence

    async def locked(self, timeout: Optional[Duration] = 10.0) -> bool:
        """See `bruit.Lock.locked`."""
        return len(await self._holders(timeout)) >= self._permits

    async def holder(self, timeout: Optional[Duration] = 10.0) -> Optional[str]:
        """See `bruit.Lock.holder`."""
        return next(iter(await self._holders(timeout)), None)

    async def hand_over(self, to: str, timeout: Optional[Duration] = 10.0) -> None:
        """See `bruit.Lock.hand_over`. After cancellation this object no longer holds the lock, and `to` may hold it."""
        acquisition = self._current()
        try:
            await finished(self._claim_of(acquisition).hand_over(to, seconds(timeout, "timeout")))
        except asyncio.CancelledError:
            self._withdraw(acquisition)
            raise
        self._withdraw(acquisition)

    async def __aenter__(self: L) -> L:
        self._begin(self._unless_refused(await self._attempt(*lock_patience(self._timeout))))
        return self

    async def __aexit__(self, kind: object, error: Optional[BaseException], trace: object) -> None:
        self._end(error)

    def _caller(self) -> object:
        try:
            return asyncio.current_task() or super()._caller()
        except RuntimeError:  # This thread runs no event loop.
            return super()._caller()

    async def _attempt(self, waits: bool, patience: Optional[float]) -> Union[Acquisition, Refusal]:
        deadline, woken = Deadline(patience), asyncio.get_running_loop().create_future()
        with self._acquiring() as acquisition:
            # As in `granted`, only a timer keeps the task alive.
            acquisition.wake = functools.partial(_resolve_from_any_thread, weakref.ref(woken))
            while (pause := self._slot_wait(acquisition, waits, deadline)) is not None:
                await asyncio.wait([woken], timeout=pause)
            claim = self._submit(acquisition, waits)
            try:
                return self._granted(acquisition, await granted(claim, deadline.left()))
            except BusyError as error:
                return Refusal(str(error), claim.is_premature())

    async def _acquire_unless_taken(self) -> Optional[int]:
        """See the blocking version."""
        deadline = Deadline(seconds(self._timeout, "timeout"))
        while isinstance(outcome := await self._attempt(False, deadline.left(ASKING)), Refusal) and outcome.is_premature:
            await asyncio.sleep(RETRY)
        if isinstance(outcome, Refusal) and deadline.left() != 0:
            with contextlib.suppress(TimeoutError):
                outcome = await self._attempt(True, deadline.left())
        return None if isinstance(outcome, Refusal) else outcome.fence

    async def _holders(self, timeout: Optional[Duration]) -> list[str]:
        keys = self._replica()
        await finished(keys.refresh(seconds(timeout, "timeout")))
        return self._holders_in(keys)


def only_one(make: Callable[[], Lock], fn: Callable[Concatenate[int, _P], Awaitable[T]]) -> Callable[_P, Awaitable[Optional[T]]]:
    """Wrap `fn` so that each call runs under a new lock object."""

    @functools.wraps(fn)
    async def call(*args: _P.args, **kwargs: _P.kwargs) -> Optional[T]:
        lock = make()
        fence = await lock._acquire_unless_taken()
        if fence is None:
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
        with KeyChanges[object](self._node, self._native, None) as news:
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
