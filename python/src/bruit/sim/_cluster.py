"""A test cluster of simulated nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable
from typing import Any, TypeVar

from bruit.aio._cluster import Cluster
from bruit.sim import Node, World

T = TypeVar("T")


class SimulatedCluster(Cluster):
    is_simulated = True

    def __init__(self, seed: int, world: World, size: int) -> None:
        super().__init__(seed)
        self.world = world
        # Every node has all others as its seeds, so any of them can rejoin after a restart.
        self.nodes = [world.node(i) for i in world.cluster(size, f"random {size - 1}" if size > 1 else "one")]

    def spawn(self, i: int, coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        return self.world.node(self._index(i)).spawn(coroutine)

    async def kill(self, i: int) -> None:
        self.world.kill(self._index(i))

    async def power_off(self, i: int) -> None:
        self.world.power_off(self._index(i))

    def partition(self, left: Iterable[int], right: Iterable[int]) -> None:
        self.world.partition(left, right)

    def heal(self) -> None:
        self.world.heal()

    def pause(self, i: int) -> None:
        self.world.pause(self._index(i))

    def resume(self, i: int) -> None:
        self.world.resume(self._index(i))

    async def _start(self, i: int) -> Node:
        self.world.restart(self._index(i))
        return self.world.node(self._index(i))

    def _index(self, i: int) -> int:
        """Count a negative index from the end, as `nodes` does."""
        return i + len(self.nodes) if -len(self.nodes) <= i < 0 else i
