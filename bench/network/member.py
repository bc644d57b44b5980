"""One member. Each line of its input calls a method of `Member`, and each line of its output is a reply, both in JSON.

Calls have no timeouts, because `cluster` kills the process at the trial's deadline.
"""

from __future__ import annotations

import json
import socket
import statistics
import subprocess
import sys
import threading
import time
from typing import Any

import bruit
from samples import Trouble

from . import items
from .rivals import NAME, SERVERS, wait_until

TCP_PORT = 5001
PINGS = 5


class Member:
    def prepare(self, count: int, size: int) -> None:
        self.values = [items.value(number, size) for number in range(count)]

    def start(self, name: str, options: dict[str, Any]) -> None:
        self.node = bruit.Node(name, **options)
        self.node.start()

    def await_members(self, count: int) -> None:
        wait_until(lambda: len(self.node.members()) == count)

    # Plain TCP

    def listen(self, ip: str) -> None:
        listener, data = socket.create_server((ip, TCP_PORT)), b"".join(self.values)

        def serve() -> None:
            with listener, listener.accept()[0] as peer:
                peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                peer.sendall(data)
                while ping := peer.recv(1):
                    peer.sendall(ping)

        threading.Thread(target=serve, daemon=True).start()

    def download(self, ip: str) -> None:
        self.connection = socket.create_connection((ip, TCP_PORT))
        self.downloaded = self.connection.recv(sum(map(len, self.values)), socket.MSG_WAITALL)

    def verify_download(self) -> None:
        items.verify([self.downloaded], [b"".join(self.values)])

    def ping(self) -> float:
        samples = []
        for _ in range(PINGS):
            began = time.monotonic()
            self.connection.sendall(b"?")
            self.connection.recv(1)
            samples.append(time.monotonic() - began)
        return statistics.median(samples)

    # Maps and logs

    def open_map(self) -> None:
        wait_until(lambda: self.node.map(NAME).is_complete)

    def fill_map(self) -> None:
        for batch in items.batches(self.values):
            self.node.map(NAME).update(items.keyed(batch))

    def await_map(self) -> None:
        shared = self.node.map(NAME)
        wait_until(lambda: len(shared) >= len(self.values))

    def verify_map(self) -> None:
        items.verify(sorted(self.node.map(NAME).items()), items.keyed(self.values).items())

    def open_log(self) -> None:
        wait_until(lambda: self.node.log(NAME).is_complete)

    def fill_log(self) -> None:
        for batch in items.batches(self.values):
            self.node.log(NAME).append_all(("", data) for data in batch)

    def await_log(self) -> None:
        reader = self.node.log(NAME).follow()
        self.events = [next(reader).data for _ in self.values]

    def verify_log(self) -> None:
        items.verify(self.events, self.values)

    # Queues

    def coordinate(self) -> None:
        """As the only consumer, this member coordinates the group once it gets a job."""
        self.node.log(NAME).append(b"first")
        self.idle_consumer = self.node.log(NAME).consume(NAME)
        next(self.idle_consumer).ack()

    def consume(self) -> None:
        self.jobs: list[bytes] = []

        def work() -> None:
            for job in self.node.log(NAME).consume(NAME):
                job.ack()
                self.jobs.append(job.data)

        threading.Thread(target=work, daemon=True).start()

    def job_count(self) -> int:
        return len(self.jobs)

    def job_numbers(self) -> list[int]:
        return items.job_numbers(self.jobs[:], self.values)

    # Consensus

    def await_vote(self) -> None:
        wait_until(lambda: self.node.is_ready_voter)

    def is_leader(self) -> bool:
        return "bruit_quorum_is_leader 1" in self.node.metrics().splitlines()

    def barrier(self) -> None:
        """Waits until this member has a session, and its earlier writes and releases are committed."""
        self.node.agreed(NAME).delete("absent", timeout=None)

    def fill_agreed(self) -> None:
        *batches, last = items.batches(self.values)
        for batch in batches:
            self.node.agreed(NAME).write(items.keyed(batch), timeout=0)
        self.node.agreed(NAME).write(items.keyed(last), timeout=None)

    def put_agreed(self) -> None:
        keys = self.node.agreed(NAME)
        *puts, last = items.keyed(self.values).items()
        for put in puts:
            keys.put(*put, timeout=0)
        keys.put(*last, timeout=None)

    def await_agreed(self) -> None:
        wait_until(lambda: self.node.stats()["quorum_keys"] >= len(self.values))

    def become_only_voter(self) -> None:
        self.await_vote()
        self.node.set_voters(self.node.name, timeout=None)
        wait_until(self.is_leader)

    def verify_agreed(self) -> None:
        items.verify(self.node.agreed(NAME).refresh(None).snapshot().items(), items.keyed(self.values).items())

    def lock(self, times: int) -> float:
        fences, samples = [], []
        for _ in range(times):
            self.barrier()
            began = time.monotonic()
            with self.node.lock(NAME) as lock:
                samples.append(time.monotonic() - began)
                fences.append(lock.fence)
        items.verify(fences, sorted(set(fences)))
        return statistics.median(samples)

    # etcd and NATS

    def choose_server(self, system: str, ip: str, ips: list[str]) -> None:
        self.server = SERVERS[system](ip, ips, self.values)

    def ask_server(self, method: str, *arguments: object) -> object:
        return getattr(self.server, method)(*arguments)


def main() -> None:
    member = Member()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        try:
            reply = {"result": getattr(member, method)(*arguments)}
        except (Trouble, bruit.BruitError, OSError, subprocess.CalledProcessError) as error:
            reply = {"error": str(error)}
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
