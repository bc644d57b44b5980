"""Locks, elections and agreed keys in an event loop: what waits is a coroutine, and can be cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os

import bruit
import bruit.aio
import pytest
from conftest import simulated, until

VOTE = {"quorum": "a,b,c", "quorum_lease": "2s", "bind": "127.0.0.1:0", "profile": "local"}


@contextlib.asynccontextmanager
async def three():
    """Three voters that know each other."""
    async with (
        bruit.aio.Node("a", **VOTE) as a,
        bruit.aio.Node("b", seeds=[a.address], **VOTE) as b,
        bruit.aio.Node("c", seeds=[a.address], **VOTE) as c,
    ):
        await asyncio.gather(*(node.wait_for(3, timeout=20) for node in (a, b, c)))
        yield a, b, c


@simulated(quorum="n0,n1,n2", quorum_lease="10s")
async def test_a_consistent_listing_is_awaited(cluster):
    writer, reader, _ = (node.agreed("hosts") for node in cluster.nodes)
    await writer.write({"eu/a": "1", "us/a": "2"}, timeout=30)
    assert await reader.snapshot("eu/", consistent=True) == {"eu/a": b"1"}


@simulated(quorum="n0,n1,n2", quorum_lease="10s")
async def test_locks_and_keys(cluster):
    a, b, c = cluster.nodes
    async with a.lock("nightly", timeout=20) as lock:
        assert lock.check() == lock.fence
        with pytest.raises(bruit.TimeoutError):
            await b.lock("nightly").acquire(timeout=0.1)
        with pytest.raises(bruit.TimeoutError):
            await b.lock("nightly").acquire(timeout=0)
        # One that was cancelled does not get the lock later, so the next one does.
        cancelled = asyncio.ensure_future(b.lock("nightly").acquire())
        await asyncio.sleep(0)
        following = asyncio.ensure_future(c.lock("nightly").acquire())
        cancelled.cancel()
        with pytest.raises(asyncio.CancelledError):
            await cancelled
        fence = lock.fence
    assert await asyncio.wait_for(following, 20) > fence

    keys = a.agreed("config")
    version = await keys.put("k", b"1", if_version=0, timeout=20)
    with pytest.raises(bruit.ChangedError):
        await b.agreed("config").put("k", b"2", if_version=0)
    other = await b.agreed("config").refresh()
    assert other["k"] == b"1" and other.entry("k").version == version
    async with other.watch(timeout=20) as changes:
        assert (await changes.__anext__()).key == "k"
        await keys.delete("k")
        assert (await changes.__anext__()).value is None
    async with keys.lock("k", timeout=20):
        assert (await other.refresh()).entry("k").holders.keys() == {"n0"}


@simulated(quorum="n0,n1,n2", quorum_lease="10s")
async def test_a_member_stands_only_while_its_metadata_says_so(cluster):
    a, b, _ = cluster.nodes
    elections = [node.election("databases", tags="role=db") for node in (a, b)]
    async with elections[0], elections[1]:
        for node, election in ((a, elections[0]), (b, elections[1])):
            node.meta["role"] = "db"
            async for state in election.watch(timeout=20):
                if state.is_me:
                    break
            assert state.is_me
            del node.meta["role"]
            async for state in election.watch(timeout=20):
                if not state.is_me:
                    break
            assert not state.is_me


@simulated(quorum="n0,n1,n2", quorum_lease="10s")
async def test_elections_and_a_function_that_only_one_runs(cluster):
    a, b, _ = cluster.nodes
    async with a.election("scheduler") as first:
        async for state in first.watch(timeout=20):
            if state.is_me:
                break
        async with b.election("scheduler") as second:
            async for state in second.watch(timeout=20):
                if state.leader == "n0":
                    break
            assert not state.is_me and [state async for state in first.watch(timeout=0)] == [first.state]
            while True:
                # Until its claim has arrived, it is no candidate.
                with contextlib.suppress(bruit.NotFoundError):
                    await first.hand_over("n1")
                    break
            async for state in second.watch(timeout=20):
                if state.is_me:
                    break
            assert state.leader == "n1" and state.fence == second.check()

    runs, go = [], asyncio.Event()

    @a.only_one("job", timeout=20)
    async def slow(fence):
        runs.append(fence)
        await go.wait()
        return "done"

    @b.only_one("job")
    async def skipped(fence):
        pytest.fail("two members run it")

    running = asyncio.ensure_future(slow())
    while not runs:
        await asyncio.sleep(0.001)
    assert await skipped() is None
    go.set()
    assert await running == "done"


@simulated(quorum="n0,n1,n2", quorum_lease="10s")
async def test_a_node_that_stops_while_it_waits_wakes_its_tasks(cluster):
    a, b, _ = cluster.nodes
    async with a.lock("nightly", timeout=20):
        waiting = asyncio.ensure_future(b.lock("nightly").acquire())
        await asyncio.sleep(0)
        await b.stop()
        with pytest.raises((bruit.CanceledError, bruit.StateError)):
            await asyncio.wait_for(waiting, 20)


@pytest.mark.linux("/proc")
def test_hundreds_of_waiters_need_no_thread_and_no_descriptor() -> None:
    def count(what: str) -> int:
        return len(os.listdir(f"/proc/self/{what}"))

    async def main() -> None:
        async with bruit.aio.Node("a", bind="127.0.0.1:0", profile="local", quorum="a") as node:
            keys, prices, orders = node.agreed("config"), node.map("prices"), node.log("orders")

            async def take_turn() -> int:
                async with node.lock("nightly") as lock:
                    return lock.fence

            async with node.lock("nightly", timeout=20):
                threads, descriptors = count("task"), count("fd")
                watches = [watch for _ in range(100) for watch in (keys.watch(), prices.watch(), orders.follow())]
                readers = [asyncio.ensure_future(watch.anext()) for watch in watches]
                lockers = [asyncio.ensure_future(take_turn()) for _ in range(100)]
                await asyncio.sleep(0)
                assert not any(task.done() for task in (*readers, *lockers))
                # The node may start a few of its own meanwhile.
                assert count("task") < threads + 5 and count("fd") < descriptors + 5

            await keys.put("k", b"1", timeout=20)
            prices["k"] = b"1"
            await orders.append(b"1")
            assert None not in await asyncio.wait_for(asyncio.gather(*readers), 20)
            assert len(set(await asyncio.wait_for(asyncio.gather(*lockers), 20))) == 100

    asyncio.run(main())


def test_a_task_that_is_cancelled_after_its_grant_releases_the_lock() -> None:
    async def main() -> None:
        async with three() as (a, b, _):
            lock = b.lock("nightly")
            async with a.lock("nightly", timeout=20):
                waiting = asyncio.ensure_future(lock.acquire())
                await asyncio.sleep(0)
            # Blocks the event loop, so that the task does not see the grant.
            until(lambda: lock.is_held)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            await a.lock("nightly").acquire(timeout=20)

    asyncio.run(main())


@simulated(quorum="n0,n1,n2", quorum_lease="10s")
async def test_releasing_a_pending_lock_wakes_its_task(cluster):
    a, b, _ = cluster.nodes
    async with a.lock("nightly", timeout=20):
        lock = b.lock("nightly")
        waiting = asyncio.ensure_future(lock.acquire())
        await asyncio.sleep(0)
        with pytest.raises(bruit.BusyError):
            lock.release()
        with pytest.raises(bruit.StateError):
            await asyncio.wait_for(waiting, 20)


def test_a_task_that_is_abandoned_with_its_loop_withdraws_its_claim() -> None:
    async def main() -> None:
        async with three() as (a, b, _):

            def abandon() -> None:
                loop = asyncio.new_event_loop()
                loop.set_exception_handler(lambda *_: None)
                task = loop.create_task(b.lock("nightly").acquire())
                loop.run_until_complete(asyncio.sleep(0))
                assert not task.done()
                loop.close()

            async with a.lock("nightly", timeout=20):
                await asyncio.to_thread(abandon)
                gc.collect()
                await b.agreed("other").put("k", b"1", timeout=20)
            await a.lock("nightly").acquire(timeout=20)

    asyncio.run(main())
