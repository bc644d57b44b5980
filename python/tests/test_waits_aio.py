"""A coroutine that waits for the cluster needs no thread and no descriptor, and can time out or be cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import weakref
from collections.abc import AsyncIterator, Awaitable
from typing import Any, Callable, NamedTuple, Optional

import bruit
import bruit.aio
import pytest
from bruit.testing import cut, heal
from conftest import simulated

WAITERS = 1000

# A collection or log refuses more exchanges at once.
EXCHANGES_MAX = 64

# Failure detection must not end a wait during the test.
OPTIONS: dict[str, Any] = {
    "bind": "127.0.0.1:0",
    "profile": "local",
    "probe_interval": "10m",
    "join_timeout": "10m",
    "quorum": "n0,n1",
    "quorum_lease": "500ms",
    "max_queries": 2 * WAITERS,
}


class Stalled(NamedTuple):
    """Nodes on which nothing can complete."""

    a: bruit.aio.Node
    """Cut off from `b`."""
    b: bruit.aio.Node
    newcomer: bruit.aio.Node
    """Has another key than its seed, which therefore never answers."""


async def with_data(a: bruit.aio.Node, b: bruit.aio.Node) -> tuple[bruit.aio.Node, bruit.aio.Node]:
    for node in (a, b):
        node.map("prices")
        node.log("orders")
    await a.map("prices").put("k", b"").wait(1, timeout=20)
    await (await a.log("orders").append(b"")).wait(1, timeout=20)
    return a, b


@contextlib.asynccontextmanager
async def stalled() -> AsyncIterator[Stalled]:
    options = {**OPTIONS, "keys": [bruit.generate_key()], "leave_timeout": 0}
    async with (
        bruit.aio.Node("n0", **options) as a,
        bruit.aio.Node("n1", seeds=[a.address], **options) as b,
        bruit.aio.Node("newcomer", seeds=[a.address], **{**options, "keys": [bruit.generate_key()]}) as newcomer,
    ):
        await asyncio.gather(*(node.wait_for(2, timeout=20) for node in (a, b)))
        cut(*await with_data(a, b))
        yield Stalled(a, b, newcomer)


CALLS: dict[str, Callable[[Stalled, Optional[float]], Awaitable[object]]] = {
    "settled": lambda nodes, timeout: nodes.newcomer.settled(timeout),
    "join": lambda nodes, timeout: nodes.newcomer.join(nodes.b.address, timeout),
    "wait_for": lambda nodes, timeout: nodes.a.wait_for(3, timeout),
    "ping": lambda nodes, timeout: nodes.a.ping("n1", timeout=timeout),
    "sync": lambda nodes, timeout: nodes.a.sync("n1", timeout=timeout),
    "request": lambda nodes, timeout: nodes.a.request("n1", b"", timeout=timeout),
    "broadcast": lambda nodes, timeout: nodes.a.broadcast(b"", receipt=True, timeout=timeout),
    "keys": lambda nodes, timeout: nodes.a.keys(everywhere=True, timeout=timeout),
    "write": lambda nodes, timeout: nodes.a.agreed("config").put("k", b"", timeout=timeout),
    "refresh": lambda nodes, timeout: nodes.a.agreed("config").refresh(timeout),
    "lock": lambda nodes, timeout: nodes.a.lock("nightly").acquire(timeout),
    "set_voters": lambda nodes, timeout: nodes.a.set_voters("n0", timeout=timeout),
    "map.settled": lambda nodes, timeout: nodes.newcomer.map("prices").settled(timeout),
    "map.wait": lambda nodes, timeout: nodes.a.map("prices").put("k", b"").wait(1, timeout),
    "map.exchange": lambda nodes, timeout: nodes.a.map("prices").exchange("n1", timeout),
    "log.wait": lambda nodes, timeout: append_and_wait(nodes.a.log("orders"), timeout),
    "log.exchange": lambda nodes, timeout: nodes.a.log("orders").exchange("n1", timeout),
}


async def append_and_wait(log: bruit.aio.EventLog, timeout: Optional[float]) -> None:
    await (await log.append(b"")).wait(1, timeout)


def count(what: str) -> int:
    return len(os.listdir(f"/proc/self/{what}"))


@pytest.mark.linux("/proc")
@pytest.mark.parametrize("kind", CALLS)
@pytest.mark.slow
def test_a_thousand_waiters_need_no_thread_and_end_with_their_node(kind: str) -> None:
    async def main() -> None:
        async with stalled() as nodes:
            threads, descriptors = count("task"), count("fd")
            number = EXCHANGES_MAX if kind.endswith("exchange") else WAITERS
            waiters = [asyncio.ensure_future(CALLS[kind](nodes, None)) for _ in range(number)]
            await asyncio.sleep(0)
            # Appends finish in order, so no earlier one is in progress after this.
            await nodes.a.log("orders").append(b"")
            assert [repr(task.exception()) for task in waiters if task.done()] == []
            # The nodes may start a few of their own meanwhile, and the voters try to reconnect.
            assert count("task") < threads + 5 and count("fd") < descriptors + 20
            await asyncio.gather(nodes.a.stop(), nodes.newcomer.stop())
            ends = await asyncio.gather(*waiters, return_exceptions=True)
            assert kind == "keys" or all(isinstance(end, (bruit.CanceledError, bruit.StateError)) for end in ends), ends[0]

    asyncio.run(main())


@simulated(2, quorum="n0,n1", probe_interval="10m", join_timeout="10m")
async def test_every_wait_ends_at_its_timeout(cluster: Any) -> None:
    a, b = await with_data(*cluster.nodes)
    cluster.partition([0], [1])
    newcomer = cluster.world.add("newcomer", seeds=[0])
    cluster.partition([0, 1], [newcomer])
    nodes, now = Stalled(a, b, cluster.world.node(newcomer)), asyncio.get_running_loop().time

    async def outcome(kind: str) -> object:
        began = now()
        (end,) = await asyncio.gather(CALLS[kind](nodes, 0.5), return_exceptions=True)
        assert now() - began == pytest.approx(0.5, abs=0.01), kind
        return end

    kinds = [kind for kind in CALLS if kind != "keys"]
    results = dict(zip(kinds, await asyncio.gather(*map(outcome, kinds))))
    assert results.pop("broadcast") == bruit.Reach(listed=1, reached=0)
    assert {kind: end for kind, end in results.items() if not isinstance(end, (bruit.TimeoutError, bruit.NoQuorumError))} == {}


def test_a_key_listing_reports_who_has_answered_at_its_timeout() -> None:
    async def main() -> None:
        async with stalled() as nodes:
            assert [keys.answered for keys in await nodes.a.keys(everywhere=True, timeout=0.05)] == [True, False]

    asyncio.run(main())


def test_a_thousand_agreed_writes_complete_when_the_quorum_returns() -> None:
    async def main() -> None:
        async with stalled() as (a, b, _):
            writes = asyncio.gather(*(a.agreed("config").put(f"{n}", b"", timeout=None) for n in range(WAITERS)))
            await asyncio.sleep(0)
            heal(a, b)
            assert len(set(await writes)) == WAITERS

    asyncio.run(main())


def test_a_cancelled_key_change_continues() -> None:
    async def main() -> None:
        async with stalled() as (a, b, _):
            installing = asyncio.ensure_future(a.install_key(bruit.generate_key(), everywhere=True, timeout=0.05))
            await asyncio.sleep(0)
            installing.cancel()
            with pytest.raises(asyncio.CancelledError):
                await installing
            while len((await a.keys())[0].keys) < 2:
                await asyncio.sleep(0.005)

    asyncio.run(main())


def test_a_cancelled_call_does_not_keep_its_closed_event_loop_alive() -> None:
    async def cancel(node: bruit.aio.Node) -> weakref.ref[asyncio.AbstractEventLoop]:
        waiting = asyncio.ensure_future(node.settled())
        await asyncio.sleep(0)
        waiting.cancel()
        return weakref.ref(asyncio.get_running_loop())

    async def main() -> None:
        async with stalled() as nodes:
            loop = await asyncio.to_thread(asyncio.run, cancel(nodes.newcomer))
            gc.collect()
            assert loop() is None

    asyncio.run(main())
