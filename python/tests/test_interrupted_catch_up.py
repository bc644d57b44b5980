"""A copy whose only source dies partway through the catch-up waits for it, or settles after a warning."""

from __future__ import annotations

import json
import shutil
import sys
import zlib

import bruit
import pytest
from conftest import alone, until

ITEMS = 2000
LIMIT = 60
# With the default window, the source could spend its whole budget on replaying broadcasts, and crash before its first page.
OPTIONS = {"compressor": "deflate", "compress_min": 256, "broadcast_window": "128KiB"}

# A compressor sees every page, so the source can crash at a known point of the catch-up.
SOURCE = f"""
    import json, os, sys, time, zlib
    import bruit

    kind, role, options = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
    budget = float("inf")

    class Fuse:
        def compress(self, data):
            global budget
            budget -= len(data)
            if budget < 0:
                os._exit(0)
            return zlib.compress(data)
        def decompress(self, block, size):
            return zlib.decompress(block)

    node = bruit.Node("source", bind="127.0.0.1:0", compress_with=Fuse(), **options).start()
    data = getattr(node, kind)("data")
    if role == "crash":
        if kind == "log":
            for _ in range({ITEMS} // 100):
                data.append_all([("", bytes(4000))] * 100)
        else:
            data.settled({LIMIT})
            writes = [data.put(str(key), bytes(4000)) for key in range({ITEMS})]
            writes[-1].wait(0, {LIMIT}, durable="data_dir" in options)
        budget = {ITEMS} * 4000 // 2
    print("at", node.address)
    if role == "park":
        node.join([sys.argv[4]], timeout={LIMIT})
        budget = int(sys.argv[5])
        node.leave({LIMIT})
    time.sleep(3600)
"""

linux = pytest.mark.skipif(sys.platform != "linux", reason="proof of exit needs pidfd")


class Deflate:
    def compress(self, data):
        return zlib.compress(data)

    def decompress(self, block, size):
        return zlib.decompress(block)


@pytest.fixture(params=["map", "log"])
def kind(request):
    return request.param


@pytest.fixture
def source(script, kind):
    return lambda role, **options: script(SOURCE, kind, role, json.dumps({**OPTIONS, **options})).expect("at", LIMIT)


def reader(name, seed, **options):
    return alone(name, seeds=[seed], compress_with=Deflate(), **OPTIONS, **options)


def settled_size(data, timeout=LIMIT):
    return sum(1 for _ in data.read(timeout=timeout)) if isinstance(data, bruit.EventLog) else len(data.settled(timeout))


def assert_waits(node, data):
    until(lambda: 'check="catch_up_stalled"} 1' in node.metrics(), LIMIT)
    with pytest.raises(TimeoutError, match='waits for "source"'):
        settled_size(data, timeout=2)


def assert_settles_after_a_warning(node, data, caplog):
    assert 0 < settled_size(data) < ITEMS
    assert node.stats()["catch_ups_incomplete"] == 1
    until(lambda: 'only part of its data: the catch-up from "source"' in caplog.text, LIMIT)


@pytest.mark.slow
def test_a_partial_copy_and_its_copies_wait_for_the_source(source, kind, tmp_path):
    seed = source("crash", data_dir=str(tmp_path / "source"))
    with reader("first", seed, data_dir=str(tmp_path / "first")) as first:
        assert_waits(first, getattr(first, kind)("data"))
    with reader("first", seed, data_dir=str(tmp_path / "first")) as first:
        stored = getattr(first, kind)("data")
        with reader("second", first.address) as second:
            fetched = getattr(second, kind)("data")
            assert_waits(second, fetched)
            assert not stored.is_complete
            source("serve", data_dir=str(tmp_path / "source"), seeds=[first.address])
            assert settled_size(stored) == settled_size(fetched) == ITEMS
            assert first.stats()["catch_ups_incomplete"] == second.stats()["catch_ups_incomplete"] == 0


@pytest.mark.slow
def test_forgetting_the_source_ends_the_wait_and_the_lag(source, kind, tmp_path, caplog):
    with reader("first", source("crash", data_dir=str(tmp_path))) as node:
        data = getattr(node, kind)("data")
        assert_waits(node, data)
        until(lambda: node.member("source").state == "dead", LIMIT)
        node.forget("source")
        assert_settles_after_a_warning(node, data, caplog)
        assert all(f'check="{check}"}} 0' in node.metrics() for check in ("catch_up_stalled", "replication_lag"))


@pytest.mark.slow
def test_a_source_that_returns_empty_causes_a_warning(source, kind, tmp_path, caplog):
    with reader("first", source("crash", data_dir=str(tmp_path))) as node:
        data = getattr(node, kind)("data")
        assert_waits(node, data)
        shutil.rmtree(tmp_path)
        source("serve", seeds=[node.address])
        assert_settles_after_a_warning(node, data, caplog)


@linux
@pytest.mark.slow
def test_a_source_that_exits_without_a_store_causes_a_warning(source, kind, caplog):
    with reader("first", source("crash")) as node:
        assert_settles_after_a_warning(node, getattr(node, kind)("data"), caplog)


@pytest.fixture
def keeper():
    with alone("keeper", compress_with=Deflate(), **OPTIONS) as node:
        yield node


@pytest.fixture
def park(script, keeper, tmp_path):
    """Lets the source crash after so many bytes of a hand-over, and waits until the keeper gives up."""
    # A source that had written the map itself would spend those bytes on broadcasts.
    with alone("source", data_dir=tmp_path) as writer:
        writes = [writer.map("data").settled(LIMIT).put(str(key), bytes(4000)) for key in range(ITEMS)]
        writes[-1].wait(0, LIMIT, durable=True)

    def run(budget):
        options = json.dumps({**OPTIONS, "data_dir": str(tmp_path)})
        script(SOURCE, "map", "park", options, keeper.address, str(budget)).finish(LIMIT)
        until(lambda: keeper.member("source").state == "dead", LIMIT)
        keeper.forget("source")
        until(lambda: keeper.stats()["catch_ups_incomplete"], LIMIT)

    return run


@pytest.mark.slow
def test_a_partly_parked_copy_warns_the_application_that_opens_it(park, keeper, caplog):
    park(ITEMS * 4000 // 2)
    with reader("worker", keeper.address) as worker:
        assert_settles_after_a_warning(worker, worker.map("data"), caplog)


@pytest.mark.slow
def test_a_keeper_that_leaves_passes_its_partial_copy_on(park, keeper, caplog):
    park(ITEMS * 4000 // 2)
    with reader("next", keeper.address) as node:
        keeper.wait_for(2, timeout=LIMIT)
        keeper.leave(10)
        until(lambda: node.stats()["catch_ups_incomplete"], LIMIT)
        with reader("worker", node.address) as worker:
            assert_settles_after_a_warning(worker, worker.map("data"), caplog)


def test_leaving_with_an_emptied_collection_is_no_failure(keeper):
    with reader("worker", keeper.address) as worker:
        data = worker.map("data").settled(LIMIT)
        data.put("key", b"value")
        data.clear()
        worker.leave(LIMIT)
        assert worker.stats()["hand_overs_failed"] == 0


@pytest.mark.slow
def test_a_keeper_warns_if_the_source_exits_before_its_first_page(park, caplog):
    park(10_000)
    until(lambda: 'only part of its data: the catch-up from "source"' in caplog.text, LIMIT)


def test_an_empty_copy_warns_of_a_replica_that_is_down(node, kind, tmp_path, caplog):
    with alone("source", data_dir=str(tmp_path)) as source:
        data = getattr(source, kind)("data")
        node.join([source.address], timeout=LIMIT)
        assert settled_size(data) == 0
        source.stop()
    assert settled_size(getattr(node, kind)("data")) == 0
    assert node.stats()["catch_ups_incomplete"] == 1
    until(lambda: "may lack data" in caplog.text, LIMIT)


HOLDER = """
    import sys, time
    import bruit

    node = bruit.Node("holder", bind="127.0.0.1:0").start()
    data = getattr(node, sys.argv[1])("data")
    data.append(b"v") if sys.argv[1] == "log" else data.put("k", b"v")
    print("at", node.address)
    time.sleep(3600)
"""


@pytest.mark.linux("SIGSTOP")
def test_newcomers_warn_of_a_paused_seed_and_fetch_when_it_resumes(script, kind, caplog):
    holder = script(HOLDER, kind)
    seed = holder.expect("at", LIMIT)
    holder.pause()
    # Neither healing nor anti-entropy can bring the data in time.
    slow = {"heal_interval": "1h", "sync_interval": "1h", "join_timeout": "3s"}
    with alone("first", **slow) as first, alone("second", seeds=[seed, first.address], **slow) as second:
        data = getattr(second, kind)("data")
        assert settled_size(data) == 0
        until(lambda: "may lack data" in caplog.text and "a seed does not answer" in caplog.text, LIMIT)
        holder.resume()
        until(lambda: settled_size(data) == 1, LIMIT)


def test_newcomers_warn_of_a_stopped_seed_and_fetch_when_it_returns(kind, caplog, tmp_path):
    slow = {"heal_interval": "1h", "sync_interval": "1h", "join_timeout": "1s"}
    with alone("holder", data_dir=tmp_path) as holder:
        data = getattr(holder, kind)("data")
        data.append(b"v") if kind == "log" else data.put("k", b"v")
        seed = holder.address
    with alone("first", **slow) as first, alone("second", seeds=[seed, first.address], **slow) as second:
        data = getattr(second, kind)("data")
        assert settled_size(data) == 0
        until(lambda: "may lack data" in caplog.text and "a seed does not answer" in caplog.text, LIMIT)
        with alone("holder", data_dir=tmp_path, seeds=[first.address], **slow) as holder:
            kept = getattr(holder, kind)("data")
            until(lambda: settled_size(data) == settled_size(kept) == 1, LIMIT)


@pytest.mark.slow
def test_later_openings_and_copies_of_an_empty_copy_warn_too(script, source, keeper, kind, tmp_path):
    options = {"data_dir": str(tmp_path / "source"), "seeds": [keeper.address]}
    with alone("source", data_dir=options["data_dir"]) as writer:
        data = getattr(writer, kind)("data")
        data.append(b"value") if kind == "log" else data.put("key", b"value")
    process = script(SOURCE, kind, "serve", json.dumps({**OPTIONS, **options}))
    process.expect("at", LIMIT)
    keeper.wait_for(2, timeout=LIMIT)
    process.kill()
    until(lambda: keeper.member("source").state == "dead", LIMIT)

    def size_and_warnings(node):
        return settled_size(getattr(node, kind)("data")), node.stats()["catch_ups_incomplete"]

    with reader("first", keeper.address, data_dir=tmp_path / "first") as first:
        assert size_and_warnings(first) == (0, 1)
    with reader("first", keeper.address, data_dir=tmp_path / "first") as first:
        assert size_and_warnings(first) == (0, 1)
        with reader("second", keeper.address) as second:
            assert size_and_warnings(second) == (0, 1)
        source("serve", **options)
        until(lambda: settled_size(getattr(first, kind)("data")) == 1, LIMIT)
        with reader("third", first.address) as third:
            assert size_and_warnings(third) == (1, 0)
