"""The cluster that an asyncio test gets. `_real_cluster` and `bruit.sim._cluster` supply its nodes and faults."""

from __future__ import annotations

import abc
import asyncio
import inspect
import math
from collections.abc import Coroutine, Iterable
from random import Random
from typing import Any, Callable, Optional, TypeVar

from bruit._convert import Duration, seconds
from bruit.aio import Node
from bruit.errors import InvalidError, TimeoutError

T = TypeVar("T")
Program = Callable[[Node], Coroutine[Any, Any, object]]
FAULTS = ("kill", "power_off", "partition", "pause")


class Cluster(abc.ABC):
    """Nodes named n0, n1, …, real or simulated, each with a disk. Methods take a node's index."""

    nodes: list[Node]
    """The latest run of each node. `restart` replaces an element."""
    random: Random
    """A generator that depends only on the seed."""
    is_simulated: bool

    def __init__(self, seed: int) -> None:
        self.nodes = []
        self.random = Random(seed)
        self._programs: list[Program] = []

    @abc.abstractmethod
    def spawn(self, i: int, coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        """Run a coroutine, and the tasks that it creates, until node `i` crashes. An exception in it fails the test."""

    def serve(self, program: Program) -> None:
        """Spawn ``program(node)`` on every running node, and again after each restart."""
        self._programs.append(program)
        for i in self._running():
            self.spawn(i, program(self.nodes[i]))

    @abc.abstractmethod
    async def kill(self, i: int) -> None:
        """Crash a node's process. A real node is stopped without a leave instead, and its tasks are cancelled."""

    async def power_off(self, i: int) -> None:
        """Crash a node's machine, which can lose writes that were not fsynced. For a real node this equals `kill`."""
        await self.kill(i)

    async def restart(self, i: int) -> Node:
        """Start a new run of a node on its disk, and return it. A running node is killed first."""
        await self.kill(i)
        node = self.nodes[i] = await self._start(i)
        for program in self._programs:
            self.spawn(i, program(node))
        return node

    @abc.abstractmethod
    def partition(self, left: Iterable[int], right: Iterable[int]) -> None:
        """Drop all traffic between the two sides until `heal`."""

    @abc.abstractmethod
    def heal(self) -> None:
        """End all partitions."""

    @abc.abstractmethod
    def pause(self, i: int) -> None:
        """Freeze a node and its tasks, like SIGSTOP. Raises `UnsupportedError` for a real node."""

    @abc.abstractmethod
    def resume(self, i: int) -> None:
        """End a `pause`."""

    async def chaos(self, rounds: int, *, longest: Duration = 10.0, faults: Optional[Iterable[str]] = None) -> None:
        """Inject seeded faults, one after another. Each hits some of the running nodes, and is repaired before the next.

        longest: the maximum duration of a fault, and of the calm before it.
        faults: any of ``"kill"``, ``"power_off"``, ``"partition"`` and ``"pause"``. By default all that the nodes support.
        """
        kinds = [kind for kind in FAULTS if self.is_simulated or kind != "pause"] if faults is None else sorted(faults)
        span = seconds(longest, "longest")
        if not kinds or not set(kinds) <= set(FAULTS) or span is None:
            raise InvalidError(f"faults = {faults!r}, longest = {longest!r}: expected some of {FAULTS}, and a finite duration")
        for _ in range(rounds):
            await asyncio.sleep(self.random.uniform(0, span))
            if running := self._running():
                # Mostly one node, so that the others keep a quorum.
                count = self.random.choice([1, self.random.randint(1, len(running))])
                await self._inject(self.random.choice(kinds), self.random.sample(running, count), self.random.uniform(0, span))

    async def until(self, condition: Callable[[], object], timeout: Optional[Duration] = 60.0) -> None:
        """Poll `condition` every 10 ms until it is true, or raise `TimeoutError`. It can be a coroutine function."""
        loop, patience = asyncio.get_running_loop(), seconds(timeout, "timeout")
        end = loop.time() + (math.inf if patience is None else patience)
        while not (await met if inspect.isawaitable(met := condition()) else met):
            if loop.time() >= end:
                raise TimeoutError(f"the condition was not met within {patience} s")
            await asyncio.sleep(0.01)

    async def _inject(self, fault: str, victims: list[int], duration: float) -> None:
        if fault == "partition":
            self.partition(victims, [i for i in range(len(self.nodes)) if i not in victims])
            await asyncio.sleep(duration)
            self.heal()
        elif fault == "pause":
            for i in victims:
                self.pause(i)
            await asyncio.sleep(duration)
            for i in victims:
                self.resume(i)
        else:
            for i in victims:
                await (self.kill(i) if fault == "kill" else self.power_off(i))
            await asyncio.sleep(duration)
            for i in victims:
                await self.restart(i)

    def _running(self) -> list[int]:
        return [i for i, node in enumerate(self.nodes) if node.state == "running"]

    async def _run(self, test: Callable[[Cluster], Coroutine[Any, Any, T]]) -> T:
        for node in self.nodes:
            await node.wait_for(len(self.nodes))
        return await test(self)

    @abc.abstractmethod
    async def _start(self, i: int) -> Node: ...
