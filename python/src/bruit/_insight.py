"""What a program learns about members and about gossip while it runs."""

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
    from bruit._node import NodeBase

__all__ = ["About", "GossipExchange", "GossipRound", "GossipWatch"]


@dataclass(frozen=True)
class About:
    """What a node knows of its dealings with a member: the result of `Node.about`.

    The counts begin anew when the member restarts. They contain requests, replies and answers, and what shared collections and
    event logs exchange. Byte streams count with their bytes only.
    """

    member: str
    reliability: int
    """From 100 down to 0. A ping without a direct answer in time takes 5, and each answer adds 1. With ``detector="phi"``,
    silences and heartbeats count instead."""
    heard: Optional[float]
    """How many seconds ago the last packet of the member arrived, within a quarter of a second. None: none has arrived since the
    member is listed."""
    rtt: Optional[float]
    """The smoothed round-trip time in seconds. None: unknown."""
    phi: Optional[float]
    """How suspicious the member's silence is. None unless ``detector="phi"``."""
    messages_sent: int
    bytes_sent: int
    """The size of topics and data."""
    messages_received: int
    bytes_received: int
    messages_queued: int
    """Messages to the member that it has not acknowledged yet. Those in datagrams never wait."""
    bytes_queued: int
    accusers: tuple[str, ...] = ()
    """The members that suspect it, while it is suspected: up to eight of them."""
    lists_differ: bool = False
    """The member has another list of members than this node, or had one when the two compared theirs lately."""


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
    # More than all members are all members.
    return min(count, sys.maxsize)


@dataclass(frozen=True)
class GossipRound:
    """This node has sent news of members to some others. News also travels in other packets, without a round."""

    members: tuple[str, ...]
    """The members that it went to."""
    news: int
    """How many pieces of news there were, over all packets."""
    bytes: int
    """The size of the packets."""


@dataclass(frozen=True)
class GossipExchange:
    """This node has compared its members and their metadata with another member, and the two have exchanged what differed.

    Members do this by themselves, and in `Node.sync`.
    """

    member: str
    """The other member."""
    learned: int
    """How many changes of members and their metadata this node has learned, also from others in that time."""
    told: int
    """How many members this node knew better than the other one."""
    broadcasts: int
    """How many broadcasts arrived that this node had missed."""
    took: float
    """How many seconds it took."""
    error: Optional[Exception] = None
    """Why it has ended early: a `TimeoutError`, or an `UnreachableError`. None: it was completed."""


class GossipWatch(Stream[Union[GossipRound, GossipExchange, ActivityLost]]):
    """What the gossip of a node does, for ``for`` and ``async for``: `GossipRound`, `GossipExchange`, `ActivityLost`.

    The iteration ends when the watch is closed or the node is stopped, or after `timeout` without anything. Cancelling an
    ``__anext__`` loses nothing.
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
