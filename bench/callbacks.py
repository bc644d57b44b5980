"""Measures callbacks into Python: of messages that wait already, and of broadcasts among ten nodes of this process.

callbacks.py      in a Python environment with an optimised bruit
"""

import asyncio
import contextlib
import statistics
import threading
import time

import bruit
import bruit.aio

MESSAGES = 40_000
ROUNDS = 15
REACH = 400_000

NODES = 10
BROADCASTS = 40_000
# So many broadcasts are under way at most.
WINDOW = 1_000
BROADCASTS_REACH = 60_000
CPU_REACH_US = 3.0


def waiting_messages() -> float:
    is_open, is_over, heard, size = threading.Event(), threading.Event(), 0, 0

    def hear(message: bruit.Message) -> None:
        nonlocal heard, size
        if heard == 0:
            is_open.wait()
        heard += 1
        size += len(message.data)
        if heard == MESSAGES:
            is_over.set()

    # All messages wait in the inbox, and one topic gets only a part of it.
    with bruit.Node("self", bind="127.0.0.1:0", inbox_bytes="256MiB") as node:
        node.on_message(hear)
        data = bytes(256)
        for _ in range(MESSAGES):
            node.send("self", data, reliable=True)
        began = time.perf_counter()
        is_open.set()
        is_over.wait()
        took = time.perf_counter() - began
        assert size == MESSAGES * len(data)
        return MESSAGES / took


class Deliveries:
    """Counts what the nodes have received."""

    def __init__(self) -> None:
        self.count, self.size, self.awaited, self.reached = 0, 0, 0, asyncio.Event()

    def hear(self, message: bruit.Message) -> None:
        self.count += 1
        self.size += len(message.data)
        if self.count == self.awaited:
            self.reached.set()

    async def reach(self, count: int) -> None:
        if self.count < count:
            self.awaited = count
            self.reached.clear()
            await asyncio.wait_for(self.reached.wait(), 60)


async def flood(sender: bruit.aio.Node, deliveries: Deliveries) -> tuple[float, float]:
    """Returns broadcasts a second, and the processor time of all threads for each delivery in microseconds."""
    data, others, before = bytes(256), NODES - 1, deliveries.count
    began, cpu_before = time.perf_counter(), time.process_time()
    for sent in range(1, BROADCASTS + 1):
        await sender.broadcast(data, timeout=60)
        if sent % 100 == 0:
            await deliveries.reach(before + (sent - WINDOW) * others)
    await deliveries.reach(before + BROADCASTS * others)
    took, cpu = time.perf_counter() - began, time.process_time() - cpu_before
    assert deliveries.size == (before + BROADCASTS * others) * len(data)
    return BROADCASTS / took, cpu * 1e6 / (BROADCASTS * others)


async def broadcasts() -> list[tuple[float, float]]:
    runtimes, deliveries = [bruit.Runtime(), bruit.Runtime()], Deliveries()
    async with contextlib.AsyncExitStack() as stack:
        nodes: list[bruit.aio.Node] = []
        for i in range(NODES):
            seeds = [node.address for node in nodes[:1]]
            node = bruit.aio.Node(f"n{i}", bind="127.0.0.1:0", seeds=seeds, keys=[bytes([7] * 32)], runtime=runtimes[i % 2])
            nodes.append(await stack.enter_async_context(node))
            node.on_message(deliveries.hear)
        for node in nodes:
            await node.wait_for(NODES, timeout=60)
        return [await flood(nodes[0], deliveries) for _ in range(ROUNDS)]


def row(what: str, figure: str, reach: str, is_reached: bool) -> None:
    print(f"{what:<58} {figure:>19}  target {reach}: {'OK' if is_reached else 'behind'}")


def main() -> None:
    print(f"\ncallbacks: messages of 256 B, medians of {ROUNDS} rounds\n")
    rate = statistics.median(waiting_messages() for _ in range(ROUNDS))
    row("callbacks into Python", f"{rate / 1e6:.2f} million/s", f"{REACH / 1e6} million/s", rate >= REACH)
    rate, cpu = map(statistics.median, zip(*asyncio.run(broadcasts())))
    row("broadcasts to ten nodes in Python, sealed", f"{rate:,.0f} /s", f"{BROADCASTS_REACH:,} /s", rate >= BROADCASTS_REACH)
    row("... CPU for each delivery", f"{cpu:.1f} us", f"{CPU_REACH_US} us", cpu <= CPU_REACH_US)


main()
