"""Network namespaces that are connected by a delay line.

Each namespace has a TUN device and no other way out. A thread carries IP packets between the devices, so the kernel's TCP sees
the delay, loss and rate. Unlike netem, this needs no optional qdisc, and drops single packets instead of offloaded batches.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import heapq
import os
import random
import select
import socket
import struct
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from faults.machines import PORT, Machine, Namespaces

CLONE_NEWNET, TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x40000000, 0x400454CA, 0x0001, 0x1000
MTU = 1500
IPV4_DESTINATION, IPV4_ADDRESSES = slice(16, 20), slice(12, 20)

# A link with a limited rate drops what would wait longer than this.
BUFFER_SECONDS = 0.25

# The packets that a device queues. It exceeds any workload's data, so a slow emulator adds delay, but no loss.
QUEUE_MAX = 30_000

# The packets read from one device before due ones are delivered. Not derived.
BURST = 32


@dataclass(frozen=True)
class Link:
    """The conditions in each direction between any two members."""

    delay_ms: int
    loss_percent: int
    kbit: int | None = None

    def __str__(self) -> str:
        loss = f", {self.loss_percent} % loss" if self.loss_percent else ""
        return f"{self.delay_ms} ms{loss}" + (f", {self.kbit:,} kbit/s" if self.kbit else "")

    @property
    def round_trip(self) -> float:
        return 2 * self.delay_ms / 1000


class DelayLine:
    """Drops packets independently, and releases the others in order at the link's rate, after its delay."""

    def __init__(self, link: Link, seed: str) -> None:
        self._delay, self._loss = link.round_trip / 2, link.loss_percent / 100
        self._random = random.Random(seed)
        self._byte_time = 8 / 1000 / link.kbit if link.kbit else 0.0
        self._busy_until: dict[bytes, float] = {}
        self._queue: list[tuple[float, int, bytes]] = []
        self.bytes_sent = 0

    def push(self, now: float, packet: bytes) -> None:
        begins = max(now, self._busy_until.get(packet[IPV4_ADDRESSES], now))
        if begins - now > BUFFER_SECONDS:
            return
        self.bytes_sent += len(packet)
        ends = self._busy_until[packet[IPV4_ADDRESSES]] = begins + len(packet) * self._byte_time
        if self._random.random() >= self._loss:
            heapq.heappush(self._queue, (ends + self._delay, self.bytes_sent, packet))

    def pop_due(self, now: float) -> Iterator[bytes]:
        while self._queue and self._queue[0][0] <= now:
            yield heapq.heappop(self._queue)[2]

    def timeout(self, now: float) -> float:
        return max(0.0, self._queue[0][0] - now) if self._queue else 0.05


@contextlib.contextmanager
def emulate(line: DelayLine, congestion: str) -> Iterator[list[Machine]]:
    """Creates three machines whose TCP uses this congestion control."""
    with contextlib.ExitStack() as stack:
        machines, devices = [], {}
        for ip in "10.200.0.1", "10.200.0.2", "10.200.0.3":
            own = stack.enter_context(contextlib.closing(Namespaces()))
            with ThreadPoolExecutor(1) as disposable:
                device = disposable.submit(enter_and_open_tun, own).result()
            stack.callback(os.close, device)
            script = f"""link set lo up
                addr add {ip}/32 dev tun0
                link set tun0 mtu {MTU} txqueuelen {QUEUE_MAX} up
                route add 10.200.0.0/24 dev tun0 congctl {congestion}\n"""
            own.run("ip", "-batch", "-", script=script)
            devices[socket.inet_aton(ip)] = device
            machines.append(Machine(ip, PORT, own, own))
        stop = threading.Event()
        forwarder = threading.Thread(target=forward, args=(line, devices, stop), daemon=True)
        forwarder.start()
        stack.callback(forwarder.join)
        stack.callback(stop.set)
        yield machines


def enter_and_open_tun(namespaces: Namespaces) -> int:
    """Moves the calling thread into the network namespace for good, and creates tun0 there."""
    with open(namespaces.path("net"), "rb") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter the network namespace {namespace.name}")
    with open("/dev/net/tun", "r+b", buffering=0) as tun:
        fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"tun0", IFF_TUN | IFF_NO_PI))
        os.set_blocking(tun.fileno(), False)
        return os.dup(tun.fileno())


def forward(line: DelayLine, devices: dict[bytes, int], stop: threading.Event) -> None:
    while not stop.is_set():
        # poll and epoll would round the timeout up to a millisecond.
        for device in select.select(devices.values(), [], [], line.timeout(time.monotonic()))[0]:
            with contextlib.suppress(BlockingIOError):
                for _ in range(BURST):
                    packet = os.read(device, MTU)
                    if packet[0] >> 4 == 4 and packet[IPV4_DESTINATION] in devices:
                        line.push(time.monotonic(), packet)
        for packet in line.pop_due(time.monotonic()):
            os.write(devices[packet[IPV4_DESTINATION]], packet)
