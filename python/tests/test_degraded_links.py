"""Members behind relays that drop a transport, drop large datagrams, or pace their streams."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Any, Callable

import bruit
import pytest
from conftest import Script, until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it needs a second loopback address")

FRONT, BACK = "127.0.0.1", "127.0.0.2"


@dataclass
class Network:
    """The conditions at all relays. Each forwards a port of FRONT to the same port of BACK."""

    passes_streams: bool = True
    datagram_max: int = 65_535
    bytes_per_second: float = float("inf")
    streamed: int = 0

    async def serve(self, listener: socket.socket, front: socket.socket) -> None:
        target = (BACK, listener.getsockname()[1])

        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
                far_reader, far_writer = await asyncio.open_connection(*target)
                await asyncio.gather(self.pump(reader, far_writer), self.pump(far_reader, writer))

        async with await asyncio.start_server(connect, sock=listener), self.relay_datagrams(front, target):
            await asyncio.Future()

    async def pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            while data := await reader.read(4096):
                if self.passes_streams:
                    self.streamed += len(data)
                    await asyncio.sleep(len(data) / self.bytes_per_second)
                    writer.write(data)

    @contextlib.asynccontextmanager
    async def relay_datagrams(self, front: socket.socket, target: tuple[str, int]) -> AsyncIterator[None]:
        """Like a NAT, it opens a socket for each sender."""
        loop, backs = asyncio.get_running_loop(), {}

        def send(through: socket.socket, data: bytes, to: Any) -> None:
            if len(data) <= self.datagram_max:
                through.sendto(data, to)

        def on_front() -> None:
            data, sender = front.recvfrom(65_535)
            if sender not in backs:
                back = backs[sender] = socket.socket(type=socket.SOCK_DGRAM)
                back.bind((FRONT, 0))
                loop.add_reader(back, lambda: send(front, back.recv(65_535), sender))
            send(backs[sender], data, target)

        loop.add_reader(front, on_front)
        try:
            yield
        finally:
            for one in front, *backs.values():
                loop.remove_reader(one)
                one.close()


def free_port() -> tuple[socket.socket, socket.socket]:
    while True:
        listener, front = socket.create_server((FRONT, 0)), socket.socket(type=socket.SOCK_DGRAM)
        with contextlib.suppress(OSError):
            front.bind(listener.getsockname())
            return listener, front
        listener.close()
        front.close()


@contextlib.contextmanager
def relayed(network: Network, count: int, **options: Any) -> Iterator[Callable[..., Any]]:
    """Returns a function that starts the next of `count` members, or passes its options to `spawn` as JSON."""
    sockets, loop = [free_port() for _ in range(count)], asyncio.new_event_loop()
    ports, key = [listener.getsockname()[1] for listener, _ in sockets], bruit.generate_key()
    # The loop holds only weak references to its tasks.
    relays = [loop.create_task(network.serve(*pair)) for pair in sockets]
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def end_relays() -> None:
        # Canceling a connection that is being set up would leak its socket. The members are gone, so all end by themselves.
        network.bytes_per_second = float("inf")
        for listener, _ in sockets:
            loop.remove_reader(listener)
        while connections := asyncio.all_tasks() - {asyncio.current_task(), *relays}:
            await asyncio.gather(*connections, return_exceptions=True)
        for relay in relays:
            relay.cancel()
        await asyncio.gather(*relays, return_exceptions=True)

    with contextlib.ExitStack() as stack:
        stack.callback(loop.close)
        stack.callback(thread.join)
        stack.callback(loop.call_soon_threadsafe, loop.stop)
        stack.callback(lambda: asyncio.run_coroutine_threadsafe(end_relays(), loop).result(60))
        unused = iter(enumerate(ports))

        def start(spawn: Callable[[str], Script] | None = None, **more: Any) -> Any:
            number, port = next(unused)
            where = {"bind": f"{BACK}:{port}", "advertise": f"{FRONT}:{port}", "seeds": [f"{FRONT}:{ports[0]}"][:number]}
            arguments = {"name": f"n{number}", "keys": key, **where, **options, **more}
            if spawn:
                process = spawn(json.dumps(arguments))
                stack.callback(process.kill)
                return process
            node = bruit.Node(**arguments).start()
            stack.callback(node.stop)
            return node

        yield start


@pytest.mark.parametrize(
    ("passes_streams", "datagram_max"), [(True, 0), (False, 65_535), (True, 1232)], ids=["only-tcp", "only-udp", "mtu-1280"]
)
def test_writes_and_a_lock_survive(passes_streams: bool, datagram_max: int) -> None:
    network = Network()
    with relayed(network, 4, quorum="n0,n1,n2", quorum_lease="4s", link_timeout="1s") as start:
        *_, client = [start() for _ in range(4)]
        with client.lock("job", timeout=60) as lock:
            network.passes_streams, network.datagram_max = passes_streams, datagram_max
            keys = client.agreed("keys")
            for size in 10, 1250, 3000, 15_000:
                keys.put("key", value := os.urandom(size), timeout=60)
                assert keys.get("key", consistent=True, timeout=60) == value
            assert lock.check() == lock.fence


def test_metadata_arrives_through_a_small_mtu() -> None:
    with relayed(Network(datagram_max=1232), 2) as start:
        owner, other = start(), start()
        for size in range(1150, 1400, 50):
            owner.meta["key"] = value = os.urandom(size // 2).hex()
            other.wait_for(lambda members, value=value: any(one.meta.get("key") == value for one in members), timeout=60)


# It writes ITEMS values of 1,000 bytes, and closes its copy at the message "close".
SOURCE = """
    import json, os, sys, threading, bruit
    node, kind, count = bruit.Node(**json.loads(sys.argv[1])).start(), sys.argv[2], int(sys.argv[3])
    data, may_close = getattr(node, kind)("data"), threading.Event()
    node.on_message("close", lambda message: may_close.set())
    for number in range(count):
        data.append(os.urandom(1000)) if kind == "log" else data.put(str(number), os.urandom(1000))
    print("ready")
    may_close.wait()
    data.close()
    threading.Event().wait()
"""
ITEMS = 1200


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["log", "map"])
@pytest.mark.parametrize("fault", ["pause", "close"])
def test_a_catch_up_over_a_slow_link_is_sent_once(script: Callable[..., Script], kind: str, fault: str) -> None:
    network = Network(bytes_per_second=100_000)
    with relayed(network, 2, broadcast_window="64KiB", max_broadcast="16KiB") as start:
        source = start(lambda options: script(SOURCE, options, kind, str(ITEMS)))
        source.expect("ready", 60)
        newcomer = start()
        copy = getattr(newcomer, kind)("data")
        until(lambda: len(copy) > 0, timeout=60)
        if fault == "pause":
            source.pause()
            newcomer.wait_for(lambda members: len(members.alive) == 1, timeout=60)
            source.resume()
        else:
            # The rest takes longer than a hand-over normally lasts.
            newcomer.send("n0", b"", topic="close", reliable=True)
        until(lambda: len(copy) == ITEMS, timeout=120)
        assert network.streamed < 1.5 * ITEMS * 1000


@pytest.mark.slow
def test_a_cache_is_handed_over_on_a_slow_link() -> None:
    network, entries = Network(bytes_per_second=40_000), {str(key): os.urandom(5000) for key in range(80)}
    with relayed(network, 2) as start:
        leaver = start()
        old = leaver.cache("cache", copies=1, timeout=60)
        old.set_many(entries)
        new = start().cache("cache", copies=1, timeout=60)
        until(lambda: old.stats().members == 2, timeout=60)
        leaver.leave(120)
        assert new.get_many(entries) == entries
        assert network.streamed < 1.5 * sum(map(len, entries.values()))
