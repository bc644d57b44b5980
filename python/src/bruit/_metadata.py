"""Watching member metadata for changes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Optional

from bruit import _native
from bruit._convert import Duration
from bruit._iterators import Stream

if TYPE_CHECKING:
    from bruit._node import NodeBase


@dataclass(frozen=True)
class MetaChange:
    """A change to one key of a member's metadata."""

    member: str
    key: str
    before: Optional[str]
    """The previous value, or None if the key is new."""
    value: Optional[str]
    """The new value, or None if the member deleted the key, died or left."""


class MetaWatch(Stream[MetaChange]):
    """An iterator (``for`` or ``async for``) that yields a `MetaChange` for each changed metadata key of any member.

    It yields the existing keys first, then changes, including this node's own. A slow reader may skip intermediate values, but
    gets the latest value of every key. When a member dies or leaves, its keys are reported as deleted.

    Iteration ends when the watch is closed, the node stops, or `timeout` passes without a change. Cancelling ``__anext__`` loses
    no change.
    """

    def __init__(self, node: NodeBase, prefix: str, timeout: Optional[Duration]) -> None:
        self._prefix = prefix
        super().__init__(node, timeout)

    def _open(self, native: _native.Node) -> Any:
        return native.watch_meta(self._prefix, False)

    def _made(self, item: Any) -> MetaChange:
        member, key, before, value = item
        return MetaChange(member, key, _text(before), _text(value))


class OwnMeta(MetaWatch):
    """A `MetaWatch` on this node's own metadata only."""

    def _open(self, native: _native.Node) -> Any:
        return native.watch_meta(self._prefix, True)


def _text(value: Optional[bytes]) -> Optional[str]:
    return None if value is None else value.decode("utf-8", "surrogateescape")
