"""Groups for asyncio, whose handlers may be coroutines."""

from __future__ import annotations

import asyncio
import inspect
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar, cast

from bruit import _native
from bruit._groups import EVENTS, GroupBase
from bruit._iterators import Stream
from bruit.aio._handlers import Subscription

if TYPE_CHECKING:
    from bruit.aio import Node

T = TypeVar("T")


class MemberChanges(Stream[object]):
    """Yields an item after each membership change. The item is only a wake-up: the group reads a snapshot."""

    def _open(self, native: _native.Node) -> _native.Queue:
        return native.queue(EVENTS, 1)

    def _made(self, item: Any) -> object:
        return item


class Group(GroupBase[T]):
    """The asyncio version of `bruit.Group`: ``pool = await node.group("role=db", joined=connect)``.

    Handlers may be coroutines.
    """

    _subscription: Optional[Subscription] = None

    async def _begin(self, subscribe: Callable[[Callable[[Any], Any]], Subscription]) -> None:
        self._lock = asyncio.Lock()
        await self._update()
        self._subscription = subscribe(self._update)
        await self._update()

    async def _update(self, _: object = None) -> None:
        """Call the handler for each change, one at a time."""
        async with self._lock:
            for kind, member in self._changes.update(self._node.members()):
                call = None if self._is_closed else self._call_for(kind, member)
                if call is None:
                    continue
                try:
                    made = call()
                    self._keep(kind, member, await made if inspect.isawaitable(made) else made)
                except Exception as error:
                    self._failed(kind, member, error)
                    cast("Node", self._node)._on_handler_error(error)

    def close(self) -> None:
        """Stop calling handlers, and cancel any that is running. The group's contents remain readable."""
        super().close()
        if self._subscription is not None:
            self._subscription.cancel()

    def _look_again(self) -> None:
        if self._subscription is not None:
            self._subscription._stream._queue.post(True)
