"""Opens copies of the files that the release wrote, and finds all their data. `write_stored_files.py` shows what they contain."""

import json
import pathlib
import tarfile
import time

import bruit
import pytest
from conftest import HOUR, SOON, cli, cli_json, leased, take, until

COMMON = {**{f"key {n}": b"v" * n for n in range(20) if n != 7}, "\udcff\0": b"\0\xff"}
AGREED = {**COMMON, "key 8": b"changed", "report": b"done", "lasting": b"30 years"}
VOTER = {"cluster": "stored", "quorum_lease": "2s", "quorum_recovery": "manual", "quorum_history": "64KiB"}
WORKER = {"quorum_lease": "2s", "suspicion_mult": 100}


def unpack(name, only=""):
    """Extract into the test's directory, as the current user."""
    with tarfile.open(pathlib.Path(__file__).parents[2] / "stored" / f"{name}.tar.gz") as archive:
        for entry in archive:
            if entry.name.split("/")[0] == only or not only:
                path = pathlib.Path(entry.name)
                path.mkdir() if entry.isdir() else path.write_bytes(archive.extractfile(entry).read())
                path.chmod(entry.mode)


def data(log, topic=""):
    return [event.data for event in log.read(topic, timeout=SOON)]


def check_queue(log):
    assert data(log, "paid") == [b"%d" % n for n in range(6)]
    assert data(log, "dead-letter/billing/paid") == [b"1"]
    until(lambda: [(one.topic, one.lag) for one in log.readers() if one.name == "billing"] == [("paid", 3)])
    assert log.append(b"again", "paid", idempotency_key="batch").is_duplicate
    assert log.append(b"again", "paid", idempotency_key="single").is_duplicate
    assert not log.append(b"6", "paid", idempotency_key="new").is_duplicate
    attempts = {}
    with log.consume("billing", "paid", ack_timeout=HOUR, timeout=SOON) as jobs:
        while len(attempts) < 4:
            job = next(jobs)
            attempts[job.data] = job.attempt
            job.ack()
    assert sorted(attempts) == [b"2", b"4", b"5", b"6"] and attempts[b"2"] >= 2


def check_agreed(node):
    keys = node.agreed("config").refresh(SOON)
    assert dict(keys.items()) == AGREED
    assert node.agreed("jobs").get("migration", consistent=True, timeout=SOON) is not None
    return keys


def test_three_voters_continue(start):
    unpack("voters")
    numbers = json.loads(pathlib.Path("numbers.json").read_text())
    # Two are a majority only if both stores are accepted.
    b = start("b", data_dir="b", quorum="a,b,c", **VOTER)
    c = start("c", b, data_dir="c", quorum="a,b,c", **VOTER)
    check_agreed(c)
    a = start("a", b, c, data_dir="a", quorum="a,b,c", **VOTER)
    keys = check_agreed(a)
    assert {key: keys.entry(key).version for key in AGREED} == numbers["versions"]
    assert keys.entry("report").member == "c" and not any(keys.entry(key).is_old for key in AGREED)
    changes = [(one.key, one.value, one.ends_transaction) for one in take(keys.watch(since=numbers["since"], timeout=SOON), 3)]
    assert changes == [("key 7", None, False), ("key 8", b"changed", True), ("report", b"done", True)]

    logs = [node.log("ordered", one_order=True) for node in (a, b, c)]
    logs[1].append(b"6")
    for log in logs:
        assert [(one.position, one.data) for one in take(log.follow(timeout=SOON), 7)] == [(n + 1, b"%d" % n) for n in range(7)]
    assert next(logs[0].follow("audit", timeout=SOON)).data == b"3"

    def fence(_):
        with a.lock("held", timeout=SOON) as lock:
            return lock.check()

    assert leased(fence) > numbers["fence"]
    changes = [(one.key, one.value) for one in take(a.agreed("expiring").watch(since=numbers["since"], timeout=SOON), 4)]
    assert set(changes) == {(key, value) for key in ("ttl", "ephemeral") for value in (b"", None)}
    assert [node.stats()["quorum_stores_rejected"] for node in (a, b, c)] == [0, 0, 0]


def test_a_snapshot_restores(start):
    unpack("voters", "snapshot")
    cli("snapshot verify snapshot")
    cli("snapshot restore snapshot --node d --data-dir d")
    assert check_agreed(start("d", data_dir="d", quorum="d", **VOTER)).entry("report").is_old


@pytest.mark.parametrize("source", ["a", "c", "backup"])
def test_one_replica_has_everything(start, source):
    unpack("replicas", source)
    if source == "backup":
        assert cli_json("store verify backup")["intact"]
        cli("store restore backup a")
    name = "c" if source == "c" else "a"
    node = start(name, data_dir=name, cluster="stored")
    assert dict(node.map("map").items()) == {**COMMON, "key 8": b"by c"}
    # This key expires in 2056. The TTLs of agreed keys run only under a Raft leader.
    if time.gmtime(time.time()).tm_year < 2056:
        assert node.map("expiring")["lasting"] == b"30 years" and node.map("expiring").ttl("lasting") > 0
    assert set(node.set("set")) == {"élément"}
    assert {key: number for key, number in node.counter("counter").items() if number} == {"": 12, "debt": -3}
    assert node.register("register").value == b"second" and node.flag("flag")
    assert str(node.text("text")) == "grüezi, world"
    assert {key: set(cart) for key, cart in node.map_of("carts", "set").items()} == {"ann": {"apple"}, "ben": {"fig"}}
    assert next(node.log("purged").follow(timeout=SOON)).data == b"after"
    compacted = take(node.log("compacted", keep_of_topic=1).follow(timeout=SOON), 2)
    assert [(one.topic, one.data) for one in compacted] == [("x", b"99"), ("y", b"99")]
    assert [one.data for one in take(node.log("orders").follow(topic="paid", timeout=SOON), 6)] == [b"%d" % n for n in range(6)]


def test_replica_sets_and_groups_continue(start):
    unpack("replicas")
    a = start("a", data_dir="a", cluster="stored")
    # Only `a` ever wrote to these two, so it knows of the others from its stored sets alone.
    writes = [a.flag("flag").enable(), a.log("orders").append(b"", "other")]
    for write in writes:
        with pytest.raises(bruit.TimeoutError):
            write.wait("majority", timeout=0.3)
    for name in "bc":
        start(name, a, data_dir=name, cluster="stored", open="flag:flag, log:orders")
    for write in writes:
        write.wait("all", timeout=SOON)
    assert next(a.log("orders").follow("audit", timeout=SOON)).topic == "dead-letter/billing/paid"
    check_queue(a.log("orders"))


@pytest.mark.parametrize("ending", ["left", "killed"])
def test_a_worker_directory_opens_whole(ending):
    unpack("workers", ending)
    with start_worker(ending) as node:
        until(lambda: dict(node.map("stock").items()) == {"item 0": b"0", "item 1": b"1"} and node.counter("visits").value == 3)
        assert dict(node.agreed("config").refresh(SOON).items()) == {"key 0": b"0", "key 1": b"1"}
        check_queue(node.log("orders", keep_events=1000))


@pytest.mark.filterwarnings("ignore")
def test_huey_finds_its_tasks():
    pytest.importorskip("huey")
    from bruit.huey import BruitHuey

    unpack("workers", "left")
    with start_worker("left") as node:
        node.agreed("config").refresh(SOON)
        storage = BruitHuey("shop", node=node).storage
        until(lambda: storage.scheduled_items() == [b"scheduled"] and storage.peek_data("key") == b"value")
        assert until(storage.dequeue) == b"task"


def start_worker(directory):
    def attempt():
        try:
            return [bruit.worker(directory, **WORKER)]
        except bruit.TimeoutError:  # The steps of a start have fixed timeouts, which a busy machine can exceed.
            return []

    return until(attempt)[0]


def test_certificates_signatures_revocations_and_the_keyring_hold(start):
    unpack("signed")
    options = {"cluster": "stored", "identity_authority": bruit.identity("authority"), "authorship": "require"}
    a = start("a", identity="a.identity", data_dir="a", keys=[b"1" * 32], keyring_file="keyring", **options)
    reader = start("reader", a, identity="reader.identity", keys=[b"2" * 32], **options)
    for node in (a, reader):
        until(lambda node=node: node.map("map").get("key") == b"signed")
        assert next(node.log("log").follow(timeout=SOON)).data == b"signed"
    with pytest.raises(bruit.RefusedError):
        reader.map("map").put("key", "forged")
    stolen = start("stolen", a, identity="stolen.identity", keys=[b"2" * 32], **options)
    until(stolen.refusal)
