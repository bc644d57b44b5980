"""Consensus-backed locks, leader election and agreed keys.

Unlike a collection, which accepts writes on both sides of a partition, these change only with a quorum: a majority of the voters
named by the `quorum` option. That gives mutual exclusion and compare-and-swap. To start, and after losing their majority, the
voters must all be up.

The base classes here hold the non-blocking methods, which `bruit.aio` shares.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import os
import time
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from dataclasses import dataclass, field
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, Optional, Protocol, TypeVar, cast

from bruit import _convert, _native, _threads
from bruit._callbacks import OwnThread
from bruit._collections import Key, Value
from bruit._convert import Duration, Tags, seconds
from bruit._iterators import Stream
from bruit._metadata import OwnMeta
from bruit._native import Member, Members
from bruit._states import NodeState
from bruit.errors import BruitError, BusyError, CanceledError, ForkedError, InvalidError, LostError, StateError, TimeoutError

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    from bruit._node import Node
    from bruit._node_base import NodeBase

    _P = ParamSpec("_P")

T = TypeVar("T")
A = TypeVar("A", bound="Agreed")
L = TypeVar("L", bound="Lock")
E = TypeVar("E", bound="Election")
MayLead = Callable[[Member], bool]

# A lock or an election is a claim on this key, within the agreed keys of the same name.
ONLY = b""

# Seconds to wait for the voters when trying a lock with timeout=0.
ASKING = 5.0

# Seconds between leadership checks in a watch. It has to poll, because a partitioned node gets no notification.
LOOK = 0.1


def as_bytes(given: Value, what: str) -> bytes:
    if isinstance(given, str):
        return given.encode("utf-8", "surrogateescape")
    if isinstance(given, (bytes, bytearray, memoryview)):
        return bytes(given)
    raise TypeError(f"{what}: expected str or bytes, not {type(given).__name__}; nothing changed")


@dataclass(frozen=True)
class AgreedEntry:
    """An agreed key, as read from the local replica or reported by a watch."""

    key: str
    value: Optional[bytes]
    """None if the key was deleted, or is held as a lock and has no value."""
    version: int
    """Increases with each change to the key. 0 if the key no longer exists."""
    member: Optional[str]
    """The member that wrote the value."""
    holders: Mapping[str, int] = field(default_factory=dict)
    """The members that hold the key as a lock, with their fencing tokens."""
    is_old: bool = False
    """True if the voters have lost their majority since this write, so later writes may have been lost."""


def made(raw: tuple[Any, ...]) -> AgreedEntry:
    key, value, version, member, holders, is_old = raw
    return AgreedEntry(key.decode("utf-8", "surrogateescape"), value, version, member, dict(holders), is_old)


class AgreedWatch(Stream[AgreedEntry]):
    """An iterator (``for`` or ``async for``) that yields an `AgreedEntry` for each changed key.

    It yields the existing keys first, then changes. A slow reader may skip intermediate states, but gets the latest state of
    every key. Iteration ends when the watch is closed, the node stops, or `timeout` passes without a change.
    """

    def __init__(self, node: NodeBase, keys: _native.Agreed, timeout: Optional[Duration]) -> None:
        self._native = keys.watch()
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> Any:
        return self._native

    def _made(self, item: Any) -> AgreedEntry:
        return made(item)


def native_writes(
    changes: Mapping[Any, Optional[Value]], if_versions: Mapping[Any, int]
) -> list[tuple[bytes, Optional[bytes], Optional[int]]]:
    """Convert writes to the native module's format."""
    unknown = [key for key in if_versions if key not in changes]
    if unknown:
        raise InvalidError(f"if_versions: {unknown[0]!r} is not among the keys to write; nothing was written")
    return [
        (as_bytes(key, "key"), None if value is None else as_bytes(value, "value"), if_versions.get(key))
        for key, value in changes.items()
    ]


class Agreed(Mapping[str, bytes]):
    """The read methods shared by `bruit.AgreedKeys` and `bruit.aio.AgreedKeys`."""

    def __init__(self, node: NodeBase, name: str, keys: _native.Agreed) -> None:
        self._node = node
        self._name = name
        self._native = keys

    def __reduce__(self) -> Any:
        raise TypeError(f"{type(self).__name__} cannot be copied or pickled: it is a handle to cluster state; use snapshot()")

    def __repr__(self) -> str:
        return f"<{type(self).__module__.replace('._agreement', '')}.{type(self).__name__} {self._name!r} of {self._node!r}>"

    @property
    def name(self) -> str:
        """The cluster-wide name of these keys."""
        return self._name

    def entry(self, key: Key) -> Optional[AgreedEntry]:
        """Return a key's value, version, writer and holders, or None if it has neither a value nor a holder."""
        raw = self._native.entry(as_bytes(key, "key"))
        return None if raw is None else made(raw)

    def __getitem__(self, key: Key) -> bytes:
        found = self.entry(key)
        if found is None or found.value is None:
            raise KeyError(key)
        return found.value

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self.snapshot())

    def snapshot(self, prefix: Key = "") -> dict[str, bytes]:
        """Return the keys that start with `prefix` and their values, in byte order of the keys."""
        entries = map(made, self._native.entries(as_bytes(prefix, "prefix")))
        return {entry.key: entry.value for entry in entries if entry.value is not None}

    def keys(self) -> KeysView[str]:
        """Return a snapshot of the keys."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[bytes]:
        """Return a snapshot of the values."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, bytes]:
        """Return a snapshot of the keys and values."""
        return self.snapshot().items()

    def watch(self, *, timeout: Optional[Duration] = None) -> AgreedWatch:
        """Watch all keys for changes.

            for change in keys.watch():
                print(change.key, change.value)        # None: deleted

        timeout: stop iterating after this long without a change. None waits forever.
        """
        return AgreedWatch(self._node, self._native, timeout)


class AgreedKeys(Agreed):
    """A small key-value store replicated by Raft consensus: ``keys = node.agreed("config").refresh()``.

        keys.put("limit", "100")
        entry = keys.entry("limit")
        keys.put("limit", "200", if_version=entry.version)      # ChangedError if another write came first

    Reads use the local replica, which starts empty at the first read and may lag. Call `refresh` first to see every write
    committed so far. A write takes one or two round trips. Keys and values have the same types as in a `Map`.

    The voters keep the values in memory only. Use agreed keys for configuration and decisions, and a `Map` for data.
    """

    def put(self, key: Key, value: Value, *, if_version: Optional[int] = None, timeout: Optional[Duration] = 10.0) -> int:
        """Write a value and return the key's new version.

        if_version: compare-and-swap: write only if the key still has this `AgreedEntry.version`. 0 requires that the key has
            neither a value nor a holder.
        timeout: None waits forever. 0 returns 0 without waiting. Unacknowledged writes can commit in any order.

        Nothing is written if the call raises:

        - `ChangedError`: the key has a different version.
        - `TooBigError`: the key exceeds 1 KiB, or the key and value together exceed 16 KiB.
        - `LimitError`: the voters' store is full.
        - `StateError`: the node is not running, or the `quorum` option names no voters.

        After `NoQuorumError` (too few voters answered in time) or `TimeoutError` (the voters are reachable but have not confirmed
        this write), the write may still commit. Pass `if_version` to make a retry safe.
        """
        return self.write({key: value}, if_versions={} if if_version is None else {key: if_version}, timeout=timeout)

    def delete(self, key: Key, *, if_version: Optional[int] = None, timeout: Optional[Duration] = 10.0) -> int:
        """Delete a key's value, if it has one. Arguments and errors are as for `put`."""
        return self.write({key: None}, if_versions={} if if_version is None else {key: if_version}, timeout=timeout)

    def write(
        self,
        changes: Mapping[Any, Optional[Value]],
        *,
        if_versions: Mapping[Any, int] = {},  # noqa: B006 - never mutated
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """Write several keys atomically and return the version of the last. A value of None deletes the key.

            keys.write({"from": "70", "to": "30"}, if_versions={"from": 7, "to": 9})

        The commit is all or nothing, but a read from a member's replica can observe part of it. Errors are as for `put`.
        """
        return self._native.write(native_writes(changes, if_versions), seconds(timeout, "timeout")).wait_result()

    def refresh(self: A, timeout: Optional[Duration] = 10.0) -> A:
        """Wait until the local replica has every write committed before this call, and return `self`.

        Raises `NoQuorumError` if too few voters answer in time, or `TimeoutError` if they answer but the replica has not caught
        up. The replica remains readable.
        """
        self._native.refresh(seconds(timeout, "timeout")).wait_result()
        return self

    def lock(self, key: Key, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0) -> Lock:
        """Return a lock on one key, like `Node.lock`.

        `AgreedEntry.holders` lists the holders. The lock does not prevent writes to the key's value.

        priority: the waiter with the highest priority gets the lock next. Ties go to the earliest.
        """
        return Lock(self._node, f"{self._name}/{key!r}", self._native, timeout, permits, as_bytes(key, "key"), priority)

    def election(self, key: Key, *, priority: int = 0, tags: Tags = (), may_lead: Optional[MayLead] = None) -> Election:
        """Return a leader election on one key, like `Node.election`."""
        name, bytes_ = f"{self._name}/{key!r}", as_bytes(key, "key")
        return Election(self._node, name, self._native, bytes_, priority=priority, tags=tags, may_lead=may_lead)


_claimants: dict[Claimant, None] = {}
"""Locks and elections with a claim. Keeps them and their nodes alive, because garbage collection must not release a claim."""

# Above this size, each new claim prunes the lost ones. A node has at most 1,024 live claims.
_PRUNE_AT = 4096


def forget_claimants(node: NodeBase) -> None:
    """Drop the claimants of a node that has stopped."""
    for claimant in list(_claimants):
        if claimant._node is node:
            _claimants.pop(claimant, None)


class Claimant:
    """The base class of locks and elections: manages a claim on one key."""

    def __init__(
        self, node: NodeBase, name: str, keys: _native.Agreed, key: bytes = ONLY, permits: int = 1, priority: int = 0
    ) -> None:
        if isinstance(priority, bool) or not isinstance(priority, int) or not 0 <= priority < 1 << 32:
            raise InvalidError(f"priority = {priority!r}: expected an integer from 0 to 2 ** 32 - 1")
        self._node = node
        self._name = name
        self._native = keys
        self._key = key
        self._permits = permits
        self._priority = priority
        self._claim: Optional[_native.Claim] = None
        self._lock = _threads.Lock()

    def __reduce__(self) -> Any:
        raise TypeError(f"a {type(self).__name__} cannot be copied or pickled: it belongs to one node")

    def __repr__(self) -> str:
        return f"<bruit.{type(self).__name__} {self._name!r} of {self._node!r}>"

    @property
    def name(self) -> str:
        """The cluster-wide name of this lock or election."""
        return self._name

    def _claimed(self, waits: bool = True) -> _native.Claim:
        """Submit a claim on the key, without waiting for the grant."""
        with self._lock:
            if self._claim is not None:
                raise self._in_use()
            return self._new_claim(waits)

    def _new_claim(self, waits: bool = True) -> _native.Claim:
        """Replace the claim, or raise and keep the old one. The caller holds `_lock`."""
        claim = self._claim = self._native.claim(self._key, self._permits, self._priority, waits)
        if len(_claimants) >= _PRUNE_AT:
            for claimant in [claimant for claimant in list(_claimants) if claimant._is_lost()]:
                _claimants.pop(claimant, None)
        _claimants[self] = None
        return claim

    def _is_lost(self) -> bool:
        claim = self._claim
        try:
            return claim is None or claim.check() == 0
        except BruitError as error:
            return not isinstance(error, BusyError)

    def _in_use(self) -> StateError:
        what = type(self).__name__.lower()
        return StateError(f"this {what} object is in use; make another one for each concurrent user with node.{what}(…)")

    def _give_back(self) -> None:
        """Release the claim, if there is one."""
        with self._lock:
            claim, self._claim = self._claim, None
            _claimants.pop(self, None)
        if claim is not None:
            # A forked child holds nothing to release.
            with contextlib.suppress(ForkedError):
                claim.release()

    def _current(self) -> _native.Claim:
        claim = self._claim
        if claim is None:
            raise StateError(f"{self._name!r} is not held by this object")
        return claim

    def check(self) -> int:
        """Return the fencing token, unless this node is known to have lost its claim. The check is local and cheap.

        The process can be paused at any moment, even right after this call. Pass the token to the resource you protect, and have
        that resource reject any token lower than one it has already seen.

        Raises:

        - `LostError`: the claim is lost, because the process was paused or cut off from the voters for longer than
          `quorum_lease`.
        - `BusyError`: the claim is not granted yet, or the voters have not confirmed a hand-over.
        - `StateError`: this object has no claim.
        """
        return self._current().check()


def lock_patience(timeout: Optional[Duration]) -> tuple[bool, Optional[float]]:
    """Return whether the claim queues behind other holders, and how many seconds the caller waits."""
    patience = seconds(timeout, "timeout")
    return (False, ASKING) if patience == 0 else (True, patience)


class LockBase(Claimant):
    """The base class of `bruit.Lock` and `bruit.aio.Lock`."""

    def __init__(
        self,
        node: NodeBase,
        name: str,
        keys: _native.Agreed,
        timeout: Optional[Duration],
        permits: int = 1,
        key: bytes = ONLY,
        priority: int = 0,
    ) -> None:
        seconds(timeout, "timeout")
        if isinstance(permits, bool) or not isinstance(permits, int) or not 0 < permits < 1 << 32:
            raise InvalidError(f"permits = {permits!r}: expected the number of concurrent holders, at least 1")
        super().__init__(node, name, keys, key, permits, priority)
        self._timeout = timeout
        self._fence = 0

    def _granted(self, fence: int) -> int:
        self._fence = fence
        return fence

    def _held_by_others(self, error: BusyError) -> TimeoutError:
        return TimeoutError(f"lock {self._name!r}: {error}; not acquired, because timeout=0 does not wait")

    @property
    def fence(self) -> int:
        """The fencing token of this grant. Every later grant of the lock has a higher token.

        Raises `StateError` if this object does not hold the lock.
        """
        self._current()
        if self._fence == 0:
            raise StateError(f"lock {self._name!r} has not been granted yet")
        return self._fence

    @property
    def is_held(self) -> bool:
        """True if this object holds the lock and the node is not known to have lost it."""
        try:
            return self.check() > 0
        except (BusyError, LostError, StateError):
            return False

    def release(self) -> None:
        """Release the lock without blocking.

        Raises `LostError` if the lock was already lost, in which case another member may have held it in the meantime. Raises
        `StateError` if this object does not hold the lock.
        """
        claim = self._current()
        try:
            claim.check()
        finally:
            self._fence = 0
            self._give_back()

    def _handed_over(self) -> None:
        self._fence = 0
        self._give_back()

    def _end(self, error: Optional[BaseException]) -> None:
        """Release at the end of a ``with`` block. An exception from the block takes precedence over `LostError`."""
        try:
            self.release()
        except (ForkedError, StateError):
            pass  # The block already released the lock, or this is a forked child, which holds nothing.
        except LostError:
            if error is None:
                raise


class Lock(LockBase):
    """A distributed lock with a lease and fencing tokens: ``node.lock("nightly", timeout=5)``.

        with node.lock("nightly", timeout=5) as lock:
            store.write(data, fence=lock.fence)

    Waiters of equal priority get the lock in arrival order. The lock is held until you call `release` or the node leaves or
    stops; garbage collection never releases it. If the holder is killed, the lock passes on immediately when a voter runs on the
    same machine, and otherwise after `quorum_lease`.

    A holder that is cut off from the voters loses the lock after one lease. `check` and the end of the ``with`` block then raise
    `LostError`. A paused holder may act before it notices, so only a resource that rejects stale fencing tokens is fully
    protected.

    A `Lock` object serves one holder at a time. Create a separate object for each thread.
    """

    def acquire(self, timeout: Optional[Duration] = None) -> int:
        """Block until the lock is granted, and return its fencing token (`fence`).

        Unlike `threading.Lock.acquire`, this raises an exception instead of returning without the lock.

        timeout: None waits forever, regardless of the timeout passed to `Node.lock`. 0 does not wait for other holders.

        A failed call leaves no new claim behind. It raises:

        - `TimeoutError`: others hold the lock.
        - `NoQuorumError`: too few voters are reachable.
        - `StateError`: the node is not running, the `quorum` option names no voters, or this object already holds the lock.
        """
        waits, patience = lock_patience(timeout)
        claim = self._claimed(waits)
        try:
            return self._granted(claim.wait(patience))
        except BusyError as error:
            self._give_back()
            raise self._held_by_others(error) from None
        except BaseException:
            self._give_back()
            raise

    def hand_over(self, to: str, timeout: Optional[Duration] = 10.0) -> None:
        """Transfer the lock to the waiting member `to`, ahead of all other waiters. This object then no longer holds it.

        Until the voters answer, the holder is unknown and `check` raises `BusyError`.

        Raises:

        - `NotFoundError`: `to` is not waiting for the lock. This object still holds it.
        - `LostError`: the lock was already lost.
        - `NoQuorumError`, `TimeoutError`: the voters did not answer in time. The transfer may still happen.
        """
        self._current().hand_over(to, seconds(timeout, "timeout")).wait_result()
        self._handed_over()

    def __enter__(self: L) -> L:
        self.acquire(self._timeout)
        return self

    def __exit__(
        self, kind: Optional[type[BaseException]], error: Optional[BaseException], trace: Optional[TracebackType]
    ) -> None:
        self._end(error)


def only_one(make: Callable[[], Lock], fn: Callable[Concatenate[int, _P], T]) -> Callable[_P, Optional[T]]:
    """Wrap `fn` so that each call runs under a new lock object."""

    @functools.wraps(fn)
    def call(*args: _P.args, **kwargs: _P.kwargs) -> Optional[T]:
        lock = make()
        try:
            fence = lock.acquire(lock._timeout)
        except TimeoutError:
            return None
        try:
            result = fn(fence, *args, **kwargs)
        except BaseException as error:
            lock._end(error)
            raise
        lock._end(None)
        return result

    return call


@dataclass(frozen=True)
class Leadership:
    """The state of an election, as this node knows it."""

    is_me: bool
    """True if this node is the leader."""
    leader: Optional[str]
    """The leader's name. None if there is no leader, or this node does not know of one."""
    fence: int
    """The fencing token if this node is the leader, otherwise 0. Every later leadership has a higher token."""


class Condition:
    """Decides from this member's metadata whether it is a candidate."""

    def __init__(self, tags: Tags, may_lead: Optional[MayLead]) -> None:
        if may_lead is not None and (not callable(may_lead) or inspect.iscoroutinefunction(may_lead)):
            raise TypeError(f"may_lead: expected a function that returns True or False, not {may_lead!r}")
        self._having_tags = _native.GroupChanges(_convert.tags(tags, "tags"), None)
        self._may_lead = may_lead
        self._holds = False

    def holds(self, members: Members) -> bool:
        """Return whether this member is eligible. Calls `may_lead` only if the member has changed."""
        for change, member in self._having_tags.update(members):
            if member.is_local:
                # If `may_lead` raises, the member is not a candidate.
                self._holds = False
                self._holds = change != "left" and self._asked(member)
        return self._holds

    def _asked(self, member: Member) -> bool:
        answer = True if self._may_lead is None else self._may_lead(member)
        if not isinstance(answer, bool):
            raise TypeError(f"may_lead returned {answer!r}: expected True or False; this member is not a candidate")
        return answer


class Following(Protocol):
    """A cancellable subscription to metadata changes."""

    def cancel(self) -> None: ...


class ElectionBase(Claimant):
    """The base class of `bruit.Election` and `bruit.aio.Election`."""

    def __init__(
        self,
        node: NodeBase,
        name: str,
        keys: _native.Agreed,
        key: bytes = ONLY,
        *,
        priority: int = 0,
        tags: Tags = (),
        may_lead: Optional[MayLead] = None,
    ) -> None:
        super().__init__(node, name, keys, key, priority=priority)
        # Validates the tags early.
        self._condition = Condition(tags, may_lead)
        self._when = (tags, may_lead) if tags or may_lead is not None else None
        self._following: Optional[Following] = None
        self._is_open = False
        self._reviewing = _threads.Lock()
        self._pid = os.getpid()

    def _begin(self) -> None:
        with self._lock:
            if self._is_open:
                raise self._in_use()
            self._is_open = True
        try:
            if self._when is None:
                self._claimed()
            else:
                self._condition = Condition(*self._when)
                changes = OwnMeta(self._node, "", None)
                # Skip the existing keys: only later changes trigger a review.
                while changes.next(0) is not None:
                    pass
                self._following = self._follow(changes)
                self._review()
        except BaseException:
            self.withdraw()
            raise

    def _follow(self, changes: OwnMeta) -> Following:
        """Call `_review` after each change."""
        raise NotImplementedError

    def _review(self, _: object = None) -> None:
        """Re-evaluate the condition, and become a candidate or step down accordingly."""
        with self._reviewing:
            stands = False
            try:
                stands = self._condition.holds(self._node.members())
            finally:
                if not stands:
                    self._give_back()
                with self._lock:
                    if stands and self._is_open and self._claim is None:
                        self._new_claim()

    def _current(self) -> _native.Claim:
        claim = self._claim
        if claim is None and self._is_open:
            raise LostError(f"election {self._name!r}: this member is not a candidate, because its metadata does not qualify")
        return super()._current()

    @property
    def state(self) -> Leadership:
        """The current `Leadership`. Raises `StateError` after the ``with`` block ends, or if the node is not running."""
        try:
            return Leadership(True, self._node.name, self.check())
        except BusyError:
            pass  # Still queued behind other candidates.
        except LostError:
            self._stand_again()
        entry = None if self._node.state in (NodeState.LEAVING, NodeState.LEFT) else self._native.entry(self._key)
        holders = [] if entry is None else [member for member, _ in entry[4] if member != self._node.name]
        return Leadership(False, holders[0] if holders else None, 0)

    def _stand_again(self) -> None:
        """Replace a lost claim, unless another thread already has."""
        with self._lock:
            lost = self._claim
            if lost is not None and self._is_lost():
                # A leaving node cannot be a candidate.
                with contextlib.suppress(StateError):
                    self._new_claim()
                    lost.release()

    @property
    def is_leader(self) -> bool:
        """True if this node is the leader. Raises `StateError` outside the election, or if the node is not running."""
        return self.state.is_me

    def withdraw(self) -> None:
        """Leave the election and end its watches. If this node is the leader, another candidate takes over immediately."""
        self._is_open = False
        following, self._following = self._following, None
        # A forked child has no subscription thread to cancel.
        if following is not None and self._pid == os.getpid():
            following.cancel()
        self._give_back()

    def _looked(self) -> Optional[Leadership]:
        """Return the state, or None if watches should end."""
        if not self._is_open:
            return None
        try:
            return self.state
        except (CanceledError, StateError):
            return None


class Election(ElectionBase):
    """A leader election: ``node.election("scheduler")``.

        with node.election("scheduler") as election:
            for state in election.watch():
                if state.is_me: run()
                else: pause()

    This node is a candidate inside the ``with`` block. As with a `Lock`, the first candidate leads until it withdraws, leaves or
    fails. A leader that is cut off from the voters loses its leadership after `quorum_lease`. It becomes a candidate again when
    you read `state` or `is_leader`, or iterate over `watch`; `check` alone keeps raising `LostError`.

    With `tags` or `may_lead`, the member is a candidate only while its metadata qualifies, and otherwise only observes the
    election. A leader that stops qualifying steps down immediately, and `check` raises `LostError`.

    As the leader, call `check` before each step and pass the fencing token to the resource you change.
    """

    def _follow(self, changes: OwnMeta) -> Following:
        return OwnThread(cast("Node", self._node)._callbacks_made(), self._review, changes, f"bruit-lead {self.name}")

    def __enter__(self: E) -> E:
        self._begin()
        return self

    def __exit__(self, *_: object) -> None:
        self.withdraw()

    def watch(self, *, timeout: Optional[Duration] = None) -> Iterator[Leadership]:
        """Yield the current `Leadership`, then each change.

        Iteration ends when the ``with`` block ends, the node stops, or `timeout` passes without a change.
        """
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
                news.next(min(left, LOOK))

    def hand_over(self, to: str, timeout: Optional[Duration] = 10.0) -> None:
        """Transfer leadership to the candidate `to`, ahead of all others, and withdraw from the election.

        Raises `NotFoundError` if `to` is not a candidate, or `LostError` if this node is not the leader; nothing changes in
        either case. After `NoQuorumError` or `TimeoutError`, the transfer may still happen.
        """
        self._current().hand_over(to, seconds(timeout, "timeout")).wait_result()
        self.withdraw()
