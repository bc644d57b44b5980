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

__all__ = ["About", "DeltaWatch", "GossipDelta", "GossipDigest", "GossipExchange", "GossipRound", "GossipWatch"]

_ROUNDS, _TICKS, _DELTAS = 1, 2, 4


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
    cipher: Optional[str] = None
    """The cipher of this node's packets to the member, or None for plaintext. With ``cipher="auto"``, small packets use
    ChaCha20-Poly1305 regardless.
    """
    is_compressed: bool = False
    """True if this node compresses large packets to the member, because both have the same ``compressor``."""


_Amount = tuple[int, int]


def about(
    member: str,
    raw: tuple[
        int,
        Optional[float],
        Optional[float],
        Optional[float],
        _Amount,
        _Amount,
        _Amount,
        Iterable[str],
        bool,
        Optional[str],
        bool,
    ],
) -> About:
    reliability, heard, rtt, phi, sent, received, queued, accusers, lists_differ, cipher, is_compressed = raw
    amounts = (*sent, *received, *queued)
    return About(member, reliability, heard, rtt, phi, *amounts, tuple(accusers), lists_differ, cipher, is_compressed)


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
        return native.watch_gossip(_ROUNDS)

    def _made(self, item: Any) -> Union[GossipRound, GossipExchange, ActivityLost]:
        kind, members, numbers, took, error = item
        if kind == 1:
            return GossipRound(tuple(members), numbers[0], numbers[1])
        if kind == 2:
            learned, told, broadcasts = numbers
            return GossipExchange(members[0], learned, told, broadcasts, took, error)
        return ActivityLost(numbers[0])


@dataclass(frozen=True)
class GossipDigest:
    """A packet described its sender's member table, so that the receiver can find the differences."""

    member: str
    """The peer's name."""
    is_sent: bool
    """True if this node sent the packet, and False if it received it."""


@dataclass(frozen=True)
class GossipDelta:
    """A packet carried updates to the state or metadata of some members. The receiver may already have had them."""

    member: str
    """The peer's name."""
    is_sent: bool
    """True if this node sent the packet, and False if it received it."""
    about: tuple[str, ...]
    """The members that the updates describe."""


class DeltaWatch(Stream[Union[GossipDigest, GossipDelta, ActivityLost]]):
    """Like `GossipWatch`, but yields `GossipDigest`, `GossipDelta` and `ActivityLost`."""

    def _open(self, native: _native.Node) -> Any:
        return native.watch_gossip(_DELTAS)

    def _made(self, item: Any) -> Union[GossipDigest, GossipDelta, ActivityLost]:
        kind, members, (number, _, _), _, _ = item
        if kind == 5:
            return GossipDigest(members[0], bool(number))
        if kind == 6:
            return GossipDelta(members[0], bool(number), tuple(members[1:]))
        return ActivityLost(number)


class Ticks(Stream[str]):
    """The input of an `on_tick` handler."""

    def _open(self, native: _native.Node) -> Any:
        return native.watch_gossip(_TICKS)

    def _made(self, item: Any) -> str:
        return "tick"
