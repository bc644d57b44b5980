"""Runtime diagnostics: per-member statistics and a feed of gossip activity."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Optional, Union

from bruit import _native
from bruit._convert import Duration
from bruit._exchange import ActivityLost
from bruit._iterators import Stream
from bruit.errors import InvalidError

if TYPE_CHECKING:
    from bruit._node_base import NodeBase

__all__ = ["About", "GossipExchange", "GossipRound", "GossipWatch"]


@dataclass(frozen=True)
class About:
    """This node's statistics about one member, as returned by `Node.about`.

    The counts reset when the member restarts. They include requests, replies, query answers, and the replication traffic of
    collections and event logs. Byte streams count only toward the byte totals.
    """

    member: str
    reliability: int
    """A score from 0 to 100. A ping without a timely direct reply subtracts 5, and each reply adds 1. With ``detector="phi"``,
    silences and heartbeats count instead.
    """
    heard: Optional[float]
    """Seconds since the member's last packet arrived, accurate to 0.25 s. None if none has arrived since the member was listed.
    """
    rtt: Optional[float]
    """The smoothed round-trip time in seconds, or None if unknown."""
    phi: Optional[float]
    """The suspicion level of the phi accrual failure detector. None unless ``detector="phi"``."""
    messages_sent: int
    bytes_sent: int
    """The total size of topics and payloads."""
    messages_received: int
    bytes_received: int
    messages_queued: int
    """Messages that the member has not acknowledged yet. Datagram messages are never queued."""
    bytes_queued: int
    accusers: tuple[str, ...] = ()
    """While the member is suspect, up to eight of the members that suspect it."""
    lists_differ: bool = False
    """True if the member's membership list differs from this node's, or did at a recent comparison."""


_Amount = tuple[int, int]


def about(
    member: str,
    raw: tuple[
        int, Optional[float], Optional[float], Optional[float], _Amount, _Amount, _Amount, Iterable[str], bool
    ],
) -> About:
    reliability, heard, rtt, phi, sent, received, queued, accusers, lists_differ = raw
    return About(member, reliability, heard, rtt, phi, *sent, *received, *queued, tuple(accusers), lists_differ)


def how_many(count: int, what: str) -> int:
    if isinstance(count, bool) or not isinstance(count, int):
        raise TypeError(f"{what}: expected a number of members, not {count!r}")
    if count < 0:
        raise InvalidError(f"{what} = {count}: expected 0 or more")
    # Clamp to a native integer. Any larger count selects all members anyway.
    return min(count, sys.maxsize)


@dataclass(frozen=True)
class GossipRound:
    """This node gossiped membership updates to some peers. Updates also piggyback on other packets, outside rounds."""

    members: tuple[str, ...]
    """The recipients."""
    news: int
    """The number of updates across all packets."""
    bytes: int
    """The total size of the packets."""


@dataclass(frozen=True)
class GossipExchange:
    """This node synchronized membership and metadata with a peer (push-pull anti-entropy).

    Members do this automatically, and on `Node.sync`.
    """

    member: str
    """The peer's name."""
    learned: int
    """The number of membership and metadata changes that this node learned, including from other peers meanwhile."""
    told: int
    """The number of members about which this node had newer information than the peer."""
    broadcasts: int
    """The number of missed broadcasts that this node recovered."""
    took: float
    """The duration in seconds."""
    error: Optional[Exception] = None
    """The `TimeoutError` or `UnreachableError` that ended the exchange early, or None if it completed."""


class GossipWatch(Stream[Union[GossipRound, GossipExchange, ActivityLost]]):
    """An iterator (``for`` or ``async for``) over a node's gossip activity.

    It yields `GossipRound`, `GossipExchange` and `ActivityLost`. Iteration ends when the watch is closed, the node stops, or
    `timeout` passes without activity. Cancelling ``__anext__`` loses no item.
    """

    def __init__(self, node: NodeBase, timeout: Optional[Duration]) -> None:
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> Any:
        return native.watch_gossip()

    def _made(self, item: Any) -> Union[GossipRound, GossipExchange, ActivityLost]:
        kind, members, numbers, took, error = item
        if kind == 1:
            return GossipRound(tuple(members), numbers[0], numbers[1])
        if kind == 2:
            learned, told, broadcasts = numbers
            return GossipExchange(members[0], learned, told, broadcasts, took, error)
        return ActivityLost(numbers[0])
