"""What a member does with locks, agreed keys, a map and three logs. Each workload is a loop that records what it observes."""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterator
from typing import Any, Callable, Literal

import bruit

from .churn import Churn
from .history import Recorder, Stage

# Errors that faults cause. Any other error is a finding.
EXPECTED = (bruit.TimeoutError, bruit.NoQuorumError, bruit.LostError, bruit.BusyError)

# Seconds. All are chosen: short enough to overlap with every fault, and long enough to leave the processor mostly idle.
CALL_TIMEOUT = 2.0
CHECK_INTERVAL = 0.04
CHECK_INTERVAL_WHILE_LEAVING = 0.002
KEY_PAUSE, MAP_PAUSE, LOG_PAUSE = 0.25, 0.3, 0.5
ROW_PAUSE, BURST_PAUSE, GUARDED_PAUSE, WATCH_PAUSE = 1.5, 2.5, 0.3, 0.2

# The keys of one transaction, and the puts of one burst.
COLUMNS, BURST = "abc", 3

# The feed keeps far fewer events than a flood appends.
FEED_KEEPS, ORDERED_KEEPS = 200, "64KiB"
FLOOD_BATCHES, FLOOD_BATCH, FLOOD_EVENT_BYTES = 30, 100, 1000

# A batch of 2 MB takes several writes to the disk.
LARGE_BATCHES, LARGE_BATCH, LARGE_EVENT_BYTES = 2, 10, 200_000


class Workloads:
    """The shared objects of one run. Opening does not wait for the cluster, so the first writes race with the join."""

    def __init__(self, node: bruit.Node, record: Recorder, run: str, seed: int, era: int, has_transactions: bool) -> None:
        self.era = era
        self._has_transactions = has_transactions
        self._last_grants: dict[str, tuple[bruit.Lock, int]] = {}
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
        self.churn = Churn(node, record, run, has_transactions)

    def all(self) -> list[Callable[[], None]]:
        """The loops, one for each thread."""
        loops = [self.write_map, self.append_log, self.read_feed, self.use_keys, self.hold_briefly, self.hold_for_leases]
        if self._has_transactions:
            loops += [self.write_rows, self.read_rows, self.write_bursts, self.write_guarded, self.watch_changes]
        # A lone voter would continue the order by itself.
        if self._has_transactions and len(self._node.voters) > 1:
            loops += [self.use_ordered_log, self.consume]
        return [*loops, self.count]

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
                self._last_grants[name] = lock, lock.check()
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
                if self._has_transactions and self._random.random() < 0.3:
                    data = keys.get(key, consistent=True, timeout=CALL_TIMEOUT)
                    self._record("key_read", key=key, value=None if data is None else data.decode(), call=call, consistent=True)
                    continue
                entry = keys.refresh(CALL_TIMEOUT).entry(key)
                value = None if entry is None or entry.value is None else entry.value.decode()
                self._record("key_read", key=key, value=value, call=call, consistent=False)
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

    # Transactions

    def write_rows(self) -> None:
        """Each transaction sets all columns of a row to one value."""
        keys = self._node.agreed("store")
        for _ in self._paced(ROW_PAUSE):
            row, value = self._row(), self._unique()
            with contextlib.suppress(*EXPECTED):
                revision = keys.transact(then=[bruit.Put(key, value) for key in row], timeout=CALL_TIMEOUT)
                self._record("committed", key=row[-1], value=value, revision=revision)

    def read_rows(self) -> None:
        """Reads as soon as the first column changes, when a partial transaction would show."""
        keys = self._node.agreed("store")
        with keys.watch() as watch:
            for change in watch:
                if change.key == (row := self._row())[0]:
                    copy = {key: value.decode() for key, value in keys.snapshot().items()}
                    self._record("row_read", values=[copy.get(key) for key in row])

    def _row(self) -> list[str]:
        era = self.era
        return [f"{era}/row/{column}" for column in COLUMNS]

    def write_bursts(self) -> None:
        """Never waits, so bursts pile up during a fault and are retried together."""
        keys = self._node.agreed("store")
        for _ in self._paced(BURST_PAUSE):
            values = [self._unique() for _ in range(BURST)]
            self._record("burst_attempt", values=values)
            with contextlib.suppress(*EXPECTED):
                for value in values:
                    keys.put(f"{self.era}/burst", value, timeout=0)

    def write_guarded(self) -> None:
        """Writes under this member's latest grants without checking them, so writes race with releases and expiry."""
        keys, ended = self._node.agreed("store"), set()
        for _ in self._paced(GUARDED_PAUSE):
            for name, (lock, token) in self._last_grants.copy().items():
                if (name, token) in ended:
                    continue
                key, value = f"{self.era}/guarded/{name}", self._unique()
                self._record("guarded_attempt", key=key, value=value, token=token)
                with contextlib.suppress(*EXPECTED):
                    try:
                        revision = keys.put(key, value, while_holding=lock, timeout=CALL_TIMEOUT)
                    except bruit.StateError:
                        # The holder's thread has released the lock, or the node has stopped.
                        ended.add((name, token))
                    except bruit.LostError:
                        self._record("guarded_refused", key=key, value=value)
                        ended.add((name, token))
                    else:
                        self._record("committed", key=key, value=value, revision=revision)

    def watch_changes(self) -> None:
        """Each watch lasts through a few faults. The next one resumes from a revision that it has passed."""
        keys, passed = self._node.agreed("store"), [0]
        # Replaying the whole history is expensive, so only some runs do.
        if self._random.random() < 0.75:
            with contextlib.suppress(*EXPECTED):
                passed = [keys.revision(5 * CALL_TIMEOUT)]
        for _ in self._paced(WATCH_PAUSE):
            era, name, since = self.era, self._unique(), self._random.choice(passed[-100:])
            until = time.monotonic() + self._random.uniform(2, 30)
            with keys.watch(since=since, prefix=f"{era}/") as watch:
                for _ in self._paced(WATCH_PAUSE):
                    if changes := list(self._drain(watch)):
                        self._record("changes_read", watch=name, key=f"{era}/", since=since, changes=changes)
                        passed += [revision for revision, _, _ in changes]
                    if era != self.era or time.monotonic() > until:
                        break

    def _drain(self, watch: bruit.AgreedHistory) -> Iterator[list[Any]]:
        try:
            while (change := watch.next(0)) is not None:
                yield [change.version, change.key, (change.value or b"").decode()]
        except bruit.LostError as gap:
            yield [gap.position, None, None]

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

    def count(self) -> None:
        for _ in self._paced(LOG_PAUSE):
            self.churn.add_and_wait(self._random, CALL_TIMEOUT)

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

    def use_ordered_log(self) -> None:
        """Appends to a log with total order and retention, and follows it as a named reader."""
        log = self._ordered_log()
        reader = log.follow("audit")
        for _ in self._paced(3 * LOG_PAUSE):
            log.append(bytes(FLOOD_EVENT_BYTES), topic=self._unique())
            while self.reader_may_run.is_set() and (event := reader.next(0)) is not None:
                self._record("ordered_read", id=event.topic, position=event.position, missing=event.missing)
                event.done()

    def consume(self) -> None:
        """Shares the events of that log with the other members, retries some, and lets some time out."""
        for job in self._ordered_log().consume("workers", ack_timeout=CALL_TIMEOUT):
            fate = self._random.random()
            self._record("job", id=job.topic, is_acked=fate > 0.2, missing=job.missing)
            with contextlib.suppress(bruit.LostError):
                if fate > 0.2:
                    job.ack()
                elif fate > 0.03:
                    job.retry(after=fate)

    def _ordered_log(self) -> bruit.EventLog:
        return self._node.log("ordered", one_order=True, keep_bytes=ORDERED_KEEPS)

    # Short-lived processes

    def write_once(self) -> None:
        """All that a script does before it exits: it writes, and waits for nothing."""
        self._write_entry(self._unique(), Stage.CREATED, wait=False)
        self._append_batch(2, wait=False)
        self.churn.add()

    def _unique(self) -> str:
        return f"{self._run}/{next(self._numbers)}"

    def _paced(self, pause: float) -> Iterator[None]:
        """Yields at once, and then after each pause, until the member leaves."""
        while not self.leaving.is_set():
            yield
            self.leaving.wait(self._random.uniform(0.5, 1.5) * pause)
