"""Anti-entropy exchanges, and the activity feed of an event log."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Optional, Union

from bruit import _native
from bruit._convert import Duration
from bruit._iterators import Stream
from bruit._logreader import LogEvent

if TYPE_CHECKING:
    from bruit._node_base import NodeBase


@dataclass(frozen=True)
class Exchange:
    """The result of an anti-entropy exchange with another member."""

    member: str
    """The peer's name."""
    received: int
    """The number of new events or collection entries received."""
    sent: int
    """The number sent. In a background exchange, a collection may also send entries that the peer already has."""
    took: float
    """The duration in seconds."""
    error: Optional[Exception] = None
    """In `LogActivity`, the reason that the exchange ended early."""


@dataclass(frozen=True)
class EventCreated:
    """This node appended an event."""

    event: LogEvent


@dataclass(frozen=True)
class EventReceived:
    """An event arrived from another member and is now in the local store."""

    event: LogEvent
    sender: str
    """The member that sent it: either its writer, or a peer that was asked for missing events."""
    at: float
    """The arrival time, in Unix seconds by this node's clock."""


@dataclass(frozen=True)
class ActivityLost:
    """The reader fell behind and missed `count` items."""

    count: int


Activity = Union[EventCreated, EventReceived, Exchange, ActivityLost]


class LogActivity(Stream[Activity]):
    """An iterator (``for`` or ``async for``) over the activity of an `EventLog`.

    It yields `EventCreated`, `EventReceived`, `Exchange` and `ActivityLost`. Iteration ends when it, the log or the node is
    closed, or `timeout` passes without activity. Cancelling ``__anext__`` loses no item.
    """

    def __init__(self, node: NodeBase, log: _native.EventLog, native: _native.Subscription, timeout: Optional[Duration]) -> None:
        self._log = log
        self._native = native
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> Any:
        return self._native

    def _made(self, item: Any) -> Activity:
        event, source, exchange, missed = item
        if exchange is not None:
            (received, sent, took, member), error = exchange
            return Exchange(member, received, sent, took, error)
        if event is None:
            return ActivityLost(missed)
        made = LogEvent(self._log, None, event)
        return EventCreated(made) if source is None else EventReceived(made, *source)


def exchange_of(raw: tuple[int, int, float, str]) -> Exchange:
    received, sent, took, member = raw
    return Exchange(member, received, sent, took)


def exchange_from_bytes(raw: bytes) -> Exchange:
    received, sent, took = (int.from_bytes(raw[at : at + 8], "little") for at in (0, 8, 16))
    return Exchange(raw[24:].decode(), received, sent, took / 1e9)
