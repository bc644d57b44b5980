"""Handlers in an event loop: how many calls run at a time, what ends them, and which requests get a reply at the end."""

from __future__ import annotations

import asyncio
import contextlib
import logging

import bruit
import bruit.aio
import pytest
from test_aio import alone, run


@contextlib.asynccontextmanager
async def pair(**options):
    """The nodes a and b, which list each other."""
    async with alone("a", **options) as a, alone("b", seeds=[a.address], **options) as b:
        await asyncio.gather(a.wait_for(2, timeout=20), b.wait_for(2, timeout=20))
        yield a, b


def test_a_task_that_is_cancelled_inside_a_handler_fails_that_request_only(caplog):
    """This happens if several handlers await one shared task. Nobody has canceled the handler itself."""

    @run
    async def test():
        async with pair() as (a, b):
            fetching = {}

            async def fetch(key):
                await asyncio.sleep(0 if key != b"stuck" else 60)
                return key

            @b.on_message("get")
            async def get(message):
                fetching[message.data] = asyncio.create_task(fetch(message.data))
                return await fetching[message.data]

            @b.on_message("sync")
            def sync(message):
                return fetching[b"stuck"].result()

            asking = asyncio.create_task(a.request("b", b"stuck", topic="get", timeout=20))
            while b"stuck" not in fetching:
                await asyncio.sleep(0.001)
            fetching[b"stuck"].cancel()
            with pytest.raises(bruit.RemoteError, match="CancelledError"):
                await asking
            with pytest.raises(bruit.RemoteError, match="CancelledError"):
                await a.request("b", b"", topic="sync", timeout=20)
            assert (await a.request("b", b"next", topic="get", timeout=20)).data == b"next"
            assert get.active and sync.active

    test()
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [asyncio.CancelledError] * 2


@run
async def test_a_validator_whose_task_is_cancelled_accepts_and_goes_on():
    async with pair() as (a, b):
        judged = []

        @b.on_validate("news")
        async def judge(message):
            judged.append(message.data)
            if message.data == b"cancelled":
                task = asyncio.create_task(asyncio.sleep(60))
                task.cancel()
                await task
            return message.data != b"bad"

        with b.messages("news") as heard:
            for data in (b"cancelled", b"bad", b"good"):
                await a.broadcast(data, topic="news", ordered=True, timeout=10)
            assert [(await heard.anext(20)).data, (await heard.anext(20)).data] == [b"cancelled", b"good"]


@run
async def test_whatever_ends_a_reader_ends_its_registration():
    """If a program cancels all tasks, the requesters learn at once that there is no handler any more."""
    async with pair() as (a, b):
        inside = asyncio.Event()

        @b.on_message("x")
        async def x(message):
            inside.set()
            await asyncio.sleep(60)

        asking = [asyncio.create_task(a.request("b", b"", topic="x", timeout=30)) for _ in range(3)]
        await inside.wait()
        while x._stream._queue.waiting < 2:
            await asyncio.sleep(0.001)
        x._task.cancel()
        while x.active:
            await asyncio.sleep(0.001)
        with pytest.raises(bruit.NoHandlerError):
            await a.request("b", b"", topic="x", timeout=30)
        x.cancel()
        outcomes = await asyncio.gather(*asking, return_exceptions=True)
        assert sorted(type(outcome).__name__ for outcome in outcomes) == ["NoHandlerError", "NoHandlerError", "NoReplyError"]


@run
async def test_calls_run_one_at_a_time_and_in_order_unless_told_otherwise():
    async with pair() as (a, b):
        most, running, order = {}, {}, []

        async def work(message):
            topic = message.topic
            running[topic] = running.get(topic, 0) + 1
            most[topic] = max(most.get(topic, 0), running[topic])
            order.append((topic, message.data))
            # Until the maximum number of calls runs. This only gives other tasks their turns, and takes no time.
            for _ in range(50):
                await asyncio.sleep(0)
            running[topic] -= 1
            return message.data

        b.on_message("one", work)
        b.on_message("four", work, concurrency=4)
        b.on_message(topic="many", concurrency=100)(work)
        for topic in ("one", "four", "many"):
            questions = [a.request("b", b"%d" % i, topic=topic, timeout=30) for i in range(20)]
            replies = await asyncio.gather(*questions)
            assert [reply.data for reply in replies] == [b"%d" % i for i in range(20)]
        assert most["one"] == 1 and 1 < most["four"] <= 4 and most["many"] > 4
        assert [data for topic, data in order if topic == "one"] == [b"%d" % i for i in range(20)]
        for wrong in (0, "two"):
            with pytest.raises(bruit.InvalidError, match="concurrency"):
                b.on_message("x", work, concurrency=wrong)


@run
async def test_events_and_verdicts_may_be_handled_at_the_same_time():
    async with pair() as (a, b):
        both, seen = asyncio.Event(), []

        @b.on_event(kinds=bruit.JoinDone, concurrency=2)
        async def see(event):
            seen.append(event)
            if len(seen) == 2:
                both.set()
            await both.wait()

        for _ in range(2):
            await b.join(["127.0.0.1:1"], timeout=0)
        await asyncio.wait_for(both.wait(), 20)
        judged, go_on = [], asyncio.Event()

        @b.on_validate("news", concurrency=2)
        async def judge(message):
            judged.append(message)
            if len(judged) == 2:
                go_on.set()
            await go_on.wait()
            return True

        for _ in range(2):
            await a.broadcast(b"", topic="news", timeout=10)
        await asyncio.wait_for(go_on.wait(), 20)


def test_the_end_of_a_block_answers_what_was_accepted_and_logs_no_error(caplog):
    @run
    async def test():
        async with alone("a") as a:
            async with alone("b", seeds=[a.address]) as b:
                await asyncio.gather(a.wait_for(2, timeout=20), b.wait_for(2, timeout=20))
                inside = asyncio.Event()

                @b.on_message("x")
                async def x(message):
                    inside.set()
                    await asyncio.sleep(0.05)
                    return message.data

                asking = [asyncio.create_task(a.request("b", b"%d" % i, topic="x", timeout=30)) for i in range(3)]
                await inside.wait()
                while x._begun + x._stream._queue.waiting < 3:
                    await asyncio.sleep(0.001)
            assert [reply.data for reply in await asyncio.gather(*asking)] == [b"0", b"1", b"2"]

    test()
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]


@run
async def test_the_end_of_a_block_waits_no_longer_than_leave_timeout_for_a_handler():
    async with alone("a") as a:
        async with alone("b", seeds=[a.address], leave_timeout=0.2) as b:
            await asyncio.gather(a.wait_for(2, timeout=20), b.wait_for(2, timeout=20))
            inside, cancelled = asyncio.Event(), asyncio.Event()

            @b.on_message("x")
            async def x(message):
                inside.set()
                try:
                    await asyncio.sleep(60)
                finally:
                    cancelled.set()

            asking = asyncio.create_task(a.request("b", b"", topic="x", timeout=30))
            await inside.wait()
        await asyncio.wait_for(cancelled.wait(), 20)
        with pytest.raises(bruit.BruitError):
            await asking


def test_a_handler_may_be_registered_before_there_is_a_loop():
    """Like a module that defines ``node`` and its handlers at the top, and calls ``asyncio.run`` at the end."""
    node = alone("a")
    seen = []

    @node.on_message("x")
    async def x(message):
        return message.data

    @node.on_event
    def see(event):
        seen.append(event)

    @node.on_event
    def never(event):
        raise AssertionError("canceled before the start")

    never.cancel()
    node.meta["made"] = "early"
    assert x.active and see.active and not never.active

    @run
    async def main():
        async with node:
            assert (await node.request("a", b"hi", topic="x", timeout=20)).data == b"hi"
            while not any(isinstance(event, bruit.Settled) for event in seen):
                await asyncio.sleep(0.001)

    main()
    assert not x.active


def test_a_running_node_takes_handlers_in_its_loop_only():
    async def main():
        async with alone("a") as node:
            with pytest.raises(RuntimeError, match="in an event loop"):
                await asyncio.get_running_loop().run_in_executor(None, node.on_message, print)
            with pytest.raises(bruit.NoHandlerError):
                await node.request("a", b"", timeout=20)

    asyncio.run(main())


@pytest.mark.linux("/proc")
def test_thousands_of_handlers_take_no_descriptor_each(script):
    """A process may have 1,024 descriptors by default, and a program one handler for each of its topics."""
    program = """
        import asyncio, os, resource
        import bruit.aio

        async def main():
            options = dict(bind="127.0.0.1:0", profile="local")
            async with bruit.aio.Node("a", **options) as a, bruit.aio.Node("b", seeds=[a.address], **options) as b:
                await a.wait_for(2, timeout=20)
                heard, reading = set(), []
                b.on_message("first", lambda message: None)
                before = len(os.listdir("/proc/self/fd"))
                resource.setrlimit(resource.RLIMIT_NOFILE, (before + 50, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
                for i in range(1500):
                    b.on_message(f"room/{i}", lambda message: heard.add(message.topic))

                async def read(stream):
                    heard.add((await stream.anext()).data)

                reading = [asyncio.create_task(read(b.messages(f"seat/{i}"))) for i in range(100)]
                await asyncio.sleep(0)
                print(len(os.listdir("/proc/self/fd")) - before)
                for i in range(1500):
                    await a.send("b", b"", topic=f"room/{i}", reliable=True, timeout=20)
                for i in range(100):
                    await a.send("b", b"%d" % i, topic=f"seat/{i}", reliable=True, timeout=20)
                await asyncio.gather(*reading)
                while len(heard) < 1600:
                    await asyncio.sleep(0.001)

        asyncio.run(main())
    """
    # A late probe can open a connection meanwhile.
    assert int(script(program).succeed(50)) < 10


@pytest.mark.linux("/proc")
def test_a_registration_without_a_descriptor_raises(script):
    program = """
        import asyncio, gc, os, resource
        import bruit.aio

        # The loop that starts a node gets its descriptor then, so the registration needs another loop.
        node = asyncio.run(bruit.aio.Node("a", bind="127.0.0.1:0", profile="local").start())
        gc.collect()

        async def main():
            async with node:
                used = [int(name) for name in os.listdir("/proc/self/fd")]
                soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
                resource.setrlimit(resource.RLIMIT_NOFILE, (min(set(range(1024)) - set(used)), hard))
                try:
                    node.on_message("x", print)
                except bruit.IoError as error:
                    print(error.errno == 24)
                resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
                try:
                    await node.request("a", b"", topic="x", timeout=20)
                except bruit.NoHandlerError:
                    print("not registered")
                node.on_message("x", lambda message: b"yes")
                print((await node.request("a", b"", topic="x", timeout=20)).data.decode())

        asyncio.run(main())
    """
    assert script(program).succeed(50) == "True\nnot registered\nyes\n"
