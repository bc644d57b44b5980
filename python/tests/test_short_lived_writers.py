"""Jobs, recycled workers and crashes: early writes, inherited writer ids, parking, presence and durable waits."""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor

import bruit
import bruit.aio
import pytest
from conftest import alone, until
from processes import pause, resume

# Runs its second argument, and then waits to be killed.
MEMBER = """
    import json, sys, time
    import bruit

    node = bruit.Node(bind="127.0.0.1:0", **json.loads(sys.argv[1])).start()
    exec(sys.argv[2])
    print("done")
    time.sleep(3600)
"""

# Ids are inherited only within a few gossip intervals, so these tests allow for a busy machine.
PATIENT = {"gossip_interval": "1s"}
linux = pytest.mark.skipif(sys.platform != "linux", reason="needs pidfd and /dev/shm")


@pytest.fixture
def member(script):
    def start(code, **options):
        started = script(MEMBER, json.dumps(options), code)
        started.expect("done", 60)
        return started.process

    return start


def kill(process):
    process.kill()
    process.wait()


def size(node):
    return node.stats()["collection_bytes"]


def test_writes_before_the_first_sync_replace_older_values(node, member):
    shared, register = node.map("m").settled(20), node.register("r").settled(20)
    shared.update(stale="old", kept="old")
    register.put("old")
    member("node.map('m').pop('stale', None); node.register('r').put('new'); node.leave(30)", seeds=[node.address])
    assert (list(shared), register.values) == (["kept"], [b"new"])


def test_an_early_deletion_survives_a_restart_and_spares_later_writes(node, tmp_path):
    shared = node.map("m").settled(20)
    shared.update(before="", rewritten="")
    with alone("gone") as gone:
        nowhere = gone.address
    with alone("job", seeds=[nowhere], data_dir=str(tmp_path), **PATIENT) as job:
        job.map("m").clear()
        job.stop()
    shared.update(after="", rewritten="")
    with alone("job", seeds=[node.address], data_dir=str(tmp_path)) as job:
        job.map("m").put("job", "").wait(1, 20)
        assert list(shared) == ["after", "job", "rewritten"]


def test_jobs_share_a_writer_id_and_keep_their_names(node):
    hits, shared = node.counter("hits").settled(20), node.map("m").settled(20)
    sizes = []
    for run in range(8):
        with alone(f"job{run}", seeds=[node.address], **PATIENT) as job:
            job.counter("hits").add().wait(1, 20)
            job.map("m").put(str(run % 2), "").wait(1, 20)
        sizes.append(size(node))
    assert hits.value == 8 and sizes[-1] == sizes[1]
    with alone("new", seeds=[node.address]) as new:
        for replica in shared, new.map("m").settled(20):
            assert [replica.entry(key).member for key in "01"] == ["job6", "job7"]


def test_a_text_that_each_opening_rewrites_does_not_grow(node):
    text, sizes = node.text("t").settled(20), set()
    with alone("job", seeds=[node.address], **PATIENT) as job:
        for letter in "abcdef":
            with job.text("t").settled(20) as copy:
                copy.delete(0, len(copy))
                copy.insert(0, letter * 5000).wait(1, 20)
            sizes.add(node.stats()["collection_keys"])
    assert (str(text), len(sizes)) == ("f" * 5000, 1)


@linux
@pytest.mark.slow
def test_a_killed_writer_continues_its_part_even_from_a_restored_backup(node, member, tmp_path):
    hits, sizes = node.counter("hits").settled(20), set()
    disk, backup = tmp_path / "disk", tmp_path / "backup"
    for run in range(5):
        kill(member("node.counter('hits').add().wait(1, 30)", name="w", seeds=[node.address], data_dir=str(disk), **PATIENT))
        shutil.copytree(*((disk, backup) if run < 2 else (backup, disk)), dirs_exist_ok=True)
        sizes.add(size(node))
    assert (hits.value, len(sizes)) == (5, 1)


@linux
@pytest.mark.parametrize("is_restored", [False, True])
def test_an_heir_replays_a_write_that_reached_neither_a_replica_nor_the_disk(member, tmp_path, is_restored):
    disk, backup = tmp_path / "disk", tmp_path / "backup"
    kill(member("node.counter('hits').add().wait(0, 30, durable=True)", name="w", data_dir=str(disk)))
    shutil.copytree(disk, backup)
    kill(
        member(
            "hits = node.counter('hits').settled(30); hits.add(10)\nwhile node.stats()['broadcasts'] == 0: pass",
            name="w",
            data_dir=str(disk),
        )
    )
    if is_restored:
        shutil.copytree(backup, disk, dirs_exist_ok=True)
    with alone("w", data_dir=str(disk)) as heir:
        assert heir.counter("hits").settled(20).value == (1 if is_restored else 11)


@pytest.mark.slow
def test_restarts_add_no_parts_to_a_rate(node, member):
    rate, sizes = node.rate("api", window=36_000).settled(20), set()
    for _ in range(6):
        member("node.rate('api', window=36_000).add(); node.leave(30)", seeds=[node.address], **PATIENT)
        sizes.add(size(node) // 64)
    # A slice may end in between.
    assert rate.add(0) == 6 and max(sizes) - min(sizes) <= 3


def test_a_writer_that_restarts_alone_does_not_revive_a_cleared_key(node, tmp_path):
    hits = node.counter("hits").settled(20)
    with alone("w", seeds=[node.address], data_dir=str(tmp_path)) as writer:
        writer.counter("hits").add(100).wait(1, 20)
        writer.stop()
    hits.clear()
    until(lambda: node.stats()["replicas_missing"] == 1, 30)
    with alone("w", data_dir=str(tmp_path)) as writer:
        writer.counter("hits").add().wait(0, 20, durable=True)
        writer.join([node.address], timeout=20)
        writer.counter("hits").exchange(node.name, 20)
    assert hits.value == 1


def test_clones_and_backups_of_a_lone_writer_count_every_addition_once(node, tmp_path):
    def add(directory, number):
        with alone(directory, data_dir=str(tmp_path / directory)) as writer:
            writer.counter("hits").add(number)

    add("w", 1)
    shutil.copytree(tmp_path / "w", tmp_path / "clone")
    shutil.copytree(tmp_path / "w", tmp_path / "backup")
    add("w", 10)
    add("clone", 100)
    shutil.copytree(tmp_path / "w", tmp_path / "moved")
    shutil.copytree(tmp_path / "backup", tmp_path / "w", dirs_exist_ok=True)
    add("w", 1000)
    hits = node.counter("hits")
    for directory in "w", "clone", "moved":
        with alone(directory, seeds=[node.address], data_dir=str(tmp_path / directory)) as writer:
            writer.counter("hits").settled(20).exchange(node.name, 20)
    assert hits.value == 1111


def test_a_parked_map_is_handed_on_until_a_member_opens_it(node, member):
    with alone("middle", **PATIENT) as middle:
        member("node.map('m')['k'] = 'v'; node.leave(30)", seeds=[middle.address], **PATIENT)
        assert middle.stats()["collections_parked"] == 1
        middle.join([node.address], timeout=20)
    assert node.map("m")["k"] == b"v" and node.stats()["collections_parked"] == 0


def test_workers_that_leave_together_park_on_the_one_that_stays(node):
    workers = [alone(f"w{number}", seeds=[node.address]).start() for number in range(7)]
    for worker in workers:
        worker.map(worker.name).settled(30)["k"] = "v"
    with ThreadPoolExecutor(len(workers)) as pool:
        list(pool.map(lambda worker: (worker.leave(60), worker.stop()), workers))
    assert [len(node.map(worker.name)) for worker in workers] == [1] * 7


def test_an_emptied_map_is_parked_for_a_member_that_returns_with_its_key(node, tmp_path):
    with alone("last", seeds=[node.address]) as last:
        shared = last.map("m")
        with alone("stored", seeds=[node.address], data_dir=str(tmp_path)) as stored:
            stored.map("m").put("k", "v").wait(1, 20)
            shared.settled(20)
        del shared["k"]
    with alone("stored", seeds=[node.address], data_dir=str(tmp_path)) as stored:
        assert len(stored.map("m").settled(20)) == 0


def test_parked_data_expires_with_a_warning(caplog):
    with alone("keeper", park_time="2s") as keeper:
        with alone("job", seeds=[keeper.address], **PATIENT) as job:
            job.map("m")["k"] = "v"
        until(lambda: 'map "m" was parked here' in caplog.text, 20)
        assert keeper.stats()["hand_overs_failed"] == 1


def test_the_option_open_makes_a_node_a_replica():
    with alone("a", open="map:m, log: orders,rate:1m:api") as a, alone("b", seeds=[a.address]) as b:
        b.map("m").put("k", "v").wait(1, 20)
        b.log("orders").append(b"").wait(1, 20)
        a.rate("api", window=60)
        assert a.stats()["collections"] == 2
    for wrong in "m", "list:m", "map:", "rate:api", "map:a map:b, map:c":
        with pytest.raises(bruit.InvalidError, match="KIND:NAME"):
            bruit.Node(open=wrong)


@linux
@pytest.mark.parametrize("has_store", [False, True])
def test_a_killed_replica_stops_counting_unless_it_has_a_store(node, member, tmp_path, has_store):
    shared = node.map("m").settled(20)
    worker = member("node.map('m').settled(30)", seeds=[node.address], data_dir=str(tmp_path) if has_store else "")
    shared.put("k", "1").wait(1, 20)
    kill(worker)
    if has_store:
        until(lambda: node.stats()["replicas_missing"] == 1 and node.stats()["exits_witnessed"] == 1, 30)
        with pytest.raises(bruit.TimeoutError):
            shared.put("k", "2").wait("all", 0)
    else:
        shared.put("k", "2").wait("all", 30)


def test_an_ephemeral_element_follows_its_member(node, member):
    online = node.set("online").settled(20)
    owner = member("node.set('online').add('ann', ephemeral=True).wait(1, 30)", name="owner", seeds=[node.address])
    online.add("ann", ephemeral=True)
    online.discard("ann")
    assert list(online) == ["ann"]
    with pytest.raises(bruit.UnsupportedError):
        online.touch("ann", None)
    pause(owner.pid)
    until(lambda: len(online) == 0 and "ann" not in online, 60)
    node.forget("owner")
    until(lambda: node.stats()["collection_keys"] == 0, 20)
    resume(owner.pid)
    until(lambda: "ann" in online, 60)
    kill(owner)
    until(lambda: "ann" not in online, 60)


def test_a_durable_write_survives_the_immediate_death_of_its_copy(node, member, tmp_path):
    replica = member("", name="disk", seeds=[node.address], data_dir=str(tmp_path), open="map:m")
    node.map("m").put("first", "").wait(1, 20)
    node.map("m").put("k", "v").wait(1, 20, durable=True)
    kill(replica)
    with alone("disk", data_dir=str(tmp_path)) as again:
        assert again.map("m")["k"] == b"v"


def test_a_copy_in_memory_is_not_durable(node, tmp_path):
    async def write():
        async with bruit.aio.Node("b", bind="127.0.0.1:0", seeds=[node.address], data_dir=str(tmp_path)) as b:
            written = b.map("m").put("k", "v")
            await written.wait(1, 20)
            await written.wait(0, 20, durable=True)
            with pytest.raises(bruit.TimeoutError, match="data_dir"):
                await written.wait(1, 0.3, durable=True)

    with pytest.raises(bruit.StateError, match="no data_dir"):
        node.map("m").put("k", "v").wait(0, durable=True)
    asyncio.run(write())
