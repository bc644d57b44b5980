"""The conditions and errors of `wait_for`, for both kinds of node."""

from __future__ import annotations

from typing import Callable, Optional, Union

from bruit._native import Members
from bruit._node_base import NodeBase
from bruit.errors import BruitError, StateError, TimeoutError

Want = Union[int, Callable[[Members], object]]
"""A `wait_for` condition: a minimum number of alive members, or a predicate on `Members`."""


def check_want(want: Want) -> None:
    if not callable(want) and not isinstance(want, int):
        hint = f"; write wait_for({want})" if isinstance(want, str) and want.isdigit() else ""
        raise TypeError(f"wait_for: want: expected a number of members or a function of Members, not {want!r}{hint}")


def is_satisfied(want: Want, members: Members) -> bool:
    if callable(want):
        return bool(want(members))
    return len(members.alive) >= want


def ended(node: NodeBase) -> BruitError:
    return StateError(f"wait_for: {node.name} has {'left' if node.state == 'left' else 'stopped'}")


def is_endless(node: NodeBase, until: Optional[float]) -> bool:
    """After a leave the members never change. Check this before you read them."""
    return until is None and node.state == "left"


def not_in_time(node: NodeBase, want: Want, members: Members, timeout: object) -> TimeoutError:
    what = "the condition" if callable(want) else f"{want} alive members"
    seen = ", ".join(f"{member.name} {member.state}" for member in members[:20])
    more = ", …" if len(members) > 20 else ""
    refusal = node._native.refusal()
    why = "" if refusal is None else f"; the cluster refuses this node: {refusal}"
    return TimeoutError(f"wait_for: timed out waiting for {what} (timeout={timeout!r}); members: {seen}{more}{why}")
