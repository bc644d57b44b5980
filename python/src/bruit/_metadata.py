"""Publishing this node's metadata, and watching that of all members for changes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Optional, Union

from bruit import _convert, _native
from bruit._collections import lifetime
from bruit._convert import Duration, MetaValue
from bruit._iterators import Stream
from bruit._states import NodeState

if TYPE_CHECKING:
    from bruit._node_base import NodeBase


class Meta(MutableMapping[str, str]):
    """The metadata that a node publishes to all members: ``node.meta["role"] = "db"``.

    Values are str or bytes. Bytes are read back as str with surrogate escapes; `Member.meta_bytes` has them unchanged. Use
    `to_meta` and `from_meta` for numbers, times and JSON.

    Keys and values are limited to 64 KiB in total, and small metadata propagates faster. Each assignment gossips one update, so
    use `update` to batch several changes.
    """

    def __init__(self, node: NodeBase) -> None:
        self._node = node

    def _now(self) -> Mapping[str, str]:
        return self._node.local.meta if self._node.state is not NodeState.NEW else self._node._early_meta()

    def __getitem__(self, key: str) -> str:
        return self._now()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._now())

    def __len__(self) -> int:
        return len(self._now())

    def __repr__(self) -> str:
        return f"Meta({dict(self._now())!r})"

    def __setitem__(self, key: str, value: MetaValue) -> None:
        if value is None:
            raise TypeError(f"meta[{key!r}]: expected str or bytes; to delete the key, use del or update({key}=None)")
        self.update({key: value})

    def __delitem__(self, key: str) -> None:
        if key not in self._now():
            raise KeyError(key)
        self.update({key: None})

    def put(self, key: str, value: MetaValue, *, ttl: Optional[Duration] = None) -> None:
        """Set a key, like ``meta[key] = value``, with an optional TTL: ``node.meta.put("load", "0.7", ttl=30)``.

        ttl: the key expires on all members unless you set it again within this time. Renewing with an equal value sends nothing.
            None never expires.

        Raises `StateError` if you pass `ttl` before the node has started.
        """
        self._node._put_meta(key, value, lifetime(ttl))

    def update(  # type: ignore[override]
        self,
        changes: Union[Mapping[str, Optional[MetaValue]], Iterable[tuple[str, Optional[MetaValue]]]] = (),
        /,
        **more: Optional[MetaValue],
    ) -> None:
        """Set several keys in one update. A value of None deletes the key.

        Raises `TooBigError`, changing nothing, if the metadata would exceed its limit.
        """
        merged = {**dict(changes), **more}
        if merged:
            self._node._set_meta(
                [(key, None if value is None else _convert.meta_value(key, value)) for key, value in merged.items()]
            )

    def clear(self) -> None:
        """Delete all keys in one update."""
        self.update({key: None for key in self._now()})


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
