"""Leader election. The base class holds the non-blocking methods, which `bruit.aio` shares."""

from __future__ import annotations

import contextlib
import inspect
import os
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Callable, Optional, Protocol, TypeVar, cast

from bruit import _convert, _native, _threads
from bruit._callbacks import OwnThread
from bruit._claims import ONLY, Claimant, KeyChanges
from bruit._convert import Duration, Tags, seconds
from bruit._metadata import OwnMeta
from bruit._native import Member, Members
from bruit._states import NodeState
from bruit.errors import BusyError, CanceledError, ForkedError, LostError, NoQuorumError, StateError

if TYPE_CHECKING:
    from bruit._node import Node
    from bruit._node_base import NodeBase

E = TypeVar("E", bound="Election")
MayLead = Callable[[Member], bool]

# Seconds between leadership checks in a watch. It has to poll, because a partitioned node gets no notification.
LOOK = 0.1


@dataclass(frozen=True)
class Leadership:
    """The state of an election, as this node knows it."""

    is_me: bool
    """True if this node is the leader."""
    leader: Optional[str]
    """The leader's name. None if there is no leader, or this node does not know of one. Under edition 2 that includes a node
    that has been cut off from the voters for a lease."""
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
        super().__init__(node, name, keys, key, priority)
        self._candidacy: Optional[_native.Candidacy] = None
        # Holds the local replica that names the leader, until `withdraw`.
        self._view = keys.reopen()
        # The fencing token under which the program believes that it leads, or 0.
        self._reported = 0
        # Validates the tags early.
        self._condition = Condition(tags, may_lead)
        self._when = (tags, may_lead) if tags or may_lead is not None else None
        self._following: Optional[Following] = None
        self._is_open = False
        self._reviewing = _threads.Lock()
        self._pid = os.getpid()

    def _begin(self) -> None:
        with self._mutex:
            if self._is_open:
                raise StateError("this election object is in use; make another one for each candidate with node.election(…)")
            self._is_open = True
        try:
            if self._when is None:
                self._stand()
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
                if stands:
                    self._stand()
                else:
                    self._step_down()

    def _stand(self) -> None:
        with self._mutex:
            if self._is_open and self._candidacy is None:
                self._candidacy = self._native.stand(self._key, self._priority)
                self._pin()

    def _step_down(self) -> None:
        with self._mutex:
            candidacy, self._candidacy, self._reported = self._candidacy, None, 0
            self._unpin()
        if candidacy is not None:
            candidacy.withdraw()

    def _current(self) -> _native.Candidacy:
        candidacy = self._candidacy
        if candidacy is not None:
            return candidacy
        if self._is_open:
            raise LostError(f"election {self._name!r}: this member is not a candidate, because its metadata does not qualify")
        raise self._not_held()

    def _fence(self) -> int:
        """Return the current fencing token, and record what the program has been told."""
        candidacy = self._current()
        try:
            fence = self._reported = candidacy.check()
        except LostError:
            self._reported = 0
            raise
        except StateError:
            if candidacy is self._candidacy:
                raise
            return self._fence()  # Another thread has just stepped down.
        return fence

    def check(self) -> int:
        """Return the fencing token if this node is the leader. The check is local and cheap; see `Lock.check`.

        Raises:

        - `LostError`: this node has lost its leadership, and has not been elected again. If it was re-elected before you noticed
          the loss, one call still raises, because another member may have led in between.
        - `BusyError`: this node has not been elected yet, or the voters have not confirmed a hand-over.
        - `StateError`: this object is outside the election.
        """
        reported = self._reported
        fence = self._fence()
        if reported not in (0, fence):
            raise LostError(f"election {self._name!r}: this member lost its leadership, and leads again with a new fencing token")
        return fence

    @property
    def state(self) -> Leadership:
        """The current `Leadership`. Raises `StateError` after the ``with`` block ends, or if the node is not running."""
        try:
            return Leadership(True, self._node.name, self._fence())
        except (BusyError, LostError):
            pass
        has_left = self._node.state in (NodeState.LEAVING, NodeState.LEFT)
        return Leadership(False, None if has_left else self._view.other_leader(self._key), 0)

    @property
    def is_stale(self) -> bool:
        """True if `state` may be out of date about other members. See `AgreedKeys.is_stale`."""
        # Starts the local replica.
        self._view.other_leader(self._key)
        return self._view.is_stale()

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
        self._step_down()
        with contextlib.suppress(ForkedError):
            view, self._view = self._view, self._native.reopen()
            view.close()

    def _changes(self) -> KeyChanges[object]:
        """Watch the leader's key, although another thread may be withdrawing."""
        view = self._view
        try:
            return KeyChanges[object](self._node, view.watch(self._key), None)
        except StateError:
            if view is self._view:
                raise
            return self._changes()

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
    fails. A leader that is cut off from the voters loses its leadership after `quorum_lease`. It then becomes a candidate again
    by itself, even if you call nothing.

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
        with self._changes() as news:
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
                # The state reports an outage.
                with contextlib.suppress(NoQuorumError):
                    news.next(min(left, LOOK))
        self._node._check_failure()

    def hand_over(self, to: str, timeout: Optional[Duration] = 10.0) -> None:
        """Transfer leadership to the candidate `to`, ahead of all others, and withdraw from the election.

        Raises `NotFoundError` if `to` is not a candidate, or `LostError` if this node is not the leader; nothing changes in
        either case. After `NoQuorumError` or `TimeoutError`, the transfer may still happen.
        """
        self._current().hand_over(to, seconds(timeout, "timeout")).wait_result()
        self.withdraw()
