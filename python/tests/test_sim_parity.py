"""Each test runs unchanged on real nodes and on simulated ones."""

from __future__ import annotations

import asyncio
import contextlib

import bruit
import bruit.aio.testing
import pytest

VOTERS = {"quorum": "n0,n1,n2", "quorum_lease": "2s"}
LONG = 60


def on_both(**options):
    def decorate(scenario):
        def test(bruit_run):
            bruit_run(scenario, seeds=[1], **options)

        return test

    return decorate


@on_both()
async def test_messages_reach_handlers_and_streams(cluster):
    a, b, c = cluster.nodes
    got, stream = [], c.messages("news")
    b.on_message("direct", lambda message: got.append((message.sender, message.data)))
    for data in (b"1", bytearray(b"2")):
        await a.send("n1", data, topic="direct", reliable=True)
    number = await a.broadcast(b"hello", topic="news")
    message = await stream.anext(LONG)
    assert isinstance(message, bruit.Message) and isinstance(a, bruit.aio.Node)
    assert (message.data, message.number, message.is_request) == (b"hello", number, False)
    await cluster.until(lambda: got == [("n0", b"1"), ("n0", b"2")])
    with pytest.raises(bruit.NotFoundError):
        await a.send("nobody", b"")
    with pytest.raises(TypeError, match="encode"):
        await a.send("n1", "text")


@on_both()
async def test_requests_get_replies_or_errors(cluster):
    a, b, _ = cluster.nodes

    @b.on_message("upper")
    async def upper(message):
        if not message.data:
            raise bruit.BusyError("later")
        return message.data.upper()

    b.on_message("silent", lambda message: None)
    b.on_message("fail", lambda message: message.fail("no"))
    assert await a.request("n1", b"a", topic="upper", timeout=LONG) == bruit.Reply(b"A", "n1", "upper")
    errors = {"upper": bruit.BusyError, "silent": bruit.NoReplyError, "fail": bruit.RemoteError, "none": bruit.NoHandlerError}
    for topic, error in errors.items():
        with pytest.raises(error):
            await a.request("n1", b"", topic=topic, timeout=LONG)
    cluster.partition([0], [1])
    with pytest.raises(bruit.TimeoutError):
        await a.request("n1", b"a", topic="upper", timeout=0.05)


@on_both()
async def test_maps_replicate_and_report_changes(cluster):
    a, b, c = [await node.map("flags").settled(LONG) for node in cluster.nodes]
    watch = b.watch("user/")
    a["other"] = b"0"
    await a.put("user/1", "ann", ttl=3600).wait(2, LONG, durable=True)
    assert isinstance(c, bruit.aio.Map) and c == {"other": b"0", "user/1": b"ann"}
    assert await watch.anext(LONG) == c.entry("user/1") and 0 < c.ttl("user/1") <= 3601
    assert c.scan(after="other") == dict(c.range("p")) == c.snapshot("u") == {"user/1": b"ann"}
    with pytest.raises(bruit.ChangedError):
        c.put("other", "1", if_local_version=0)
    del c["user/1"]
    assert (await watch.anext(LONG)).value is None
    cluster.partition([0], [1, 2])
    with pytest.raises(bruit.TimeoutError, match="n1"):
        await a.put("k", "v").wait("majority", 0.05)
    b.close()
    assert await watch.anext() is None
    with pytest.raises(bruit.StateError):
        b["other"]


@on_both()
async def test_sets_counters_registers_and_flags_converge(cluster):
    a, b, _ = cluster.nodes
    for node in (a, b):
        node.set("names").add(node.name)
        node.counter("hits").add(2)
    a.register("motd").put("hi")
    a.flag("on").enable()
    await cluster.until(lambda: b.set("names") == {"n0", "n1"} and b.counter("hits").value == 4)
    await cluster.until(lambda: b.register("motd").value == b"hi" and b.flag("on"))
    assert b.set("names") & {"n0"} == {"n0"}


@on_both(**VOTERS)
async def test_locks_exclude_and_fence(cluster):
    a, b, c = cluster.nodes
    first, keys = a.lock("job"), b.agreed("state")
    fence = await first.acquire()
    with pytest.raises(bruit.TimeoutError, match="n0"):
        await b.lock("job", timeout=0).acquire()
    assert await c.lock("job").holder(LONG) == "n0"
    cluster.partition([0], [1, 2])
    async with b.lock("job") as second:
        assert second.fence > fence
        with pytest.raises(bruit.LostError):
            first.check()
        with pytest.raises(bruit.LostError):
            await keys.put("k", "old", while_holding=second.grant(fence), timeout=LONG)
        version = await keys.put("k", "new", while_holding=second, timeout=LONG)
    with pytest.raises(bruit.ChangedError):
        await keys.transact(when=[keys.value("k") != "new"], then=[bruit.Delete("k")], timeout=LONG)
    assert (await c.agreed("state").refresh(LONG)).entry("k") == bruit.AgreedEntry("k", b"new", version, "n1")
    with pytest.raises(bruit.NoQuorumError):
        await a.lock("other", timeout=0.05).acquire()


@on_both(**VOTERS)
async def test_an_election_replaces_a_crashed_leader(cluster):
    terms = []

    async def campaign(node):
        node.meta["role"] = "scheduler"
        async with node.election("scheduler", tags="role=scheduler") as election:
            async for state in election.watch():
                if state.is_me:
                    terms.append((state.fence, cluster.nodes.index(node)))

    cluster.serve(campaign)
    await cluster.until(lambda: terms)
    fence, leader = terms[-1]
    await cluster.kill(leader)
    await cluster.until(lambda: terms[-1][1] != leader)
    assert terms[-1][0] > fence


@on_both()
async def test_logs_replicate_and_named_readers_resume(cluster):
    a, b, _ = [node.log("orders") for node in cluster.nodes]
    await a.append_all([("paid", b"1"), ("sent", b"1")])
    once, twice = [await a.append(b"2", "paid", idempotency_key="2") for _ in range(2)]
    assert (once.is_duplicate, twice.is_duplicate) == (False, True)
    await twice.wait(2, LONG)
    assert [(event.member, event.data) async for event in b.read("paid")] == [("n0", b"1"), ("n0", b"2")]
    (await b.follow("billing").anext(LONG)).done()
    await cluster.nodes[1].stop(LONG)
    topics = []
    (await cluster.restart(1)).log("orders").on_event(lambda event: topics.append(event.topic), reader="billing")
    await a.append(b"", "last")
    await cluster.until(lambda: topics == ["sent", "paid", "last"])


@on_both(**VOTERS)
async def test_an_ordered_log_has_one_order(cluster):
    logs = [node.log("ledger", one_order=True) for node in cluster.nodes]
    await asyncio.gather(*(log.append(bytes([i])) for i, log in enumerate(logs)))
    read = [(await reader.anext(LONG)).data for reader in [log.follow() for log in logs] for _ in logs]
    assert read == read[:3] * 3 and sorted(read[:3]) == [b"\0", b"\1", b"\2"]


@on_both(nodes=1)
async def test_a_reader_is_told_what_it_has_missed(cluster):
    log = cluster.nodes[0].log("l")
    await log.append_all([("", b"old")] * 3)
    first = await log.follow().anext(LONG)
    await log.purge()
    await log.append(b"new")
    assert [(event.data, event.missing) async for event in log.read(position=first.position)] == [(b"new", 2)]


@on_both()
async def test_a_queue_redelivers_the_jobs_of_a_crashed_worker(cluster):
    a, b, c = [node.log("jobs") for node in cluster.nodes]
    await (await a.append(b"job")).wait(2, LONG)
    held = await b.consume("workers").anext(LONG)
    assert (held.data, held.attempt) == (b"job", 1)
    await cluster.kill(1)
    jobs = c.consume("workers")
    (job := await jobs.anext(LONG)).retry()
    (again := await jobs.anext(LONG)).reject()
    assert (again.id, again.attempt) == (held.id, job.attempt + 1)
    assert (await a.follow(topic="dead-letter/").anext(LONG)).data == b"job"


@on_both(**VOTERS)
async def test_acknowledged_data_survives_a_power_loss_of_all(cluster):
    node = cluster.nodes[0]
    await node.agreed("config").put("k", "v", timeout=LONG)
    await node.map("m").put("k", "v").wait(0, LONG, durable=True)
    await node.log("l").append(b"v")
    for fault in (cluster.power_off, cluster.restart):
        for i in range(3):
            await fault(i)
    node = cluster.nodes[0]
    assert await node.agreed("config").get("k", consistent=True, timeout=LONG) == b"v"
    assert node.map("m")["k"] == (await node.log("l").follow().anext(LONG)).data == b"v"


@on_both()
async def test_a_leave_is_reported(cluster):
    a, b, _ = cluster.nodes
    events, group = a.events(kinds=bruit.MemberLeft), await a.group()
    async with b:
        b.on_message(lambda message: None)
    assert (await events.anext(LONG)).member.name == "n1" and b.state == "stopped"
    await cluster.until(lambda: "n1" not in group)


@on_both()
async def test_a_crash_may_interrupt_the_wait_for_a_failed_task(cluster):
    async def program(node):
        tasks.extend(map(asyncio.create_task, [node.request("nobody", b""), asyncio.sleep(3600)]))
        await asyncio.wait(tasks)

    tasks = []
    cluster.spawn(0, program(cluster.nodes[0]))
    await cluster.until(lambda: tasks and tasks[0].done())
    await cluster.kill(0)
    return tasks


@on_both()
async def test_programs_restart_with_their_nodes_under_chaos(cluster):
    started = []

    async def program(node):
        started.append(node)

    cluster.serve(program)
    await cluster.chaos(4, longest=0.02)
    await cluster.until(lambda: all(node in started and len(node.members().alive) == 3 for node in cluster.nodes))


@pytest.mark.parametrize("place", ["test", "spawn", "task", "callback", "handler"])
def test_an_exception_fails_the_test(bruit_run, place):
    async def fail(*_):
        raise AssertionError("planted")

    async def scenario(cluster):
        if place == "task":
            return await cluster.until(asyncio.create_task(fail()).done)
        if place == "test":
            await fail()
        elif place == "spawn":
            cluster.spawn(0, fail())
        elif place == "callback":
            asyncio.get_running_loop().call_soon(fail().send, None)
        else:
            cluster.nodes[0].on_message(fail)
            await cluster.nodes[0].send("n0", b"")
        await asyncio.Event().wait()

    with pytest.raises(AssertionError, match="planted"):
        bruit_run(scenario, 1)


@on_both(str_payloads=True)
async def test_text_is_sent_as_utf_8(cluster):
    a, b, _ = cluster.nodes
    b.on_message("upper", lambda message: message.data.decode().upper())
    assert (await a.request("n1", "é", topic="upper", timeout=LONG)).data == "É".encode()
    await a.log("notes").append("é")
    assert (await b.log("notes").follow().anext(LONG)).data == "é".encode()


@on_both(**VOTERS)
async def test_one_member_completes_a_job_after_a_failed_attempt(cluster):
    jobs, fences = [node.agreed("jobs") for node in cluster.nodes], []
    with pytest.raises(ZeroDivisionError):
        await jobs[0].run_once("day", lambda fence: fence / 0, timeout=LONG)
    ran = await asyncio.gather(*(keys.run_once("day", fences.append, timeout=LONG) for keys in jobs))
    assert (sorted(ran), len(fences)) == ([False, False, True], 1)


@on_both()
async def test_a_cache_serves_all_members_and_survives_a_crash(cluster):
    a, b, c = [node.cache("pages", copies=2) for node in cluster.nodes]
    await cluster.until(lambda: all(cache.stats().is_settled and cache.stats().members == 3 for cache in (a, b, c)))
    pages = {f"page {i}": b"x" for i in range(20)}
    await a.set_many(pages)
    assert [await cache.incr("hits") for cache in (a, b, c)] == [1, 2, 3]
    assert [bool(await cache.acquire("api", limit=2, window=3600)) for cache in (a, b, c)] == [True, True, False]
    await cluster.kill(0)
    await cluster.until(lambda: b.stats().members == 2)
    assert await b.get_many(pages) == pages


@on_both()
async def test_rates_texts_and_nested_collections_converge(cluster):
    a, b, _ = cluster.nodes
    rates = [await node.rate("api", window=3600).settled(LONG) for node in (a, b)]
    assert rates[0].acquire(2, limit=2)
    await cluster.until(lambda: rates[1].add(0) == 2)
    assert not rates[1].acquire(limit=2)
    for node, word in ((a, "x"), (b, "y")):
        node.text("notes").insert(0, word)
        node.map_of("teams", "set")["red"].add(word)
    await cluster.until(lambda: sorted(str(a.text("notes"))) == sorted(b.map_of("teams", "set")["red"]) == ["x", "y"])


@on_both()
async def test_a_query_gathers_replies(cluster):
    a, b, c = cluster.nodes
    b.on_message("load", lambda message: b"7")
    c.on_message("load", lambda message: message.fail("no"))
    query = a.query(b"", topic="load", timeout=LONG)
    assert {reply.sender: reply.error is None async for reply in query} == {"n1": True, "n2": False}
    assert query.gathered.in_time
    cluster.partition([0], [1, 2])
    query = a.query(b"", topic="load", timeout=0.05)
    assert [reply async for reply in query] == [] and not query.gathered.in_time


@on_both(stream_window="64KiB")
async def test_a_stream_holds_back_its_writer(cluster):
    a, b, _ = cluster.nodes
    may_read, data = asyncio.Event(), bytes(range(256)) * 1000

    @b.on_stream("upload")
    async def count(stream):
        await may_read.wait()
        await stream.write(b"%d" % len(await stream.read()))

    async with await a.open_stream("n1", "upload", timeout=0.2) as stream:
        with pytest.raises(bruit.TimeoutError) as held_back:
            await stream.write(data)
        may_read.set()
        stream.timeout = LONG
        await stream.write(data[held_back.value.characters_written :])
        stream.write_eof()
        assert await stream.read() == b"256000"


@on_both(send_queue="64KiB", inbox_bytes="64KiB", max_message="32KiB")
async def test_a_slow_reader_causes_backpressure(cluster):
    a, b, _ = cluster.nodes
    inbox, sent = b.messages(), 0
    with pytest.raises(bruit.BusyError):
        while sent < 1000:
            await a.send("n1", bytes(16_000), reliable=True, timeout=0.2)
            sent += 1
    last = asyncio.create_task(a.send("n1", b"last", reliable=True, timeout=LONG))
    assert [len((await inbox.anext(LONG)).data) for _ in range(sent + 1)] == [16_000] * sent + [4]
    await last


@on_both()
async def test_handlers_decide_on_joiners_and_broadcasts(cluster):
    a, b, c = cluster.nodes
    news, asked = b.messages("news"), []
    b.on_validate("news", lambda message: message.data != b"spam")
    for data in (b"spam", b"ham"):
        await a.broadcast(data, topic="news", ordered=True)
    assert (await news.anext(LONG)).data == b"ham"
    for node in (a, b):
        node.on_join(lambda member: asked.append(member.name) or False)
    c = await cluster.restart(2)
    await cluster.until(lambda: c.refusal() is not None)
    assert set(asked) == {"n2"}


@on_both()
async def test_a_running_node_is_inspected_and_configured(cluster):
    a, b, _ = cluster.nodes
    a.meta["role"] = "db"
    assert a.configure(probe_interval="700ms") == []
    assert (a.get("probe_interval"), a.meta["role"]) == ("700ms", "db")
    assert await a.ping("n1", timeout=LONG) > 0 and (await b.sync("n0", timeout=LONG)).member == "n0"
    assert [member.name for member in b.random_members(3, tags="role=db")] == ["n0"]
    b.on_message(lambda message: None)
    assert await a.broadcast(b"", receipt=True, timeout=LONG) == bruit.Reach(listed=2, reached=1)


@on_both()
async def test_appends_and_purges_take_effect_in_call_order(cluster):
    log = cluster.nodes[0].log("orders")
    append = [log.append(bytes([n]), idempotency_key=None if n % 3 else f"key {n}") for n in range(40)]
    await asyncio.gather(*append[:20], log.purge(), *append[20:])
    assert [event.data[0] async for event in log.read()] == list(range(20, 40))


@on_both(stream_window="64KiB")
async def test_a_truncated_write_never_looks_complete(cluster):
    a, b, _ = cluster.nodes
    incoming = asyncio.Queue()
    b.on_stream(incoming.put_nowait)
    for is_cancelled, end in ((True, "close"), (True, "write_eof"), (False, "close")):
        near = await a.open_stream("n1")
        writing = asyncio.create_task(near.write(bytes(3_000_000)))
        far = await incoming.get()
        await far.readexactly(1)
        if is_cancelled:
            writing.cancel()
            await asyncio.wait([writing])
        getattr(near, end)()
        await asyncio.gather(writing, return_exceptions=True)
        with pytest.raises(bruit.RemoteError, match="middle of a write"):
            await far.read()


@pytest.mark.parametrize("ending", ["leave", "stop"])
def test_waits_end_with_their_node(bruit_run, ending):
    async def scenario(cluster):
        node = cluster.nodes[0]
        kept = []
        cluster.nodes[1].on_stream("idle", kept.append)
        stream = await node.open_stream("n1", "idle")
        closing, growing = asyncio.create_task(stream.wait_closed()), asyncio.create_task(node.wait_for(9))
        await node.ping("n1", timeout=LONG)
        assert not closing.done()
        await asyncio.gather(getattr(node, ending)(1), return_exceptions=True)
        await asyncio.wait_for(asyncio.gather(closing, stream.wait_closed()), LONG)
        for wait in (growing, node.wait_for(9)):
            with pytest.raises(bruit.StateError):
                await asyncio.wait_for(wait, LONG)

    bruit_run(scenario, seeds=[1])


def test_nodes_take_a_file_keys_and_metadata(bruit_run, tmp_path):
    (tmp_path / "node.conf").write_text("meta.zone = a\nmeta.role = file\nquorum_lease = 7s\nprofile = lan\n")

    async def scenario(cluster):
        node = await cluster.restart(-1)
        assert node.name == "n2"
        assert dict(node.local.meta) == {"zone": "a", "role": "db"}
        assert node.get("quorum_lease") == "7s"
        assert node.get("probe_interval") == "1s"
        await node.wait_for(3, LONG)

    arguments = {"config_file": tmp_path / "node.conf", "keys": iter([bruit.generate_key()]), "data_dir": str(tmp_path)}
    bruit_run(scenario, seeds=[1], meta={"role": "db"}, leave_timeout=1, log_level=10, cluster=None, **arguments)


@on_both()
async def test_a_killed_writer_never_completes_its_stream(cluster):
    opened = asyncio.get_running_loop().create_future()
    cluster.nodes[1].on_stream("file", opened.set_result)

    async def send():
        with contextlib.closing(await cluster.nodes[0].open_stream("n1", "file")) as stream:
            await stream.write(b"half")
            await asyncio.sleep(3600)

    cluster.spawn(0, send())
    stream = await opened
    assert await stream.readexactly(4) == b"half"
    await cluster.kill(0)
    with pytest.raises(bruit.UnreachableError):
        await stream.read()


@on_both()
async def test_a_cancelled_handler_never_completes_its_stream(cluster):
    @cluster.nodes[1].on_stream("file")
    async def send(stream):
        await stream.write(b"half")
        asyncio.current_task().cancel()
        await asyncio.sleep(3600)

    stream = await cluster.nodes[0].open_stream("n1", "file")
    with pytest.raises(bruit.RemoteError):
        await stream.read()


@on_both()
async def test_a_watch_of_a_stopped_node_ends(cluster):
    node = cluster.nodes[0]
    await node.stop()
    for watch in (node.watch_meta(), node.watch_deltas(), node.watch_gossip()):
        assert await watch.anext(LONG) is None
        assert watch.ended


@on_both()
async def test_a_condition_can_be_a_coroutine(cluster):
    with pytest.raises(bruit.TimeoutError):
        await cluster.until(lambda: asyncio.sleep(0, False), 0)


def test_real_nodes_report_what_they_ignore_in_a_file(tmp_path, caplog):
    (tmp_path / "node.conf").write_text("cluster = shop\n")
    bruit.aio.testing.run(lambda _: asyncio.sleep(0), 1, config_file=tmp_path / "node.conf")
    assert "ignores this file's cluster" in caplog.text
