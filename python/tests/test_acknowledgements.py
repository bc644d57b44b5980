"""`wait` confirms only real copies, and a graceful exit loses nothing: maps and logs, with peers in other processes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import bruit
import bruit.aio
import pytest
from conftest import alone, until
from processes import asleep

OPTIONS = {"cluster": "acknowledgements", "join_timeout": "500ms"}

# Opens a map and a log, and prints how many entries each has whenever that changes.
REPLICA = """
    import sys, time, bruit
    with bruit.Node(sys.argv[1], bind="127.0.0.1:0", profile="local", cluster="acknowledgements", seeds=sys.argv[2:]) as node:
        data, events = node.map("data").settled(20), node.log("data")
        print("address", node.address)
        last = None
        while True:
            now = len(data), len(list(events.read()))
            if now != last:
                print("has", *now)
            last = now
            time.sleep(0.01)
"""


def write_to_map(node):
    return node.map("data").put(node.name, "value")


def write_to_log(node):
    return node.log("data").append(b"event")


def holding(write):
    return "has 1 0" if write is write_to_map else "has 0 1"


def handle(node, write):
    return node.map("data") if write is write_to_map else node.log("data")


both_kinds = pytest.mark.parametrize("write", [write_to_map, write_to_log], ids=["map", "log"])


@pytest.fixture
def replica(script):
    def start(name, *seeds):
        process = script(REPLICA, name, *seeds)
        process.address = process.expect("address")
        return process

    return start


def freeze(process):
    process.pause()


@both_kinds
def test_a_newcomer_confirms_nothing_until_a_seed_answers(replica, write):
    seed = replica("seed")
    freeze(seed)
    with alone("newcomer", seeds=[seed.address], **OPTIONS) as node:
        node.settled(20)
        written = write(node)
        for others in "majority", "all":
            with pytest.raises(bruit.TimeoutError, match="no seed has answered"):
                written.wait(others, timeout=0.3)
        assert not node.map("data").is_complete
        assert node.stats()["replica_sets_unknown"] > 0
        seed.resume()
        written.wait("all", timeout=30)
        seed.expect(holding(write))


def test_leaving_does_not_settle_a_newcomer_whose_seed_is_silent(replica):
    seed = replica("seed")
    freeze(seed)
    with alone("newcomer", seeds=[seed.address], **{**OPTIONS, "join_timeout": "30s"}) as node:
        data, events = node.map("data"), node.log("data")
        write_to_map(node)
        with contextlib.suppress(bruit.TimeoutError):
            node.leave(timeout=1.5)
        assert not data.is_complete
        assert not events.is_complete


@both_kinds
def test_a_blocked_wait_lasts_until_the_node_has_left(replica, write):
    seed = replica("seed")
    freeze(seed)
    with ThreadPoolExecutor(1) as pool, alone("newcomer", seeds=[seed.address], **OPTIONS) as node:
        thread = pool.submit(threading.get_native_id).result()
        waiting = pool.submit(write(node).wait, 1)
        until(lambda: waiting.running() and asleep(thread))
        node.settled(20)
        with contextlib.suppress(bruit.TimeoutError):
            node.leave(timeout=1)
        assert isinstance(waiting.exception(30), bruit.CanceledError)


def test_members_whose_seed_function_also_lists_themselves_bootstrap_a_set():
    addresses, both_run = {}, threading.Event()

    def seeds_of(name):
        def seeds():
            both_run.wait(20)
            return sorted(addresses.values(), key=lambda address: address == addresses[name])

        return seeds

    with alone("a", seeds=seeds_of("a"), **OPTIONS) as a, alone("b", seeds=seeds_of("b"), **OPTIONS) as b:
        addresses.update(a=a.address, b=b.address)
        both_run.set()
        a.wait_for(2, timeout=20)
        b.map("data")
        write_to_map(a).wait("all", timeout=10)  # before the seeds are resolved again


@both_kinds
def test_a_first_node_that_restarts_alone_is_no_majority_until_the_others_are_forgotten(replica, write, tmp_path):
    with alone("first", data_dir=tmp_path, **OPTIONS) as node:
        other = replica("other", node.address)
        write(node).wait(1, timeout=20)
        freeze(other)  # Proof of its exit would remove it from the set.
    with alone("first", data_dir=tmp_path, **OPTIONS) as node:
        node.settled(20)
        written = write(node)
        with pytest.raises(bruit.TimeoutError, match="missing from the replica set: other .* forget"):
            written.wait("majority", timeout=0.3)
        assert node.stats()["replicas_missing"] == 1
        node.forget("other")
        written.wait("all", timeout=20)
    with alone("first", data_dir=tmp_path, **OPTIONS) as node:
        write(node).wait("all", timeout=20)


@both_kinds
def test_a_member_that_closes_or_leaves_shrinks_the_set(write):
    with alone("a", **OPTIONS) as a, alone("b", seeds=[a.address], **OPTIONS) as b:
        with alone("c", seeds=[a.address], **OPTIONS) as c:
            for node in b, c:
                write(node)
            write(a).wait(2, timeout=20)
        b.map("data").close()
        b.log("data").close()
        write(a).wait("all", timeout=20)


@pytest.mark.parametrize("closes", [False, True], ids=["open", "closed"])
def test_scripts_that_write_and_exit_at_once_lose_nothing(replica, closes):
    service = replica("service")
    for _ in range(3):
        with alone(seeds=[service.address], **OPTIONS) as node:
            write_to_map(node)
            write_to_log(node)
            if closes:
                node.map("data").close()
                node.log("data").close()
        assert node.stats()["hand_overs_failed"] == 0
    service.expect("has 3 3")


@pytest.mark.parametrize("call", ["main()", "main(in_cycle=True); gc.collect()", "asyncio.run(amain())"])
def test_a_node_that_is_local_to_main_hands_over_its_writes_or_reports_them(replica, script, call):
    service = replica("service")
    program = f"""
        import asyncio, gc, sys, bruit, bruit.aio
        options = dict(bind="127.0.0.1:0", profile="local", seeds=sys.argv[1], leave_timeout=float(sys.argv[2]), **{OPTIONS})

        def main(in_cycle=False):
            node = bruit.Node(**options).start()
            node.cycle = node if in_cycle else None
            node.log("data").append(b"event")
            node.map("data")["key"] = "value"

        async def amain():
            node = bruit.aio.Node(**options)
            await node.start()
            await node.log("data").append(b"event")
            node.map("data")["key"] = "value"

        {call}
    """
    assert "lost" not in script(program, service.address, "5").finish(60)[2]
    service.expect("has 1 1")
    freeze(service)
    assert "lost" in script(program, service.address, "0.3").finish(60)[2]


def test_an_asyncio_script_loses_nothing_and_its_timeouts_name_the_cause(replica):
    service = replica("service")

    async def main():
        async with bruit.aio.Node(bind="127.0.0.1:0", profile="local", seeds=[service.address], **OPTIONS) as node:
            with pytest.raises(bruit.TimeoutError, match='map "data": '):
                await node.map("data").put("key", "value").wait(2, timeout=0.01)
            await node.log("data").append(b"event")

    asyncio.run(main())
    service.expect("has 1 1")


@both_kinds
def test_leave_fails_if_a_replica_does_not_take_the_writes_in_time(replica, write, caplog):
    service = replica("service")
    with alone(seeds=[service.address], profile="wan", **OPTIONS) as node:
        write(node).wait(1, timeout=20)
        freeze(service)
        write(node)
        with pytest.raises(bruit.TimeoutError, match='"data": no other member has confirmed'):
            node.leave(1.0)
        assert node.stats()["hand_overs_failed"] >= 1
        until(lambda: any(r.levelno == logging.ERROR and "may be lost" in r.getMessage() for r in caplog.records))


@both_kinds
def test_the_last_replica_leaves_without_an_error_and_says_what_it_takes_along(write, caplog):
    with alone("bystander", park_bytes=0, **OPTIONS) as bystander:
        with alone(seeds=[bystander.address], **OPTIONS) as node:
            write(node)
            node.leave(None)
        assert node.stats()["hand_overs_failed"] == 1
    until(lambda: any(r.levelno == logging.WARNING and "no member that stays" in r.getMessage() for r in caplog.records))


@both_kinds
@pytest.mark.parametrize("has_joined", [False, True], ids=["failed-join", "declared-dead"])
@pytest.mark.slow
def test_leave_waits_for_a_replica_that_is_only_paused(replica, write, has_joined):
    service = replica("service")
    if not has_joined:
        freeze(service)
    with alone(seeds=[service.address], **OPTIONS) as node:
        if has_joined:
            until(lambda: len(node.members()) == 2)
            freeze(service)
            until(lambda: any(str(member.state) == "dead" for member in node.members()), 30)
        node.settled(20)
        write(node)
        resume = threading.Timer(0.5, service.resume)
        resume.start()
        node.leave(60)
        resume.join()
        assert node.stats()["hand_overs_failed"] == 0
    service.expect(holding(write))


@both_kinds
def test_close_returns_while_the_replica_is_paused_and_the_hand_over_follows(replica, write):
    service = replica("service")
    freeze(service)

    async def main():
        async with bruit.aio.Node(bind="127.0.0.1:0", profile="local", seeds=[service.address], **OPTIONS) as node:
            written = write(node)
            if write is write_to_log:
                await written
            handle(node, write).close()
            stats = node.stats()
            assert (stats["collections"], stats["event_logs"], stats["hand_overs_failed"]) == (0, 0, 0)
            service.resume()
            await node.leave(60)

    asyncio.run(main())
    service.expect(holding(write))


@both_kinds
@pytest.mark.parametrize("is_stored", [False, True], ids=["memory", "data_dir"])
@pytest.mark.slow
def test_opening_again_right_after_close_loses_nothing(replica, write, is_stored, tmp_path):
    service = replica("service")
    with alone("writer", seeds=[service.address], **OPTIONS, **({"data_dir": tmp_path} if is_stored else {})) as node:
        write(node)
        handle(node, write).close()
        handle(node, write)
        service.expect(holding(write))
        write(node).wait("all", timeout=20)


@both_kinds
def test_a_seed_that_has_not_opened_its_stored_copy_does_not_deny_the_replica_set(write, tmp_path):
    with alone("seed", data_dir=tmp_path, **OPTIONS) as seed:
        write(seed)
    with alone("seed", data_dir=tmp_path, **OPTIONS) as seed, alone("new", seeds=[seed.address], **OPTIONS) as node:
        node.map("another").put("key", "value").wait("all", timeout=20)
        written = write(node)

        def is_refused():
            with pytest.raises(bruit.TimeoutError) as raised:
                written.wait("all", timeout=0.1)
            return "in the data_dir of seed" in str(raised.value)

        until(is_refused)
        handle(seed, write)
        written.wait("all", timeout=20)


IDLE_KEEPER = """
    import sys, threading, bruit
    node = bruit.Node("keeper", bind="127.0.0.1:0", profile="local", cluster="acknowledgements", data_dir=sys.argv[1]).start()
    print("address", node.address)
    threading.Event().wait()
"""


@both_kinds
def test_newcomers_remember_a_closed_store_after_its_member_has_died(write, script, tmp_path):
    def awaits_keeper(written):
        with pytest.raises(bruit.TimeoutError) as raised:
            written.wait("majority", timeout=0.1)
        return "in the data_dir of keeper" in str(raised.value)

    def unknown_set(node):
        command = [sys.executable, "-m", "bruit", "doctor", "--address", node.address, "--cluster", OPTIONS["cluster"]]
        return "confirms no majority" in subprocess.run(command, capture_output=True, text=True).stdout

    with alone("keeper", data_dir=tmp_path / "keeper", **OPTIONS) as node:
        write(node)
    keeper = script(IDLE_KEEPER, str(tmp_path / "keeper"))
    with alone("first", seeds=[keeper.expect("address")], data_dir=tmp_path / "first", **OPTIONS) as first:
        early = write(first)
        until(lambda: awaits_keeper(early))
        keeper.kill()
        until(lambda: first.member("keeper").state == bruit.MemberState.DEAD, 30)
        # It never lists the keeper, and has a stored copy of its own the second time.
        options = {"seeds": [first.address], "data_dir": tmp_path / "second", "health_patience": "1s", **OPTIONS}
        with alone("second", **options) as second:
            late = write(second)
            until(lambda: awaits_keeper(late))
        with alone("second", **options) as second:
            late = write(second)
            until(lambda: awaits_keeper(late))
            until(lambda: unknown_set(second), 30)
            second.forget("keeper")
            early.wait("majority", timeout=20)
            late.wait("majority", timeout=20)
            assert not unknown_set(second)


@both_kinds
def test_a_renamed_newcomer_does_not_wait_for_its_former_name(write, tmp_path):
    with alone("root", **OPTIONS) as root:
        options = {"seeds": [root.address], **OPTIONS}
        with alone("keeper", data_dir=tmp_path / "keeper", **options) as keeper:
            write(keeper).wait("majority", timeout=20)
        with alone("keeper", data_dir=tmp_path / "keeper", **options) as keeper:
            keeper.wait_for(2, timeout=20)
        with alone("other", **options) as other:
            write(other)
            with alone("old", data_dir=tmp_path / "new", **options) as node:
                write(node).wait(1, timeout=20)
            with alone("new", data_dir=tmp_path / "new", **options) as node:
                written = write(node)
                written.wait(1, timeout=20)
                root.forget("keeper")
                written.wait("majority", timeout=20)


@both_kinds
@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_newcomer_warns_of_a_copy_that_a_running_member_has_closed(write, has_restarted, tmp_path, caplog):
    if has_restarted:
        with alone("store", data_dir=tmp_path, **OPTIONS) as store:
            write(store)
    with alone("store", data_dir=tmp_path, **OPTIONS) as store:
        closed = handle(store, write)
        write(store).wait("majority", timeout=20)
        closed.close()
        with alone("new", seeds=[store.address], **OPTIONS) as node:
            write(node).wait("majority", timeout=20)
            until(lambda: 'may lack data: no complete replica is up; open it again on "store"' in caplog.text)


@pytest.mark.parametrize(
    ("lost", "cause"), [(["values"], "missing from the replica set: other"), (["values", "replicas"], "has writes of other")]
)
def test_a_log_that_has_lost_its_replica_set_is_no_majority_by_itself(lost, cause, tmp_path):
    with alone("first", data_dir=tmp_path, **OPTIONS) as node:
        with alone("other", seeds=[node.address], **OPTIONS) as other:
            write_to_log(node)
            write_to_log(other).wait(1, timeout=20)
            write_to_log(node).wait(1, timeout=20)
            node.stop()
    for name in "values.backup", *lost:
        (path,) = tmp_path.glob(f"log-*/{name}")
        path.unlink()
    with alone("first", data_dir=tmp_path, **OPTIONS) as node:
        written = write_to_log(node)
        with pytest.raises(bruit.TimeoutError, match=cause):
            written.wait("majority", timeout=0.5)
        node.forget("other")
        written.wait("all", timeout=20)
    with alone("first", data_dir=tmp_path, **OPTIONS) as node:
        write_to_log(node).wait("all", timeout=20)


@both_kinds
def test_a_lone_node_stays_a_majority_under_a_new_name(write, tmp_path):
    for name in None, None, "one", "one", "two", "two":
        with alone(name, data_dir=tmp_path, **OPTIONS) as node:
            write(node).wait("all", timeout=20)


@both_kinds
@pytest.mark.parametrize("writer", ["first", "other"])
@pytest.mark.slow
def test_a_first_node_that_is_killed_right_after_an_acknowledgement_remembers_its_peer(script, write, writer, tmp_path):
    program = """
        import os, sys, time, bruit
        node = bruit.Node("first", bind="127.0.0.1:0", profile="local", cluster="acknowledgements", data_dir=sys.argv[1]).start()
        data = node.map("data") if sys.argv[2] == "map" else node.log("data")
        print("address", node.address)
        if sys.argv[3] == "first":
            (data.put("key", "value") if sys.argv[2] == "map" else data.append(b"event")).wait(1, timeout=60)
            os.kill(os.getpid(), 9)
        time.sleep(3600)
    """
    first = script(program, str(tmp_path), "map" if write is write_to_map else "log", writer)
    with alone("other", seeds=[first.expect("address")], **OPTIONS) as other:
        if writer == "other":
            write(other).wait(1, timeout=20)
            first.process.kill()
        else:
            handle(other, write)
        first.process.wait(60)
    with alone("first", data_dir=tmp_path, **OPTIONS) as node:
        node.settled(20)
        with pytest.raises(bruit.TimeoutError, match="missing from the replica set: other"):
            write(node).wait("majority", timeout=0.3)


@both_kinds
def test_a_successor_that_has_only_just_opened_takes_over_and_restarts_as_a_majority(write, tmp_path):
    with alone("old", **OPTIONS) as old:
        write(old).wait("all", timeout=20)
        with alone("new", seeds=[old.address], data_dir=tmp_path, **OPTIONS) as new:
            old.wait_for(2, timeout=20)
            write(new)
            old.leave(20)
            assert old.stats()["hand_overs_failed"] == 0 and len(handle(new, write)) == 2
            write(new).wait("all", timeout=20)
    with alone("new", data_dir=tmp_path, **OPTIONS) as new:
        write(new).wait("all", timeout=20)


def test_members_that_may_not_read_an_event_are_no_copies_of_it(caplog):
    rules = {"salary": ("a,d", "a")}
    with alone("a", **OPTIONS) as a, alone("b", seeds=[a.address], **OPTIONS) as b:
        with alone("c", seeds=[a.address], **OPTIONS) as c, alone("d", seeds=[a.address], **OPTIONS) as d:
            logs = [node.log("data", rules=rules) for node in (a, b, c, d)]
            logs[0].append(b"first", "salary").wait(3, timeout=20)
            d.stop()
            with pytest.raises(bruit.TimeoutError, match="the rules let only a, d store"):
                logs[0].append(b"second", "salary").wait("majority", timeout=0.5)
            with contextlib.suppress(bruit.TimeoutError):
                a.leave()
            assert a.stats()["hand_overs_failed"] == 1
            until(lambda: "no other member has confirmed this node's last writes" in caplog.text)


def test_a_script_without_logging_says_on_standard_error_that_its_write_is_lost(replica, script):
    seed = replica("seed")
    freeze(seed)
    program = """
        import sys, bruit
        with bruit.Node(bind="127.0.0.1:0", cluster="acknowledgements", seeds=sys.argv[1:], leave_timeout=1) as node:
            node.map("data")["key"] = "value"
    """
    status, _, errors = script(program, seed.address).finish()
    assert status == 0 and 'map "data": no other member has confirmed' in errors and "may be lost" in errors


@both_kinds
def test_leave_reports_writes_of_an_earlier_opening_that_no_replica_has(replica, write, tmp_path):
    service = replica("service")
    with alone("writer", seeds=[service.address], data_dir=tmp_path, **OPTIONS) as node:
        write(node).wait("all", timeout=20)
        freeze(service)
        write(node)
        handle(node, write).close()
        handle(node, write)
        with contextlib.suppress(bruit.TimeoutError):
            node.leave(4)
        assert node.stats()["hand_overs_failed"] >= 1


def test_a_script_that_simply_ends_hands_its_writes_over(replica, script):
    service = replica("service")
    program = """
        import sys, bruit
        node = bruit.Node(bind="127.0.0.1:0", cluster="acknowledgements", seeds=sys.argv[1:], leave_timeout=30).start()
        node.map("data")["key"] = "value"
        node.log("data").append(b"event")
    """
    script(program, service.address).succeed(60)
    service.expect("has 1 1")


def test_a_task_that_is_cancelled_while_its_node_leaves_loses_nothing(replica):
    service = replica("service")
    freeze(service)

    async def write(node):
        async with node:
            node.map("data")["key"] = "value"

    async def main():
        node = bruit.aio.Node(bind="127.0.0.1:0", profile="local", seeds=[service.address], leave_timeout=60, **OPTIONS)
        task = asyncio.create_task(write(node))
        await asyncio.to_thread(until, lambda: node.state == "leaving")
        task.cancel()
        service.resume()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(main())
    service.expect("has 1 0")


def test_a_reader_of_a_restricted_topic_waits_for_a_writer_that_is_down(tmp_path):
    rules, quick = {"salary": ("a,b", "a")}, {"gossip_interval": "5ms", **OPTIONS}
    with alone("c", **quick) as c:
        c.log("data", rules=rules)
        with alone("a", seeds=[c.address], data_dir=tmp_path, **quick) as a:
            log = a.log("data", rules=rules)
            log.append(b"open").wait(1, timeout=20)
            with pytest.raises(bruit.TimeoutError, match="the rules let only a, b store"):
                log.append(b"secret", "salary").wait(1, timeout=0.3)
            log.append(b"open").wait(1, timeout=20)
            a.stop()
        until(lambda: len(c.members().alive) == 1, 30)
        with alone("b", seeds=[c.address], **quick) as b:
            with pytest.raises(bruit.TimeoutError):
                list(b.log("data", rules=rules).read(timeout=1))
            with alone("a", seeds=[c.address], data_dir=tmp_path, **quick) as a:
                a.log("data", rules=rules)
                assert [event.data for event in b.log("data").read(timeout=30)] == [b"open", b"secret", b"open"]
