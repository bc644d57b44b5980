"""What locks and elections have in common: both claim an agreed key."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Optional, TypeVar, cast

from bruit import _native, _threads
from bruit._convert import Duration, seconds
from bruit._iterators import Stream
from bruit.errors import BusyError, InvalidError, LostError, StateError

if TYPE_CHECKING:
    from bruit._node_base import NodeBase

T = TypeVar("T")

# A lock or an election is a claim on this key, within the agreed keys of the same name.
ONLY = b""

_claimants: dict[Claimant, None] = {}
"""Locks and elections with a claim. Keeps them and their nodes alive, because garbage collection must not release a claim."""

# Lost claimants are pruned whenever the table has doubled, but not below this size. Not derived.
_PRUNE_MIN = 4096


def fence_text(fence: int) -> str:
    """Return a fencing token as 20 decimal digits with leading zeros. These strings sort like the tokens, and `int` parses them.

    Tokens exceed 2**53, so Lua, JavaScript and many JSON parsers round neighbours to the same number. Give those the text.
    """
    return f"{_token(fence):020}"


def _token(fence: object) -> int:
    if isinstance(fence, bool) or not isinstance(fence, int):
        raise TypeError(f"fence: expected a fencing token, not {fence!r}")
    if not 0 <= fence < 1 << 64:
        raise InvalidError(f"fence = {fence}: expected a fencing token")
    return fence


def delayed(keys: _native.Agreed, delay: Duration) -> _native.Agreed:
    """Return a handle whose claims have this lock delay."""
    time = seconds(delay, "delay")
    if time is None:
        raise InvalidError(f"delay = {delay!r}: expected a finite duration, or 0 for no lock delay")
    return keys.with_lock_delay(time) if time else keys


def forget_claimants(node: NodeBase) -> None:
    """Drop the claimants of a node that has stopped."""
    for claimant in list(_claimants):
        if claimant._node is node:
            _claimants.pop(claimant, None)


class Grant:
    """One grant of a lock, or one term of a leader: ``election.grant(state.fence)``.

    Once it has ended, every write that it guards raises `LostError`, even if the same member holds the lock again.
    """

    def __init__(self, claimant: Claimant, fence: int) -> None:
        self._claimant = claimant
        self._fence = fence

    def __repr__(self) -> str:
        return f"<bruit.Grant {self._fence} of {self._claimant._name!r}>"

    def _guard(self, transaction: _native.Transaction) -> None:
        transaction.while_granted(self._claimant._native, self._claimant._key, self._fence)


class Claimant:
    """The base class of locks and elections."""

    _prune_at = _PRUNE_MIN

    def __init__(self, node: NodeBase, name: str, keys: _native.Agreed, key: bytes, priority: int) -> None:
        if isinstance(priority, bool) or not isinstance(priority, int) or not 0 <= priority < 1 << 32:
            raise InvalidError(f"priority = {priority!r}: expected an integer from 0 to 2 ** 32 - 1")
        self._node = node
        self._name = name
        self._native = keys
        self._key = key
        self._priority = priority
        # Reentrant, because the garbage collector can finalize an abandoned `acquire` while this thread holds the mutex.
        self._mutex = _threads.RLock()

    def __reduce__(self) -> Any:
        raise TypeError(f"a {type(self).__name__} cannot be copied or pickled: it belongs to one node")

    def __repr__(self) -> str:
        return f"<bruit.{type(self).__name__} {self._name!r} of {self._node!r}>"

    @property
    def name(self) -> str:
        """The cluster-wide name of this lock or election."""
        return self._name

    def check(self) -> int:
        """Return the fencing token of the current grant."""
        raise NotImplementedError

    def grant(self, fence: int) -> Grant:
        """Refer to the grant with this fencing token, for `while_holding`. It can be another member's."""
        return Grant(self, _token(fence))

    def _guard(self, transaction: _native.Transaction) -> None:
        """Make `transaction` depend on the current grant."""
        try:
            transaction.while_granted(self._native, self._key, self.check())
        except (BusyError, LostError) as error:
            # From a write, `BusyError` would mean backpressure.
            raise LostError(f"while_holding: {self._name!r} is not held: {error}; nothing was written") from None

    def _pin(self) -> None:
        """Keep this object alive while it has a claim."""
        if len(_claimants) >= Claimant._prune_at:
            for claimant in [claimant for claimant in list(_claimants) if claimant._is_lost()]:
                claimant._unpin()
            Claimant._prune_at = max(_PRUNE_MIN, 2 * len(_claimants))
        _claimants[self] = None

    def _unpin(self) -> None:
        _claimants.pop(self, None)

    def _is_lost(self) -> bool:
        """Return whether all claims of this object have ended for good."""
        return False

    def _not_held(self) -> StateError:
        return StateError(f"{self._name!r} is not held by this object")


class KeyChanges(Stream[T]):
    """The changes of agreed keys, in the native module's format."""

    def __init__(self, node: NodeBase, native: _native.Subscription, timeout: Optional[Duration]) -> None:
        self._native = native
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> Any:
        return self._native

    def _made(self, item: Any) -> T:
        return cast(T, item)
