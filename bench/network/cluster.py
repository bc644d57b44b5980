"""The member processes of one trial. Commands travel through pipes, so they suffer neither delay nor loss."""

from __future__ import annotations

import contextlib
import json
import os
import select
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any

import bruit
from faults.machines import Machine
from samples import Figures, Trouble

from .emulator import DelayLine


class Process:
    """Runs `member`. Every call fails after the deadline."""

    def __init__(self, name: str, machine: Machine, deadline: float) -> None:
        self.name, self.machine, self._deadline = name, machine, deadline
        self.spawn()

    def spawn(self) -> None:
        # Entering a mount namespace changes the working directory.
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))}
        command = [sys.executable, "-m", "network.member"]
        self._child = self.machine.spawn(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)

    def call(self, method: str, *arguments: object) -> Any:
        self.send(method, *arguments)
        return self.receive()

    def send(self, method: str, *arguments: object) -> None:
        assert self._child.stdin is not None
        self._method = method
        # `receive` reports an exit.
        with contextlib.suppress(BrokenPipeError):
            os.write(self._child.stdin.fileno(), json.dumps([method, *arguments]).encode() + b"\n")

    def receive(self) -> Any:
        assert self._child.stdout is not None
        left = self._deadline - time.monotonic()
        if left <= 0 or not select.select([self._child.stdout], [], [], left)[0]:
            raise Trouble(f"member {self.name} timed out in {self._method}")
        reply = json.loads(self._child.stdout.readline() or '{"error": "it exited"}')
        if "error" in reply:
            raise Trouble(f"member {self.name} failed in {self._method}: {reply['error']}")
        return reply["result"]

    def close(self) -> None:
        with self._child:
            self._child.kill()


class Cluster:
    def __init__(
        self, members: Sequence[Process], line: DelayLine, options: dict[str, str], count: int, size: int, folder: str
    ) -> None:
        self.members, self.count, self.size, self._folder = members, count, size, folder
        self.figures: Figures = {"items": count}
        self._line = line
        self._options: dict[str, object] = {"keys": bruit.generate_key(), **options}
        call_all(members, "prepare", count, size)

    def start(self) -> None:
        seed, *others = self.members
        self.start_node(seed)
        self.join(seed, *others)

    def start_node(self, member: Process, **options: str) -> None:
        member.call("start", member.name, {**self._options, **options, "bind": member.machine.address})

    def join(self, seed: Process, *members: Process) -> None:
        for member in members:
            self.start_node(member, seeds=seed.machine.address)
        call_all(members, "await_members", len(self.members))

    def start_voters(self) -> tuple[Process, Process]:
        """Returns the Raft leader and a follower."""
        # The lease shortens the first start. With history, a snapshot would contain every value twice.
        self._options = {"quorum": "a,b,c", "quorum_lease": "2s", "quorum_history": "1KiB", **self._options}
        self.start()
        call_all(self.members, "await_vote")
        leader = find_leader(self.members, "is_leader")
        return leader, next(member for member in self.members if member is not leader)

    def start_servers(self, system: str, hosts: Sequence[Process]) -> Process:
        """Returns the member that runs the leader."""
        for member in self.members:
            member.call("choose_server", system, member.machine.ip, [host.machine.ip for host in hosts])
        call_all(hosts, "ask_server", "start", self._folder)
        return find_leader(hosts, "ask_server", "is_leader")

    @contextlib.contextmanager
    def timed(self) -> Iterator[None]:
        began, sent = time.monotonic(), self._line.bytes_sent
        yield
        self.figures.update(seconds=time.monotonic() - began, wire_bytes=self._line.bytes_sent - sent)


def find_leader(members: Sequence[Process], method: str, *arguments: object) -> Process:
    while sum(leads := call_all(members, method, *arguments)) != 1:
        time.sleep(0.05)
    return members[leads.index(True)]


def call_all(members: Sequence[Process], method: str, *arguments: object) -> list[Any]:
    for member in members:
        member.send(method, *arguments)
    return [member.receive() for member in members]
