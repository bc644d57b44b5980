"""Locks, elections and agreed keys: what a majority of voters decides.

Collections accept a write at every member, also while members cannot reach each other. Here nothing changes without a majority of
the voters, which are the members that the option `quorum` names. So two members never hold one lock, and only one of two writes
succeeds if they expect the same version.

`bruit.aio` has the same classes. They differ only in what waits, so the common parts are here in classes of their own.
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

    from bruit._node import Node, NodeBase

    _P = ParamSpec("_P")

T = TypeVar("T")
A = TypeVar("A", bound="Agreed")
L = TypeVar("L", bound="Lock")
E = TypeVar("E", bound="Election")
MayLead = Callable[[Member], bool]

# A lock and an election are claims of this key, among the agreed keys of their name.
ONLY = b""

# A lock that does not wait for its holder still has to ask the voters. This is how long they may take.
ASKING = 5.0

# How often an election looks whether this node still leads. Nobody can tell a node that it was cut off.
LOOK = 0.1


def as_bytes(given: Value, what: str) -> bytes:
    if isinstance(given, str):
        return given.encode("utf-8", "surrogateescape")
    if isinstance(given, (bytes, bytearray, memoryview)):
        return bytes(given)
    raise TypeError(f"{what}: expected str or bytes, not {type(given).__name__}; nothing changed")


@dataclass(frozen=True)
class AgreedEntry:
    """One agreed key, as this node's copy has it or as a change left it."""

    key: str
    value: Optional[bytes]
    """None: the key was deleted, or members hold it and nobody has written it."""
    version: int
    """Grows with each change of the key. 0 if the key is gone."""
    member: Optional[str]
    """The member that wrote the value."""
    holders: Mapping[str, int] = field(default_factory=dict)
    """The members that hold the key as a lock, and their fences."""
    is_old: bool = False
    """True if the voters have lost their majority since. Writes that came after this one may have been lost with it."""


def made(raw: tuple[Any, ...]) -> AgreedEntry:
    key, value, version, member, holders, is_old = raw
    return AgreedEntry(key.decode("utf-8", "surrogateescape"), value, version, member, dict(holders), is_old)


class AgreedWatch(Stream[AgreedEntry]):
    """The changes of agreed keys, for ``for`` and ``async for``: an `AgreedEntry` for each key that has changed.

    The keys that are there come first, then all changes. A slow reader gets the newest state of each key, and misses no key. The
    iteration ends when the watch is closed, when the node has stopped, or after `timeout` without a change.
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
    """The writes as the native module takes them."""
    unknown = [key for key in if_versions if key not in changes]
    if unknown:
        raise InvalidError(f"if_versions: {unknown[0]!r} is not among the keys to write; nothing was written")
    return [
        (as_bytes(key, "key"), None if value is None else as_bytes(value, "value"), if_versions.get(key))
        for key, value in changes.items()
    ]


class Agreed(Mapping[str, bytes]):
    """The common part of `bruit.AgreedKeys` and `bruit.aio.AgreedKeys`: reading."""

    def __init__(self, node: NodeBase, name: str, keys: _native.Agreed) -> None:
        self._node = node
        self._name = name
        self._native = keys

    def __reduce__(self) -> Any:
        raise TypeError(f"{type(self).__name__} cannot be copied or pickled: they are shared by the members of a cluster")

    def __repr__(self) -> str:
        return f"<{type(self).__module__.replace('._agreement', '')}.{type(self).__name__} {self._name!r} of {self._node!r}>"

    @property
    def name(self) -> str:
        """The name under which the members share the keys."""
        return self._name

    def entry(self, key: Key) -> Optional[AgreedEntry]:
        """A key with its version, its writer and its holders. None: nobody has written or holds it."""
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
        """All keys that begin with a prefix, and their values, in the order of the keys' bytes."""
        entries = map(made, self._native.entries(as_bytes(prefix, "prefix")))
        return {entry.key: entry.value for entry in entries if entry.value is not None}

    def keys(self) -> KeysView[str]:
        """The keys, as a snapshot."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[bytes]:
        """The values, as a snapshot."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, bytes]:
        """The keys and values, as a snapshot."""
        return self.snapshot().items()

    def watch(self, *, timeout: Optional[Duration] = None) -> AgreedWatch:
        """Watch all keys.

            for change in keys.watch():
                print(change.key, change.value)        # None: deleted

        timeout: the iteration ends after this time without a change. None: never.
        """
        return AgreedWatch(self._node, self._native, timeout)


class AgreedKeys(Agreed):
    """Small values that a majority of voters decides about: ``keys = node.agreed("config").refresh()``.

        keys.put("limit", "100")
        entry = keys.entry("limit")
        keys.put("limit", "200", if_version=entry.version)      # ChangedError: another member was faster

    Reading needs no network: it reads this node's copy, which begins with the first read, is empty then, and may be a little old.
    After `refresh` it has everything that was agreed on before. Writing takes a round trip or two. Keys and values are written
    and read as those of a `Map`.

    The values are in the memory of the voters, for configuration and decisions. Use a `Map` for data.
    """

    def put(self, key: Key, value: Value, *, if_version: Optional[int] = None, timeout: Optional[Duration] = 10.0) -> int:
        """Write a value. Returns the new version of the key.

        if_version: write only if the key still has this `AgreedEntry.version`, or 0: if nobody has written or holds it.
        timeout: None: wait for ever. 0: do not wait, and return 0. Unacknowledged writes can commit in any order.

        `ChangedError`: the key has another version. `TooBigError`: the key has more than 1 KiB, or both have more than 16 KiB.
        `LimitError`: the voters keep no more. `StateError`: the node does not run, or the option `quorum` names no voters. After
        these errors nothing was written.

        `NoQuorumError`: too few voters have answered in time. `TimeoutError`: they have, but not about this. The value may still
        be written later. Pass `if_version` to repeat the call safely.
        """
        return self.write({key: value}, if_versions={} if if_version is None else {key: if_version}, timeout=timeout)

    def delete(self, key: Key, *, if_version: Optional[int] = None, timeout: Optional[Duration] = 10.0) -> int:
        """Delete a value, if there is one. The arguments and errors are those of `put`."""
        return self.write({key: None}, if_versions={} if if_version is None else {key: if_version}, timeout=timeout)

    def write(
        self,
        changes: Mapping[Any, Optional[Value]],
        *,
        if_versions: Mapping[Any, int] = {},  # noqa: B006 - nobody changes it
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """Write several keys: all of them, or none. None deletes a key. Returns the version of the last one.

            keys.write({"from": "70", "to": "30"}, if_versions={"from": 7, "to": 9})

        The commit is atomic, but a read of a member's copy can see part of it. The errors are those of `put`.
        """
        return self._native.write(native_writes(changes, if_versions), seconds(timeout, "timeout")).wait_result()

    def refresh(self: A, timeout: Optional[Duration] = 10.0) -> A:
        """Wait until this node's copy has everything that was agreed on before this call, and return this object.

        `NoQuorumError`: too few voters have answered in time. `TimeoutError`: they have, but the copy is not complete. It can be
        read all the same.
        """
        self._native.refresh(seconds(timeout, "timeout")).wait_result()
        return self

    def lock(self, key: Key, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0) -> Lock:
        """A lock of one key, as `Node.lock`. `AgreedEntry.holders` shows who holds it. Its value can be written all the same.

        priority: of those that wait, the highest gets the lock next, and among equals the one that came first.
        """
        return Lock(self._node, f"{self._name}/{key!r}", self._native, timeout, permits, as_bytes(key, "key"), priority)

    def election(self, key: Key, *, priority: int = 0, tags: Tags = (), may_lead: Optional[MayLead] = None) -> Election:
        """An election under one key, as `Node.election`."""
        name, bytes_ = f"{self._name}/{key!r}", as_bytes(key, "key")
        return Election(self._node, name, self._native, bytes_, priority=priority, tags=tags, may_lead=may_lead)


_claimants: dict[Claimant, None] = {}
"""The locks and elections that have a claim. They and their nodes stay alive, because garbage collection must not release it."""

# From this size on, each new claim removes the lost ones. A node has at most 1,024 claims that are not lost.
_PRUNE_AT = 4096


def forget_claimants(node: NodeBase) -> None:
    """The node has stopped, so its claims are over."""
    for claimant in list(_claimants):
        if claimant._node is node:
            _claimants.pop(claimant, None)


class Claimant:
    """What locks and elections have in common: a claim of one key."""

    def __init__(
        self, node: NodeBase, name: str, keys: _native.Agreed, key: bytes = ONLY, permits: int = 1, priority: int = 0
    ) -> None:
        if isinstance(priority, bool) or not isinstance(priority, int) or not 0 <= priority < 1 << 32:
            raise InvalidError(f"priority = {priority!r}: expected a number from 0 to 2 ** 32 - 1")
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
        """The name under which the members share it."""
        return self._name

    def _claimed(self, waits: bool = True) -> _native.Claim:
        """Claim the key. The claim is not granted yet."""
        with self._lock:
            if self._claim is not None:
                raise self._in_use()
            return self._new_claim(waits)

    def _new_claim(self, waits: bool = True) -> _native.Claim:
        """Called under the lock. Replaces the claim, unless it raises."""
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
        return StateError(f"this {what} object is in use; make another one, also for another thread: node.{what}(…)")

    def _give_back(self) -> None:
        """End the claim, if there is one."""
        with self._lock:
            claim, self._claim = self._claim, None
            _claimants.pop(self, None)
        if claim is not None:
            # A forked child has nothing to give back.
            with contextlib.suppress(ForkedError):
                claim.release()

    def _current(self) -> _native.Claim:
        claim = self._claim
        if claim is None:
            raise StateError(f"{self._name!r} is not held by this object")
        return claim

    def check(self) -> int:
        """The fence, as long as this node is not known to have lost its claim. This takes less than a microsecond.

        `LostError`: it is lost. The process was stopped, or cut off from the voters, for longer than the option `quorum_lease`.
        `BusyError`: it is not granted yet, or it is being handed over, and the voters have not answered.
        `StateError`: there is no claim.

        The process can be stopped at any moment, also right after this call. So pass the fence on to what you protect, and let
        that refuse a fence that is lower than one it has seen.
        """
        return self._current().check()


def lock_patience(timeout: Optional[Duration]) -> tuple[bool, Optional[float]]:
    """Does the claim wait for other holders, and for how many seconds does the caller?"""
    patience = seconds(timeout, "timeout")
    return (False, ASKING) if patience == 0 else (True, patience)


class LockBase(Claimant):
    """The common part of `bruit.Lock` and `bruit.aio.Lock`."""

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
            raise InvalidError(f"permits = {permits!r}: expected how many may hold the lock at a time, at least 1")
        super().__init__(node, name, keys, key, permits, priority)
        self._timeout = timeout
        self._fence = 0

    def _granted(self, fence: int) -> int:
        self._fence = fence
        return fence

    def _held_by_others(self, error: BusyError) -> TimeoutError:
        return TimeoutError(f"lock {self._name!r}: {error}; it is not held, and was not waited for")

    @property
    def fence(self) -> int:
        """The number of this grant. Each later grant of the lock has a higher one. `StateError`: this object does not hold it."""
        self._current()
        if self._fence == 0:
            raise StateError(f"the lock {self._name!r} is not granted yet")
        return self._fence

    @property
    def is_held(self) -> bool:
        """True if this object holds the lock, and the node is not known to have lost it."""
        try:
            return self.check() > 0
        except (BusyError, LostError, StateError):
            return False

    def release(self) -> None:
        """Give the lock back. This does not wait.

        `LostError`: this node had lost the lock before, so another member may have held it meanwhile. `StateError`: this object
        does not hold it.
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
        """The end of a ``with`` block. An error of the block says more than a lost lock."""
        try:
            self.release()
        except (ForkedError, StateError):
            pass  # The block has given it back itself, or this is a forked child, which holds nothing.
        except LostError:
            if error is None:
                raise


class Lock(LockBase):
    """A lock that one member of all holds at a time: ``node.lock("nightly", timeout=5)``.

        with node.lock("nightly", timeout=5) as lock:
            store.write(data, fence=lock.fence)

    Those that wait get the lock in the order in which they came. It is held until `release`, or until the node leaves or stops,
    even if nothing refers to this object. If the holder is killed, others get the lock at once if a voter runs on the same
    machine, and otherwise after the option `quorum_lease`.

    A holder that is cut off from the voters loses the lock after one lease. `check` raises `LostError` then, and so does the end
    of the ``with`` block. Only a store that refuses lower fences is safe from a holder that was stopped and does not know it yet.

    One object is for one holder at a time. Make another one for another thread.
    """

    def acquire(self, timeout: Optional[Duration] = None) -> int:
        """Wait for the lock, and return its `fence`. Unlike that of a `threading.Lock`, this never returns without the lock.

        timeout: None: wait for ever, whatever timeout the lock was created with. 0: do not wait for other holders.

        `TimeoutError`: others hold it. `NoQuorumError`: too few voters can be reached. `StateError`: the node does not run, the
        option `quorum` names no voters, or this object holds the lock already. This node claims nothing then.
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
        """Give the lock to a member that waits for it, before all others that wait. This object does not hold it then.

        From the call on `check` raises `BusyError`, because nobody knows who holds the lock until the voters have answered.

        `NotFoundError`: that member does not wait for the lock, and this object still holds it. `LostError`: it had lost the lock
        before. `NoQuorumError`, `TimeoutError`: the voters have not answered in time, and may do it later.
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
    """`fn` under a lock of its own for each call."""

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
    """Who leads, as far as this node knows."""

    is_me: bool
    """True if this node leads."""
    leader: Optional[str]
    """The member that leads. None: nobody, or this node does not know."""
    fence: int
    """If this node leads: the number of its leadership. Each later one has a higher number. Otherwise 0."""


class Condition:
    """Decides whether this member stands for election, by its metadata."""

    def __init__(self, tags: Tags, may_lead: Optional[MayLead]) -> None:
        if may_lead is not None and (not callable(may_lead) or inspect.iscoroutinefunction(may_lead)):
            raise TypeError(f"may_lead: expected a function that returns True or False, not {may_lead!r}")
        self._having_tags = _native.GroupChanges(_convert.tags(tags, "tags"), None)
        self._may_lead = may_lead
        self._holds = False

    def holds(self, members: Members) -> bool:
        """Ask the program only if this member has changed."""
        for change, member in self._having_tags.update(members):
            if member.is_local:
                # If the program's function fails, the member does not stand.
                self._holds = False
                self._holds = change != "left" and self._asked(member)
        return self._holds

    def _asked(self, member: Member) -> bool:
        answer = True if self._may_lead is None else self._may_lead(member)
        if not isinstance(answer, bool):
            raise TypeError(f"may_lead returned {answer!r}: expected True or False; this member does not stand")
        return answer


class Following(Protocol):
    """The calls of a function for each change."""

    def cancel(self) -> None: ...


class ElectionBase(Claimant):
    """The common part of `bruit.Election` and `bruit.aio.Election`."""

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
        # Wrong tags raise here.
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
                # From what is there now, a change counts.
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
        """Stand, or give the lead back, as the condition says now."""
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
            raise LostError(f"{self._name!r}: this member is no candidate, because of its metadata")
        return super()._current()

    @property
    def state(self) -> Leadership:
        """Who leads now. `StateError`: the ``with`` block has ended, or the node does not run."""
        try:
            return Leadership(True, self._node.name, self.check())
        except BusyError:
            pass  # It waits until the others are gone.
        except LostError:
            self._stand_again()
        entry = None if self._node.state in (NodeState.LEAVING, NodeState.LEFT) else self._native.entry(self._key)
        holders = [] if entry is None else [member for member, _ in entry[4] if member != self._node.name]
        return Leadership(False, holders[0] if holders else None, 0)

    def _stand_again(self) -> None:
        """Replace a claim that is lost. Another thread may have seen it, too."""
        with self._lock:
            lost = self._claim
            if lost is not None and self._is_lost():
                # A node that leaves is no candidate any more.
                with contextlib.suppress(StateError):
                    self._new_claim()
                    lost.release()

    @property
    def is_leader(self) -> bool:
        """True if this node leads now. `StateError`: this node is no candidate, or does not run."""
        return self.state.is_me

    def withdraw(self) -> None:
        """Be no candidate any more. If this node leads, another one does so at once. Watches end."""
        self._is_open = False
        following, self._following = self._following, None
        # In a forked child nothing runs that could be ended.
        if following is not None and self._pid == os.getpid():
            following.cancel()
        self._give_back()

    def _looked(self) -> Optional[Leadership]:
        """The state, or None if the watches have to end."""
        if not self._is_open:
            return None
        try:
            return self.state
        except (CanceledError, StateError):
            return None


class Election(ElectionBase):
    """One member of those that take part leads: ``node.election("scheduler")``.

        with node.election("scheduler") as election:
            for state in election.watch():
                if state.is_me: run()
                else: pause()

    In the ``with`` block this node is a candidate. The one that came first leads until it withdraws, leaves or is gone, as with a
    `Lock`. A leader that was cut off from the voters stops leading after the option `quorum_lease`. It becomes a candidate again
    when you read `state` or `is_leader`, or iterate over `watch`; `check` alone keeps raising `LostError`.

    With `tags` or `may_lead` the member is a candidate only while its metadata allows it. Otherwise it still learns who leads. A
    leader that may not lead any more gives the lead back at once, and `check` raises `LostError`.

    While you work as the leader, ask `check` before each step, and pass its fence on to what you change.
    """

    def _follow(self, changes: OwnMeta) -> Following:
        return OwnThread(cast("Node", self._node)._callbacks_made(), self._review, changes, f"bruit-lead {self.name}")

    def __enter__(self: E) -> E:
        self._begin()
        return self

    def __exit__(self, *_: object) -> None:
        self.withdraw()

    def watch(self, *, timeout: Optional[Duration] = None) -> Iterator[Leadership]:
        """The state now, and then each time that it has changed.

        The iteration ends when the ``with`` block or the node has ended, or after `timeout` without a change.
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
        """Let another candidate lead, before all others that wait. This node is no candidate then.

        `NotFoundError`: that member is no candidate. `LostError`: this node does not lead. Nothing has changed then.
        `NoQuorumError`, `TimeoutError`: the voters have not answered in time, and may do it later.
        """
        self._current().hand_over(to, seconds(timeout, "timeout")).wait_result()
        self.withdraw()
