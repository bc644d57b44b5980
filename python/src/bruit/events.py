"""Membership and node events.

Every event is a frozen dataclass that you can destructure with ``match``, compare and pickle. `view` is the first version of the
membership list that reflects the event, so any snapshot with an equal or higher `Members.view` includes it.

    match event:
        case MemberJoined(member):
            print(member.name, "is here")
        case MemberDead(Member(name="db")):
            failover()
        case EventsLost(count):
            resync(node.members())
"""

from __future__ import annotations

import enum
import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, Optional, Union

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    from bruit._native import Member
else:
    from typing import TypeVar as _TypeVar

    def TypeVar(name, *, default, **given):
        """`typing.TypeVar` without `default`, which it accepts only from Python 3.13."""
        return _TypeVar(name, **given)


__all__ = [
    "BroadcastsLost",
    "Changed",
    "Event",
    "EventsLost",
    "Gap",
    "JoinDone",
    "LeaveDone",
    "MemberDead",
    "MemberEvent",
    "MemberForgotten",
    "MemberJoined",
    "MemberLeft",
    "MemberRecovered",
    "MemberSuspect",
    "MemberUpdated",
    "NameConflict",
    "NodeFailed",
    "Receipt",
    "Settled",
    "Warned",
    "Writable",
]


class Changed(enum.IntFlag):
    """The attributes of a member that an event changed."""

    NOTHING = 0
    STATE = 1
    META = 2
    ADDRESS = 4
    EPOCH = 8
    INCARNATION = 16


class Event:
    """The base class of all events.

    In a `kinds` argument, `Event` selects all events and `MemberEvent` selects all events about members.
    """

    kind: ClassVar[str] = ""
    """The event's name in the C API, such as ``"JOIN"``. Empty for `Event` and `MemberEvent` themselves."""

    view: int

    def to_json(self) -> str:
        """Serialize the event as JSON: ``{"kind":"DEAD","member":{"name":"b",…},…}``."""
        fields = {"kind": self.kind, **vars(self)}
        if isinstance(self, MemberEvent):
            fields["changed"] = [bit.name for bit in Changed if bit & self.changed]
        return json.dumps(fields, default=_fields_of, ensure_ascii=False, separators=(",", ":"))


def _fields_of(member: Member) -> Any:
    return json.loads(member.to_json())


@dataclass(frozen=True)
class MemberEvent(Event):
    """The base class of events about other members. A node never reports them about itself."""

    member: Member
    """The member after the event."""
    before: Optional[Member] = None
    """The member before the event, or None if it was not listed."""
    changed: Changed = Changed.NOTHING
    """How `member` differs from `before`."""
    view: int = 0
    __match_args__ = ("member", "before", "changed", "view")

    @property
    def changed_keys(self) -> list[str]:
        """The metadata keys that were added, changed or deleted."""
        if self.before is None or Changed.META not in self.changed:
            return []
        before, now = self.before.meta, self.member.meta
        return sorted(key for key in before.keys() | now.keys() if before.get(key) != now.get(key))


@dataclass(frozen=True)
class MemberJoined(MemberEvent):
    """A member with a previously unlisted name joined, and is alive."""

    kind = "JOIN"
    __match_args__ = ("member", "before", "changed", "view")


@dataclass(frozen=True)
class MemberUpdated(MemberEvent):
    """A member's metadata or address changed. `changed` says which."""

    kind = "UPDATE"
    __match_args__ = ("member", "before", "changed", "view")


@dataclass(frozen=True)
class MemberSuspect(MemberEvent):
    """A member stopped responding. It is suspect until it refutes the suspicion or is declared dead."""

    kind = "SUSPECT"
    __match_args__ = ("member", "before", "changed", "view")


@dataclass(frozen=True)
class MemberRecovered(MemberEvent):
    """A member is alive again.

    It refuted a suspicion, returned after being declared dead, or restarted with a higher epoch (see `restarted`).
    """

    kind = "ALIVE"
    __match_args__ = ("member", "before", "changed", "view")

    @property
    def restarted(self) -> bool:
        """True if a new instance with the same name replaced the previous one."""
        return Changed.EPOCH in self.changed


@dataclass(frozen=True)
class MemberDead(MemberEvent):
    """A suspect member did not refute the suspicion in time, and was declared dead."""

    kind = "DEAD"
    __match_args__ = ("member", "before", "changed", "view")


@dataclass(frozen=True)
class MemberLeft(MemberEvent):
    """A member left gracefully."""

    kind = "LEFT"
    __match_args__ = ("member", "before", "changed", "view")


@dataclass(frozen=True)
class MemberForgotten(MemberEvent):
    """A dead or departed member was removed from the membership list (see `forget_dead` and `forget_left`)."""

    kind = "FORGOTTEN"
    __match_args__ = ("member", "before", "changed", "view")


@dataclass(frozen=True)
class NameConflict(Event):
    """Another instance with a higher epoch uses this node's name. This node has stopped announcing itself."""

    kind = "CONFLICT"
    member: Optional[Member] = None
    """The other instance, if known."""
    text: str = ""
    view: int = 0
    __match_args__ = ("member", "text", "view")


@dataclass(frozen=True)
class Settled(Event):
    """The initial membership view is complete.

    This node has applied a seed's membership list or every seed has failed once, and no new member has appeared for three gossip
    intervals.
    """

    kind = "SETTLED"
    view: int = 0
    __match_args__ = ("view",)


@dataclass(frozen=True)
class JoinDone(Event):
    """A join finished. `answered` is the number of contacts that accepted this node."""

    kind = "JOINED"
    answered: int = 0
    id: int = 0
    text: str = ""
    view: int = 0
    __match_args__ = ("answered", "id", "text", "view")


@dataclass(frozen=True)
class LeaveDone(Event):
    """This node has left. `told` is true if enough members confirmed the leave, and false if it timed out."""

    kind = "LEAVE_DONE"
    told: bool = True
    view: int = 0
    __match_args__ = ("told", "view")


@dataclass(frozen=True)
class EventsLost(Event):
    """The reader fell behind, and this node dropped `count` events or best-effort messages.

    Resynchronize from `Node.members`.
    """

    kind = "OVERFLOW"
    count: int = 0
    view: int = 0
    __match_args__ = ("count", "view")


@dataclass(frozen=True)
class Warned(Event):
    """This node detected a problem in its environment, such as blocked UDP. `text` describes it."""

    kind = "WARNING"
    text: str = ""
    view: int = 0
    __match_args__ = ("text", "view")


@dataclass(frozen=True)
class BroadcastsLost(Event):
    """A compatibility name with the same fields as `Gap`. A subscription to it yields `Gap`."""

    kind = "GAP"
    member: Optional[Member] = None
    first: int = 0
    count: int = 0
    view: int = 0
    __match_args__ = ("member", "first", "count", "view")


@dataclass(frozen=True)
class NodeFailed(Event):
    """The node failed because of a bug in bruit, which `text` describes. Calls that need the node raise `FailedError`."""

    kind = "FATAL"
    text: str = ""
    view: int = 0
    __match_args__ = ("text", "view")


@dataclass(frozen=True)
class Receipt(Event):
    """Reports whether the application at `member` received a message. `id` is what `Node.send(..., receipt=True)` returned.

    If `arrived` is false, delivery is unconfirmed. Either the member has no handler for the topic, or it died or left, in which
    case it may still have received the message.
    """

    kind = "RECEIPT"
    id: int = 0
    arrived: bool = True
    member: Optional[Member] = None
    view: int = 0
    __match_args__ = ("id", "arrived", "member", "view")


@dataclass(frozen=True)
class Gap(Event):
    """This node missed `count` broadcasts from `member`, starting at number `first`, and no member retains them."""

    kind = "GAP"
    member: Optional[Member] = None
    first: int = 0
    count: int = 0
    view: int = 0
    __match_args__ = ("member", "first", "count", "view")


@dataclass(frozen=True)
class Writable(Event):
    """After a `BusyError`, the send queue to `member` has space again. If `member` is this node, so does the broadcast queue."""

    kind = "WRITABLE"
    member: Optional[Member] = None
    view: int = 0
    __match_args__ = ("member", "view")


MEMBER_EVENTS: dict[str, type[MemberEvent]] = {cls.kind: cls for cls in MemberEvent.__subclasses__()}
CLASSES: dict[str, type[Event]] = {cls.kind: cls for cls in Event.__subclasses__() if cls.kind}
CLASSES.update(MEMBER_EVENTS)

Kinds = Union[type[Event], Iterable[type[Event]], None]
"""An event filter: one class, several classes, or None for all events. A base class selects all its subclasses."""

E = TypeVar("E", bound=Event, default=Event)
"""The event type that a stream yields: the classes in its `kinds`, or any event."""

# (kind, changed, view, member, before, id, count, status, text), as the native queue returns them.
Raw = tuple[str, int, int, "Optional[Member]", "Optional[Member]", int, int, int, str]


def from_raw(raw: Raw) -> Event:
    kind, changed, view, member, before, ident, count, status, text = raw
    made: Any
    if kind in MEMBER_EVENTS:
        assert member is not None
        made = MEMBER_EVENTS[kind](member, before, Changed(changed), view)
    elif kind == "CONFLICT":
        made = NameConflict(member, text, view)
    elif kind == "SETTLED":
        made = Settled(view)
    elif kind == "JOINED":
        made = JoinDone(count, ident, text, view)
    elif kind == "LEAVE_DONE":
        made = LeaveDone(status == 0, view)
    elif kind == "OVERFLOW":
        made = EventsLost(count, view)
    elif kind == "RECEIPT":
        made = Receipt(ident, status == 0, member, view)
    elif kind == "GAP":
        made = Gap(member, ident, count, view)
    elif kind == "WRITABLE":
        made = Writable(member, view)
    elif kind == "FATAL":
        made = NodeFailed(text, view)
    else:
        # WARNING, and kinds from a newer core that are unknown here. They must not end the stream.
        made = Warned(text or kind, view)
    event: Event = made
    return event


def mask(kinds: Kinds, bits: dict[str, int]) -> int:
    """Return the subscription mask for `kinds`. `bits` maps each native kind name to its bit."""
    if kinds is None:
        return sum(bits.values())
    if isinstance(kinds, str) or not isinstance(kinds, (type, Iterable)):
        raise TypeError(f"kinds: expected event classes such as bruit.MemberJoined, not {kinds!r}")
    wanted = (kinds,) if isinstance(kinds, type) else tuple(kinds)
    for cls in wanted:
        if not (isinstance(cls, type) and issubclass(cls, Event)):
            raise TypeError(f"kinds: expected event classes such as bruit.MemberJoined, not {cls!r}")
    wanted = tuple(Gap if cls is BroadcastsLost else cls for cls in wanted)
    chosen = sum(bit for name, bit in bits.items() if name in CLASSES and issubclass(CLASSES[name], wanted))
    if not chosen:
        raise ValueError("kinds: expected at least one event class")
    return chosen
