"""Messages that are objects, and codecs."""

from __future__ import annotations

import asyncio
import pickle
from dataclasses import dataclass

import bruit
import bruit.aio
import pytest
from bruit.typed import JSON, MSGPACK, Codec, TypedNode, Types
from conftest import until


@dataclass
class Price:
    article: str


@dataclass
class Offer:
    euros: float
    articles: list[str]


@pytest.mark.parametrize("codec", [JSON, MSGPACK, Codec(pickle.dumps, pickle.loads)], ids=["json", "msgpack", "own"])
def test_messages_and_answers_are_objects(bruit_cluster, codec):
    a, b = (TypedNode(node, Price, Offer, codec=codec) for node in bruit_cluster(2))
    seen = []

    @b.on(Price)
    def price(asked, message):
        seen.append((asked, message.sender))
        return Offer(0.5, [asked.article, "ä"])

    assert a.request(b.node.name, Price("apple"), Offer, timeout=20) == Offer(0.5, ["apple", "ä"])
    a.send(b.node.name, Price("pear"), reliable=True)
    a.broadcast(Price("plum"))
    a.send_each(Price("fig"), to=[b.node.name], reliable=True)
    until(lambda: len(seen) == 4)
    assert {asked.article for asked, _ in seen} == {"apple", "pear", "plum", "fig"}
    assert {sender for _, sender in seen} == {a.node.name}


def test_other_programs_read_json(bruit_cluster):
    a, b = bruit_cluster(2)
    b.on_message("Price", lambda message: message.data)
    assert TypedNode(a, Price).request(b.name, Price("apple"), timeout=20).data == b'{"version":1,"value":{"article":"apple"}}'


def test_a_message_that_cannot_be_decoded_has_a_handler_of_its_own(bruit_cluster):
    class Later:
        def __init__(self, article, size):
            self.article, self.size = article, size

    a, b = bruit_cluster(2)
    errors = []

    def on_error(message, error):
        errors.append((type(error), str(error)))
        return b"sorry"

    new = TypedNode(a)
    new.add(Later, "Price", version=2)
    old = TypedNode(b, Price, on_error=on_error)
    old.on(Price)(lambda asked, message: pytest.fail("it was decoded"))
    assert new.request(b.name, Later("apple", 3), timeout=20).data == b"sorry"
    for wrong in [b"", b"\xff", b"[]", b'{"version":1}', b'{"version":1,"value":{"x":1}}', b"[" * 100_000]:
        assert a.request(b.name, wrong, topic="Price", timeout=20).data == b"sorry"
    assert errors[0] == (bruit.UnsupportedError, "Price has version 2, and this program knows it up to 1")
    assert {kind for kind, _ in errors[1:]} == {bruit.CorruptError} and len(errors) == 7

    with pytest.raises(bruit.CorruptError, match="this is no Price"):
        new.request(b.name, Later("apple", 3), Later, timeout=20)


def test_without_such_a_handler_the_requester_gets_the_error(bruit_cluster):
    a, b = bruit_cluster(2)
    TypedNode(b, Price).on(Price)(lambda asked, message: None)
    with pytest.raises(bruit.RemoteError, match="CorruptError: this is no Price"):
        a.request(b.name, b"?", topic="Price", timeout=20)


def test_asyncio():
    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0") as node:
            shop = TypedNode(node, Price, Offer)

            @shop.on(Price, concurrency=2)
            async def price(asked, message):
                await asyncio.sleep(0)
                return Offer(1.5, [asked.article])

            assert await shop.request("a", Price("apple"), Offer, timeout=20) == Offer(1.5, ["apple"])

    asyncio.run(asyncio.wait_for(main(), 60))


def test_plain_values_and_a_codec_for_one_class():
    types = Types(Price)
    types.add(dict, "settings", codec=MSGPACK)
    assert types.decode(*types.encode({"a": [1, None]})) == {"a": [1, None]}
    assert types.encode({})[1][:1] == b"\x82" and types.encode(Price("x"))[1][:1] == b"{"
    with pytest.raises(bruit.InvalidError, match=r"write add\(list\) first"):
        types.encode([])
    with pytest.raises(bruit.UnsupportedError, match="no class of this name"):
        types.decode("Offer", b"{}")


def test_a_node_with_threads_takes_no_coroutines(node):
    async def price(asked, message):
        pass

    with pytest.raises(TypeError, match="is a coroutine function"):
        TypedNode(node, Price).on(Price)(price)
