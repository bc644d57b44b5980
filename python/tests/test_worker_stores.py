"""Workers of edition 2, whose machine's voter stores the data, and the conversion of a directory with slots."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tarfile
import threading
import time

import bruit
import bruit.aio
import pytest
from agents import CALM, KEY, LINUX
from conftest import flocked, until
from servers import reserved_port

RELEASED = pathlib.Path(__file__).parents[2] / "tests/compat/0.1.2/stored/workers.tar.gz"

HOST = """
import sys, time, bruit
node = bruit.worker(sys.argv[1], edition=2, quorum_lease="1s", store_timeout="60s")
node.log("orders").append(b"first")
print("up")
time.sleep(150)
"""


def worker(directory, **options):
    return bruit.worker(directory, **{"edition": 2, "quorum_lease": "1s", "store_timeout": "60s", "log_level": 40, **options})


def size(directory):
    return sum(file.stat().st_size for file in directory.rglob("*") if file.is_file())


def events(node, name="orders"):
    return [event.data for event in node.log(name).read(timeout=60)]


def is_converted(directory):
    return (directory / "slots").is_file()


def test_only_the_voter_holds_data(tmp_path):
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(worker(tmp_path)) for _ in range(3)]
        for node in nodes:
            node.log("orders").append(bytes(100_000))
            node.map("stock").put(node.name, "1").wait("majority", timeout=60)
        assert [len(node.log("orders")) for node in nodes] == [3, 3, 3]
        assert [node.stats()["event_log_bytes"] for node in nodes] == [0, 0, 0]
    assert size(tmp_path) - size(tmp_path / "voter") < 1000
    # A program that names no edition gets the directory's.
    with bruit.worker(tmp_path) as node:
        assert (node.name, node.get("edition")) == ("worker-0", "2")
        assert (sorted(node.map("stock")), len(events(node))) == (["worker-0", "worker-1", "worker-2"], 3)
    with pytest.raises(bruit.InvalidError, match="converted to edition 2"):
        bruit.worker(tmp_path, edition=1)


@pytest.mark.unix("SIGSTOP")
def test_the_length_of_a_log_follows_the_store_without_blocking_an_event_loop(tmp_path, script):
    async def main():
        async with bruit.aio.worker(tmp_path, edition=2, store_timeout="60s") as node:
            log = await node.log("orders").settled(60)
            await log.append(b"second")
            with worker(tmp_path) as other:
                other.log("orders").append(b"third")
                began = time.monotonic()
                assert len(log) == 3 or time.monotonic() - began >= 0.5, "the first call waits for the store"
                other.log("orders").append(b"fourth")
            until(lambda: len(log) == 4, 60)
            host.pause()
            assert len(log) == 4
            host.resume()

    (host := script(HOST, str(tmp_path))).expect("up", 90)
    asyncio.run(main())


@pytest.mark.unix("signals")
def test_a_signal_interrupts_the_calls_that_wait_for_the_store(tmp_path, script):
    (host := script(HOST, str(tmp_path))).expect("up", 90)
    with worker(tmp_path, store_timeout="1h") as node:
        log = node.log("orders").settled(60)
        host.pause()
        for call in log.__len__, log.stats, log.readers, lambda: log.append(b"second"):
            with pytest.raises(KeyboardInterrupt):
                threading.Timer(0.1, os.kill, (os.getpid(), signal.SIGINT)).start(), call()
        host.resume()
        log.append(b"third")
        assert events(node) == [b"first", b"second", b"third"]


@pytest.mark.parametrize("ending", ["kill", "leave"])
def test_no_confirmed_write_is_lost_when_the_store_moves(tmp_path, script, ending):
    (host := script(HOST, str(tmp_path))).expect("up", 90)
    with worker(tmp_path) as node:
        log = node.log("orders")
        for number in range(20):
            if number == 10:
                host.kill() if ending == "kill" else host.send(2)
            log.append(b"%d" % number)
        host.process.wait(60)
        assert events(node) == [b"first", *(b"%d" % number for number in range(20))]
        with node.lock("stock", timeout=60):
            pass


def test_a_client_reports_no_loss_of_confirmed_writes_if_the_store_has_stopped_first(caplog, tmp_path):
    options = {"bind": "127.0.0.1:0", "edition": 2, "profile": "local", "quorum": "a"}
    with bruit.Node("a", data_dir=tmp_path, **options) as store, bruit.Node("b", seeds=store.address, **options) as client:
        client.map("stock").put("pears", "12").wait("majority", timeout=60)
        client.log("orders").append(b"17")
        store.leave(60)
        store.stop()
    assert "b: map" not in caplog.text and "b: log" not in caplog.text


def test_a_tilde_does_not_become_a_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(bruit.InvalidError, match="only a shell expands ~"):
        worker("~/shop")
    assert not [*tmp_path.iterdir()]


def test_a_file_is_refused_as_the_directory(tmp_path):
    (tmp_path / "shop").touch()
    with pytest.raises(bruit.IoError, match="pass a directory on a local disk that this user can write"):
        worker(tmp_path / "shop")


@pytest.mark.unix("flock")
@pytest.mark.parametrize(("edition", "holder"), [(1, "slots/0"), (2, "voter")])
def test_a_start_outwaits_a_predecessor_that_has_released_only_its_outer_lock(tmp_path, edition, holder):
    import fcntl

    with worker(tmp_path, edition=edition) as node:
        node.log("orders").append(b"kept")
    with (tmp_path / holder / "data/lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        threading.Timer(0.3, lock.close).start()
        with worker(tmp_path, edition=edition) as node:
            assert events(node) == [b"kept"]


@pytest.mark.parametrize(("is_served", "takes_locks", "waits"), [(False, True, False), (True, False, False), (True, True, True)])
def test_a_lone_worker_outlasts_an_overdue_lease_only_for_a_server_that_takes_locks(
    tmp_path, monkeypatch, is_served, takes_locks, waits
):
    monkeypatch.setattr("bruit._workers.servers.has_successor", lambda: False if is_served else None)
    due = tmp_path / "voter/due"
    with worker(tmp_path, quorum_lease="3s" if waits else "20s") as node:
        node.log("orders").append(b"17")
        if takes_locks:
            with contextlib.suppress(bruit.BusyError, bruit.TimeoutError):
                node.lock("stock").acquire(timeout=0)
        os.utime(due, (0, 0))
    assert due.exists() != waits, "a voter that has run for a lease removes the file"


def test_workers_report_a_deleted_directory_and_keep_out_of_its_successor(tmp_path, caplog):
    nodes = [worker(tmp_path / "shop", store_timeout="5s") for _ in range(2)]
    pool = concurrent.futures.ThreadPoolExecutor(5)
    try:
        log, stock, keys = nodes[1].log("orders"), nodes[1].map("stock"), nodes[1].agreed("keys")
        until(lambda: log.is_complete, 60)
        cache = nodes[1].cache("pages")
        nodes[0].lock("stock").acquire(timeout=60)
        loops = [pool.submit(list, items) for items in (log.follow(), log.consume("billing"), nodes[1].messages(), stock.watch())]
        waiter = pool.submit(nodes[1].lock("stock").acquire, timeout=120)
        shutil.rmtree(tmp_path / "shop")
        until(lambda: caplog.text.count("shop has been deleted, emptied or moved") == 2, 60)
        with worker(tmp_path / "shop") as new:
            new.log("orders").append(b"new")
        writes = (lambda: log.append(b"lost"), lambda: stock.put("a", "1"), lambda: keys.put("a", "1"))
        reads = (log.stats, lambda: keys.get("a"), lambda: cache.get("a"), lambda: nodes[1].log("other"))
        for call in (*writes, *reads, nodes[1].lock("a").acquire):
            with pytest.raises(bruit.FailedError, match="shop has been deleted"):
                call()
        # The lock may pass on just before the waiter's node fails.
        assert isinstance(waiter.exception(60), (bruit.FailedError, type(None)))
        assert all(isinstance(loop.exception(60), bruit.FailedError) for loop in loops)
    finally:
        for node in nodes:
            node.stop()
        pool.shutdown()
    with worker(tmp_path / "shop") as new:
        assert events(new) == [b"new"]


@pytest.mark.unix("SIGSTOP")
def test_a_deleted_directory_ends_an_append_that_waits_for_the_store(tmp_path, script):
    (host := script(HOST, str(tmp_path / "shop"))).expect("up", 90)
    with worker(tmp_path / "shop", log_level=100) as node:
        log = node.log("orders")
        host.pause()
        threading.Timer(0.2, shutil.rmtree, [tmp_path / "shop"]).start()
        with pytest.raises(bruit.FailedError, match="shop has been deleted"):
            log.append(b"lost")


@pytest.mark.unix("flock")
def test_a_deleted_directory_ends_asyncio_loops_with_an_error(tmp_path):
    async def drain(items):
        return [item async for item in items]

    async def main():
        async with bruit.aio.worker(tmp_path / "shop", edition=2, log_level=100) as node, node.election("leader") as election:
            log = await node.log("orders").settled(60)
            sources = (log.follow(), log.consume("billing"), node.messages(), election.watch())
            loops = asyncio.gather(*map(drain, sources), return_exceptions=True)
            shutil.rmtree(tmp_path / "shop")
            assert [type(error) for error in await asyncio.wait_for(loops, 60)] == [bruit.FailedError] * 4
            with pytest.raises(bruit.FailedError, match="shop has been deleted"):
                len(log)

    asyncio.run(main())


@pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="it mounts a file system, which needs Linux and root")
@pytest.mark.parametrize(("options", "remedy"), [("size=4k", "free space"), ("ro", "mount it writable")])
def test_a_directory_that_cannot_be_written_is_refused_with_the_remedy(tmp_path, options, remedy):
    start = f"{sys.executable} -c 'import bruit, sys; bruit.worker(sys.argv[1], edition=2)' $0"
    command = ["unshare", "--mount", "sh", "-c", f"mount -t tmpfs -o mode=700,{options} none $0 || exit 77; {start}", tmp_path]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60)
    if ended.returncode == 77 or ended.stderr.startswith("unshare:"):
        pytest.skip(f"cannot mount a file system: {ended.stderr}")
    assert f"; {remedy}" in ended.stderr.splitlines()[-1]


def test_reconfiguring_a_worker_keeps_its_key_and_tag(tmp_path):
    with worker(tmp_path) as first:
        assert first.configure(meta={"role": "web"}, probe_interval="3s") == []
        with worker(tmp_path) as second:
            until(lambda: second.member(first.name).meta.keys() >= {"role", "worker"}, 60)


@pytest.mark.parametrize("ending", ["left", "killed"])
def test_a_released_directory_is_converted_whole(tmp_path, ending):
    with tarfile.open(RELEASED) as archive:
        archive.extractall(tmp_path, [entry for entry in archive if entry.name.startswith(ending)], filter="data")
    directory = tmp_path / ending

    def check(node):
        assert (dict(node.map("stock").items()), node.counter("visits").value) == ({"item 0": b"0", "item 1": b"1"}, 3)
        assert node.agreed("config").get("key 1", timeout=60) == b"1"
        return events(node)

    with worker(directory) as node:
        before = check(node)
        until((directory / "edition").exists, 90)
    with pytest.raises(NotADirectoryError):  # This is how release 0.1.2 looks for a slot.
        [(slot / "departure").read_bytes() for slot in directory.glob("slots/*") if slot.name.isdecimal()]
    with worker(directory) as node:
        until(lambda: is_converted(directory), 90)
    with worker(directory) as node:
        assert check(node) == before != [] and node.get("data_dir") == ""
    assert not [*directory.glob("slot-*")]


def test_a_directory_is_converted_only_once_its_older_workers_have_gone(tmp_path):
    old = bruit.worker(tmp_path, quorum_lease="1s")
    old.log("orders", keep_events=1000).append(b"old")
    with worker(tmp_path) as replica:
        with old:
            replica.log("orders").append(b"both")
            old.map("stock").put("pears", "12")
            assert not (tmp_path / "edition").exists()
        until((tmp_path / "edition").exists, 90)
        with worker(tmp_path) as client:
            assert (client.name, client.get("data_dir"), client.map("stock")["pears"]) == ("worker-2", "", b"12")
            replica.map("stock").put("plums", "7")
            replica.log("orders").append(b"last")
            replica.stop()
            until(lambda: is_converted(tmp_path), 90)
            until(lambda: "plums" in client.map("stock"), 60)
            assert sorted(events(client)) == [b"both", b"last", b"old"]


@pytest.mark.unix("SIGSTOP and flock")
def test_a_stop_interrupts_an_import_that_a_later_worker_completes(tmp_path, script):
    with worker(tmp_path, edition=1) as node:
        node.log("orders").append(b"old")
    with worker(tmp_path):
        until((tmp_path / "edition").exists, 90)
    (tmp_path / "names").mkdir(mode=0o700, exist_ok=True)
    with flocked(tmp_path / "names/import"):
        (host := script(HOST, str(tmp_path))).expect("up", 90)
        node = worker(tmp_path, log_level=50)
        host.pause()
    until(lambda: "worker-0" in [member.name for member in node.members()], 90)  # The slot's node has started.
    node.stop(timeout=20)
    host.kill()
    assert (tmp_path / "slots/0/data").is_dir()
    with worker(tmp_path) as node:
        until(lambda: is_converted(tmp_path), 90)
        assert sorted(events(node)) == [b"first", b"old"]


def test_a_slot_with_data_outside_the_catalog_is_kept(tmp_path):
    with bruit.worker(tmp_path, quorum_lease="1s") as node:
        node.log("retired").append(b"17")
    (entry,) = tmp_path.glob("catalog/*")
    entry.unlink()
    with worker(tmp_path):
        until((tmp_path / "edition").exists, 90)
    with worker(tmp_path):
        until(lambda: is_converted(tmp_path), 90)
    with bruit.Node("worker-0", bind="127.0.0.1:0", data_dir=tmp_path / "slot-0/data", log_level=50) as node:
        assert [*(tmp_path / "slot-0/data").glob("log-retired*")]


def test_three_machines_share_one_identity_each_under_an_authority(tmp_path):
    authority = bruit.identity(tmp_path / "authority")
    for name in "abcd":
        public_key = bruit.identity(tmp_path / f"{name}.identity")
        certificate = bruit.issue_certificate(tmp_path / "authority", public_key, name=f"{name}-*", role="voter")
        bruit.install_certificate(tmp_path / f"{name}.identity", certificate)
    with contextlib.ExitStack() as stack:
        machines = {name: f"127.0.0.1:{reserved_port(stack)}" for name in "abc"}
        options = {"machines": machines, "keys": KEY, "identity_authority": authority, "leave_timeout": 1}

        def start(name, owner):
            return worker(tmp_path / name, machine=name, identity=str(tmp_path / f"{owner}.identity"), **options)

        a, b, c, second = (stack.enter_context(start(name, name)) for name in "abcb")
        a.log("orders").append(b"17")
        with a:
            pass
        assert events(second) == events(c) == [b"17"]
        with pytest.raises(bruit.BruitError):
            stack.enter_context(start("a", "d")).log("orders", store_timeout="2s")


class TestWithAgents:
    pytestmark = LINUX

    def test_workers_in_separate_directories_are_clients_of_the_agents(self, fleet, tmp_path):
        options = {"edition": 2, "quorum": "a,b,c", "data_dir": "data", "seed": fleet.host("a"), **CALM}
        agents = [fleet.agent(name, **options) for name in "abc"]
        shared = {"seeds": [agent.host for agent in agents], "keys": KEY}
        with worker(tmp_path / "web", machine="web", **shared) as web:
            web.log("orders").append(b"17")
        agents[0].kill()
        with worker(tmp_path / "consumer", machine="consumer", **shared) as consumer:
            assert events(consumer) == [b"17"]
        assert size(tmp_path / "web") < 1000

    def test_a_cluster_without_stores_is_refused(self, fleet, tmp_path):
        agent = fleet.agent("a", quorum="a")
        with pytest.raises(bruit.StateError, match="no stores"):
            worker(tmp_path / "web", seeds=agent.host, keys=KEY)
        with bruit.worker(tmp_path / "web", seeds=agent.host, keys=KEY, quorum="a") as node:
            assert node.get("data_dir")
