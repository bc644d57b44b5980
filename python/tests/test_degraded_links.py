"""Members behind relays that drop a transport, drop large datagrams, or pace their streams."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Any, Callable

import bruit
import pytest
from conftest import until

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
def relayed(network: Network, count: int, **options: Any) -> Iterator[Callable[..., bruit.Node]]:
    """Returns a function that starts the next of `count` members."""
    sockets, loop = [free_port() for _ in range(count)], asyncio.new_event_loop()
    ports, key = [listener.getsockname()[1] for listener, _ in sockets], bruit.generate_key()
    # The loop holds only weak references to its tasks.
    relays = [loop.create_task(network.serve(*pair)) for pair in sockets]
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def cancel_all() -> None:
        tasks = [task for task in asyncio.all_tasks() if task is not asyncio.current_task() and task.cancel()]
        await asyncio.gather(*relays, *tasks, return_exceptions=True)

    with contextlib.ExitStack() as stack:
        stack.callback(loop.close)
        stack.callback(thread.join)
        stack.callback(loop.call_soon_threadsafe, loop.stop)
        stack.callback(lambda: asyncio.run_coroutine_threadsafe(cancel_all(), loop).result())
        unused = iter(enumerate(ports))

        def start(**more: Any) -> bruit.Node:
            number, port = next(unused)
            where = {"bind": f"{BACK}:{port}", "advertise": f"{FRONT}:{port}", "seeds": [f"{FRONT}:{ports[0]}"][:number]}
            node = bruit.Node(f"n{number}", keys=key, **where, **options, **more).start()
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


def test_a_catch_up_over_a_slow_link_is_sent_once() -> None:
    network, events = Network(bytes_per_second=100_000), [os.urandom(1000) for _ in range(400)]
    with relayed(network, 2) as start:
        source = start(broadcast_window="64KiB", max_broadcast="16KiB")
        for event in events:
            source.log("log").append(event)
        log = start().log("log")
        until(lambda: len(log) == len(events), timeout=120)
        assert [event.data for event in log.read()] == events
        assert network.streamed < 1.5 * sum(map(len, events))
