"""Links over connections that the program makes and accepts."""

from __future__ import annotations

import asyncio
import errno
import socket
import threading

import bruit
import pytest
from bruit import aio
from conftest import alone, until

ADDRESSES = {"a": "127.1.0.1:1", "b": "127.1.0.2:1"}


class Exchange:
    """Connects nodes by pairs of sockets. Nobody listens at their addresses."""

    def __init__(self):
        self.nodes = {}

    def dial(self, address):
        if address not in self.nodes:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "no node has this address")
        ours, theirs = socket.socketpair()
        self.nodes[address].accept(theirs)
        assert theirs.fileno() == -1, "the node has it now"
        return ours

    def node(self, name, make=alone, dial=None):
        node = make(name, advertise=ADDRESSES[name], transport="tcp", seeds=ADDRESSES["a"], dial=dial or self.dial)
        self.nodes[ADDRESSES[name]] = node
        return node


def test_members_that_only_the_program_connects_do_everything():
    exchange = Exchange()
    with exchange.node("a") as a, exchange.node("b") as b:
        until(lambda: len(a.members()) == len(b.members()) == 2, 20)
        a.on_message("t", lambda message: message.reply(message.data * 2))
        assert b.request("a", b"x" * 100_000, topic="t", timeout=20).data == b"x" * 200_000
        assert a.stats()["datagrams_out"] == 0


def test_a_coroutine_can_connect():
    exchange = Exchange()

    async def dial(address):
        await asyncio.sleep(0)
        return exchange.dial(address)

    async def both():
        with exchange.node("a") as a:
            async with exchange.node("b", lambda *args, **options: aio.Node(*args, bind="127.0.0.1:0", **options), dial) as b:
                while not (len(a.members()) == len(b.members()) == 2):
                    await asyncio.sleep(0.01)

    asyncio.run(asyncio.wait_for(both(), 60))


@pytest.mark.parametrize(
    ("dial", "expected"),
    [
        (lambda _: 7, "expected a connected socket, not 7"),
        (lambda _: socket.socket(), "not connected"),
        (lambda _: 1 / 0, "ZeroDivisionError"),
    ],
)
def test_a_function_that_does_not_connect_is_a_warning(dial, expected):
    warned, texts = threading.Event(), []

    def note(event):
        texts.append(event.text)
        if "cannot connect to 127.1.0.1:1" in event.text:
            warned.set()

    node = Exchange().node("b", dial=dial)
    node.on_event(note, kinds=bruit.Warned)
    with node:
        assert warned.wait(20)
    assert any(expected in text for text in texts), texts


def test_only_connections_are_accepted():
    with alone("a") as node, socket.socket() as loose:
        with pytest.raises(bruit.InvalidError, match="expected a connected stream socket"):
            node.accept(loose)
        assert loose.fileno() >= 0
    ours, theirs = socket.socketpair()
    with ours, theirs, pytest.raises(bruit.StateError):
        node.accept(theirs)
    with pytest.raises(TypeError, match="dial"):
        alone("a", dial="127.0.0.1:1")
