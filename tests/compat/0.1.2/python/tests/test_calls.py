"""The Python calls and keyword arguments that the release added."""

import asyncio
import pathlib
import threading
import types
import zlib

import bruit
import bruit.aio.testing
import bruit.jobs
import pytest
from conftest import HOUR, SOON, leased, take, until


def test_transactions_and_history(start):
    keys = start("a", quorum="a", quorum_lease="1m", quorum_max_write="64KiB").agreed("config")
    created = keys.put("draft", bytes(20_000), ttl=HOUR, timeout=SOON)
    when = [keys.version("draft") == created, keys.value("limit") < "1"]
    then = [bruit.Delete("draft"), bruit.Put("limit", "200", ephemeral=True, if_version=0)]
    revision = keys.transact(when=when, then=then, timeout=SOON)
    with pytest.raises(bruit.ChangedError):
        keys.transact(when=when, then=then, timeout=SOON)
    assert keys.entry("limit", consistent=True, timeout=SOON).version == revision <= keys.revision(SOON)
    assert keys.get("draft", 7, consistent=True, timeout=SOON) == 7
    change = next(keys.watch(since=created, prefix="lim", timeout=SOON))
    assert (change.value, change.version, change.ends_transaction) == (b"200", revision, True)


def test_guarded_writes_and_jobs(start):
    node, has_run = start("a", quorum="a", quorum_lease="2s"), threading.Event()
    bruit.jobs.every(node, "1s", name="tidy", catch_up=False)(lambda: has_run.set())

    def scenario(name):
        keys, fences = node.agreed(name), []
        with keys.lock("l", timeout=SOON, delay=0.01) as lock:
            seen = (lock.locked(SOON), lock.holder(SOON))
            keys.write({"k": "v"}, while_holding=lock.grant(lock.check()), timeout=SOON)
            keys.delete("k", while_holding=lock, timeout=SOON)
        assert seen == (True, "a")
        assert [keys.run_once("once", fences.append, timeout=SOON) for _ in range(2)] == [True, False] and len(fences) == 1

    leased(scenario)
    assert has_run.wait(SOON)


def test_collections(start):
    node = start("a", data_dir="a")
    prices, bans, hits, text = node.map("prices"), node.set("bans"), node.counter("hits"), node.text("text")
    prices.update({"a": "1", "b": "2"})
    prices.put("c", "3", ephemeral=True).wait(0, SOON, durable=True)
    assert dict(prices.scan(after="a", limit=1)) == dict(prices.range("b", "c")) == {"b": b"2"}
    prices.touch("a", HOUR)
    assert prices.ttl("a") > SOON and len(prices.siblings("a")) == 1
    bans.add("x", ephemeral=True)
    assert list(bans.scan()) == list(bans.range("x")) == ["x"]
    hits.add(key="a"), hits.add(key="ab"), hits.clear("a")
    assert dict(hits.scan()) == dict(hits.range()) == {"ab": 1}
    text.insert(0, "ac")
    text.delete_at(text.insert_at(text.anchor(1), "bx").anchor)
    assert str(text) == "abc"
    assert [node.rate("api", window=HOUR).acquire(key="k", limit=1).allowed for _ in range(2)] == [True, False]


def test_selections_and_work_queues(start):
    log = start("a").log("orders")
    events = [("paid", b"1"), ("paid", b"2")]
    assert [log.append_all(events, idempotency_key="17").is_duplicate for _ in range(2)] == [False, True]
    first, second = log.read(since=1, member="a", timeout=SOON)
    assert log.get(first.id).data == b"1" and log.stats().events == 2 and not list(log.read(until=1, timeout=SOON))
    for selection in [{"last": 1}, {"writer": first.writer, "after": first.number}]:
        assert [event.id for event in log.read(**selection, timeout=SOON)] == [second.id]
    options = {"ack_timeout": HOUR, "max_attempts": 100, "dead_letter": "dead", "max_unacked": 9, "concurrency": 1}
    with log.consume("billing", "paid", ordered=True, timeout=SOON, **options) as jobs:
        job = next(jobs)
        job.extend(HOUR)
        job.retry(after=0.01)
        job = next(jobs)
        assert job.data == b"1" and job.attempt >= 2
        job.ack()
        next(jobs).reject()
        assert next(log.follow(topic="dead", timeout=SOON)).data == b"2"
    until(lambda: [(one.name, one.lag) for one in log.readers()] == [("billing", 0)])
    log.purge()
    until(lambda: log.get(first.id) is None)


def test_cache(start):
    cache = start("a").cache("pages", max_bytes="1MiB", copies=2, timeout=SOON)
    cache.set_many({"a": b"1", "b": b"2"}, ttl=HOUR)
    assert cache.get_many(["a", "x"]) == {"a": b"1"} and cache.stats().entries == 2
    entry = cache.entry("a")
    assert entry.ttl > SOON and cache.set("a", b"3", if_version=entry.version) and not cache.delete("a", if_version=entry.version)
    assert not cache.add("a", b"") and cache.touch("a", HOUR) and cache.incr("a", 2) == 5 and cache.pop("a") == b"5"
    cache.delete_many(["b"])
    assert cache.incr("b", create=False) is None
    assert [cache.acquire("r", limit=3, window="1h", cost=2).allowed for _ in range(2)] == [True, False]
    cache.set("a", b"")
    cache.clear()
    assert cache.get("a", 7) == 7
    cache.close()


def test_plugins_batches_and_gossip(start):
    saved, ticked = [], threading.Event()
    pathlib.Path("node.conf").write_text("cipher = aes-256-gcm\nstr_payloads = true\n")
    a = start("a", config_file="node.conf", peer_store=types.SimpleNamespace(load=list, save=saved.extend))
    deltas = a.watch_deltas(timeout=SOON)
    store = types.SimpleNamespace(load=lambda address=a.address: [address], save=saved.extend)
    deflate = types.SimpleNamespace(compress=zlib.compress, decompress=lambda block, size: zlib.decompress(block))
    b = start("b", peer_store=store, compressor="zlib", compress_with=deflate, compress_min=256)
    a.wait_for(2, SOON), b.wait_for(2, SOON), b.settled(SOON)
    messages = b.messages("news", timeout=SOON)
    a.broadcast_many(["é", b"2"], topic="news", ordered=True, timeout=SOON)
    assert [message.data for message in take(messages, 2)] == ["é".encode(), b"2"]
    a.on_tick(ticked.set)
    assert ticked.wait(SOON) and not b.refusal()
    assert any(isinstance(one, (bruit.GossipDelta, bruit.GossipDigest)) for one in deltas)
    until(lambda: b.address in saved)
    a.shuffle()
    a.suspect("b")


def test_certificates(start):
    authority = bruit.identity("authority")
    certificate = bruit.issue_certificate("authority", bruit.identity("a"), name="a", role="admin", lifetime=HOUR)
    bruit.install_certificate("a", certificate)
    start("a", identity="a", identity_authority=authority).revoke(bruit.issue_revocation("authority", bruit.identity("stolen")))


def test_asyncio_worker():
    async def main():
        async with bruit.aio.worker("shop", quorum_lease="1m", suspicion_mult=100) as node:
            keys, cache, log = node.agreed("config"), node.cache("pages", timeout=SOON), node.log("orders")
            revision = await keys.transact(then=[bruit.Put("k", "v")], timeout=SOON)
            assert await keys.get("k", consistent=True, timeout=SOON) == b"v" and await keys.revision(SOON) >= revision
            assert await cache.add("n", b"1") and await cache.incr("n") == 2 and await cache.get("n") == b"2"
            assert [(await log.append(b"", idempotency_key="k")).is_duplicate for _ in range(2)] == [False, True]
            await log.purge()
            await node.map("stock").put("pears", "12").wait(0, SOON, durable=True)

    asyncio.run(main())


def test_simulated_nodes_run_coroutines():
    async def scenario(cluster):
        async def replicate(node):
            node.log("orders")

        cluster.serve(replicate)
        await (await cluster.nodes[0].log("orders").append(b"17")).wait(2)
        await cluster.power_off(0)
        await cluster.restart(0)
        node = cluster.nodes[0]
        async with node.lock("nightly", timeout=2 * SOON) as lock:
            await node.agreed("config").put("k", "v", while_holding=lock)
        assert (await node.log("orders").follow().anext(timeout=SOON)).data == b"17"

    bruit.aio.testing.simulate(scenario, nodes=3, seeds=[1], quorum="n0,n1,n2")
