"""Runs the cluster: three members stay, two restart, and visitors come and go under new names."""

from __future__ import annotations

import contextlib
import itertools
import os
import secrets
import sys
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Callable

from faults.cluster import OPTIONS, SIZE, Cluster, Member
from faults.machines import Loopback

from .verdict import GRACE
from .workloads import TIMEOUT

STEP_INTERVAL = 15.0
SAMPLE_INTERVAL = 3.0
# Long enough for a killed member to be declared dead.
DOWNTIME = 6.0

# The default limits take an hour or more to reach, which would look like a leak. These are reached during the warm-up.
RETENTION = {
    "forget_dead": "2m",
    "forget_left": "2m",
    "broadcast_keep": "1m",
    "quorum_history": "256KiB",
    "max_sessions": 32,
    "max_origins": 48,
}


class Soak(Cluster):
    program = "feature_soak.member"
    python_path = os.pathsep.join(sys.path)

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, Loopback(), 0, sys.executable, 6 * TIMEOUT, has_disks=False, has_transactions=True)
        self.members = [self.create() for _ in range(SIZE)]
        self.voters = [member.name for member in self.members[:3]]
        self.steps: Counter[str] = Counter()
        # One voter and one client restart, so a Raft leader, a follower and a client can all show a leak.
        self._restarting = [self.members[2], self.members[4]]
        self._staying = [member for member in self.members if member not in self._restarting]
        self._current_key = self._key

    def options(self, member: Member, quorum: list[str] | None) -> dict[str, object]:
        inherited = super().options(member, quorum)
        options = {name: value for name, value in inherited.items() if name not in OPTIONS} | RETENTION
        if member not in self.members:
            return {**options, "keys": [self._current_key]}
        meta = {"role": "worker", **({"stays": "true"} if member in self._staying else {})}
        return {**options, "meta": meta, "keyring_file": f"{options['data_dir']}/keyring"}

    def form(self) -> None:
        with self._disturbance():
            for member in self.members:
                self.start(member)
            for member in self.members:
                self.ask(member, "begin", SIZE)
            self._await_rounds(self.members, 0)

    def churn(self, until: float) -> None:
        for name, step in itertools.cycle(self._schedule()):
            began = time.monotonic()
            if began >= until:
                return
            step()
            self.steps[name] += 1
            quiet_until = max(began + STEP_INTERVAL, time.monotonic() + GRACE)
            while (left := quiet_until - time.monotonic()) > 0:
                self.sleep(min(left, SAMPLE_INTERVAL))
                self._sample()
            # A call that hangs must time out now, or the next disturbance could release or excuse it.
            self._await_rounds(self.members, quiet_until - GRACE)

    def _schedule(self) -> Iterator[tuple[str, Callable[[], None]]]:
        for downtime, member in itertools.product([0, DOWNTIME], self._restarting):
            yield "restarts", partial(self._restart, member, self.stop, downtime)
            yield "visits", partial(self._visit, is_killed=False)
            yield "kills", partial(self._restart, member, self.kill, downtime)
            yield ("key_rotations", self._rotate_key) if downtime else ("killed_visits", partial(self._visit, is_killed=True))

    def _restart(self, member: Member, end: Callable[[Member], None], downtime: float) -> None:
        if end == self.stop:
            self.ask(member, "finish")
        with self._disturbance():
            end(member)
            self.sleep(downtime)
            self.start(member)
            self.await_start(member)
        self.ask(member, "begin", SIZE)

    def _visit(self, is_killed: bool) -> None:
        """A visitor has no `data_dir`, and uses every feature. Its join and its graceful leave excuse nothing."""
        visitor = self.create(durable=False)
        self.start(visitor)
        self.ask(visitor, "begin", SIZE + 1)
        self._await_rounds([visitor], 0)
        if is_killed:
            with self._disturbance():
                self.kill(visitor)
        else:
            self.stop(visitor)

    def _rotate_key(self) -> None:
        old, self._current_key = self._current_key, secrets.token_hex(32)
        self.ask(self._staying[0], "rotate_key", old, self._current_key)

    def _await_rounds(self, members: list[Member], since: float) -> None:
        for member in members:
            self.wait(partial(self.ask, member, "has_finished_rounds", since), f"{member.name} did not finish its calls")

    def _sample(self) -> None:
        for member in self.members:
            files = {path.name: size(path) for path in (self.directory / "data" / member.name / "bruit").iterdir()}
            sample = self.ask(member, "sample")
            self.record("sample", of=member.name, stays=member in self._staying, files=files, load=os.getloadavg()[0], **sample)

    @contextlib.contextmanager
    def _disturbance(self) -> Iterator[None]:
        since = time.monotonic()
        yield
        self.record("disturbance", since=since)


def size(path: Path) -> int:
    """The bytes in a file or directory, which a compaction may remove meanwhile."""
    try:
        return sum(map(size, path.iterdir())) if path.is_dir() else path.stat().st_size
    except FileNotFoundError:
        return 0
