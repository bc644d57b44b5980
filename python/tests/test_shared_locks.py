"""Threads and tasks share a lock object like the standard library's locks."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import bruit
import bruit.aio
import pytest
from bruit.testing import Cluster, cluster, cut, heal
from conftest import until


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    with cluster(2, quorum="n0", quorum_lease="3s") as made:
        made[0].lock("first").acquire(30)
        yield made


@pytest.fixture
def pool() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(8) as made:
        yield made


def elsewhere(call):
    """Runs a call on a new thread, which has exited afterwards."""
    with ThreadPoolExecutor(1) as one:
        return one.submit(call).result()


def in_loop(nodes, main):
    async def run():
        async with bruit.aio.Node(main.__name__, seeds=nodes.seeds(), **nodes.options) as node:
            await asyncio.wait_for(main(node), 100)

    asyncio.run(run())


@pytest.mark.parametrize("permits", [1, 3])
def test_threads_take_turns_and_each_sees_its_own_grant(nodes, pool, permits):
    lock = nodes[1].lock(f"turns {permits}", timeout=30, permits=permits)
    together, inside = threading.Barrier(permits), []

    def work(_):
        with lock:
            inside.append(fence := lock.fence)
            together.wait(30)
            assert len(inside) <= permits and lock.check() == fence
            with pytest.raises(bruit.StateError, match="not reentrant"):
                lock.acquire()
            inside.remove(fence)
        return fence

    assert len(set(pool.map(work, range(60)))) == 60
    assert not lock.is_held


def test_acquire_uses_the_timeout_of_the_lock_unless_it_gets_one(nodes, pool):
    with nodes[0].lock("default", timeout=30):
        nodes[1].agreed("warm").refresh()
        for timeout in (0.05, 0):
            lock = nodes[1].lock("default", timeout=timeout)
            with pytest.raises(bruit.TimeoutError):
                lock.acquire()
        forever = pool.submit(lock.acquire, None)
        until(lambda: lock._slots)
    assert forever.result(30) == lock.fence


def test_other_threads_time_out_and_may_release(nodes):
    lock = nodes[1].lock("foreign", timeout=30)
    fence = elsewhere(lock.acquire)
    # These threads probably reuse the holder's thread ID.
    for timeout in (0, 0.05):
        with pytest.raises(bruit.TimeoutError, match="'foreign' is held or awaited by another thread"):
            elsewhere(lambda timeout=timeout: lock.acquire(timeout))
    assert lock.check() == fence
    lock.release()
    elsewhere(lock.__enter__)
    lock.__exit__(None, None, None)
    assert not lock.is_held


def test_a_block_that_has_released_leaves_the_next_holder_alone(nodes):
    lock = nodes[1].lock("early", timeout=30)
    with lock:
        lock.release()
        fence = elsewhere(lock.acquire)
        with pytest.raises(bruit.StateError, match="not held"):
            lock.check()
    assert lock.check() == fence
    lock.release()
    with lock:
        lock.release()
        lock.acquire()
    assert not lock.is_held


def test_a_thread_without_a_permit_releases_the_oldest(nodes):
    lock = nodes[1].lock("oldest", timeout=30, permits=2)
    elsewhere(lock.acquire)
    assert not lock.locked() and lock.holder() == "n1"
    second = elsewhere(lock.acquire)
    assert lock.locked() and lock.is_held
    with pytest.raises(bruit.StateError, match="several permits"):
        lock.check()
    lock.release()
    assert lock.check() == second


def test_a_lost_lock_excludes_other_threads_until_it_is_released(pool):
    with cluster(2, quorum="n0", quorum_lease="2s") as (voter, node):
        lock = node.lock("lost", timeout=60)
        with pytest.raises(bruit.LostError), lock:
            waiting = pool.submit(lock.acquire)
            cut(voter, node)
            until(lambda: not voter.lock("lost").locked(), 30)
            heal(voter, node)
            assert not lock.locked(60) and not lock.is_held and not waiting.done()
        assert waiting.result(60) == lock.check()


def test_a_stop_ends_the_wait_for_another_thread(nodes, pool):
    node = nodes.add()
    lock = node.lock("stopped", timeout=60)
    lock.acquire()
    waiting = pool.submit(lock.acquire)
    until(lambda: lock._queue)
    node.stop()
    assert isinstance(waiting.exception(30), bruit.CanceledError)


@pytest.mark.unix("fork")
def test_a_forked_child_does_not_wait_for_a_thread_of_its_parent(script):
    program = """
    import os, threading, warnings
    import bruit

    warnings.simplefilter("ignore")
    with bruit.Node("a", bind="127.0.0.1:0", profile="local", quorum="a", quorum_lease="1s") as node:
        lock = node.lock("nightly")
        holder = threading.Thread(target=lambda: (lock.acquire(), lock._mutex.acquire()))
        holder.start()
        holder.join()
        if os.fork() == 0:
            for call in (lock.acquire, lock.release, lock.check, lock.locked):
                try:
                    call()
                except bruit.ForkedError:
                    continue
                os._exit(1)
            os._exit(0)
        assert os.wait()[1] == 0
    """
    script(program).succeed()


def test_any_member_learns_who_holds_a_lock(nodes):
    for make in (lambda node: node.lock("asked"), lambda node: node.agreed("keys").lock("asked")):
        theirs, ours = make(nodes[0]), make(nodes[1])
        assert not ours.locked() and ours.holder() is None
        with theirs:
            assert ours.locked() and ours.holder() == theirs.holder() == "n0" and not ours.is_held
        assert not theirs.locked()
    # More names than a node can replicate at once.
    locks = [nodes[1].lock(f"asked {n}") for n in range(50)]
    assert not any(lock.locked() for lock in locks)


@pytest.mark.slow
def test_more_tasks_than_a_node_has_claims_take_turns_in_order(nodes):
    async def crowd(node):
        lock, order = node.lock("crowd"), []

        async def work(number):
            async with lock:
                order.append(number)
                await asyncio.sleep(0)
                assert order[-1] == number

        await asyncio.gather(*map(work, range(1100)))
        assert order == list(range(1100))

    in_loop(nodes, crowd)


def test_a_cancelled_task_passes_its_turn_on(nodes):
    async def cancelling(node):
        lock = node.lock("cancelled")
        async with lock:
            assert await lock.locked() and await lock.holder() == node.name
            with pytest.raises(bruit.StateError, match="not reentrant"):
                await lock.acquire()
            queued, woken, last = (asyncio.ensure_future(lock.acquire()) for _ in range(3))
            with pytest.raises(bruit.TimeoutError):
                await asyncio.ensure_future(lock.acquire(0.01))
            queued.cancel()
            await asyncio.wait([queued])
        woken.cancel()
        assert await last == lock.fence and woken.cancelled()
        following = asyncio.ensure_future(lock.acquire())
        await asyncio.to_thread(lock.release)
        assert await following > last.result()

    in_loop(nodes, cancelling)
