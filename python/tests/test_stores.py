"""Declared stores and their clients. The stores are agents in processes of their own."""

from __future__ import annotations

import asyncio
import json
import pathlib
import shutil
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor

import bruit
import bruit.aio
import pytest
from agents import KEY, LIMIT, Agent, Fleet
from conftest import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="agents bind addresses of their own in 127.0.0.0/8")

RELEASED_FILES = pathlib.Path(__file__).parents[2] / "tests/compat/0.1.2/stored/replicas.tar.gz"

# Appends, and dies at once.
PRODUCER = """
    import json, os, sys
    import bruit

    node = bruit.Node(**json.loads(sys.argv[1]))
    node.start()
    node.log("jobs").append(sys.argv[2].encode())
    node.map("state").put(sys.argv[2], "done").wait("majority")
    os._exit(0)
"""


class Shop:
    """Three voters, which are the stores unless the options say otherwise."""

    def __init__(self, fleet: Fleet, directories: dict[str, pathlib.Path] | None = None, **options: object) -> None:
        self.directories = directories or {}
        self.fleet, self.options = fleet, {"quorum": "a,b,c", "stores": "voters", "quorum_lease": "2s", **options}
        self.seeds = [fleet.host(name) for name in "abc"]
        self.stores = [self.prepare(name) for name in "abc"]
        with ThreadPoolExecutor() as pool:
            list(pool.map(Agent.start, self.stores))
        if self.options["stores"]:
            self.settle()

    def prepare(self, name: str, **options: object) -> Agent:
        lines = [f"seed = {seed}" for seed in self.seeds]
        directory = self.directories.get(name, self.fleet.path / name / "data")
        return Agent(self.fleet, name, *lines, **{"data_dir": directory, **self.options, **options})

    def client_options(self, **options: object) -> dict[str, object]:
        return {"bind": "127.0.0.1:0", "seeds": self.seeds, "keys": [KEY], "log_level": 50, "stores": "voters", **options}

    def client(self, **options: object) -> bruit.Node:
        node = bruit.Node(**self.client_options(**options))
        self.fleet.callback(node.stop)
        node.start()
        return node

    def settle(self, via: int = 0) -> None:
        def is_steady() -> bool:
            code, out, _ = self.stores[via].attempt("--format=json", "stores")
            status = json.loads(out) if code == 0 else {"changing": True}
            return not status["changing"] and all(one["is_synced"] and one["counts"] for one in status["stores"])

        until(is_steady, LIMIT)


@pytest.fixture
def shop(fleet):
    return Shop(fleet)


def data(log, **how):
    return [event.data for event in log.read(timeout=LIMIT, **how)]


def synchronized(node, name):
    collection = node.map(name)
    until(lambda: collection.is_complete, LIMIT)
    return collection


@pytest.mark.slow
def test_what_killed_clients_have_confirmed_survives_the_kill_of_all_stores(shop, script):
    for number in range(3):
        script(PRODUCER, json.dumps(shop.client_options()), str(number)).succeed(LIMIT)
    with bruit.Node(**shop.client_options()) as hasty:
        hasty.map("new")["tea"] = "4"
    with bruit.Node(**shop.client_options(stores="")) as unaware:
        unaware.log("early").append(b"before it has joined")
    client = shop.client(heal_interval="1h", store_timeout="1m")
    assert synchronized(client, "new")["tea"] == b"4"
    for store in shop.stores:
        store.kill()
    for store in shop.stores[1:]:
        store.start()
    assert data(client.log("jobs")) == [b"0", b"1", b"2"]
    assert data(client.log("early")) == [b"before it has joined"]
    assert sorted(synchronized(client, "state")) == ["0", "1", "2"]
    client.log("jobs").append(b"3").wait("majority", 0)
    until(lambda: "stores are down: a" in shop.stores[1].findings("store_down"), LIMIT)


def test_a_client_learns_the_stores_from_the_cluster_and_writes_no_files(shop, tmp_path):
    client = shop.client(stores="", data_dir=str(tmp_path / "client"))
    until(lambda: (tmp_path / "client" / "stores").exists(), LIMIT)
    log = client.log("jobs")
    first = log.append(b"first", "orders", idempotency_key="17")
    client.map("state").put("tea", "4").wait("all", LIMIT)
    assert not [path.name for path in (tmp_path / "client").iterdir() if path.name.startswith(("log-", "map-"))]

    other = shop.client().log("jobs")
    assert (first.is_duplicate, other.append(b"again", idempotency_key="17").is_duplicate) == (False, True)
    other.append(b"second")
    one, two = log.read(timeout=LIMIT)
    assert (one.is_own, two.is_own, log.compare(one, two), log.get(two.id).data) == (True, False, "before", b"second")
    assert (log.stats().events, len(log), data(log, last=1), data(log, topic="orders")) == (2, 2, [b"second"], [b"first"])
    assert data(other, position=one.position) == [b"second"]
    log.purge()
    assert data(other) == []
    assert {item["name"] for item in shop.stores[0].json("stores")["items"]} == {"log:jobs", "map:state"}


def test_clients_that_leave_pass_their_writer_ids_on(shop):
    for number in range(20):
        with bruit.Node(**shop.client_options()) as client:
            log = client.log("jobs")
            appended = log.append(b"%d" % number)
            appended.wait("all", LIMIT)
            assert [event.number for event in log.read(timeout=LIMIT) if event.is_own] == [appended.number]
    events = list(shop.client().log("jobs").read(timeout=LIMIT))
    assert [event.data for event in events] == [b"%d" % number for number in range(20)]
    # Each store has IDs of its own, and a client can miss one that is still on its way.
    assert len({event.writer for event in events}) <= 6


def test_without_a_majority_calls_name_the_missing_stores_and_succeed_later(shop):
    client = shop.client(store_timeout="2s")
    log, state = client.log("jobs"), synchronized(client, "state")
    until(lambda: log.is_complete, LIMIT)
    for store in shop.stores[1:]:
        store.kill()
    for call in lambda: log.append(b"late"), lambda: state.put("tea", "4").wait("majority", 1), log.stats:
        with pytest.raises(bruit.TimeoutError, match="2 of 3 stores are missing: b, c"):
            call()
    until(lambda: "down or emptied: b, c" in shop.stores[0].findings("no_majority"), LIMIT)
    shop.stores[1].start()
    state.put("milk", "1").wait("majority", LIMIT)
    until(lambda: data(log) == [b"late"], LIMIT)


@pytest.mark.slow
def test_readers_continue_at_another_store_and_at_another_client(shop):
    writers = [shop.client().log("jobs") for _ in range(2)]
    reader, got = iter(shop.client().log("jobs").follow(timeout=LIMIT)), []
    for turn, store in enumerate(shop.stores):
        store.kill()
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda at, turn=turn: [writers[at].append(b"%d %d %d" % (turn, at, n)) for n in range(20)], (0, 1)))
        got += [next(reader).data for _ in range(40)]
        store.start()
        shop.settle(turn)
    assert sorted(got) == sorted(data(writers[0])) and len(set(got)) == 120

    seen = []
    for count in 50, 120:
        with shop.client().log("jobs") as log:
            for event in log.follow("audit", timeout=LIMIT):
                seen.append(event.data)
                event.done()
                if len(seen) == count:
                    break
    assert sorted(seen) == sorted(got)


@pytest.mark.slow
def test_an_emptied_store_copies_everything_and_the_stores_can_be_replaced(shop):
    client = shop.client()
    log, state = client.log("jobs"), client.map("state")
    log.append_all([("", bytes(1000))] * 3000)
    state.put("tea", "4").wait("majority", LIMIT)
    a, b, c = shop.stores
    c.kill()
    shutil.rmtree(c.path / "data")
    c.start()
    shop.settle(2)

    shop.stores += [shop.prepare(name, stores="").start() for name in "de"]
    a.sees(6)
    a.run("stores", "add", "d")
    log.append(b"between")
    a.run("stores", "set", "c,d,e")
    log.append(b"after")
    a.kill()
    b.kill()
    assert [store["name"] for store in c.json("stores")["stores"]] == ["c", "d", "e"]
    late = shop.client()
    assert data(late.log("jobs"), last=2) == [b"between", b"after"]
    assert (late.log("jobs").stats().events, synchronized(late, "state")["tea"]) == (3002, b"4")


@pytest.mark.slow
def test_a_change_ends_although_a_new_store_loses_its_directory_meanwhile(shop):
    log, a = shop.client(store_timeout="1m").log("jobs"), shop.stores[0]
    log.append(b"before")
    shop.stores += [shop.prepare(name, stores="").start() for name in "de"]
    d, e = shop.stores[3:]
    a.sees(6)

    def status(name):
        return next((store for store in a.json("stores")["stores"] if store["name"] == name), {})

    # The change waits for e until d has its copy. Then d cannot store the joint epoch, which therefore cannot end.
    e.set_disk_full(True)
    a.spawn("stores", "set", "d,e")
    until(lambda: status("d").get("is_synced"), LIMIT)
    d.set_disk_full(True)
    e.set_disk_full(False)
    until(lambda: status("e").get("counts"), LIMIT)
    d.kill()
    shutil.rmtree(d.path / "data")
    d.start()
    log.append(b"after")
    shop.settle(3)
    assert [store["name"] for store in d.json("stores")["stores"]] == ["d", "e"]
    assert data(shop.client().log("jobs")) == [b"before", b"after"]


@pytest.mark.slow
def test_a_total_order_continues_without_the_only_store_that_votes(shop):
    log = shop.client().log("jobs", one_order=True)
    log.append(b"before")
    assert data(log) == [b"before"]
    a, _, c = shop.stores
    shop.stores += [shop.prepare(name, stores="").start() for name in "de"]
    a.sees(6)
    a.run("stores", "set", "c,d,e")
    c.kill()
    log.append(b"after")
    assert [(event.position, event.data) for event in log.read(timeout=LIMIT)] == [(1, b"before"), (2, b"after")]


def test_the_catalog_keeps_a_logs_options_until_an_operator_changes_or_deletes_it(shop):
    client, (a, _, c) = shop.client(), shop.stores
    log = client.log("jobs", keep_events=5)
    log.append_all([("", b"%d" % number) for number in range(9)])
    other = shop.client()
    with other.log("jobs") as same:
        assert len(data(same)) == 5
    with pytest.raises(bruit.StateError, match="keep_events = 5"):
        other.log("jobs", keep_events=7)
    with pytest.raises(bruit.StateError, match="keep_events = 5"):
        shop.client().log("jobs", keep_events=7).append(b"right after the start")
    a.run("stores", "retain", "jobs", "keep_events=2")
    until(lambda: data(log) == [b"7", b"8"], LIMIT)

    c.stop()
    iterators = log.follow(), log.consume("mail")
    a.run("stores", "delete", "log:jobs")
    for iterator in iterators:
        with pytest.raises(bruit.StateError, match="deleted"):
            list(iterator)
        with pytest.raises(bruit.StateError, match="deleted"):
            iterator.next(LIMIT)
    until(lambda: not list((a.path / "data").glob("log-*")), LIMIT)
    # An append that overlaps the deletion is canceled instead.
    until(lambda: log._log.is_closed, LIMIT)
    for call in log.stats, log.readers, lambda: log.append(b"too late"):
        with pytest.raises(bruit.StateError, match="deleted"):
            call()
    client.log("jobs").append(b"new")
    c.start()
    shop.settle(2)
    assert [line.split()[-1] for line in c.run("log", "list", "jobs").splitlines()] == ["new"]
    assert data(shop.client().log("jobs")) == [b"new"]


def test_a_log_that_is_created_after_a_deletion_is_like_a_new_one(shop):
    options = {"one_order": True, "keep_events": 100, "rules": {"salary": ("hr*", "hr*")}}
    for turn in range(2):
        log = shop.client(name=f"hr-{turn}").log("staff", **options)
        log.append_all([("salary", b"%d" % turn)] * 2)
        assert [(it.position, it.missing, it.data) for it in log.read(timeout=LIMIT)] == [(n, 0, b"%d" % turn) for n in (1, 2)]
        assert shop.stores[0].json("stores")["items"][0]["options"]["keep_events"] == "100"
        shop.stores[0].run("stores", "delete", "log:staff")
        until(lambda log=log: log._log.is_closed, LIMIT)


@pytest.mark.slow
def test_a_running_cluster_adopts_stores(fleet, tmp_path):
    shop = Shop(fleet, stores="")
    former = shop.client(name="former", stores="", data_dir=str(tmp_path / "former"), sync_interval="1h")
    former.wait_for(4, timeout=LIMIT)
    former.log("jobs").append(b"before").wait("majority", LIMIT)
    former.map("state").put("tea", "4").wait("majority", LIMIT)
    diskless = shop.client(stores="").log("volatile")
    diskless.append(b"its only copy").wait("majority", LIMIT)
    shop.stores[0].run("stores", "set", "a,b,c")
    until(lambda: data(diskless) == [b"its only copy"], LIMIT)
    former.log("jobs").append(b"after").wait("majority", LIMIT)
    former.map("state").put("milk", "1").wait("majority", LIMIT)
    expected, writer, follower = [b"before", b"after"], shop.client().log("jobs"), former.log("jobs").follow()
    assert [follower.next(LIMIT).data for _ in expected] == expected
    for event in b"x", b"y", b"z":
        writer.append(event)
        assert follower.next(LIMIT).data == event
    former.stop()
    client = shop.client()
    assert data(client.log("jobs")) == [*expected, b"x", b"y", b"z"]
    until(lambda: data(client.log("volatile")) == [b"its only copy"], LIMIT)
    assert sorted(synchronized(client, "state")) == ["milk", "tea"]


@pytest.mark.slow
def test_a_total_order_waits_for_a_former_replica_that_has_its_beginning(fleet, tmp_path):
    shop, own = Shop(fleet, stores=""), {"name": "former", "quorum": "a,b,c", "data_dir": str(tmp_path / "former")}
    former = shop.client(stores="", **own)
    former.log("jobs", one_order=True).append(b"old")
    assert data(former.log("jobs", one_order=True)) == [b"old"]
    former.leave()
    former.stop()
    shop.stores[0].run("stores", "set", "a,b,c")
    log = shop.client().log("jobs", one_order=True)
    log.append(b"new")
    until(lambda: any("in the data_dir of former" in store.read("log") for store in shop.stores), LIMIT)
    with shop.client(**own).log("jobs", one_order=True):
        assert [(event.position, event.data) for event in log.read(timeout=LIMIT)] == [(1, b"old"), (2, b"new")]


@pytest.mark.slow
def test_stores_adopt_the_files_of_release_0_1_2(fleet, tmp_path):
    with tarfile.open(RELEASED_FILES) as archive:
        for entry in archive:
            path = tmp_path / "released" / entry.name
            path.mkdir(parents=True) if entry.isdir() else path.write_bytes(archive.extractfile(entry).read())
    # One former replica becomes a store. Another returns after the adoption.
    shop = Shop(fleet, {"a": tmp_path / "released" / "a"}, cluster="stored", stores="")
    shop.stores[0].run("stores", "set", "a,b,c")
    client = shop.client(cluster="stored")
    assert synchronized(client, "map")["key 8"] == b"by c"
    orders = client.log("orders")
    assert data(orders, topic="paid") == [b"%d" % number for number in range(6)]
    shop.settle()
    shop.stores[0].kill()
    assert orders.append(b"again", "paid", idempotency_key="single").is_duplicate
    with orders.consume("billing", "paid") as jobs:
        attempts = {job.data: job.attempt for job in (jobs.next(LIMIT) for _ in range(3))}
    assert sorted(attempts) == [b"2", b"4", b"5"] and attempts[b"2"] >= 2

    shop.client(name="former", cluster="stored", data_dir=str(tmp_path / "released" / "c")).text("text")
    text = client.text("text")
    until(lambda: str(text) == "grüezi, world", LIMIT)


def test_stores_hold_every_topic_and_apply_the_access_rules(shop):
    rules = {"salary": ("hr-*", "hr-*")}
    log = shop.client(name="hr-1").log("staff", rules=rules)
    log.append_all([("salary", b"5000"), ("news", b"party")])
    shop.stores[0].run("stores", "retain", "staff", "keep_events=100")
    secret, _ = log.read(timeout=LIMIT)
    shop.stores[0].kill()

    web = shop.client(name="web")
    with web.log("staff") as public:
        assert (data(public), public.get(secret.id)) == ([b"party"], None)
        for call in lambda: public.append(b"1", "salary"), public.purge, lambda: public.consume("all"):
            with pytest.raises(bruit.RefusedError, match="may not|do not let"):
                call()
    with pytest.raises(bruit.StateError, match="other rules"):
        web.log("staff", rules={"salary": ("*", "*")})

    # These calls may come before the client knows the rules.
    with pytest.raises(bruit.RefusedError, match="do not let"):
        shop.client(stores="").log("staff").append(b"1", "salary").wait("majority", LIMIT)
    with pytest.raises((bruit.StateError, bruit.RefusedError), match="other rules"):
        shop.client(stores="").log("staff", rules={"salary": ("*", "*")}).append(b"1", "salary").wait("majority", LIMIT)
    with pytest.raises(bruit.RefusedError, match="may not read"):
        next(shop.client().log("staff").consume("all", timeout=LIMIT))
    with pytest.raises(bruit.RefusedError, match="set dead_letter"):
        next(shop.client(name="hr-3").log("staff").consume("leaky", "salary", timeout=LIMIT))

    other = shop.client(name="hr-2").log("staff")
    assert data(other) == [b"5000", b"party"]
    with other.consume("payroll", "salary", dead_letter="salary/failed") as jobs:
        jobs.next(LIMIT).reject()
        until(lambda: data(other, topic="salary/failed"), LIMIT)
        assert other.redrive("payroll", "salary") == 1
        assert jobs.next(LIMIT).data == b"5000"


@pytest.mark.slow
def test_a_replica_that_misses_the_adoption_brings_restricted_events_but_no_deleted_data(fleet, tmp_path):
    shop, rules = Shop(fleet, stores=""), {"salary": ("hr*", "hr*")}
    options = {"name": "hr", "stores": "", "data_dir": str(tmp_path / "hr")}
    former, other = shop.client(**options), shop.client(stores="")
    former.wait_for(5, timeout=LIMIT)
    copies = other.log("staff", rules=rules), other.log("jobs"), other.map("state")
    former.log("staff", rules=rules).append_all([("salary", b"5000"), ("news", b"party")])
    former.log("jobs").append(b"deleted")
    former.map("state")["tea"] = "deleted"
    until(lambda: data(copies[0]) and data(copies[1]) and "tea" in copies[2], LIMIT)
    former.leave()
    former.stop()
    assert "have not copied" in shop.stores[0].attempt("stores", "set", "a,b,c", "--timeout", "5s")[2]
    for item in "log:jobs", "map:state":
        shop.stores[0].run("stores", "delete", item)

    former = shop.client(**options)
    handles = former.log("staff", rules=rules), former.log("jobs"), former.map("state")
    client = shop.client(name="hr-2")
    assert data(client.log("staff")) == [b"5000", b"party"]
    former.log("jobs").append(b"new").wait("majority", LIMIT)
    former.map("state").put("milk", "new").wait("majority", LIMIT)
    assert (data(client.log("jobs")), list(synchronized(client, "state"))) == ([b"new"], ["milk"])
    handles[0].close()


@pytest.mark.slow
def test_a_copy_without_the_restricted_topics_makes_no_store(fleet, tmp_path):
    shop, rules = Shop(fleet, stores=""), {"salary": ("hr*", "hr*")}
    options = {"name": "d", "stores": "", "data_dir": str(tmp_path / "copy")}
    writer, outsider = shop.client(name="hr", stores=""), shop.client(**options)
    writer.wait_for(5, timeout=LIMIT)
    copy, log = outsider.log("staff", rules=rules), writer.log("staff", rules=rules)
    log.append_all([("salary", b"5000"), ("news", b"party")])
    until(lambda: data(copy), LIMIT)
    shop.stores[0].run("stores", "set", "a,b,c")
    outsider.leave()
    outsider.stop()

    shop.directories["d"] = tmp_path / "copy"
    newcomer = shop.prepare("d").start()
    shop.stores[0].sees(5)
    assert shop.stores[0].attempt("stores", "add", "d", "--timeout", "3s")[0] != 0
    until(lambda: "lacks the topics that this member may not read" in newcomer.findings("disk"), LIMIT)
    newcomer.stop()
    shutil.rmtree(next((tmp_path / "copy").glob("log-staff-*")))
    newcomer.start()
    shop.settle()
    shop.stores[0].run("stores", "set", "d")
    assert data(shop.client(name="hr-2").log("staff")) == [b"5000", b"party"]


@pytest.mark.slow
def test_a_reset_continues_with_the_only_store_that_is_left(fleet):
    shop = Shop(fleet, quorum="a", stores="a,b,c")
    log, a = shop.client().log("jobs"), shop.stores[0]
    log.append(b"kept").wait("all", LIMIT)
    assert "without a reset" in a.attempt("stores", "reset", "a")[2]
    for store in shop.stores[1:]:
        store.kill()
    until(lambda: a.findings("no_majority"), LIMIT)
    a.run("stores", "reset", "a")
    log.append(b"new")
    assert data(log) == [b"kept", b"new"]


@pytest.mark.slow
def test_clients_continue_after_a_reset_that_has_lost_events_which_they_have_seen(fleet):
    shop = Shop(fleet, quorum="a", stores="a,b,c")
    writer, reader = (shop.client(store_timeout="1m").log("jobs") for _ in range(2))
    writer.append(b"kept").wait("all", LIMIT)
    a, *others = shop.stores
    shop.settle()
    a.kill()
    writer.append(b"lost")
    assert data(reader) == [b"kept", b"lost"]
    for store in others:
        store.kill()
        shutil.rmtree(store.path / "data")
    for store in shop.stores:
        store.start()
    until(lambda: a.attempt("stores", "reset", "a,b,c")[0] == 0, LIMIT)
    reader.append(b"of the reader")
    writer.append(b"of the writer")
    events = [(event.data, event.missing) for event in shop.client().log("jobs").read(timeout=LIMIT)]
    assert events == [(b"kept", 0), (b"of the reader", 1), (b"of the writer", 0)]


def test_asyncio_appends_wait_for_the_stores(shop):
    async def main():
        async with bruit.aio.Node(**shop.client_options()) as node:
            log = node.log("jobs")
            await asyncio.gather(*(log.append(b"%d" % number) for number in range(500)))
            return [event.data async for event in log.read(timeout=LIMIT)]

    assert asyncio.run(main()) == [b"%d" % number for number in range(500)]


@pytest.mark.slow
def test_clients_work_through_a_queue_while_stores_fail(shop):
    log = shop.client().log("jobs")
    worker, done = shop.client().log("jobs").consume("mail", max_attempts=5), set()
    for turn, store in enumerate(shop.stores[:2]):
        store.kill()
        log.append_all([("", b"%d %d" % (turn, number)) for number in range(10)])
        while len(done) < 10 * (turn + 1):
            job = worker.next(LIMIT)
            done.add(job.data)
            job.ack()
        store.start()
    until(lambda: [(group.lag, group.members) for group in log.readers()] == [(0, 1)], LIMIT)


def test_clients_are_refused_by_a_full_queue_and_manage_its_groups(shop):
    log, other = shop.client().log("jobs", keep_events=3, keep_unacked=True), shop.client()
    log.append_all([("", b"good"), ("", b"bad")])
    jobs = other.log("jobs")
    with pytest.raises(bruit.LimitError, match="the queue is full"):
        jobs.append_all([("", b"surplus")] * 2)
    with jobs.consume("mail") as worker:
        worker.next(LIMIT).ack()
        worker.next(LIMIT).reject()
        until(lambda: data(log, topic="dead-letter/"), LIMIT)
        with pytest.raises(bruit.BusyError, match="has consumers"):
            log.delete_group("mail")
        assert log.redrive("mail") == 1
        job = worker.next(LIMIT)
        assert job.data == b"bad"
        job.ack()
    log.delete_group("mail")
    with pytest.raises(bruit.NotFoundError, match="no such group"):
        log.redrive("mail")


def test_a_store_that_has_missed_events_lends_no_room(shop):
    (a, b, c), log = shop.stores, shop.client(store_timeout="3s").log("jobs", keep_events=3, keep_unacked=True)
    assert data(log) == []
    until(lambda: list((c.path / "data").glob("log-*")), LIMIT)
    c.kill()
    log.append_all([("", b"job")] * 3)
    a.kill()
    b.kill()
    c.start()
    with pytest.raises(bruit.TimeoutError, match="nothing was added"):
        log.append(b"surplus")


def test_the_records_of_a_total_order_take_no_room_in_a_queue(shop):
    log = shop.client().log("jobs", keep_events=6, keep_unacked=True, one_order=True)
    log.append(b"first")
    with log.consume("mail") as worker:
        worker.next(LIMIT).ack()
        until(lambda: not any(group.lag for group in log.readers()), LIMIT)
    for number in range(5):
        log.append(b"%d" % number)
        assert data(log, last=1) == [b"%d" % number]
