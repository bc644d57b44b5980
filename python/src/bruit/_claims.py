"""What locks and elections have in common: both claim an agreed key."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Optional, TypeVar, cast

from bruit import _native, _threads
from bruit._convert import Duration
from bruit._iterators import Stream
from bruit.errors import InvalidError, StateError

if TYPE_CHECKING:
    from bruit._node_base import NodeBase

T = TypeVar("T")

# A lock or an election is a claim on this key, within the agreed keys of the same name.
ONLY = b""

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
    """The base class of locks and elections."""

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

    def _pin(self) -> None:
        """Keep this object alive while it has a claim."""
        if len(_claimants) >= _PRUNE_AT:
            for claimant in [claimant for claimant in list(_claimants) if claimant._is_lost()]:
                claimant._unpin()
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

    def __init__(self, node: NodeBase, keys: _native.Agreed, timeout: Optional[Duration]) -> None:
        self._native = keys.watch()
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> Any:
        return self._native

    def _made(self, item: Any) -> T:
        return cast(T, item)
