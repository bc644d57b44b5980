"""`bruit.worker`: slots, the machine's voter and the catalog. Edition 2 is in test_worker_stores.py."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import os
import signal

import bruit
import bruit.aio
import psutil
import pytest
from conftest import alone, until
from servers import reserved_port


def worker(directory, **options):
    return bruit.worker(directory, **{"quorum_lease": "1s", "profile": "local", **options})


def fence(node):
    """Take and release a lock, which a busy machine can lose in between."""
    with contextlib.suppress(bruit.LostError), node.lock("stock", timeout=60) as lock:
        token = lock.fence
    return token


def test_data_reaches_workers_that_never_opened_it_and_survives_a_restart(tmp_path):
    first = worker(tmp_path)
    with worker(tmp_path), first:
        first.map("flags").put("sale", "on")
        first.log("orders", keep_events=3).append_all([("", b"1"), ("", b"2")])
    with worker(tmp_path) as node:
        assert (node.name, node.map("flags")["sale"]) == ("worker-1", b"on")
        # The application's options replace those in the catalog.
        assert [event.data for event in node.log("orders", keep_events=1).read()] == [b"2"]


def test_a_cache_moves_to_workers_that_never_opened_it(tmp_path):
    pages = {f"/{number}": b"<html>" for number in range(100)}
    first = worker(tmp_path)
    with worker(tmp_path) as second:
        with first:
            first.cache("pages", max_bytes="1MiB").set_many(pages)
            until(lambda: second.stats()["cache_entries"], 60)
        with pytest.raises(bruit.TooBigError):
            second.cache("pages").set("/large", bytes(1 << 20))
        third = worker(tmp_path)
    with third:
        # The application's options replace those in the catalog.
        assert third.cache("pages", max_bytes="4MiB").get_many(pages) == pages
        assert third.cache("pages").set("/large", bytes(1 << 20))


def test_a_lone_worker_confirms_writes_after_predecessors_that_exited_at_once(tmp_path):
    first = worker(tmp_path)
    first.map("flags").put("a", "")
    with worker(tmp_path), first:
        pass
    for _ in range(2):
        with worker(tmp_path) as node:
            node.map("flags").put("b", "")
    with worker(tmp_path) as node:
        node.map("flags").put("c", "").wait("all", timeout=30)


def test_recycled_workers_add_no_members_and_no_files(tmp_path):
    with worker(tmp_path) as steady:
        counts = set()
        for _ in range(4):
            with worker(tmp_path) as node:
                node.counter("starts").add(1)
            counts.add(len([*tmp_path.glob("*/*")]))
        assert len(counts) == 1
        assert [member.name for member in steady.members()] == ["voter", "worker-0", "worker-1"]
        assert steady.ring("worker").owner("any key").is_local
        assert steady.counter("starts").value == 4


@pytest.mark.skipif(not os.path.isdir("/dev/shm") or os.name == "nt", reason="only Linux keeps writer IDs between processes")
def test_workers_that_all_exit_add_no_writers(tmp_path):
    sizes = []
    for _ in range(3):
        with worker(tmp_path) as first, worker(tmp_path) as second:
            for node in (first, second):
                node.counter("starts").settled(60)
                node.counter("starts").add(1).wait("all", timeout=60)
            sizes.append(first.stats()["collection_bytes"])
            # A writer folds its predecessor's part into its own shortly after.
            until(lambda: first.stats()["collection_bytes"] <= sizes[0], 30)


def test_a_voter_that_keeps_moving_grants_locks_in_a_new_directory(tmp_path):
    def is_granted_after_a_move():
        nodes.append(worker(tmp_path, quorum_lease="3s"))
        with nodes.pop(0), contextlib.suppress(bruit.BruitError), nodes[0].lock("stock", timeout=0.5):
            return True

    nodes = [worker(tmp_path, quorum_lease="3s")]
    try:
        until(is_granted_after_a_move, 90)
    finally:
        nodes[0].stop()


def test_a_worker_does_not_serve_apart_from_a_suspended_one(tmp_path, script, monkeypatch):
    sleeper = script("import bruit, sys, time; node = bruit.worker(sys.argv[1]); print('up'); time.sleep(150)", str(tmp_path))
    sleeper.expect("up", 60)
    sleeper.pause()
    with monkeypatch.context() as patch, pytest.raises(bruit.TimeoutError, match="suspended"):
        patch.setattr("bruit._workers.base._PATIENCE", 1)
        bruit.worker(tmp_path)
    sleeper.resume()
    with bruit.worker(tmp_path) as node:
        assert "worker-0" in [member.name for member in node.members().alive]


def test_a_worker_whose_only_peer_dies_during_its_start_has_that_peers_data(tmp_path, script):
    code = """
    import bruit, sys, time
    node = bruit.worker(sys.argv[1])
    node.log("orders").append(b"17")
    node.map("shop").put("sale", "on").wait("all", durable=True, timeout=60)
    print("up")
    time.sleep(150)
    """
    victim = script(code, str(tmp_path))
    victim.expect("up", 90)
    victim.pause()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        starting = pool.submit(bruit.worker, tmp_path)
        until(lambda: (tmp_path / "slots/1/data").exists(), 60)
        victim.kill()
    for start in (starting.result, lambda: bruit.worker(tmp_path)):
        with start() as node:
            assert (node.map("shop")["sale"], len(node.log("orders"))) == (b"on", 1)


def test_a_lone_worker_has_the_data_of_all_that_crashed(tmp_path):
    for node in [worker(tmp_path) for _ in range(3)]:
        node.map("shop").put("last", node.name)
        node.log("orders").append(b"17")
        node.stop()
    for _ in range(2):
        with worker(tmp_path) as node:
            assert (node.map("shop")["last"], len(node.log("orders"))) == (b"worker-2", 3)


def test_a_lone_worker_recovers_one_that_its_crashed_slot_still_counts(tmp_path):
    first, second = worker(tmp_path), worker(tmp_path)
    second.map("shop").put("key", "value")
    first.map("shop").put("other", "value").wait(1, timeout=30)
    first.stop()
    second.stop()
    # As if the second had left, and the first had been killed before it had stored that.
    (tmp_path / "slots" / "1" / "departure").write_text("1")
    with worker(tmp_path) as node:
        node.map("shop").put("later", "value").wait("majority", timeout=30)
        until(lambda: "key" in node.map("shop"), 30)


def test_workers_cannot_mix_address_families(tmp_path):
    with contextlib.closing(bruit.SameMachine(tmp_path / "addresses").enter("[::1]:1")):
        with pytest.raises(bruit.InvalidError, match="IPv6"):
            worker(tmp_path)


@pytest.mark.unix("fork")
def test_a_killed_worker_frees_its_slot_its_lock_and_the_voter_although_its_child_lives(tmp_path, script):
    code = """
    import os, signal, sys, bruit
    node = bruit.worker(sys.argv[1], quorum_lease="1s", profile="local")
    node.agreed("config").put("limit", "7", timeout=60)
    fence = node.lock("stock").acquire(60)
    if os.fork() == 0:
        print("holds", fence, os.getpid())
    signal.alarm(150)
    signal.pause()
    """
    victim = script(code, str(tmp_path))
    held, child = map(int, victim.expect("holds", 90).split())
    try:
        with worker(tmp_path) as survivor:
            victim.process.kill()
            victim.process.wait()
            with worker(tmp_path) as successor:
                assert successor.name == "worker-0"
                assert held < fence(survivor) < fence(successor)
                assert successor.agreed("config").get("limit", consistent=True) == b"7"
    finally:
        os.kill(child, signal.SIGKILL)


def test_three_machines_keep_granting_locks_without_one_of_them(tmp_path):
    with contextlib.ExitStack() as stack:
        machines = {name: f"127.0.46.{number}:{reserved_port(stack)}" for number, name in enumerate("abc", 1)}
        options = {"machines": machines, "keys": bruit.generate_key(), "leave_timeout": 1}
        a, b, c, second = (stack.enter_context(worker(tmp_path / name, machine=name, **options)) for name in "abcb")
        before = fence(a)
        assert (second.name, c.voters) == ("b-1", ["a-voter", "b-voter", "c-voter"])
        # Each voter has then joined the group.
        assert all(fence(node) for node in (b, c))
        with a, b:
            pass
        assert before < fence(c) < fence(second)


def test_the_two_copies_of_a_cache_entry_go_to_different_machines(tmp_path):
    with contextlib.ExitStack() as stack:
        machines = {name: f"127.0.0.1:{reserved_port(stack)}" for name in "ab"}
        options = {"machines": machines, "keys": bruit.generate_key(), "leave_timeout": 1}
        nodes = [stack.enter_context(worker(tmp_path / name, machine=name, **options)) for name in "aab"]
        caches = [node.cache("c", copies=2, timeout=60) for node in nodes]
        until(lambda: all((stats := cache.stats()).members == 3 and stats.is_settled for cache in caches), 60)
        caches[0].set_many(dict.fromkeys(map(str, range(200)), b""))
        assert caches[2].stats().entries == 200


@pytest.mark.parametrize("ending", ["leave", "stop"])
def test_replica_sets_drop_the_names_of_a_single_machine_once_machines_are_named(tmp_path, ending):
    key = bruit.generate_key()
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(worker(tmp_path, keys=key)) for _ in range(2)]
        for node in nodes:
            node.log("orders").append(b"").wait("all", timeout=30)
        for node in nodes:
            getattr(node, ending)()
            node.stop()
    with contextlib.ExitStack() as stack:
        options = {"machines": {"web": f"127.0.0.1:{reserved_port(stack)}"}, "machine": "web", "keys": key}
        nodes = [stack.enter_context(worker(tmp_path, **options)) for _ in range(2)]
        for node in nodes:
            node.log("orders").append(b"").wait("all", timeout=30)
        assert len(nodes[-1].log("orders")) == 4


def test_a_cancelled_asyncio_worker_frees_its_slot(tmp_path):
    async def main():
        starting = asyncio.ensure_future(bruit.aio.worker(tmp_path).start())
        await asyncio.sleep(0)
        starting.cancel()
        await asyncio.wait([starting])
        async with bruit.aio.worker(tmp_path) as node:
            assert node.name == "worker-0"
            await node.agreed("config").put("limit", "7", timeout=60)

    asyncio.run(main())


def test_unnamed_nodes_on_the_same_machine_start_a_voter_when_they_need_one(tmp_path):
    options = {"seeds": bruit.SameMachine(tmp_path), "quorum_lease": "500ms"}
    with alone("named", **options) as named, pytest.raises(bruit.StateError):
        fence(named)
    with alone(**options) as b:
        with alone(**options) as a:
            assert (len(a.wait_for(2, timeout=60)), a.voters) == (2, [])
            before = fence(a)
        assert fence(b) > before


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"name": "a"}, "name cannot be shared"),
        ({"bind": "127.0.0.1:1"}, "use port 0"),
        ({"seeds": "127.0.0.1:1"}, "its own locks"),
        ({"machines": {"a": "127.0.0.1:1"}, "machine": "b"}, "is not among"),
        ({"machines": {"a": "127.0.0.1"}, "machine": "a"}, "IP:port"),
    ],
)
def test_options_that_cannot_work_are_refused(tmp_path, options, text):
    with pytest.raises(bruit.InvalidError, match=text):
        bruit.worker(tmp_path, **options)


def test_an_address_file_that_is_closed_twice_spares_the_next_descriptor(tmp_path):
    entry = bruit.SameMachine(tmp_path).enter("127.0.0.1:1")
    entry.close()
    with open(tmp_path / "other", "wb", buffering=0) as other:
        entry.close()
        assert other.write(b"x") == 1


def test_a_running_worker_recovers_the_slot_of_a_killed_one(tmp_path):
    with bruit.worker(tmp_path) as running:
        log = running.log("jobs")
        # What a killed worker leaves behind: events that it had not sent, in a slot without a departure.
        (slot := tmp_path / "elsewhere").mkdir()
        with bruit.Node("worker-1", bind="127.0.0.1:0", data_dir=slot / "data") as killed:
            killed.log("jobs").append(b"unsent")
        slot.rename(tmp_path / "slots" / "1")
        assert log.follow("reader").next(30).data == b"unsent"
        until(lambda: not (tmp_path / "slots" / "1" / "orphan").exists(), 30)


@pytest.mark.slow
def test_a_suspended_worker_recovers_the_slot_of_one_that_left_meanwhile(tmp_path, script):
    code = """
    import bruit, sys
    log = bruit.worker(sys.argv[1], profile="local").log("jobs")
    print("up")
    print("got", log.follow("reader").next(150).data.decode())
    """
    sleeper = script(code, str(tmp_path))
    sleeper.expect("up", 60)
    with worker(tmp_path) as node:
        sleeper.pause()
        node.wait_for(lambda members: len(members.alive) == 1, timeout=60)
        node.log("jobs").append(b"17")
    sleeper.resume()
    sleeper.expect("got 17", 90)


def test_a_directory_without_a_key_is_reported_on_standard_error(tmp_path, script):
    _, _, errors = script("import sys, bruit; bruit.worker(sys.argv[1], keys=[])", str(tmp_path)).finish(60)
    assert "have no key" in errors


@pytest.mark.linux("/proc/self/fd")
def test_an_address_file_spares_the_file_that_has_taken_its_number(tmp_path):
    entry = bruit.SameMachine(tmp_path).enter("127.0.0.1:1")
    files = psutil.Process().open_files()
    (number,) = (file.fd for file in files if file.path.endswith(".bruit-node") and str(tmp_path) in file.path)
    with open(tmp_path / "other", "wb") as other, open(os.dup2(other.fileno(), number), "wb", buffering=0) as reused:
        entry.close()
        assert reused.write(b"x") == 1
