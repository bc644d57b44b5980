"""`bruit.aio.worker`: the asyncio node of a web server worker."""

from __future__ import annotations

from bruit._states import NodeState
from bruit._workers import registry
from bruit._workers.base import WorkerBase
from bruit.aio import Node


class Worker(WorkerBase, Node):
    async def start(self) -> Node:
        was_new = self.state is NodeState.NEW
        try:
            await super().start()
            self._start_jobs()
        except BaseException:
            if was_new and self.state is not NodeState.NEW:
                await self.stop()
            raise
        registry.of(self._settings.directory).offer(self)
        return self
