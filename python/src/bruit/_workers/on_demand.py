"""A voter for workers that have only a `SameMachine`. It starts when they first need consensus, which would otherwise fail."""

from __future__ import annotations

import ipaddress
import pathlib
from typing import TYPE_CHECKING

from bruit import _threads
from bruit._same_machine import SameMachine
from bruit._states import NodeState
from bruit._workers import voter
from bruit.errors import BruitError

if TYPE_CHECKING:
    from bruit._node_base import NodeBase

# Seconds to wait for the other members, and then for the voter's announcement. Not derived.
_PATIENCE = 5.0


def ensure_voter(node: NodeBase) -> None:
    """Offer to run the voter, if this is an unnamed node in a cluster that is confined to one machine and has no other voters."""
    seeds = node._finding.seeds
    if not isinstance(seeds, SameMachine) or seeds._others or node.state is not NodeState.RUNNING:
        return
    if node._voter_host is None:
        given, host = dict(node._made.options), node.address.rpartition(":")[0]
        if any(map(given.get, ("name", "quorum", "identity"))) or not ipaddress.ip_address(host.strip("[]")).is_loopback:
            return
        # Until it has joined, the node cannot know of other voters.
        try:
            node._native.settled(_PATIENCE).wait_result()
        except BruitError:
            return
        if node.voters not in ([], [voter.NAME]) or node.voters and not _directory(seeds).exists():
            return
        options = {"name": voter.NAME, "quorum": voter.NAME, "quorum_heartbeat": voter.HEARTBEAT, "bind": f"{host}:0"}
        offer = voter.VoterHost(_directory(seeds), seeds, node._made, **options)
        with node._lock:
            node._voter_host = node._voter_host or offer
        # Another thread may have made an offer too, or stopped the node.
        if node._voter_host is not offer or node.state is not NodeState.RUNNING:
            offer.close()
    _threads.poll(lambda: bool(node.voters), _PATIENCE)


def _directory(seeds: SameMachine) -> pathlib.Path:
    return pathlib.Path(seeds._folder) / "bruit-voter"
