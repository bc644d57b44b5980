"""`bruit.Group`: a live mapping from matching members to application objects."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar, Union

from bruit import _convert, _logging, _native, _threads
from bruit._convert import Tags
from bruit._iterators import KIND_BITS
from bruit._message import check_handler
from bruit._native import Member
from bruit._states import MemberState
from bruit.errors import InvalidError
from bruit.events import EventsLost, MemberEvent, mask

if TYPE_CHECKING:
    from bruit._callbacks import Subscription
    from bruit._node_base import NodeBase

T = TypeVar("T")
G = TypeVar("G", bound="GroupBase[Any]")
States = Iterable[Union[MemberState, str]]

EVENTS = mask((MemberEvent, EventsLost), KIND_BITS)
"""The events that make a group re-read the membership."""


def states_of(given: Optional[States]) -> Optional[list[str]]:
    if given is None:
        return None
    if isinstance(given, str):
        raise TypeError(f"states: expected a list of states, not {given!r}; write states=[{str(given)!r}]")
    known = [str(state) for state in MemberState]
    found = [str(state) for state in given]
    for state in found:
        if state not in known:
            raise InvalidError(f"states: expected {', '.join(known)}, not {state!r}")
    return found


class GroupBase(Mapping[str, T]):
    """The base class of `bruit.Group` and `bruit.aio.Group`."""

    def __init__(
        self,
        node: NodeBase,
        tags: Tags,
        states: Optional[States],
        joined: Optional[Callable[[Member], Any]],
        left: Optional[Callable[[Any], Any]],
        updated: Optional[Callable[[Member, Any], Any]],
    ) -> None:
        for name, handler in (("joined", joined), ("left", left), ("updated", updated)):
            if handler is not None:
                check_handler(name, handler)
        self._node = node
        self._changes = _native.GroupChanges(_convert.tags(tags, "tags"), states_of(states))
        self._joined, self._left, self._updated = joined, left, updated
        self._values: dict[str, Any] = {}
        self._is_closed = False

    def __getitem__(self, name: str) -> T:
        value: T = self._values[name]
        return value

    def __iter__(self) -> Iterator[str]:
        # Iterate over a copy, because members may join or leave meanwhile.
        return iter(list(self._values))

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return f"<bruit.Group {list(self._values)}>"

    def __enter__(self: G) -> G:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop calling handlers. The group's contents remain readable."""
        self._is_closed = True
        self._node._groups = [other for other in self._node._groups if other is not self]

    def _look_again(self) -> None:
        """Schedule an update where the handlers run. Needed because no event reports a change to the node's own metadata."""
        raise NotImplementedError

    def _call_for(self, kind: str, member: Member) -> Optional[Callable[[], Any]]:
        """Return the handler call for a change, or None if there is nothing to call."""
        name, (joined, left, updated) = member.name, (self._joined, self._left, self._updated)
        if kind == "joined":
            return (lambda: joined(member)) if joined is not None else (lambda: None)
        if name not in self._values:
            return None  # Its `joined` handler failed.
        kept = self._values[name]
        value = member if isinstance(kept, Member) else kept
        if kind == "left":
            # Remove it first, so that no other thread picks up a value that the handler is about to close.
            del self._values[name]
            return (lambda: left(value)) if left is not None else None
        self._values[name] = value
        return (lambda: updated(member, value)) if updated is not None else None

    def _keep(self, kind: str, member: Member, made: Any) -> None:
        """Store the value that a handler returned for the member."""
        if made is not None and kind != "left":
            self._values[member.name] = made
        elif kind == "joined":
            self._values[member.name] = member

    def _failed(self, kind: str, member: Member, error: Exception) -> None:
        _logging.say(logging.ERROR, "handler %r of %r failed on %r", kind, self, member, error=error)


class Group(GroupBase[T]):
    """A live mapping from the names of matching members to your own objects: ``group["db-1"]``. See `Node.group`.

    The mapping changes as members join and leave. Each value is what the `joined` handler returned for that member. If there is
    no handler or it returned None, the value is the `Member` as of its last metadata or address change.
    """

    _subscription: Optional[Subscription] = None

    def _begin(self, subscribe: Callable[[Callable[[Any], None]], Subscription]) -> None:
        self._lock = _threads.Lock()
        self._is_stale = self._is_updating = False
        # Add the current members first, so that they are all in the group when `Node.group` returns.
        self._update()
        self._subscription = subscribe(self._update)
        # Catch changes that happened before the subscription.
        self._update()

    def _update(self, _: object = None) -> None:
        """Call the handler for each change. If another thread is already updating, leave the changes to it."""
        with self._lock:
            self._is_stale = True
            if self._is_updating:
                return
            self._is_updating = True
        try:
            while self._must_look():
                for kind, member in self._changes.update(self._node.members()):
                    if not self._is_closed:
                        self._tell(kind, member)
        except BaseException:
            with self._lock:
                self._is_updating = False
            raise

    def _must_look(self) -> bool:
        with self._lock:
            self._is_updating, self._is_stale = self._is_stale, False
            return self._is_updating

    def _tell(self, kind: str, member: Member) -> None:
        call = self._call_for(kind, member)
        if call is not None:
            try:
                self._keep(kind, member, call())
            except Exception as error:
                self._failed(kind, member, error)

    def close(self) -> None:
        """Stop calling handlers, and wait for any that is running on another thread. The contents remain readable."""
        super().close()
        if self._subscription is not None:
            self._subscription.cancel()

    def _look_again(self) -> None:
        if self._subscription is not None:
            self._subscription._callbacks.post(self._subscription)
