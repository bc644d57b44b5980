"""What only simulated nodes do: virtual time, true crashes and pauses, and exact replay."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pathlib
import random
import re
import subprocess
import sys
from unittest.mock import create_autospec

import bruit
import pytest
from bruit import sim
from bruit.aio.testing import simulate

EXAMPLE = pathlib.Path(__file__).parents[2] / "examples" / "python" / "fencing_bug.py"


def python(*args, **env):
    command = [sys.executable, "-W", "error", *args]
    return subprocess.run(command, env={**os.environ, **env}, capture_output=True, text=True, check=False)


@pytest.fixture
def world():
    with sim.World(7, quorum="n0,n1,n2", quorum_lease="2s") as made:
        made.cluster(3)
        made.run_until_agree(30)
        yield made


def test_sleeps_and_timeouts_take_virtual_time(world):
    async def main():
        await world.node(1).lock("l").acquire()
        began = world.now
        await asyncio.sleep(5)
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.Event().wait(), 3)
        with pytest.raises(bruit.TimeoutError, match="held by n1"):
            await world.node(0).lock("l", timeout=2).acquire()
        assert [job async for job in world.node(0).log("l").consume("g", timeout=1)] == []
        return world.now - began

    assert 11 <= world.run(main()) < 15


def test_a_task_that_polls_lets_time_pass(world):
    async def main():
        world.node(0).map("m")["k"] = "v"
        while "k" not in world.node(1).map("m"):
            await asyncio.sleep(0)

    world.run(main())


def test_a_pause_freezes_tasks_and_handlers_and_a_crash_ends_them(world):
    node, steps = world.node(0), []

    async def tick(name):
        try:
            while True:
                await asyncio.sleep(0.1)
                steps.append(name)
        finally:
            steps.append("finally")

    async def parent():
        await asyncio.create_task(tick("child"))

    def steps_in_a_second():
        steps.clear()
        world.run_for(1)
        return set(steps)

    task = node.spawn(parent())
    node.on_message(lambda _: tick("handler"))
    world.publish(1)
    assert steps_in_a_second() == {"child", "handler"}
    world.pause(0)
    assert not steps_in_a_second()
    with pytest.raises(bruit.StateError, match="paused"):
        node.map("m")
    world.resume(0)
    assert steps_in_a_second() == {"child", "handler"}
    world.restart(0)
    assert not steps_in_a_second() and task.cancelled()
    assert (node.state, world.node(0).state) == ("stopped", "running")
    with pytest.raises(bruit.StateError, match="stopped"):
        node.map("m")


def test_a_paused_leader_loses_and_stands_again(world):
    async def main():
        async with world.node(0).election("e") as first:
            await asyncio.sleep(10)
            fence = first.check()
            async with world.node(1).election("e") as second:
                world.pause(0)
                await asyncio.sleep(10)
                world.resume(0)
                assert second.is_leader and not first.is_leader
                await asyncio.sleep(5)
                await second.hand_over("n0")
            await asyncio.sleep(1)
            assert first.state.fence > fence

    world.run(main())


def test_a_power_loss_drops_what_was_not_flushed():
    async def scenario(cluster):
        values = cluster.nodes[0].map("m")
        await values.put("durable", "1").wait(durable=True)
        values["volatile"] = "1"
        await cluster.power_off(0)
        return list((await cluster.restart(0)).map("m"))

    assert simulate(scenario, 1, seeds=range(3)) == [["durable"]] * 3


def test_a_deadlock_names_the_seed_and_the_waiter(world):
    async def stuck():
        await asyncio.Event().wait()

    with pytest.raises(sim.SimulationError, match="seed 7.*deadlock.*\n.*waits in stuck") as failure:
        world.run(stuck())
    assert failure.value.seed == 7 and isinstance(failure.value.__cause__, bruit.DeadlockError)


def test_the_time_limit_names_the_seed_and_the_waiter(world):
    async def stuck():
        async with world.node(0).lock("l"), world.node(1).lock("l"):
            pass

    with pytest.raises(sim.SimulationError, match="seed 7.*time limit of 10 .*\n.*waits in stuck"):
        world.run(stuck(), limit=10)


def test_what_is_not_simulated_says_so(world):
    node = world.node(0)

    async def main():
        for call in [
            lambda: node.keys(),
            lambda: node.join("example.com"),
            lambda: node.configure(seeds=list),
            lambda: node.log("l", store=create_autospec(bruit.LogStore, instance=True)),
            lambda: next(node.query(b"", timeout=1)),
            lambda: next(node.map("flags").watch()),
            lambda: next(node.messages()),
            lambda: asyncio.to_thread(print),
            lambda: asyncio.open_connection("127.0.0.1", 1),
        ]:
            with pytest.raises(bruit.UnsupportedError, match="simulat"):
                await call()

    world.run(main())


def test_an_ignored_option_is_reported_once(caplog):
    with sim.World(http="127.0.0.1:1") as world:
        world.cluster(2)
        world.add()
        with pytest.raises(TypeError, match="indexes"):
            world.add(seeds=["127.0.0.1:1"])
    assert caplog.text.count("http has no effect on a simulated node") == 1


def test_a_node_with_another_key_stays_out():
    with sim.World(keys=[bruit.generate_key()]) as world:
        world.cluster(2)
        world.add(seeds=[0], keys=[bruit.generate_key()])
        world.run_for(30)
        assert [len(world.members(i)) for i in range(3)] == [2, 2, 1]


def test_a_paused_or_crashed_node_says_so():
    async def main(world):
        world.node(1).on_stream("sink", lambda stream: stream.read())
        stream, log = await world.node(0).open_stream("n1", "sink"), world.node(0).log("orders")
        await log.append(b"17")
        reader = log.follow()
        world.pause(0)
        with pytest.raises(bruit.StateError, match="paused"):
            await stream.write(b"late")
        world.kill(0)
        with pytest.raises(bruit.IoError, match="has crashed"):
            await reader.anext()

    with sim.World(disks=True) as world:
        world.cluster(2, "full")
        world.run(main(world))


def test_a_node_cannot_be_awaited_outside_its_world(world):
    node = world.node(0)
    for call in (lambda: node.ping("n1"), lambda: node.request("n1", b""), lambda: node.messages().anext()):
        with pytest.raises(bruit.StateError, match="World.run"):
            asyncio.run(call())
    world.close()
    asyncio.run(node.stop())
    with pytest.raises(bruit.StateError):
        asyncio.run(node.leave())


def test_a_world_goes_on_after_ctrl_c(world):
    async def interrupted():
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        world.run(interrupted())
    assert world.run(asyncio.sleep(1, "done")) == "done"


def test_a_data_dir_is_a_simulated_disk(tmp_path):
    with sim.World() as world:
        i = world.add(data_dir=str(tmp_path))
        world.run(world.node(i).log("orders").append(b"17"))
        world.restart(i)
        assert world.run(world.node(i).log("orders").follow().anext(60)).data == b"17"
    assert not list(tmp_path.iterdir())


async def busy_cluster(cluster):
    """Uses every feature under faults, and returns all that it has observed."""
    seen = []

    def note(*what):
        seen.append((asyncio.get_running_loop().time(), *what))

    async def work(node):
        async for job in node.log("jobs").consume("workers"):
            note(job.id, job.attempt)
            job.ack()

    async def produce(node):
        node.on_message(lambda message: random.choice([b"", None]))
        while True:
            done, _ = await asyncio.wait([asyncio.create_task(node.request(f"n{i}", b"")) for i in range(3)])
            note([task.exception() or task.result() for task in done])
            try:
                async with node.lock("l") as lock:
                    node.map("m")[node.name] = str(lock.fence)
                    await node.log("jobs").append(b"")
                    note(node.map("m").snapshot())
            except bruit.LostError:
                note("lost")
            await asyncio.sleep(random.random())

    async def share(node):
        node.on_stream(lambda stream: stream.write(b"hello"))
        while True:
            with contextlib.suppress(bruit.BruitError):
                note(await node.cache("c").incr("hits"), node.rate("r").add(), [reply async for reply in node.query(b"")])
                note(await (await node.open_stream(f"n{random.randrange(3)}", timeout=1)).read(5))
            await asyncio.sleep(random.random())

    cluster.serve(share)
    cluster.serve(work)
    cluster.serve(produce)
    await cluster.chaos(3, longest=1.5)
    await cluster.until(lambda: len(seen) > 30)
    return repr((seen, cluster.world.trace))


def history(seed):
    options = {"quorum": "n0,n1,n2", "quorum_lease": "1s", "probe_interval": "500ms"}
    return simulate(busy_cluster, seeds=[seed], network={"loss": 0.05}, **options)[0]


@pytest.mark.slow
def test_a_seed_replays_exactly_in_any_process():
    expected = history(1)
    for hash_seed in ("1", "2"):
        done = python(__file__, PYTHONHASHSEED=hash_seed)
        assert (done.stdout.strip(), done.stderr) == (expected, "")


@pytest.mark.slow
def test_the_example_finds_its_bug_and_the_fix_passes():
    found = python(EXAMPLE)
    assert found.returncode == 1 and "was issued twice" in found.stderr
    seed = re.search(r"BRUIT_SIM_SEED=(\d+)", found.stderr)[1]
    assert python(EXAMPLE, BRUIT_SIM_SEED=seed).stderr == found.stderr
    fixed = python(EXAMPLE, "--fixed", BRUIT_SIM_SEED=seed)
    assert (fixed.returncode, fixed.stderr) == (0, "")


if __name__ == "__main__":
    print(history(1))
