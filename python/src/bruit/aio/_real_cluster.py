"""A test cluster of real nodes on the loopback interface, in one event loop."""

from __future__ import annotations

import asyncio
import contextvars
import itertools
import os
import weakref
from collections.abc import Coroutine, Iterable
from typing import Any, Callable, Optional, TypeVar

from bruit import testing
from bruit._iterators import resolve
from bruit.aio import Node, Subscription
from bruit.aio._cluster import Cluster
from bruit.aio._test_task import TestTask
from bruit.errors import StateError, TimeoutError, UnsupportedError

T = TypeVar("T")

_owner: contextvars.ContextVar[Optional[Node]] = contextvars.ContextVar("bruit.aio.testing.owner", default=None)


def _as_part_of(node: Node, call: Callable[..., T], *args: object) -> T:
    context = contextvars.copy_context()
    context.run(_owner.set, node)
    return context.run(call, *args)


class _Node(Node):
    failure: asyncio.Future[BaseException]

    def _subscribed(self, subscription: Subscription) -> Subscription:
        return _as_part_of(self, super()._subscribed, subscription)

    def _on_handler_error(self, error: BaseException) -> None:
        if self.state != "stopped":
            resolve(self.failure, error)


class RealCluster(Cluster):
    is_simulated = False

    def __init__(self, seed: int, directory: str, options: dict[str, Any]) -> None:
        super().__init__(seed)
        self._options = testing.Cluster(options).options
        self._directory = self._options.pop("data_dir", None) or directory
        self._cuts: list[tuple[int, int]] = []
        # The tasks that are running, or have an exception that nobody has retrieved.
        self._tasks: dict[TestTask, Optional[Node]] = {}
        self._killed: weakref.WeakSet[asyncio.Task[Any]] = weakref.WeakSet()

    async def run(self, test: Callable[[Cluster], Coroutine[Any, Any, T]], size: int, limit: Optional[float]) -> T:
        loop = asyncio.get_running_loop()
        self._failure: asyncio.Future[Any] = loop.create_future()
        loop.set_task_factory(self._create_task)
        loop.set_exception_handler(lambda _, got: resolve(self._failure, got.get("exception") or RuntimeError(got["message"])))
        try:
            for i in range(size):
                self.nodes.append(await self._start(i))
            main = loop.create_task(self._run(test))
            await asyncio.wait([main, self._failure], timeout=limit, return_when=asyncio.FIRST_COMPLETED)
            if self._failure.done():
                raise self._failure.result()
            for task in self._tasks:
                if task.has_failed_unnoticed():
                    task.result()
            if not main.done():
                raise TimeoutError(f"the test exceeded its time limit of {limit} s")
            return main.result()
        finally:
            self._cancel(None)
            for i in range(len(self.nodes)):
                await self.kill(i)

    def spawn(self, i: int, coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        if self.nodes[i].state == "stopped":
            coroutine.close()
            raise StateError(f"node n{i} has stopped; restart it first")
        task = _as_part_of(self.nodes[i], asyncio.create_task, coroutine)
        task.add_done_callback(self._report)
        return task

    async def kill(self, i: int) -> None:
        # First, so that the cleanup of its tasks reaches no other member.
        self.nodes[i]._native.stop(0.0)
        self._cancel(self.nodes[i])
        await self.nodes[i].stop(30)

    def partition(self, left: Iterable[int], right: Iterable[int]) -> None:
        self._cuts += [(a, b) for a, b in itertools.product(left, right) if a != b]
        self._apply_cuts()

    def heal(self) -> None:
        while self._cuts:
            a, b = self._cuts.pop()
            testing.heal(self.nodes[a], self.nodes[b])

    def pause(self, i: int) -> None:
        raise UnsupportedError("a real node shares the test's process, and cannot be paused; use simulate()")

    def resume(self, i: int) -> None:
        """No real node is paused."""

    async def restart(self, i: int) -> Node:
        node = await super().restart(i)
        self._apply_cuts()
        return node

    async def _start(self, i: int) -> Node:
        seeds = [self.nodes[j].address for j in self._running()]
        name = self.nodes[i].name if i < len(self.nodes) else f"n{i}"
        node = _Node(name, seeds=seeds, data_dir=os.path.join(self._directory, name), **self._options)
        node.failure = self._failure
        return await node.start()

    def _apply_cuts(self) -> None:
        for a, b in self._cuts:
            if {a, b} <= set(self._running()):
                testing.cut(self.nodes[a], self.nodes[b])

    def _create_task(self, loop: asyncio.AbstractEventLoop, coroutine: Any, **kwargs: Any) -> asyncio.Task[Any]:
        task = TestTask(coroutine, loop=loop, **kwargs)
        self._tasks[task] = _owner.get()
        task.observe(lambda ended: ended.has_failed_unnoticed() or self._tasks.pop(ended, None))
        return task

    def _report(self, task: asyncio.Task[Any]) -> None:
        if task not in self._killed and not task.cancelled() and (error := task.exception()) is not None:
            resolve(self._failure, error)

    def _cancel(self, node: Optional[Node]) -> None:
        for task in [task for task, owner in self._tasks.items() if owner is node and not task.done()]:
            self._killed.add(task)
            task.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
            task.cancel()
