"""Distributed locks. The base class holds the non-blocking methods, which `bruit.aio` shares.

The threads or tasks that share a lock object first queue for one of its `permits` slots, and only then claim the key. So any
number of them can wait without using up the node's claims, and a holder that has lost its lease still excludes the object's other
users until it releases.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import time
import weakref
from collections import OrderedDict
from collections.abc import Iterator
from types import TracebackType
from typing import TYPE_CHECKING, Callable, NamedTuple, Optional, TypeVar, Union

from bruit import _native, _threads
from bruit._claims import ONLY, Claimant
from bruit._convert import Duration, seconds
from bruit._states import NodeState
from bruit.errors import BruitError, BusyError, CanceledError, ForkedError, InvalidError, LostError, StateError, TimeoutError

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    from bruit._node_base import NodeBase

    _P = ParamSpec("_P")

T = TypeVar("T")
L = TypeVar("L", bound="Lock")

# Seconds that `only_one` waits for the voters, at least.
ASKING = 5.0

# Seconds between the attempts of `only_one` while the voters grant nothing. Not derived.
RETRY = 0.1

# Seconds after which a caller that waits for a slot notices the end of its node, or a fork. Not derived.
_NODE_CHECK = 1.0


class Default(enum.Enum):
    """Marks an omitted argument where None has a meaning of its own."""

    TIMEOUT = 0

    def __repr__(self) -> str:
        return "..."


class Refusal(NamedTuple):
    """Why a try-lock failed."""

    text: str
    is_premature: bool
    """The voters grant nothing yet, so the lock may well be free."""


class Deadline:
    def __init__(self, patience: Optional[float], now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._at = None if patience is None else now() + patience

    def left(self, at_least: float = 0.0) -> Optional[float]:
        """Return the remaining seconds, or None if there is no deadline."""
        return None if self._at is None else max(at_least, self._at - self._now())


class Acquisition:
    """One use of a lock object, from `acquire` to `release`."""

    def __init__(self, owner: object) -> None:
        # Weak, so that a task that is abandoned with its event loop is collected.
        self.owner = weakref.ref(owner)
        # Called once, on any thread, when a slot becomes available.
        self.wake: Callable[[], object] = lambda: None
        self.claim: Optional[_native.Claim] = None
        self.fence = 0

    def is_held(self) -> bool:
        claim = self.claim
        try:
            return claim is not None and claim.check() > 0
        except (BusyError, LostError, StateError):
            return False

    def is_lost(self) -> bool:
        claim = self.claim
        try:
            return claim is not None and claim.check() == 0
        except BruitError as error:
            return not isinstance(error, BusyError)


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
        super().__init__(node, name, keys, key, priority)
        self._permits = permits
        self._timeout = timeout
        # Oldest first. The tuples are replaced under the mutex and read without it.
        self._slots: tuple[Acquisition, ...] = ()
        self._queue: OrderedDict[Acquisition, None] = OrderedDict()
        # The acquisitions of the open ``with`` blocks, including those that were released early.
        self._blocks: tuple[Acquisition, ...] = ()
        # The fencing token of the last release, which the voters may not have committed yet.
        self._released = 0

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
        return self._claim_of(self._current()).check()

    @property
    def fence(self) -> int:
        """The fencing token of this grant. Every later grant of the lock has a higher token.

        For Lua or JSON, format it with `bruit.fence_text`. Raises `StateError` if this object does not hold the lock.
        """
        fence = self._current().fence
        if fence == 0:
            raise StateError(f"lock {self._name!r} has not been granted yet")
        return fence

    @property
    def is_held(self) -> bool:
        """True if this object holds the lock and the node is not known to have lost it. `locked` asks about all members."""
        own = self._own()
        return any(one.is_held() for one in self._slots) if own is None else own.is_held()

    def release(self) -> None:
        """Release the lock without blocking.

        Any thread or task may call it. If the object holds several permits, it releases the caller's, or else the oldest.

        Raises `LostError` if the lock was already lost, in which case another member may have held it in the meantime. Raises
        `StateError` if this object does not hold the lock.
        """
        self._node._check_fork()
        with self._mutex:
            if not self._slots:
                raise self._not_held()
            self._release(self._own() or self._candidates()[0])

    # Finding the acquisition that a call refers to.

    def _caller(self) -> object:
        return _threads.identity()

    def _own(self) -> Optional[Acquisition]:
        caller = self._caller()
        return next((one for one in (*self._slots, *self._blocks) if one.owner() is caller), None)

    def _candidates(self) -> list[Acquisition]:
        """Return what a caller without an acquisition can mean: the granted ones, or else the pending ones."""
        slots = self._slots
        return [one for one in slots if one.fence] or list(slots)

    def _current(self) -> Acquisition:
        own = self._own()
        found = self._candidates() if own is None else [own]
        if len(found) > 1:
            raise StateError(f"lock {self._name!r}: this object has several permits; call it in the thread or task that has one")
        if not found or found[0] not in self._slots:
            raise self._not_held()
        return found[0]

    def _claim_of(self, acquisition: Acquisition) -> _native.Claim:
        claim = acquisition.claim
        if claim is None:
            raise self._not_held()
        return claim

    # Acquiring.

    def _patience(self, timeout: Union[Duration, Default, None] = Default.TIMEOUT) -> tuple[bool, Optional[float]]:
        """Return whether the claim queues behind other holders, and how many seconds the caller waits."""
        patience = seconds(self._timeout if isinstance(timeout, Default) else timeout, "timeout")
        return (False, self._native.try_lock_timeout()) if patience == 0 else (True, patience)

    @contextlib.contextmanager
    def _acquiring(self) -> Iterator[Acquisition]:
        """Queue the caller for a slot. Withdraws it again unless the block ends with a grant."""
        self._node._check_fork()
        acquisition = Acquisition(self._caller())
        if self._own() in self._slots:
            raise StateError(
                f"lock {self._name!r} is not reentrant, and this thread or task has the object in use; "
                "make another one for a further claim with node.lock(…)"
            )
        try:
            with self._mutex:
                self._queue[acquisition] = None
                self._fill_slots()
            yield acquisition
        except BaseException:
            self._withdraw(acquisition)
            raise
        if acquisition.fence == 0:
            self._withdraw(acquisition)

    def _fill_slots(self) -> None:
        while self._queue and len(self._slots) < self._permits:
            acquisition, _ = self._queue.popitem(last=False)
            self._slots += (acquisition,)
            acquisition.wake()

    def _slot_wait(self, acquisition: Acquisition, waits: bool, deadline: Deadline) -> Optional[float]:
        """Return how many seconds to wait for `wake` before calling again, or None if the acquisition has left the queue."""
        if acquisition not in self._queue:
            return None
        if (state := self._node.state) not in (NodeState.RUNNING, NodeState.LEAVING):
            raise CanceledError(f"lock {self._name!r} was not acquired, because the node's state is {state.value!r}")
        left = deadline.left()
        if not waits or left == 0:
            raise TimeoutError(f"lock {self._name!r} is held or awaited by another thread or task that shares this object")
        return _NODE_CHECK if left is None else min(left, _NODE_CHECK)

    def _submit(self, acquisition: Acquisition, waits: bool) -> _native.Claim:
        with self._mutex:
            if acquisition not in self._slots:
                raise self._not_held()
            claim = acquisition.claim = self._native.claim(self._key, self._permits, self._priority, waits)
            self._pin()
            return claim

    def _granted(self, acquisition: Acquisition, fence: int) -> Acquisition:
        with self._mutex:
            # Raises if another thread has released the pending claim.
            self._claim_of(acquisition)
            acquisition.fence = fence
            return acquisition

    def _unless_refused(self, outcome: Union[Acquisition, Refusal]) -> Acquisition:
        if isinstance(outcome, Refusal):
            raise TimeoutError(f"lock {self._name!r}: {outcome.text}; not acquired, because timeout=0 does not wait")
        return outcome

    # Releasing.

    def _release(self, acquisition: Acquisition) -> None:
        claim = self._claim_of(acquisition)
        try:
            claim.check()
        finally:
            self._withdraw(acquisition)

    def _withdraw(self, acquisition: Acquisition) -> None:
        """End an acquisition at any stage, and pass its slot on. Idempotent."""
        # A forked child holds nothing to release, and may have inherited a locked mutex.
        with contextlib.suppress(ForkedError):
            self._node._check_fork()
            with self._mutex:
                claim, acquisition.claim = acquisition.claim, None
                try:
                    if claim is not None:
                        self._released = acquisition.fence or self._released
                        claim.release()
                finally:
                    self._queue.pop(acquisition, None)
                    self._slots = tuple(one for one in self._slots if one is not acquisition)
                    self._fill_slots()
                    if not self._slots:
                        self._unpin()

    def _is_lost(self) -> bool:
        return all(one.is_lost() for one in self._slots)

    # ``with`` blocks.

    def _begin(self, acquisition: Acquisition) -> None:
        with self._mutex:
            self._blocks += (acquisition,)

    def _end(self, error: Optional[BaseException]) -> None:
        """Release at the end of a ``with`` block. An exception from the block takes precedence over `LostError`."""
        try:
            self._node._check_fork()
            with self._mutex:
                if not self._blocks:
                    return self.release()
                # Frameworks can end a block in another thread or task than the one that began it.
                caller, own = self._caller(), self._own()
                block = next((one for one in reversed(self._blocks) if one.owner() is caller), self._blocks[0])
                self._blocks = tuple(one for one in self._blocks if one is not block)
                # The block may have released the lock and acquired it again.
                self._release(block if block in self._slots else own or block)
        except (ForkedError, StateError):
            pass  # The block already released the lock, or this is a forked child, which holds nothing.
        except LostError:
            if error is None:
                raise

    # Asking for the holders.

    def _holders_in(self, entry: Optional[_native._RawAgreed]) -> list[str]:
        grants = [] if entry is None else sorted((fence, member) for member, fence in entry[4])
        return [member for fence, member in grants if fence != self._released]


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

    Threads can share one object like a `threading.Lock`, or like a semaphore if it has several permits. It is not reentrant.
    `fence`, `check` and `hand_over` refer to the calling thread's grant, or else to the object's only one. Release even a lost
    lock, because the object's other threads wait for that.
    """

    def acquire(self, timeout: Union[Duration, Default, None] = Default.TIMEOUT) -> int:
        """Block until the lock is granted, and return its fencing token (`fence`).

        Unlike `threading.Lock.acquire`, this raises an exception instead of returning without the lock.

        timeout: by default the one passed to `Node.lock`. None waits forever. 0 does not wait for other holders.

        A failed call leaves no new claim behind. It raises:

        - `TimeoutError`: others hold the lock.
        - `NoQuorumError`: too few voters are reachable.
        - `StateError`: the node is not running, the `quorum` option names no voters, or this thread already holds this object.
        """
        return self._unless_refused(self._attempt(*self._patience(timeout))).fence

    def locked(self, timeout: Optional[Duration] = 10.0) -> bool:
        """Return whether any member holds the lock or, if it has several permits, whether all are taken. See `holder`."""
        return len(self._holders(timeout)) >= self._permits

    def holder(self, timeout: Optional[Duration] = 10.0) -> Optional[str]:
        """Return the name of the member that holds the lock, or None. Of several holders, it returns the earliest.

        The call asks the voters, so the answer is current, but can change at any time. Errors are as for `AgreedKeys.entry`.
        """
        return next(iter(self._holders(timeout)), None)

    def hand_over(self, to: str, timeout: Optional[Duration] = 10.0) -> None:
        """Transfer the lock to the waiting member `to`, ahead of all other waiters. This object then no longer holds it.

        Until the voters answer, the holder is unknown and `check` raises `BusyError`.

        Raises:

        - `NotFoundError`: `to` is not waiting for the lock. This object still holds it.
        - `LostError`: the lock was already lost.
        - `NoQuorumError`, `TimeoutError`: the voters did not answer in time. The transfer may still happen.
        """
        acquisition = self._current()
        self._claim_of(acquisition).hand_over(to, seconds(timeout, "timeout")).wait_result()
        self._withdraw(acquisition)

    def __enter__(self: L) -> L:
        self._begin(self._unless_refused(self._attempt(*self._patience())))
        return self

    def __exit__(
        self, kind: Optional[type[BaseException]], error: Optional[BaseException], trace: Optional[TracebackType]
    ) -> None:
        self._end(error)

    def _attempt(self, waits: bool, patience: Optional[float]) -> Union[Acquisition, Refusal]:
        deadline, woken = Deadline(patience), _native.Notifier()
        with self._acquiring() as acquisition:
            acquisition.wake = woken.notify
            while (pause := self._slot_wait(acquisition, waits, deadline)) is not None:
                woken.wait(pause)
            claim = self._submit(acquisition, waits)
            try:
                return self._granted(acquisition, claim.wait(deadline.left()))
            except BusyError as error:
                return Refusal(str(error), claim.is_premature())

    def _acquire_unless_taken(self) -> Optional[int]:
        """Return the fencing token, or None if another holder has the lock and keeps it beyond the timeout.

        It begins with a try-lock, because a queued claim does not learn why it waits.
        """
        deadline = Deadline(seconds(self._timeout, "timeout"))
        while isinstance(outcome := self._attempt(False, deadline.left(ASKING)), Refusal) and outcome.is_premature:
            _threads.sleep(RETRY)
        if isinstance(outcome, Refusal) and deadline.left() != 0:
            with contextlib.suppress(TimeoutError):
                outcome = self._attempt(True, deadline.left())
        return None if isinstance(outcome, Refusal) else outcome.fence

    def _holders(self, timeout: Optional[Duration]) -> list[str]:
        return self._holders_in(self._native.consistent_entry(self._key, seconds(timeout, "timeout")).wait_result())


def only_one(make: Callable[[], Lock], fn: Callable[Concatenate[int, _P], T]) -> Callable[_P, Optional[T]]:
    """Wrap `fn` so that each call runs under a new lock object."""

    @functools.wraps(fn)
    def call(*args: _P.args, **kwargs: _P.kwargs) -> Optional[T]:
        lock = make()
        fence = lock._acquire_unless_taken()
        if fence is None:
            return None
        try:
            result = fn(fence, *args, **kwargs)
        except BaseException as error:
            lock._end(error)
            raise
        lock._end(None)
        return result

    return call
