"""Members with different retention around a log's only store, and what a process flushes when it exits."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import bruit
import pytest
from conftest import NO_FALSE_DEATHS, until

# With the default window, a member that joins could still get expired events as broadcasts.
OPTIONS = {"bind": "127.0.0.1:0", "profile": "local", "cluster": "only-store", "broadcast_window": "128KiB"}
JOBS = 400

# It appends the given number of events, and leaves at the message "leave".
STORE = """
    import sys, threading, bruit
    directory, count, *seeds = sys.argv[1:]
    with bruit.Node("store", bind="127.0.0.1:0", profile="local", cluster="only-store", data_dir=directory, seeds=seeds) as node:
        may_leave = threading.Event()
        node.on_message("leave", lambda message: may_leave.set())
        node.log("jobs").append_all([("", b"%1000d" % n) for n in range(int(count))])
        node.wait_for(2, timeout=20)
        print("ready")
        may_leave.wait()
"""

ONE_JOB = f"""
    import sys, bruit
    node = bruit.Node(seeds=sys.argv[1], data_dir=sys.argv[2], **{OPTIONS}, **{NO_FALSE_DEATHS}).start()
    job = node.log("jobs").consume("render").next(30)
    node.map("results").put(job.data, "done")
    job.ack()
"""

both_endings = pytest.mark.parametrize("ending", ["leave", "kill"])


@pytest.fixture
def member():
    with bruit.Node("member", **OPTIONS) as node:
        yield node


@pytest.fixture
def store(script, tmp_path, member):
    def start(count=0):
        process = script(STORE, str(tmp_path / "store"), str(count), member.address)
        process.expect("ready", 60)
        return process

    return start


def cli(node, command):
    arguments = [sys.executable, "-m", "bruit", command, "--address", node.address, "--cluster", "only-store"]
    return subprocess.run(arguments, capture_output=True, text=True).stdout


def end(process, member, ending):
    if ending == "kill":
        process.kill()
    else:
        member.send("store", b"", topic="leave")
        assert process.finish(60)[0] == 0
    member.wait_for(lambda members: len(members.alive) == 1, timeout=60)


@both_endings
def test_a_group_waits_for_the_backlog_of_the_store(member, store, ending, caplog):
    process, log = store(JOBS), member.log("jobs", keep_bytes="64KiB")
    until(lambda: log.is_complete and member.stats()["event_log_records"] < JOBS / 2, 30)
    end(process, member, ending)
    consumer, done = log.consume("render"), set()
    until(lambda: 'start "store"' in caplog.text, 30)
    store()
    while len(done) < JOBS:
        job = consumer.next(30)
        done.add(job.data)
        job.ack()


def test_an_ordered_group_keeps_causal_order_across_a_hole(member, store, tmp_path):
    store(20)
    options = {"seeds": member.address, "data_dir": tmp_path / "copy", **OPTIONS}
    with bruit.Node("copy", **options) as node:
        log = node.log("jobs")
        assert len(list(log.read(timeout=30))) == 20
        for number in range(20, 40):
            log.append(b"%1000d" % number).wait(1, timeout=30)
    # The hole ends the events of one writer, so no jump in its numbers reveals them.
    (segment,) = tmp_path.glob("copy/log-*/segment-00000001")
    data = segment.read_bytes()
    first, last = (data.index(b"%1000d" % number) for number in (15, 25))
    segment.write_bytes(data[:first] + bytes(last - first) + data[last:])
    with bruit.Node("copy", **options) as node:
        consumer = node.log("jobs").consume("render", ordered=True)
        for number in range(40):
            job = consumer.next(30)
            assert int(job.data) == number
            job.ack()


def test_a_member_that_has_left_with_the_log_blocks_a_new_majority_until_it_is_forgotten(member, store, caplog):
    end(store(1), member, "leave")
    appended = member.log("jobs").append(b"")
    until(lambda: "may lack data" in caplog.text, 30)
    with pytest.raises(bruit.TimeoutError, match="stored in the data_dir of store"):
        appended.wait("majority", timeout=0.5)
    assert '"store" is down' in cli(member, "doctor")
    with ThreadPoolExecutor() as pool:
        keyed = pool.submit(member.log("jobs").append, b"", idempotency_key="17")
        member.forget("store")
        assert not keyed.result().is_duplicate
    appended.wait("majority", timeout=30)


@pytest.mark.parametrize("remedy", ["start", "forget"])
def test_a_copy_that_has_lost_its_tail_waits_for_a_holder(member, store, remedy, tmp_path, caplog):
    process = store(40)
    options = {"seeds": member.address, "data_dir": tmp_path / "copy", **OPTIONS}
    with bruit.Node("copy", **options) as node:
        # It retains less than the store, so it does not replace it.
        log = node.log("jobs", keep_events=1000)
        assert len(list(log.read(timeout=30))) == 40
        member.send("store", b"", topic="leave")
        assert process.finish(60)[0] == 0
        node.wait_for(lambda members: len(members.alive) == 2, timeout=60)
    (segment,) = tmp_path.glob("copy/log-*/segment-00000001")
    os.truncate(segment, segment.read_bytes().index(b"%1000d" % 30))
    with bruit.Node("copy", **options) as node:
        log = node.log("jobs", keep_events=1000)
        until(lambda: 'waits for "store"' in cli(node, "doctor"), 60)
        assert not log.is_complete
        if remedy == "start":
            store()
            assert [int(event.data) for event in log.read(timeout=30)] == list(range(40))
        else:
            node.forget("store")
            until(lambda: log.is_complete and "a disk has lost the last events" in caplog.text, 30)


@both_endings
def test_an_idempotent_append_waits_for_the_keys_of_the_store(member, store, ending, tmp_path):
    with bruit.Node("store", data_dir=tmp_path / "store", **OPTIONS) as earlier:
        earlier.log("jobs").append(b"", idempotency_key="17")
    process = store()
    until(lambda: len(member.members().alive) == 2, 30)
    end(process, member, ending)
    first = member.log("jobs")
    until(lambda: first.is_complete, 30)
    # A copy that began during the outage does not know the keys after a restart either.
    options = {"seeds": member.address, "data_dir": tmp_path / "second", **OPTIONS}
    with bruit.Node("second", **options) as node:
        node.log("jobs").append(b"")
        until(lambda: node.log("jobs").is_complete, 30)
    with bruit.Node("second", **options) as node, ThreadPoolExecutor() as pool:
        second = node.log("jobs")
        until(lambda: second.is_complete, 30)
        retries = [pool.submit(log.append, b"", idempotency_key="17") for log in (first, second)]
        store()
        assert [retry.result().is_duplicate for retry in retries] == [True, True]


def test_an_idempotent_append_waits_for_a_store_that_has_closed_the_log(member, tmp_path):
    with bruit.Node("store", seeds=member.address, data_dir=tmp_path, **OPTIONS) as store, ThreadPoolExecutor() as pool:
        with store.log("jobs") as closed:
            closed.append(b"", idempotency_key="17")
        log = member.log("jobs")
        log.append(b"plain").wait("majority", timeout=30)
        until(lambda: log.is_complete, 30)
        retry = pool.submit(log.append, b"", idempotency_key="17")
        store.log("jobs")
        assert retry.result().is_duplicate


def test_members_that_take_turns_on_a_stored_log_do_not_block_each_other(member, tmp_path):
    def start(name):
        return bruit.Node(name, seeds=member.address, data_dir=tmp_path / name, **OPTIONS)

    for _ in range(2):
        with start("a") as a, start("b") as b:
            # An unopened stored copy would block the other member.
            for node in (b, a) if (tmp_path / "used").exists() else ():
                node.log("jobs").close()
            for node in (a, b, a, b):
                with node.log("jobs") as log:
                    log.append(b"").wait("majority", timeout=30)
        (tmp_path / "used").touch()


def test_a_stale_copy_does_not_replace_the_store(member, store, tmp_path):
    process = store()
    with bruit.Node("stale", seeds=member.address, data_dir=tmp_path / "stale", **OPTIONS) as node:
        with node.log("jobs") as log:
            log.append(b"").wait("all", timeout=30)
        until(lambda: node.stats()["event_logs"] == 0, 30)
        member.send("store", b"", topic="leave")
        assert process.finish(60)[0] == 0
        node.log("jobs").append(b"").wait("majority", timeout=30)
        until(lambda: node.log("jobs").is_complete, 30)
        assert '"store" is down' in cli(node, "doctor")


def test_a_rolling_restart_does_not_forget_the_store(member, store):
    end(store(1), member, "leave")
    with bruit.Node("successor", seeds=member.address, **OPTIONS) as successor:
        until(lambda: '"store" is down' in cli(successor, "health"), 30)
        member.leave()
        with pytest.raises(bruit.TimeoutError, match="stored in the data_dir of store"):
            successor.log("jobs").append(b"").wait("majority", timeout=2)


def test_a_compacted_source_is_preferred_to_one_with_a_gap(member):
    with bruit.Node("tight", seeds=member.address, **OPTIONS) as tight:
        logs = member.log("jobs", keep_of_topic=1), tight.log("jobs", keep_bytes="64KiB")
        logs[0].append_all([("rare", b"first")] + [("frequent", bytes(1000))] * JOBS)
        until(lambda: all(0 < node.stats()["event_log_records"] < JOBS / 2 for node in (member, tight)), 30)
        with bruit.Node("archive", seeds=member.address, **OPTIONS) as archive:
            assert next(iter(archive.log("jobs").read(timeout=30))).data == b"first"


@both_endings
def test_a_wait_for_events_that_the_store_never_got_fails(member, store, ending):
    process, log = store(), member.log("jobs", keep_bytes="64KiB")
    log.append(b"").wait(1, timeout=30)
    end(process, member, ending)
    first, last = log.append(b""), log.append_all([("", bytes(1000))] * JOBS)
    until(lambda: member.stats()["event_log_records"] < JOBS / 2, 30)
    store()
    for appended in first, last:
        with pytest.raises(bruit.LostError, match="retention has removed"):
            appended.wait(1, timeout=30)
    log.append(b"").wait(1, timeout=30)


def test_a_wait_for_all_events_reports_those_lost_in_an_earlier_opening(member, store, tmp_path):
    options = {"seeds": member.address, "data_dir": tmp_path / "writer", **OPTIONS}
    process = store()
    with bruit.Node("writer", **options) as writer:
        log = writer.log("jobs", keep_bytes="64KiB")
        log.append(b"").wait(1, timeout=30)
        process.kill()
        writer.wait_for(lambda members: len(members.alive) == 2, timeout=60)
        log.append_all([("", bytes(1000))] * JOBS)
        until(lambda: writer.stats()["event_log_records"] < JOBS / 2, 30)
        writer.stop()
    store()
    with bruit.Node("writer", **options) as writer:
        log = writer.log("jobs", keep_bytes="64KiB")
        # Only the native handle has the wait for event 0, as in C and Rust.
        native = log.append(b"")._log
        for _ in range(2):
            with pytest.raises(bruit.LostError, match="retention has removed"):
                native.wait(0, 1, 30)
        log.append(b"")
        native.wait(0, 1, 30)


def test_a_full_copy_waits_for_the_store_instead_of_copying_a_compacted_log(member, store):
    process, compacted = store(JOBS), member.log("jobs", keep_of_topic=1)
    until(lambda: compacted.is_complete and member.stats()["event_log_records"] < JOBS / 2, 30)
    end(process, member, "leave")
    with bruit.Node("archive", seeds=member.address, **OPTIONS) as archive:
        log = archive.log("jobs")
        until(lambda: archive.stats()["event_log_pages"] > 1, 30)
        store()
        assert len(list(log.read(timeout=30))) == JOBS


def test_a_duplicate_is_not_confirmed_by_a_replica_without_the_original(member, tmp_path):
    with bruit.Node("store", data_dir=tmp_path, **OPTIONS) as store:
        store.log("jobs").append(b"", idempotency_key="old")
        store.log("jobs").append_all([("", bytes(1000))] * JOBS)
        store.log("jobs").append(b"", idempotency_key="new")
    with bruit.Node("store", seeds=member.address, data_dir=tmp_path, **OPTIONS) as store:
        log, tight = store.log("jobs"), member.log("jobs", keep_bytes="64KiB")
        log.append(b"").wait(1, timeout=30)
        until(lambda: tight.is_complete and member.stats()["event_log_records"] < JOBS / 2, 30)
        with pytest.raises(bruit.LostError, match="new idempotency keys"):
            log.append(b"", idempotency_key="old").wait(1, timeout=30)
        log.append(b"", idempotency_key="new").wait(1, timeout=30)


@pytest.mark.parametrize("has_successor", [True, False])
def test_the_only_full_copy_in_memory_goes_to_a_successor_or_is_reported(member, has_successor, caplog):
    member.log("jobs", keep_bytes="64KiB")
    with bruit.Node("new", seeds=member.address, **OPTIONS) as new, bruit.Node("old", seeds=new.address, **OPTIONS) as old:
        old.log("jobs").append_all([("", bytes(1000))] * (JOBS - 1))
        old.log("jobs").append(b"").wait(1, timeout=30)
        until(lambda: member.stats()["event_log_records"] < JOBS / 2 and len(old.members().alive) == 3, 30)
        if has_successor:
            new.log("jobs")
        old.leave(30)
        if has_successor:
            assert len(list(new.log("jobs").read(timeout=30))) == JOBS
        else:
            until(lambda: "its older events may be lost" in caplog.text, 30)


def test_a_store_reports_lost_events_even_if_it_exits_at_once(member, store, script, tmp_path):
    process, log = store(), member.log("jobs", keep_bytes="64KiB")
    log.append(b"").wait(1, timeout=30)
    end(process, member, "leave")
    log.append_all([("", bytes(1000))] * JOBS + [("last", b"")])
    until(lambda: member.stats()["event_log_records"] < JOBS / 2, 30)
    program = f"""
        import sys, bruit
        node = bruit.Node("store", seeds=sys.argv[1], data_dir=sys.argv[2], **{OPTIONS}).start()
        next(event for event in node.log("jobs").follow(timeout=30) if event.topic == "last")
    """
    assert "events are lost" in script(program, member.address, str(tmp_path / "store")).finish(60)[2]


def test_a_pending_coroutine_learns_that_its_event_is_lost(member):
    async def main():
        async with bruit.aio.Node("writer", **OPTIONS) as writer:
            log = writer.log("jobs", keep_bytes="64KiB")
            first, _ = await log.append(b""), await log.append_all([("", bytes(1000))] * JOBS)
            await asyncio.to_thread(until, lambda: writer.stats()["event_log_records"] < JOBS / 2, 30)
            await writer.join([member.address], timeout=30)
            asyncio.get_running_loop().call_soon(member.log, "jobs")
            with pytest.raises(bruit.LostError):
                await first.wait(1, timeout=30)

    asyncio.run(main())


def test_the_end_of_a_script_flushes_its_writes_and_acknowledgements(member, script, tmp_path):
    log, results = member.log("jobs"), member.map("results")
    log.append_all([("", b"%d" % n) for n in range(3)])
    for n in range(3):
        script(ONE_JOB, member.address, str(tmp_path / str(n))).succeed(60)
        assert (len(results), log.readers()[0].lag) == (n + 1, 2 - n)


def test_a_consumer_that_has_just_started_asks_the_store_before_it_takes_a_job():
    # With the default timers, the catch-up ends long before the member table is complete.
    options = {**OPTIONS, "profile": "lan"}
    with bruit.Node("store", **options) as store:
        log = store.log("jobs")
        log.append(b"")
        until(lambda: log.is_complete, 30)
        with bruit.Node("brief", seeds=store.address, **options) as brief:
            assert brief.log("jobs").consume("render").next(30)
            assert [group.name for group in log.readers()] == ["render"]


def test_skipped_jobs_reach_standard_error_without_any_logging_setup(script):
    program = """
        import time, bruit
        with bruit.Node(bind="127.0.0.1:0") as node:
            log = node.log("jobs", keep_bytes="64KiB")
            log.append_all([("", bytes(1000))] * 400)
            while node.stats()["event_log_records"] > 200:
                time.sleep(0.01)
            log.consume("render").next(30)
    """
    [line] = script(program).finish(60)[2].splitlines()
    assert "events that no member retains" in line


def test_a_replica_that_has_expired_part_of_a_batch_does_not_confirm_it(member):
    log = member.log("jobs")
    with bruit.Node("small", seeds=member.address, **OPTIONS) as small:
        copy = small.log("jobs", keep_events=10)
        assert not list(copy.read(timeout=30))
        # New replicas compare their sets. A late answer to that would confirm the batch before it has expired.
        log.append(b"").wait("all", timeout=30)
        batch = log.append_all([("", bytes(30_000))] * 99 + [("last", b"")])
        # The batch is stored in several writes, so a low count alone does not show that a part has expired.
        until(lambda: [event.topic for event in copy.read(last=1)] == ["last"], 30)
        until(lambda: small.stats()["event_log_records"] < 100, 30)
        with pytest.raises(bruit.LostError, match="this node still has the event"):
            batch.wait(1, timeout=30)
        with bruit.Node("large", seeds=member.address, **OPTIONS) as large:
            assert len(list(large.log("jobs").read(timeout=30))) == 101
            large.log("jobs").append(b"").wait("all", timeout=30)
            batch.wait(1, timeout=30)


def test_an_outdated_copy_does_not_hide_that_the_store_is_down(member, store, tmp_path):
    process, options = store(1), {**OPTIONS, "seeds": member.address, "data_dir": tmp_path / "reader"}
    with bruit.Node("reader", **options) as reader:
        assert len(list(reader.log("jobs").read(timeout=30))) == 1
    member.wait_for(lambda members: len(members.alive) == 2, timeout=60)
    end(process, member, "kill")
    with bruit.Node("reader", **options) as reader:
        assert len(list(reader.log("jobs").read(timeout=30))) == 1
        until(lambda: 'check="holder_down"} 1' in reader.metrics(), 30)
        store()
        until(lambda: 'check="holder_down"} 0' in reader.metrics(), 30)


def test_a_map_that_is_parked_on_its_store_does_not_pass_for_the_stored_copy(tmp_path):
    with bruit.Node("store", data_dir=tmp_path, **OPTIONS) as store:
        store.map("prices").put("stored", "")
    with bruit.Node("store", data_dir=tmp_path, **OPTIONS) as store:

        def visit(name):
            with bruit.Node(name, seeds=store.address, **OPTIONS) as node:
                prices = node.map("prices").settled(30)
                prices.put(name, "")
                return "stored" in prices, node.stats()["catch_ups_incomplete"]

        assert [visit("a"), visit("b")] == [(False, 1)] * 2
        assert store.stats()["collections_parked"] == 1
        store.map("prices").settled(30)
        assert visit("c") == (True, 0)


def test_a_script_that_has_read_an_empty_log_blocks_no_later_majority(member, script):
    code = f"""
        import sys, bruit
        node = bruit.Node("script", seeds=sys.argv[1], **{OPTIONS}).start()
        list(node.log("jobs").read(timeout=30))
    """
    assert script(code, member.address).finish(60)[0] == 0
    member.log("jobs").append(b"").wait("majority", timeout=30)
    assert member.stats()["catch_ups_incomplete"] == 0
