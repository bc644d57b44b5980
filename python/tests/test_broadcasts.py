"""Broadcasts: late listeners, what is kept, exclusions, and what a message says of its way. And asking one member at once."""

from __future__ import annotations

import time

import bruit
import bruit.aio
import pytest
from bruit.testing import cluster
from conftest import alone, until
from test_aio import run


@pytest.fixture
def pair():
    """Two nodes that list each other."""
    with cluster(2) as nodes:
        yield nodes


def numbers(messages):
    return [message.number for message in messages]


def test_a_newcomer_gets_what_is_still_kept_and_then_what_is_new(pair):
    a, _ = pair
    for i in range(1, 31):
        assert a.broadcast(str(i).encode(), topic="news" if i % 3 else "other", ordered=True, timeout=10) == i
    news = [i for i in range(1, 31) if i % 3]
    late = bruit.Node("late", seeds=[a.address], **pair.options)
    early, all_topics, plain = [], [], []
    late.on_message("news", early.append, history=True)
    with late:

        @late.on_message("*", history=True)
        def hear(message):
            all_topics.append(message)

        late.on_message("news", plain.append)
        stream = late.messages("other", history=True)
        assert numbers(stream.next(10) for _ in range(10)) == list(range(3, 31, 3))
        until(lambda: len(early) >= 20 and len(all_topics) >= 30)
        assert (numbers(early), numbers(all_topics)) == (news, list(range(1, 31)))
        assert numbers(late.kept("news")) == news
        assert late.kept("none") == []
        a.broadcast(b"31", topic="news", ordered=True, timeout=10)
        # What was sent some milliseconds before the start may count as new.
        until(lambda: 31 in numbers(plain) and len(early) == 21 and len(all_topics) == 31)
        assert stream.next(0) is None
    assert len(a.kept()) == 31


@run
async def test_a_coroutine_gets_the_history_as_well(pair):
    a, _ = pair
    heard = []
    a.broadcast(b"before", timeout=10)
    async with bruit.aio.Node(seeds=[a.address], **pair.options) as late:
        late.on_message(lambda message: heard.append(message.data), history=True)
        stream = late.amessages(history=True)
        assert (await stream.anext(10)).data == b"before"
        a.broadcast(b"after", timeout=10)
        assert (await stream.anext(10)).data == b"after"
    assert heard == [b"before", b"after"]


def test_a_message_says_how_it_came(pair):
    a, b = pair
    stream, before = b.messages(), time.time() - 0.1
    number = a.broadcast(b"", timeout=10)
    message = stream.next(10)
    assert before <= message.sent <= message.received <= time.time()
    assert (message.number, message.through) == (number, a.name)
    receipt = a.send(b.name, b"", receipt=True)
    message = stream.next(10)
    assert (message.number, message.sent, message.through) == (receipt, None, a.name)


def test_some_members_are_excluded():
    with cluster(3) as nodes:
        heard = {node.name: [] for node in nodes}
        for node in nodes:
            node.on_message("t", lambda message, to=heard[node.name]: to.append(message.data))
        a, b, c = nodes
        a.broadcast(b"1", topic="t", exclude=[b.name], ordered=True)
        reach = a.broadcast(b"2", topic="t", exclude=[b.name], ordered=True, receipt=True, timeout=10)
        assert reach == bruit.Reach(listed=1, reached=1)
        a.broadcast(b"3", topic="t", ordered=True, receipt=True, timeout=10)
        until(lambda: heard[b.name] and len(heard[c.name]) == 3)
        assert heard == {a.name: [], b.name: [b"3"], c.name: [b"1", b"2", b"3"]}
        with pytest.raises(TypeError, match="exclude"):
            a.broadcast(b"", exclude=b.name)


def test_large_broadcasts_and_queries_arrive_whole_and_in_order() -> None:
    whole = bytes(range(256)) * ((4 << 20) // 256 - 1)
    with cluster(3, max_broadcast="4MiB") as nodes:
        a, b, c = nodes
        heard = {node.name: node.messages("maps") for node in nodes}
        numbers = [a.broadcast(data, topic="maps", ordered=True, timeout=30) for data in (b"1", whole, b"2", whole)]
        reach = a.broadcast(b"end", topic="maps", ordered=True, receipt=True, timeout=30)
        assert reach == bruit.Reach(listed=2, reached=2)
        for node in (b, c):
            messages = [heard[node.name].next(30) for _ in range(5)]
            assert [message.number for message in messages[:4]] == numbers
            assert [message.data for message in messages] == [b"1", whole, b"2", whole, b"end"]
            assert node.kept("maps")[1].data == whole
        for node in (b, c):
            node.on_message("length", lambda message: str(len(message.data)).encode())
        assert [reply.data for reply in a.query(whole, topic="length", timeout=30)] == [str(len(whole)).encode()] * 2
        with pytest.raises(bruit.TooBigError, match="4194304"):
            a.broadcast(bytes((4 << 20) + 1))


@run
async def test_a_coroutine_waits_until_it_may_send_the_next_large_broadcast() -> None:
    options = {"bind": "127.0.0.1:0", "profile": "local", "max_broadcast": "4MiB"}
    async with bruit.aio.Node(**options) as a, bruit.aio.Node(seeds=[a.address], **options) as b:
        await b.settled(timeout=10)
        stream = b.amessages()
        sizes = [1 << 20, 4 << 20, 2 << 20]
        for size in sizes:
            await a.broadcast(bytes(size), ordered=True, timeout=30)
        assert [len((await stream.anext(30)).data) for _ in sizes] == sizes


def test_a_validator_accepts_for_this_node_only(pair):
    a, b = pair
    heard = []
    b.on_validate("t", lambda message: "here" if message.data == b"1" else True)
    b.on_message("t", lambda message: heard.append(message.data))
    for data in (b"1", b"2"):
        a.broadcast(data, topic="t", ordered=True, timeout=10)
    until(lambda: len(heard) == 2)
    assert heard == [b"1", b"2"]
    assert [message.data for message in b.kept("t")] == [b"2"]


def test_a_listener_that_is_alone_gets_an_empty_history():
    with alone() as node:
        node.broadcast(b"own", loopback=True)
        heard = []
        node.on_message(heard.append, history=True)
        node.send(node.name, b"direct", reliable=True)
        until(lambda: heard)
        until(lambda: [node.broadcast(b"new", loopback=True), len(heard) > 1][1])
        assert [message.data for message in heard[:2]] == [b"direct", b"new"]
        assert [message.data for message in node.kept()[:2]] == [b"own", b"new"]


def test_a_member_answers_a_ping_and_compares_notes(pair):
    a, b = pair
    assert 0 < a.ping(b.name, timeout=10) < 10
    assert a.neighbours == a.passive_view == []
    synced = a.sync(timeout=10)
    assert (synced.member, synced.broadcasts) == (b.name, 0)
    assert synced.took > 0
    a.broadcast(b"", receipt=True, timeout=10)
    until(lambda: a.neighbours == [b.name])
    with pytest.raises(bruit.NotFoundError):
        a.ping("nobody")
    with pytest.raises(bruit.InvalidError):
        a.sync(a.name)


@run
async def test_a_coroutine_pings_and_syncs():
    async with bruit.aio.Node(bind="127.0.0.1:0") as a, bruit.aio.Node(bind="127.0.0.1:0", seeds=[a.address]) as b:
        await b.settled(timeout=10)
        assert await b.ping(a.name, timeout=10) > 0
        assert (await b.sync(a.name)).member == a.name


def test_a_batch_is_sent_whole_or_not_at_all():
    with cluster(2) as (a, b):
        inbox, batch = b.messages("t", timeout=30), [b"%d" % n for n in range(16_384)]
        for too_much in [*batch, b""], [b"first", bytes(1 << 20)]:
            with pytest.raises(bruit.TooBigError):
                a.broadcast_many(too_much, topic="t")
        assert a.broadcast_many([]) == []
        assert a.broadcast_many(iter(batch), topic="t", ordered=True) == list(range(1, len(batch) + 1))
        assert [next(inbox).data for _ in batch] == batch


def test_a_node_that_broadcasts_and_leaves_at_once_is_heard():
    with alone() as service:
        inbox = service.messages(timeout=30)
        for number in range(20):
            with alone(seeds=[service.address]) as script:
                script.broadcast_many([b"%d" % number])
            assert next(inbox).data == b"%d" % number
