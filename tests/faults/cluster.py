"""The members of one trial, as processes.

The controller has one thread. A fault that lasts schedules its own end with `later`, and every wait runs the timers that are
due, so a second fault can wait for something that the first one blocks.

Whatever may legitimately lose data goes through this file, which records it for the checks.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import math
import os
import secrets
import select
import subprocess
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any, Callable, Literal

from .disks import Disk
from .history import Finding, History, Recorder, Violation
from .machines import Loopback, Machine, Network

SIZE = 5
STORES = 3
LEASE = 2.0
POLL = 0.1

# The mean lifetime in seconds of the clients on each machine: some die while they start, and some outlive several faults. Chosen.
LIFETIMES = (1.5, 5.0, 20.0)

# Short intervals only speed up recovery. No check depends on them.
OPTIONS = {"quorum_lease": LEASE, "heal_interval": "1s", "seed_retry_max": "1s", "sync_interval": "3s"}
STORE_OPTIONS = {"stores": "voters", "store_timeout": LEASE}

# A worker runs all workloads, a script writes once and leaves, and an idle member only executes commands.
# A diskless one cannot use its data_dir, and so opens nothing. Nor does a store: it holds what its clients write.
Role = Literal["worker", "script", "idle", "diskless", "store", "client"]


class Refused(Exception):
    """A command ended with an error of the library."""


@dataclass
class Run:
    name: str
    process: subprocess.Popen[bytes]
    since: float
    is_up: bool = False
    """It has reported that its node runs."""
    output: bytes = b""


@dataclass(eq=False)
class Member:
    name: str
    machine: Machine
    python: str
    is_trusted: bool
    """False for the previous release: it has to interoperate, but its own promises are not checked."""
    is_durable: bool
    since: float
    disk: Disk | None = None
    run: Run | None = None
    numbers: itertools.count[int] = field(default_factory=lambda: itertools.count(1))


class Cluster:
    # The module that members run, and where they find it. bench/feature_soak has its own.
    program = "faults.member"
    python_path = str(Path(__file__).resolve().parent.parent)

    def __init__(
        self,
        directory: Path,
        network: Network | Loopback,
        seed: int,
        python: str,
        patience: float,
        has_disks: bool,
        has_transactions: bool,
    ) -> None:
        """has_disks: each `data_dir` is on a `Disk` of its own."""
        self.directory, self.network, self.patience = directory, network, patience
        self.has_transactions = has_transactions
        self.members: list[Member] = []
        """The members that should be running once all faults have ended."""
        self.clients: list[Member] = []
        """If there are any, the members are declared stores, and only the clients run workloads."""
        self.kills_clients = False
        self.voters: list[str] = []
        self.dead: list[str] = []
        """Names that will never return, and that an operator would tell the cluster to forget."""
        self.history = History()
        for name in "history", "logs", "data":
            (directory / name).mkdir(parents=True)
        self.record = Recorder(directory / "history", "controller", "controller")
        self._seed, self._python, self._key = seed, python, secrets.token_hex(32)
        self._has_disks = has_disks
        self._everyone: list[Member] = []
        self._timers: list[tuple[float, Callable[[], object]]] = []
        self._ended: set[str] = set()
        self._has_lost_majority = False
        self._era = 0
        self._random, self._swept = Random(f"{seed} clients"), time.monotonic()
        self.record("era", era=0)

    def close(self) -> None:
        for member in self._everyone:
            if member.run is not None:
                member.run.process.kill()
                member.run.process.communicate()
        self.record.close()

    # Members

    def create(self, *, durable: bool = True, previous: str | None = None) -> Member:
        """A new name on a new machine. `previous` is the Python of an earlier release."""
        name, machine = f"m{len(self._everyone) + 1}", self.network.add_machine()
        member = Member(name, machine, previous or self._python, previous is None, durable, time.monotonic())
        if durable and self._has_disks and machine.processes is not None:
            member.disk = Disk(machine.processes, self.directory / "data" / name)
        self._everyone.append(member)
        return member

    def add_clients(self) -> None:
        self.record("stores")
        self.clients = [self._new_client(self.network.add_machine()) for _ in LIFETIMES]

    def _new_client(self, machine: Machine) -> Member:
        client = Member(f"c{self._random.getrandbits(32):08x}", machine, self._python, True, False, time.monotonic())
        self._everyone.append(client)
        return client

    def _replace_clients(self) -> None:
        """Kill clients at random. Each has a successor with another name, and nobody tells the cluster to forget it."""
        elapsed, self._swept = time.monotonic() - self._swept, time.monotonic()
        for index, (client, lifetime) in enumerate(zip(self.clients, LIFETIMES)):
            if client.run is not None and client.run.process.poll() is not None:
                raise self._crashed(client.run)
            if self.kills_clients and self._random.expovariate(1 / lifetime) < elapsed:
                self.kill(client)
                self.clients[index] = self._new_client(client.machine)
                self.start(self.clients[index])

    def running(self) -> list[Member]:
        return [member for member in self.members if member.run is not None]

    def start(self, member: Member, *, quorum: list[str] | None = None, role: Role = "worker", stray: bool = False) -> None:
        """Start a run, unless there is one. It does not wait.

        stray: the run may found a second group, so its grants and reads prove nothing.
        """
        if member.run is not None:
            return
        run = f"{member.name}.{next(member.numbers)}"
        options = self.options(member, quorum)
        if self.clients:
            role = "client" if member in self.clients else "store"
            options.update(STORE_OPTIONS)
            if role == "client":
                del options["quorum"]
        if role == "diskless":
            options["data_dir"] = f"{os.devnull}/unusable"
        settings = {"member": member.name, "run": run, "seed": self._seed, "era": self._era, "role": role}
        settings["has_transactions"] = self.has_transactions
        argument = json.dumps({**settings, "history": str(self.directory / "history"), "options": options})
        self.record("started", of=run, durable=member.is_durable, trusted=member.is_trusted, stray=stray)
        since = time.monotonic()
        with (self.directory / "logs" / f"{run}.log").open("wb") as log:
            process = member.machine.spawn(
                [member.python, "-m", self.program, argument],
                env={**os.environ, "PYTHONPATH": self.python_path},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                bufsize=0,
            )
        member.run = Run(run, process, since)

    def options(self, member: Member, quorum: list[str] | None) -> dict[str, object]:
        return {
            **OPTIONS,
            "bind": member.machine.address,
            "seeds": [other.machine.address for other in self.members if other is not member],
            "keys": [self._key],
            "quorum": ",".join(quorum or self.voters),
            **({"data_dir": str(self.directory / "data" / member.name / "bruit")} if member.is_durable else {}),
        }

    def kill(self, *members: Member) -> None:
        runs = self._ending(members)
        for _, run in runs:
            run.process.kill()
        for member, run in runs:
            run.process.communicate()
            member.run = None
            self.record("loss", of=member.name, since=run.since, disk=not member.is_durable)

    def cut_power(self, *members: Member) -> None:
        """A kill that also loses the page cache. The checks excuse no more than after a kill."""
        self.kill(*members)
        for member in members:
            if member.is_durable:
                assert member.disk is not None, "this fault lacks needs_disks"
                member.disk.cut_power()

    def stop(self, *members: Member) -> None:
        """Let members leave and stop, all at once, and wait until they have exited."""
        runs = self._ending(members)
        for member, run in runs:
            if member in self.members:
                self.record("leaving", of=member.name)
            self._send(run, "leave")
        for member, run in runs:
            self._await_exit(run)
            member.run = None
            # The previous release does not save all that it holds.
            if not (member.is_durable and member.is_trusted):
                self.record("loss", of=member.name, since=run.since, disk=not member.is_durable)

    def retire(self, member: Member, *, gracefully: bool) -> None:
        """Remove a member for good, with its disk."""
        self.record("leaving", of=member.name)
        self.stop(member) if gracefully else self.kill(member)
        self.record("loss", of=member.name, since=member.since, disk=True)
        if member in self.members:
            self.members.remove(member)
        self.dead.append(member.name)

    def _ending(self, members: Iterable[Member]) -> list[tuple[Member, Run]]:
        """A volatile voter is one run. Its successor counts only once all voters have been seen ready."""
        runs = [(member, member.run) for member in members if member.run is not None]
        self._ended.update(member.name for member, _ in runs)
        # One voter of the previous release makes all volatile.
        are_durable = all(member.is_durable and member.is_trusted for member in self.members)
        if not are_durable and 2 * len(self._ended.intersection(self.voters)) >= len(self.voters):
            self._has_lost_majority = True
            self.record("majority_lost")
        return runs

    def voters_are_ready(self) -> None:
        """Note that every seat has a ready voter. Keys that may have been lost are not used again."""
        self._ended.clear()
        if self._has_lost_majority:
            self._has_lost_majority = False
            self._era += 1
            self.record("era", era=self._era)
            for member in self.members:
                self.ask(member, "begin_era", self._era)

    # Commands

    def ask(self, member: Member, command: str, *arguments: object) -> Any:
        run = self.await_start(member)
        self._send(run, command, *arguments)
        return self._answer(run, command)

    def await_start(self, member: Member) -> Run:
        self.wait(lambda: member.run is not None, f"{member.name} was not restarted")
        run = member.run
        assert run is not None
        if not run.is_up:
            self._answer(run, "start")
            run.is_up = True
        return run

    def _send(self, run: Run, *command: object) -> None:
        assert run.process.stdin is not None
        # Whoever waits for the answer notices the exit.
        with contextlib.suppress(BrokenPipeError):
            run.process.stdin.write(json.dumps(command).encode() + b"\n")

    def _answer(self, run: Run, command: str) -> Any:
        pipe = run.process.stdout
        assert pipe is not None

        def has_line() -> bool:
            while b"\n" not in run.output and select.select([pipe], [], [], POLL / 4)[0]:
                if not (data := pipe.read(1 << 16)):
                    raise self._crashed(run)
                run.output += data
            return b"\n" in run.output

        self.wait(has_line, f"{run.name} did not answer the command {command}", pause=0)
        line, _, run.output = run.output.partition(b"\n")
        answer = json.loads(line)
        if "error" in answer:
            raise Refused(f"{run.name}: {command}: {answer['error']}")
        return answer["result"]

    def _await_exit(self, run: Run) -> None:
        self.wait(lambda: run.process.poll() is not None, f"{run.name} did not leave and stop", pause=POLL / 4)
        run.process.communicate()
        if run.process.returncode != 0:
            raise self._crashed(run)

    def _crashed(self, run: Run) -> Violation:
        lines = (self.directory / "logs" / f"{run.name}.log").read_text(errors="replace").splitlines()
        return Violation(Finding("crash", f"{run.name} exited with status {run.process.wait()}: {' '.join(lines[-1:])}"))

    # Time

    def later(self, seconds: float, action: Callable[[], object]) -> None:
        """Schedule an action that does not wait."""
        self._timers.append((time.monotonic() + seconds, action))

    def wait(self, is_done: Callable[[], bool], failure: str, pause: float = POLL) -> None:
        """Poll a condition. It is a finding if it stays false for `patience` seconds."""
        deadline = time.monotonic() + self.patience
        while not is_done():
            if time.monotonic() > deadline:
                raise Violation(Finding("no recovery", f"{failure} within {self.patience:.0f} s"))
            self.sleep(pause)

    def sleep(self, seconds: float) -> None:
        until = time.monotonic() + seconds
        while True:
            for timer in [timer for timer in self._timers if timer[0] <= time.monotonic()]:
                self._timers.remove(timer)
                timer[1]()
            self._replace_clients()
            if time.monotonic() >= until:
                return
            due = min((due for due, _ in self._timers), default=math.inf)
            time.sleep(max(0.0, min(POLL, min(until, due) - time.monotonic())))

    def await_timers(self) -> None:
        while self._timers:
            self.sleep(POLL)

    def read_history(self) -> History:
        self.history.load(self.directory / "history")
        return self.history
