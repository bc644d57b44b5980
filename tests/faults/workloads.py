"""What a member does with locks, agreed keys, a map and two logs. Each workload is a paced loop that records what it observes."""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterator
from typing import Any, Callable, Literal

import bruit

from .history import Recorder, Stage

# Errors that faults cause. Any other error is a finding.
EXPECTED = (bruit.TimeoutError, bruit.NoQuorumError, bruit.LostError, bruit.BusyError)

# Seconds. All are chosen: short enough to overlap with every fault, and long enough to leave the processor mostly idle.
CALL_TIMEOUT = 2.0
CHECK_INTERVAL = 0.04
CHECK_INTERVAL_WHILE_LEAVING = 0.002
KEY_PAUSE, MAP_PAUSE, LOG_PAUSE = 0.25, 0.3, 0.5

# The feed keeps far fewer events than a flood appends.
FEED_KEEPS = 200
FLOOD_BATCHES, FLOOD_BATCH, FLOOD_EVENT_BYTES = 30, 100, 1000

# A batch of 2 MB takes several writes to the disk.
LARGE_BATCHES, LARGE_BATCH, LARGE_EVENT_BYTES = 2, 10, 200_000


class Workloads:
    """The shared objects of one run. Opening does not wait for the cluster, so the first writes race with the join."""

    def __init__(self, node: bruit.Node, record: Recorder, run: str, seed: int, era: int) -> None:
        self.era = era
        self.leaving = threading.Event()
        self.reader_may_run = threading.Event()
        self.reader_may_run.set()
        self._node, self._record, self._run = node, record, run
        self._random = random.Random(f"{seed} {run}")
        self._numbers = itertools.count(1)
        self._map = node.map("map")
        self.opened_with = self.entries()
        self._log = node.log("log")
        self._feed = node.log("feed", keep_events=FEED_KEEPS)

    def all(self) -> list[Callable[[], None]]:
        """The loops, one for each thread."""
        return [self.write_map, self.append_log, self.read_feed, self.use_keys, self.hold_briefly, self.hold_for_leases]

    def entries(self) -> dict[str, int]:
        """The stage of each key in this member's copy of the map."""
        return {key: int(value) for key, value in self._map.snapshot().items()}

    def events(self) -> list[str]:
        """This member's copy of the log without retention. Topics identify events."""
        with self._log.read(timeout=CALL_TIMEOUT) as reader:
            return [event.topic for event in reader]

    # Locks

    def hold_briefly(self) -> None:
        """Many grants, so that faults hit hand-overs."""
        for _ in self._paced(0.2):
            self._hold("brief", self._random.uniform(0, 0.1))

    def hold_for_leases(self) -> None:
        """Grants that outlast a lease, so that faults hit renewals and expiry."""
        for _ in self._paced(0.2):
            self._hold("long", self._random.uniform(3, 8))

    def _hold(self, name: str, seconds: float) -> None:
        lock, grant = self._node.lock(name), self._unique()
        with contextlib.suppress(*EXPECTED):
            lock.acquire(5 * CALL_TIMEOUT)
            try:
                until = time.monotonic() + seconds
                while True:
                    call = time.monotonic()
                    self._record("held", lock=name, grant=grant, token=lock.check(), call=call)
                    # A member that leaves keeps the lock and keeps asking: the library has to invalidate the claim.
                    if self.leaving.is_set():
                        time.sleep(CHECK_INTERVAL_WHILE_LEAVING)
                    elif call < until:
                        self.leaving.wait(CHECK_INTERVAL)
                    else:
                        break
            finally:
                lock.release()

    # Agreed keys

    def use_keys(self) -> None:
        """Reads, puts and compare-and-sets. The key `once` is never overwritten, so no later write can hide its loss."""
        keys = self._node.agreed("keys")
        for _ in self._paced(KEY_PAUSE):
            name = self._random.choice(["once", "x", "y"])
            key = f"{self.era}/{name}"
            with contextlib.suppress(*EXPECTED):
                if name != "once" and self._random.random() < 0.3:
                    self._write_key(keys, key, None)
                    continue
                call = time.monotonic()
                entry = keys.refresh(CALL_TIMEOUT).entry(key)
                value = None if entry is None or entry.value is None else entry.value.decode()
                self._record("key_read", key=key, value=value, call=call)
                if value is None or name != "once" and self._random.random() < 0.5:
                    self._write_key(keys, key, 0 if entry is None else entry.version, expected=value)

    def _write_key(self, keys: bruit.AgreedKeys, key: str, version: int | None, **condition: str | None) -> None:
        value = self._unique()
        self._record("key_attempt", key=key, value=value, **condition)
        try:
            keys.put(key, value, if_version=version, timeout=CALL_TIMEOUT)
        except bruit.ChangedError:
            self._record("key_refused", key=key, value=value)
        else:
            self._record("key_written", key=key, value=value)

    # The map

    def write_map(self) -> None:
        """Creates keys, overwrites some of its own, and deletes overwritten keys of any member."""
        created: list[str] = []
        for _ in self._paced(MAP_PAUSE):
            choice = self._random.random()
            if created and choice < 0.3:
                self._write_entry(created.pop(self._random.randrange(len(created))), Stage.OVERWRITTEN)
            elif choice > 0.8 and (ripe := [key for key, stage in self.entries().items() if stage == Stage.OVERWRITTEN]):
                # Another member may delete it first.
                with contextlib.suppress(KeyError):
                    self._write_entry(self._random.choice(ripe), Stage.DELETED)
            else:
                created.append(self._unique())
                self._write_entry(created[-1], Stage.CREATED)

    def _write_entry(self, key: str, stage: Stage, wait: bool = True) -> None:
        name = self._unique()
        self._record("map_attempt", id=name, key=key, stage=stage)
        write = self._map.delete(key) if stage == Stage.DELETED else self._map.put(key, str(stage.value))
        self._record("map_written", id=name)
        if wait:
            self._await_replicas("map_acked", name, write.wait)

    def _await_replicas(self, kind: str, name: str, wait: Callable[[Any, float], None]) -> None:
        choices: list[Literal["majority", "all"] | None] = ["majority", "majority", "all", None]
        if others := self._random.choice(choices):
            with contextlib.suppress(bruit.TimeoutError):
                wait(others, CALL_TIMEOUT)
                self._record(kind, id=name, others=others)

    # The logs

    def append_log(self) -> None:
        for _ in self._paced(LOG_PAUSE):
            self._append_batch(self._random.randint(1, 4))
            self._feed.append(b"")

    def append_large_batches(self) -> None:
        for _ in range(LARGE_BATCHES):
            self._append_batch(LARGE_BATCH, bytes(LARGE_EVENT_BYTES), wait=False)

    def _append_batch(self, size: int, data: bytes = b"", wait: bool = True) -> None:
        name = self._unique()
        self._record("log_attempt", id=name, size=size, writer=f"{self._run} {threading.current_thread().name}")
        appended = self._log.append_all([(f"{name} {index}", data) for index in range(size)])
        self._record("log_written", id=name)
        if wait:
            self._await_replicas("log_acked", name, appended.wait)

    def flood_feed(self) -> None:
        for _ in range(FLOOD_BATCHES):
            self._feed.append_all([("", bytes(FLOOD_EVENT_BYTES))] * FLOOD_BATCH)

    def read_feed(self) -> None:
        """Follows the log with retention. Consecutive events of one writer are recorded as one span."""
        reader = self._feed.follow()
        for _ in self._paced(LOG_PAUSE):
            spans: list[list[Any]] = []
            while self.reader_may_run.is_set() and (event := reader.next(0)) is not None:
                if spans and not event.missing and (spans[-1][0], spans[-1][2]) == (event.writer, event.number - 1):
                    spans[-1][2] = event.number
                else:
                    spans.append([event.writer, event.number, event.number, event.missing])
            if spans:
                self._record("feed_read", spans=spans)

    # Short-lived processes

    def write_once(self) -> None:
        """All that a script does before it exits: it writes, and waits for nothing."""
        self._write_entry(self._unique(), Stage.CREATED, wait=False)
        self._append_batch(2, wait=False)

    def _unique(self) -> str:
        return f"{self._run}/{next(self._numbers)}"

    def _paced(self, pause: float) -> Iterator[None]:
        """Yields at once, and then after each pause, until the member leaves."""
        while not self.leaving.is_set():
            yield
            self.leaving.wait(self._random.uniform(0.5, 1.5) * pause)
