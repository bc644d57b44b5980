"""Locks, elections and agreed keys for asyncio. Methods that block in `bruit` are coroutines here."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import weakref
from collections.abc import AsyncIterator, Awaitable, Coroutine, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Callable, Literal, Optional, TypeVar, Union, cast, overload

from bruit import _loop_waker, _native
from bruit._agreement import Agreed, AgreedEntry, made, value_or, values_of
from bruit._callbacks import check_is_no_generator
from bruit._claims import Grant, delayed
from bruit._collections import Key, Value
from bruit._convert import Duration, Tags, seconds
from bruit._elections import LOOK, ElectionBase, Following, Leadership, MayLead
from bruit._iterators import resolve
from bruit._locks import ASKING, RETRY, Acquisition, Deadline, Default, LockBase, Refusal
from bruit._loop_waker import TIMER_MAX, finished
from bruit._metadata import OwnMeta
from bruit._transactions import Comparison, Delete, Put, as_bytes, native_transaction, writes_of
from bruit.aio._handlers import Subscription
from bruit.errors import BusyError, NoQuorumError, StateError, TimeoutError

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

        keys = node.agreed("config")
        await keys.put("limit", "100")
        print(await keys.get("limit", consistent=True))

    Linearizable reads are coroutines, and local reads are not. Edition 2 reads linearizably unless you pass
    ``consistent=False``, so ``keys["limit"]``, ``in`` and iteration raise `StateError` there. Type checkers cannot know the
    edition, and need the argument.
    """

    def __getitem__(self, key: Key) -> bytes:
        self._check_local()
        return super().__getitem__(key)

    def _all(self) -> dict[str, bytes]:
        self._check_local()
        return super()._all()

    def _check_local(self) -> None:
        if self._native.reads_consistently:
            raise StateError(
                f"agreed keys {self._name!r}: a linearizable read must be awaited; use `await keys.get(key)` or "
                "`await keys.snapshot()`, or pass them consistent=False for the local copy"
            )

    @overload
    def get(self, key: Key, default: None = None, *, consistent: Optional[Literal[False]] = None) -> Optional[bytes]: ...
    @overload
    def get(self, key: Key, default: T, *, consistent: Optional[Literal[False]] = None) -> Union[bytes, T]: ...
    @overload
    def get(
        self, key: Key, *, consistent: Literal[True], timeout: Optional[Duration] = 10.0
    ) -> Coroutine[Any, Any, Optional[bytes]]: ...
    @overload
    def get(
        self, key: Key, default: T, *, consistent: Literal[True], timeout: Optional[Duration] = 10.0
    ) -> Coroutine[Any, Any, Union[bytes, T]]: ...
    def get(
        self, key: Key, default: object = None, *, consistent: Optional[bool] = None, timeout: Optional[Duration] = 10.0
    ) -> object:
        """See `bruit.AgreedKeys.get`. Await the result of a linearizable read."""
        if self._is_consistent(consistent):
            return self._consistent_value(key, default, timeout)
        return value_or(super().entry(key), default)

    @overload
    def entry(self, key: Key, *, consistent: Optional[Literal[False]] = None) -> Optional[AgreedEntry]: ...
    @overload
    def entry(
        self, key: Key, *, consistent: Literal[True], timeout: Optional[Duration] = 10.0
    ) -> Coroutine[Any, Any, Optional[AgreedEntry]]: ...
    def entry(self, key: Key, *, consistent: Optional[bool] = None, timeout: Optional[Duration] = 10.0) -> object:
        """See `bruit.AgreedKeys.entry`. Await the result of a linearizable read."""
        return self._consistent_entry(key, timeout) if self._is_consistent(consistent) else super().entry(key)

    @overload
    def snapshot(self, prefix: Key = "", *, consistent: Optional[Literal[False]] = None) -> dict[str, bytes]: ...
    @overload
    def snapshot(
        self, prefix: Key = "", *, consistent: Literal[True], timeout: Optional[Duration] = 10.0
    ) -> Coroutine[Any, Any, dict[str, bytes]]: ...
    def snapshot(self, prefix: Key = "", *, consistent: Optional[bool] = None, timeout: Optional[Duration] = 10.0) -> object:
        """See `bruit.AgreedKeys.snapshot`. Await the result of a linearizable read."""
        return self._consistent_values(prefix, timeout) if self._is_consistent(consistent) else super().snapshot(prefix)

    async def put(
        self,
        key: Key,
        value: Value,
        *,
        if_version: Optional[int] = None,
        ttl: Optional[Duration] = None,
        ephemeral: bool = False,
        while_holding: Union[LockBase, ElectionBase, Grant, None] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """See `bruit.AgreedKeys.put`. A cancelled call may still commit."""
        writes = writes_of({key: value}, {key: if_version}, ttl, ephemeral)
        return await self.transact(then=writes, while_holding=while_holding, timeout=timeout)

    async def delete(
        self,
        key: Key,
        *,
        if_version: Optional[int] = None,
        while_holding: Union[LockBase, ElectionBase, Grant, None] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """See `bruit.AgreedKeys.delete`. A cancelled call may still commit."""
        return await self.transact(then=[Delete(key, if_version)], while_holding=while_holding, timeout=timeout)

    async def write(
        self,
        changes: Mapping[Any, Optional[Value]],
        *,
        if_versions: Mapping[Any, int] = {},  # noqa: B006 - never mutated
        ttl: Optional[Duration] = None,
        ephemeral: bool = False,
        while_holding: Union[LockBase, ElectionBase, Grant, None] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """See `bruit.AgreedKeys.write`. A cancelled call may still commit."""
        writes = writes_of(changes, if_versions, ttl, ephemeral)
        return await self.transact(then=writes, while_holding=while_holding, timeout=timeout)

    async def transact(
        self,
        *,
        when: Iterable[Comparison] = (),
        then: Iterable[Union[Put, Delete]],
        while_holding: Union[LockBase, ElectionBase, Grant, None] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """See `bruit.AgreedKeys.transact`. A cancelled call may still commit."""
        transaction = native_transaction(self._name, when, then, while_holding)
        return await finished(transaction.commit(self._native, seconds(timeout, "timeout")))

    async def revision(self, timeout: Optional[Duration] = 10.0) -> int:
        """See `bruit.AgreedKeys.revision`."""
        return await finished(self._native.revision(seconds(timeout, "timeout")))

    async def refresh(self: A, timeout: Optional[Duration] = 10.0) -> A:
        """See `bruit.AgreedKeys.refresh`."""
        await finished(self._native.refresh(seconds(timeout, "timeout")))
        return self

    def lock(
        self, key: Key, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0, delay: Duration = 0
    ) -> Lock:
        """See `bruit.AgreedKeys.lock`."""
        name, keys = f"{self._name}/{key!r}", delayed(self._native, delay)
        return Lock(self._node, name, keys, timeout, permits, as_bytes(key, "key"), priority)

    async def run_once(self, key: Key, job: Callable[[int], object], *, timeout: Optional[Duration] = None) -> bool:
        """See `bruit.AgreedKeys.run_once`. The job may be a coroutine function."""
        check_is_no_generator(job)
        async with self.lock(key, timeout=timeout) as lock:
            if await self.get(key, consistent=True) is not None:
                return False
            # Voters that cannot record the completion refuse this too.
            await self.delete(key, while_holding=lock)
            lock.check()
            if inspect.isawaitable(outcome := job(lock.fence)):
                await outcome
            await self.put(key, b"done", while_holding=lock)
        return True

    def election(
        self, key: Key, *, priority: int = 0, tags: Tags = (), may_lead: Optional[MayLead] = None, delay: Duration = 0
    ) -> Election:
        """See `bruit.AgreedKeys.election`."""
        name, keys = f"{self._name}/{key!r}", delayed(self._native, delay)
        return Election(self._node, name, keys, as_bytes(key, "key"), priority=priority, tags=tags, may_lead=may_lead)

    async def _consistent_value(self, key: Key, default: object, timeout: Optional[Duration]) -> object:
        return value_or(await self._consistent_entry(key, timeout), default)

    async def _consistent_values(self, prefix: Key, timeout: Optional[Duration]) -> dict[str, bytes]:
        return values_of(await finished(self._native.consistent_entries(as_bytes(prefix, "prefix"), seconds(timeout, "timeout"))))

    async def _consistent_entry(self, key: Key, timeout: Optional[Duration]) -> Optional[AgreedEntry]:
        raw = await finished(self._native.consistent_entry(as_bytes(key, "key"), seconds(timeout, "timeout")))
        return None if raw is None else made(raw)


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
        self._begin(self._unless_refused(await self._attempt(*self._patience())))
        return self

    async def __aexit__(self, kind: object, error: Optional[BaseException], trace: object) -> None:
        self._end(error)

    def _caller(self) -> object:
        try:
            return asyncio.current_task() or super()._caller()
        except RuntimeError:  # This thread runs no event loop.
            return super()._caller()

    async def _attempt(self, waits: bool, patience: Optional[float]) -> Union[Acquisition, Refusal]:
        loop = asyncio.get_running_loop()
        deadline, woken = Deadline(patience, loop.time), loop.create_future()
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
        deadline = Deadline(seconds(self._timeout, "timeout"), asyncio.get_running_loop().time)
        while isinstance(outcome := await self._attempt(False, deadline.left(ASKING)), Refusal) and outcome.is_premature:
            await asyncio.sleep(RETRY)
        if isinstance(outcome, Refusal) and deadline.left() != 0:
            with contextlib.suppress(TimeoutError):
                outcome = await self._attempt(True, deadline.left())
        return None if isinstance(outcome, Refusal) else outcome.fence

    async def _holders(self, timeout: Optional[Duration]) -> list[str]:
        return self._holders_in(await finished(self._native.consistent_entry(self._key, seconds(timeout, "timeout"))))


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
        patience, now = seconds(timeout, "timeout"), asyncio.get_running_loop().time
        with self._changes() as news:
            last, since = None, now()
            while not news.ended and (state := self._looked()) is not None:
                if state != last:
                    last = state
                    yield state
                    since = now()
                    continue
                left = LOOK if patience is None else since + patience - now()
                if left <= 0:
                    return
                # The state reports an outage.
                with contextlib.suppress(NoQuorumError):
                    await news.anext(min(left, LOOK))
        self._node._check_failure()

    async def hand_over(self, to: str, timeout: Optional[Duration] = 10.0) -> None:
        """See `bruit.Election.hand_over`. After cancellation this node has withdrawn, and `to` may be the leader."""
        try:
            await finished(self._current().hand_over(to, seconds(timeout, "timeout")))
        except asyncio.CancelledError:
            self.withdraw()
            raise
        self.withdraw()
