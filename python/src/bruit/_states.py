"""Member and node states. The enums are also strings, so ``member.state == "alive"`` works."""

from __future__ import annotations

import enum

__all__ = ["MemberState", "NodeState"]


class MemberState(str, enum.Enum):
    """The state of a member."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    """The member is not responding, but can still refute the suspicion."""
    DEAD = "dead"
    LEFT = "left"
    """The member left gracefully."""

    def __str__(self) -> str:
        return self.value


class NodeState(str, enum.Enum):
    """The state of a node."""

    NEW = "new"
    RUNNING = "running"
    LEAVING = "leaving"
    LEFT = "left"
    STOPPED = "stopped"
    FAILED = "failed"

    def __str__(self) -> str:
        return self.value


# Indexed by state number in the C API.
NODE_STATES = (
    NodeState.NEW,
    NodeState.RUNNING,
    NodeState.LEAVING,
    NodeState.LEFT,
    NodeState.STOPPED,
    NodeState.FAILED,
)
