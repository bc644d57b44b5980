"""Edition 2 and `join`: what a program gets without setting any further option."""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import bruit
import bruit.aio
import pytest
from agents import KEY, LIMIT, LINUX, OTHER_KEY, Fleet
from bruit import testing
from conftest import NO_FALSE_DEATHS, simulated, until

pytestmark = LINUX

QUICK = {"profile": "local", "join_timeout": "1s", "quorum_lease": "1s", "log_level": 50, **NO_FALSE_DEATHS}

# Dies as soon as its write is confirmed.
WRITER = """
    import json, os, sys
    import bruit

    node = bruit.join(**json.loads(sys.argv[1]))
    state = node.map("state")
    state.put("tea", "4").wait(1, timeout=60)
    os._exit(0)
"""

KEEPER = """
import signal, sys
import bruit

node = bruit.join("b", bind="127.0.0.1:0", seeds=[sys.argv[1]], profile="local")
node.map("prices")["tea"] = "4"
node.meta["has-written"] = "yes"
signal.pause()
"""


def options_of(fleet: Fleet, name: str, /, **options: object) -> dict[str, object]:
    seeds = [fleet.host(one) for one in "abc"]
    return {"name": name, "bind": fleet.host(name), "seeds": seeds, "keys": [KEY], **QUICK, **options}


def member(fleet: Fleet, name: str, /, **options: object) -> bruit.Node:
    node = bruit.join(**{"timeout": LIMIT, **options_of(fleet, name, **options)})
    fleet.callback(node.stop)
    return node


def voter(fleet: Fleet, name: str, /, **options: object) -> bruit.Node:
    return member(fleet, name, **{"quorum": "a,b,c", "data_dir": str(fleet.path / name), "store_timeout": LIMIT, **options})


def voters(fleet: Fleet, **options: object) -> list[bruit.Node]:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda name: voter(fleet, name, **options), "abc"))


def patiently(opening):
    """Repeat an opening at a node with a short `store_timeout`."""

    def attempt():
        with contextlib.suppress(bruit.TimeoutError):
            return [opening()]

    return until(attempt, LIMIT)[0]


def has_stores(fleet: Fleet, node: bruit.Node) -> bool:
    """A client writes no file for what it opens."""
    name = f"probe-{len(list(fleet.path.iterdir()))}"
    probe = member(fleet, name, seeds=[node.address], data_dir=str(fleet.path / name), store_timeout=LIMIT)
    probe.log("probe").append("x").wait("majority", timeout=LIMIT)
    probe.leave()
    return not list((fleet.path / name).glob("log-*"))


# Options.


def test_the_edition_supplies_defaults_and_set_options_win(tmp_path):
    def values(**options):
        node = bruit.Node(bind="127.0.0.1:0", **options)
        return [node.get(key) for key in ("readiness", "quorum_max_write", "quorum_recovery", "keyring_file")]

    assert values(data_dir="d") == ["started", "16KiB", "auto", ""]
    assert values(edition=2) == ["joined", "256KiB", "auto", ""]
    assert values(edition=2, data_dir="d") == values(data_dir="d", edition=2) == ["joined", "256KiB", "manual", "d/keyring"]
    own = {"readiness": "started", "quorum_max_write": "16KiB", "quorum_recovery": "auto", "keyring_file": ""}
    assert values(**own, edition=2, data_dir="d") == values(edition=2, data_dir="d", **own) == list(own.values())
    (tmp_path / "node.conf").write_text("edition = 2\n")
    assert values(config_file=tmp_path / "node.conf")[0] == "joined"
    with pytest.raises(bruit.InvalidError, match="1 to 2"):
        values(edition=3)


def test_join_keeps_the_edition_of_a_file(tmp_path):
    (path := tmp_path / "bruit.conf").write_text("edition = 1\n")
    with bruit.join(bind="127.0.0.1:0", config_file=path) as node:
        assert node.get("edition") == "1"


def test_an_unusable_data_dir_fails_the_join(fleet):
    (fleet.path / "a").write_text("")
    with pytest.raises(bruit.IoError, match="make it a writable directory"):
        voter(fleet, "a")


def test_a_generated_name_and_rotated_keys_survive_a_restart(tmp_path):
    options = {"bind": "127.0.0.1:0", "keys": [KEY], "data_dir": str(tmp_path)}
    with bruit.join(**options) as node:
        name = node.name
        node.install_key(OTHER_KEY)
        node.use_key(OTHER_KEY)
    with bruit.join(**options) as node, bruit.join(bind="127.0.0.1:0", seeds=[node.address], keys=[OTHER_KEY]):
        assert node.name == name
    (tmp_path / "name").write_text("")
    with pytest.raises(bruit.CorruptError, match="remove the file"):
        bruit.join(**options)


# Joining.


def test_join_names_the_cause_and_leaves_nothing_running(fleet):
    with pytest.raises(bruit.TimeoutError, match=f"no process listens at {fleet.host('a')}.*start a seed"):
        member(fleet, "d", timeout=2)
    socket.create_server((fleet.host("d"), 18946)).close()

    first = member(fleet, "a")
    for name in "bd":  # One is among its own seeds.
        with pytest.raises(bruit.AuthError, match=f"{first.address} accepts connections.*key"):
            member(fleet, name, keys=[OTHER_KEY], timeout=4)
    with pytest.raises(bruit.RefusedError, match="name in use"):
        member(fleet, "d", name="a")
    assert len(member(fleet, "d").members()) == 2


def test_join_does_not_blame_the_key_for_a_paused_seed(fleet):
    fleet.agent("a").process.send_signal(signal.SIGSTOP)
    for name in "bd":  # One is among its own seeds.
        with pytest.raises(bruit.TimeoutError, match=f"{fleet.host('a')}.*may be paused"):
            member(fleet, name, timeout=3)


def test_join_quotes_the_error_of_a_websocket(fleet):
    pages = f"ws://{fleet.agent('a').host}:9100/health"
    with pytest.raises(bruit.BruitError, match="cannot join.*a connection failed"):
        member(fleet, "d", seeds=[pages], timeout=3)


def test_join_waits_for_a_seed_that_starts_later(fleet):
    with ThreadPoolExecutor() as pool:
        asked = []
        late = pool.submit(member, fleet, "d", seeds=lambda: asked.append(1) or [fleet.host("a")], join_timeout="100ms")
        until(lambda: len(asked) > 2, LIMIT)
        assert not late.done()
        member(fleet, "a").map("prices")["tea"] = "4"
        assert "a" in late.result().members()


@simulated(2, edition=2)
async def test_what_arrives_before_the_handlers_waits_a_second_for_them(cluster):
    async def echo(opened):
        await opened.write(await opened.read(4))

    a, b = cluster.nodes[0], await cluster.restart(1)
    await b.settled()
    await cluster.until(lambda: a.member(b.name).epoch == b.local.epoch)
    await a.broadcast("hello", topic="chat")
    await a.send(b.name, "one", topic="mail", reliable=True)
    stream = await a.open_stream(b.name, topic="file")
    await stream.write(b"data")
    reply, refusal = (asyncio.ensure_future(a.request(b.name, "", topic=topic, timeout=10)) for topic in ("ping", "none"))
    await asyncio.sleep(0.5)

    assert (await b.messages("chat").anext(0.1)).data == b"hello"
    assert (await b.messages("mail").anext(0.1)).data == b"one"
    b.on_stream("file", echo)
    b.on_message("ping", lambda message: "pong")
    assert ((await reply).data, await stream.read(4)) == (b"pong", b"data")
    with pytest.raises(bruit.NoHandlerError):
        await refusal


# Data.


def test_an_open_log_refuses_other_options():
    with bruit.join(bind="127.0.0.1:0", log_level=50) as node:
        node.log("jobs", keep_events=5)
        node.log("jobs"), node.log("jobs", keep_events=5, keep_time=0)
        with pytest.raises(bruit.StateError, match="already open with keep_unacked = false"):
            node.log("jobs", keep_unacked=True)
        node.log("jobs").append("still open")


def test_a_new_cluster_of_durable_voters_gives_a_client_every_confirmed_write(fleet):
    a, b, c = voters(fleet)
    a.map("prices").put("tea", "4").wait(timeout=LIMIT)
    b.log("jobs").append("mail 7").wait(timeout=LIMIT)
    c.agreed("config").put("limit", "x" * 100_000, timeout=LIMIT)
    assert len(c.agreed("config")["limit"]) == 100_000
    assert has_stores(fleet, a)
    a.stop()

    client = member(fleet, "d", store_timeout=LIMIT)
    assert client.map("prices")["tea"] == b"4"
    assert client.log("jobs").consume("mail").next(timeout=LIMIT).data == b"mail 7"
    assert client.agreed("config").get("limit", timeout=LIMIT) == b"x" * 100_000
    assert list(client.agreed("config")) == ["limit"]
    assert client.agreed("other").get("limit", consistent=False) is None

    b.stop()
    with pytest.raises(bruit.StateError, match="the stores keep it with one_order = false"):
        c.log("jobs", one_order=True)
    hasty = member(fleet, "e", store_timeout="1s")
    for opening in (lambda: hasty.map("prices"), lambda: hasty.log("jobs")):
        with pytest.raises(bruit.TimeoutError, match="has not synchronized.*stores.*(start them|bruit doctor)"):
            opening()


def test_a_store_that_is_cut_off_neither_opens_nor_appends(fleet):
    a, b = voter(fleet, "a"), voter(fleet, "b")
    c = voter(fleet, "c", store_timeout="2s")
    a.log("jobs").append("first"), a.log("other").append("first")
    a.map("prices").put("tea", "4").wait("all", timeout=LIMIT)
    jobs = patiently(lambda: c.log("jobs"))
    testing.cut(a, c), testing.cut(b, c)
    a.map("prices").put("tea", "5").wait(timeout=LIMIT)
    with pytest.raises(bruit.TimeoutError, match="stored here, but .*missing: .?a.?, .?b"):
        jobs.append("second")
    for opening in (lambda: c.map("prices"), lambda: c.log("other")):
        with pytest.raises(bruit.TimeoutError, match="has not synchronized.*missing: .?a.?, .?b"):
            opening()
    testing.heal(a, c), testing.heal(b, c)
    assert patiently(lambda: c.map("prices"))["tea"] == b"5"


def test_a_store_reads_confirmed_events_that_await_their_position(fleet):
    a, _, _ = voters(fleet, quorum_lease="3s")
    here, there = (node.log("jobs", one_order=True) for node in (a, member(fleet, "d", store_timeout=LIMIT)))
    there.append("first").wait("all", timeout=LIMIT)
    assert [event.data for event in here.read(timeout=LIMIT)] == [b"first"]


def test_a_client_that_reaches_no_majority_of_the_stores_is_not_ready(fleet):
    a, b, _ = voters(fleet)
    client = member(fleet, "d", store_timeout=LIMIT)
    prices = client.map("prices")
    testing.cut(a, client), testing.cut(b, client)
    written = prices.put("tea", "4")

    def has_no_majority() -> bool:
        with contextlib.suppress(bruit.TimeoutError):
            written.wait(timeout=0.1)
        return 'bruit_problem{check="no_majority"} 1' in client.metrics()

    until(has_no_majority, LIMIT)
    testing.heal(a, client), testing.heal(b, client)
    until(lambda: not has_no_majority(), LIMIT)


def test_a_client_that_joins_the_first_voter_waits_for_the_others(fleet):
    a = voter(fleet, "a")
    client = member(fleet, "d", store_timeout="1s")
    with pytest.raises(bruit.NoQuorumError):
        client.agreed("config").get("limit", timeout=0.1)
    with ThreadPoolExecutor() as pool:
        fence = pool.submit(client.lock("nightly").acquire, LIMIT)
        a.leave(), a.stop()
        with pytest.raises(bruit.TimeoutError, match="has not synchronized"):
            client.map("prices")
        voters(fleet)
        assert fence.result() > 0


def test_a_node_that_has_not_joined_opens_nothing(fleet):
    with bruit.Node(**options_of(fleet, "d", edition=2, store_timeout="2s")) as node:
        with pytest.raises(bruit.TimeoutError, match="has not synchronized.*start a seed"):
            node.map("prices")


def test_settled_in_asyncio_fails_as_an_opening_does(fleet):
    async def main():
        async with bruit.aio.Node(**options_of(fleet, "d", edition=2, store_timeout="500ms")) as node:
            for opened in node.map("prices"), node.log("orders"):
                with pytest.raises(bruit.TimeoutError, match="has not synchronized.*start a seed"):
                    await opened.settled()

    asyncio.run(main())


def test_a_copy_that_began_alone_synchronizes_with_the_stores_before_it_is_read(fleet):
    async def main():
        options = options_of(fleet, "d", seeds=[fleet.host(name) for name in "ad"], quorum="a", edition=2)
        async with bruit.aio.Node(**options) as d:
            prices, orders = d.map("prices"), d.log("orders")
            await d.settled(LIMIT)
            with pytest.raises(bruit.TimeoutError, match="never seen a voter"):
                await prices.settled(1)
            # At another address, so that the two meet only after the writes.
            a = member(fleet, "e", name="a", seeds=[], quorum="a", data_dir=str(fleet.path / "a"), store_timeout=LIMIT)
            a.map("prices").put("tea", "4").wait(timeout=LIMIT)
            a.log("orders").append("tea")
            await d.join(a.address, timeout=LIMIT)
            assert (await prices.settled(LIMIT))["tea"] == b"4"
            await orders.settled(LIMIT)

    asyncio.run(main())


def test_a_first_member_that_is_no_voter_opens_nothing_before_it_has_seen_one(fleet):
    d = member(fleet, "d", seeds=[fleet.host(name) for name in "ad"], quorum="a", store_timeout="2s")
    with pytest.raises(bruit.TimeoutError, match=r"never seen a voter \(a\)"):
        d.map("prices")
    voter(fleet, "a", quorum="a").map("prices").put("tea", "4").wait(timeout=LIMIT)
    assert patiently(lambda: d.map("prices"))["tea"] == b"4"


def test_voters_that_start_one_by_one_become_stores_although_the_first_has_given_up_once(fleet):
    a = voter(fleet, "a", store_timeout="500ms")
    with pytest.raises(bruit.TimeoutError, match="cannot reach b, c.*a new cluster needs all of them"):
        a.map("prices")
    a.stop()
    a, _, _ = (voter(fleet, name) for name in "abc")
    a.map("prices").put("tea", "4").wait(timeout=LIMIT)
    assert has_stores(fleet, a)


def test_a_voter_of_edition_1_keeps_the_cluster_without_stores(fleet):
    a, _ = voter(fleet, "a"), voter(fleet, "b")
    with a.events(kinds=bruit.Warned) as warnings:
        old = voter(fleet, "c", edition=1)
        until(lambda: "the voters do not become stores" in warnings.next(LIMIT).text, LIMIT)
    old.map("prices").put("tea", "4").wait(timeout=LIMIT)
    until(lambda: a.map("prices").get("tea") == b"4", LIMIT)
    assert not has_stores(fleet, a)


def test_an_existing_cluster_gets_no_stores_by_moving_to_the_edition(fleet):
    nodes = voters(fleet, edition=1)
    nodes[0].agreed("config").put("limit", "1", timeout=LIMIT)
    until(lambda: all(node.is_ready_voter for node in nodes), LIMIT)
    for node in nodes:
        node.stop()
    a, _, _ = voters(fleet)
    assert a.agreed("config").get("limit", timeout=LIMIT) == b"1"
    assert not has_stores(fleet, a)


def test_a_wait_means_fsynced_where_there_is_a_disk(fleet, script):
    diskless = member(fleet, "a", seeds=[])
    state = diskless.map("state")
    options = options_of(fleet, "b", seeds=[diskless.address], data_dir=str(fleet.path / "b"))
    script(WRITER, json.dumps(options)).succeed(LIMIT)
    assert state["tea"] == b"4"
    diskless.stop()
    with bruit.join(**{**options, "seeds": []}) as restarted:
        assert restarted.map("state")["tea"] == b"4"


def test_an_empty_copy_does_not_open_while_the_stored_one_is_away(fleet):
    a = member(fleet, "a", seeds=[], store_timeout="2s")
    stored = {"seeds": [a.address], "data_dir": str(fleet.path / "b"), "store_timeout": LIMIT, "park_bytes": 0}
    with member(fleet, "b", **stored) as b:
        b.map("prices")["tea"] = "4"
    with pytest.raises(bruit.TimeoutError, match='stored in the data_dir of "?b'):
        a.map("prices")
    member(fleet, "b", **stored).map("prices")
    until(lambda: a.map("prices").get("tea") == b"4", LIMIT)


@pytest.mark.slow
@pytest.mark.parametrize("end", [signal.SIGCONT, signal.SIGKILL])
def test_an_empty_copy_does_not_open_while_the_only_replica_is_paused(fleet, end):
    a = bruit.join("a", bind="127.0.0.1:0", profile="local", store_timeout="3s", log_level=50)
    fleet.callback(a.stop)
    keeper = fleet.spawn([sys.executable, "-c", KEEPER, a.address])
    until(lambda: "b" in a.members() and "has-written" in a.members().get("b").meta, LIMIT)
    keeper.send_signal(signal.SIGSTOP)
    until(lambda: a.members().get("b").state is bruit.MemberState.DEAD, LIMIT)

    # Its empty copy must not keep others waiting.
    with bruit.join("c", bind="127.0.0.1:0", seeds=[a.address], data_dir=str(fleet.path / "c"), store_timeout="2s") as c:
        with pytest.raises(bruit.TimeoutError, match="has not synchronized"):
            c.map("prices")

    def names_the_keeper():
        with pytest.raises(bruit.TimeoutError) as error:
            a.map("prices")
        return 'open at "b", which does not answer' in str(error.value)

    until(names_the_keeper, LIMIT)
    keeper.send_signal(end)
    assert patiently(lambda: a.map("prices")).get("tea") == (b"4" if end == signal.SIGCONT else None)


def test_a_wait_for_the_first_lease_is_announced_without_any_log_option(fleet):
    a = fleet.agent("a", edition=2, quorum="a", quorum_lease="5m")
    waiting = a.spawn("lock", "nightly", "--", "true", stderr=subprocess.PIPE)
    with waiting.stderr:
        assert b'lock "nightly" waits: the voters have just started' in waiting.stderr.readline()
    until(lambda: any("[warn]" in line and "first lease" in line for line in a.read("log").splitlines()), LIMIT)


@simulated(2, edition=2, quorum="n0")
async def test_a_call_waits_for_the_only_voter_after_its_death(cluster):
    await cluster.nodes[1].agreed("config").put("limit", "1", timeout=LIMIT)
    await cluster.kill(0)
    await asyncio.sleep(120)
    with pytest.raises((bruit.NoQuorumError, bruit.TimeoutError)):
        await cluster.nodes[1].agreed("config").put("limit", "2", timeout=5)


def test_a_try_lock_without_a_quorum_fails_with_that_cause(fleet):
    a = member(fleet, "a", seeds=[], quorum="a,b,c")
    with pytest.raises(bruit.NoQuorumError):
        a.lock("nightly").acquire(timeout=0)


def test_a_leave_with_a_timeout_of_0_still_hands_over(fleet):
    a = member(fleet, "a", seeds=[])
    b, prices = member(fleet, "b", seeds=[a.address]), a.map("prices")
    b.map("prices")["tea"] = "4"
    with b.events(kinds=bruit.LeaveDone) as done:
        b.leave(0)
        assert done.next(LIMIT) is not None
    assert prices["tea"] == b"4"


# asyncio.


def test_asyncio_refuses_a_read_that_would_be_a_guess(fleet):
    async def scenario():
        first = await bruit.aio.join(**options_of(fleet, "a", seeds=[], quorum="a"))
        async with first, bruit.aio.join(**options_of(fleet, "b", seeds=[first.address])) as node:
            await (await first.map("prices").settled(LIMIT)).put("tea", "4").wait(timeout=LIMIT)
            await first.log("jobs").append("mail 7")
            assert (await node.map("prices").settled(LIMIT))["tea"] == b"4"
            assert len(await node.log("jobs").settled(LIMIT)) == 1

            keys = node.agreed("config")
            await keys.put("limit", "100", timeout=LIMIT)
            assert await keys.get("limit") == b"100"
            assert await keys.snapshot() == {"limit": b"100"}
            for read in (lambda: keys["limit"], lambda: "limit" in keys, lambda: list(keys)):
                with pytest.raises(bruit.StateError, match="await keys.get"):
                    read()
            assert (await keys.refresh()).get("limit", consistent=False) == b"100"

        async with bruit.aio.join(**options_of(fleet, "c", seeds=[], quorum="a,b,c", data_dir=str(fleet.path))) as alone:
            prices = alone.map("prices")
            reads = [lambda: prices.get("tea"), lambda: len(prices), prices.snapshot, lambda: str(alone.text("notes"))]
            for read in (*reads, lambda: prices.delete("tea"), lambda: prices.touch("tea", 1)):
                with pytest.raises(bruit.BusyError, match=r"await its `settled\(\)`"):
                    read()

    asyncio.run(scenario())


def test_a_cancelled_join_stops_its_node(fleet):
    async def scenario():
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(bruit.aio.join(**options_of(fleet, "d")), 0.5)
        async with bruit.aio.join(**options_of(fleet, "d", seeds=[])):
            pass

    asyncio.run(scenario())
