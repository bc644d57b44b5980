"""`bruit.aio.worker`: the asyncio node of a web server worker."""

from __future__ import annotations

import asyncio
import functools
from typing import Callable, Optional

from bruit._convert import Duration, seconds
from bruit._states import NodeState
from bruit._workers import registry
from bruit._workers.lifecycle import WorkerBase
from bruit.aio import Node


class Worker(WorkerBase, Node):
    async def start(self) -> Node:
        self._check_is_new()
        try:
            await _step(self._before_start)
            await super().start()
            await _step(self._after_start)
        except BaseException:
            await (_step(self._vacate) if self.state is NodeState.NEW else self.stop())
            raise
        registry.of(self._settings.directory).offer(self)
        return self

    async def leave(self, timeout: Optional[Duration] = 5.0) -> None:
        try:
            await _step(functools.partial(self._before_leave, seconds(timeout, "timeout")))
            await super().leave(timeout)
            await _step(self._after_leave)
        except asyncio.CancelledError:
            # No `stop` may follow.
            self._exit_gate()
            raise

    async def stop(self, timeout: Optional[Duration] = 5.0) -> None:
        try:
            await super().stop(timeout)
        finally:
            if seconds(timeout, "timeout") != 0 and self.state is NodeState.STOPPED:
                await _step(self._vacate)


async def _step(call: Callable[[], None]) -> None:
    """Run a blocking step on a thread. A cancellation waits for it, so that the cleanup sees the locks that it has taken."""
    running = asyncio.get_running_loop().run_in_executor(None, call)
    try:
        await asyncio.shield(running)
    except asyncio.CancelledError:
        await running
        raise
