"""The result of `bruit.aio.join`."""

from __future__ import annotations

import contextlib
from collections.abc import Coroutine, Generator
from types import TracebackType
from typing import TYPE_CHECKING, Any, Optional

from bruit._loop_waker import finished
from bruit.errors import BruitError

if TYPE_CHECKING:
    from bruit.aio import Node


class Joining(Coroutine[Any, Any, "Node"]):
    """A coroutine that returns the joined node, and also works in ``async with``."""

    def __init__(self, node: Node, patience: Optional[float]) -> None:
        self._node = node
        self._joined = _joined(node, patience)

    def send(self, value: Any, /) -> Any:
        return self._joined.send(value)

    def throw(self, *error: Any) -> Any:
        return self._joined.throw(*error)

    def close(self) -> None:
        self._joined.close()

    def __await__(self) -> Generator[Any, None, Node]:
        return self._joined.__await__()

    async def __aenter__(self) -> Node:
        return await self._joined

    async def __aexit__(
        self, kind: Optional[type[BaseException]], error: Optional[BaseException], trace: Optional[TracebackType]
    ) -> None:
        await self._node.__aexit__(kind, error, trace)


async def _joined(node: Node, patience: Optional[float]) -> Node:
    await node.start()
    try:
        await finished(node._native.joined(patience))
    except GeneratorExit:
        node._native.stop(0.0)
        raise
    except BaseException:
        # The first error is the one to report.
        with contextlib.suppress(BruitError):
            await node.stop()
        raise
    return node
