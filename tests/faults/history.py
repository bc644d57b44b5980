"""The history of a trial: one file of JSON lines per process, ordered by the monotonic clock that all processes share.

Every record has its `kind`, its time `t`, and the `run` (one process of a member) and `member` that wrote it. A process records
a write before it attempts it and a result after it has it, so `kill -9` can hide an acknowledgement but never an attempt.

Members write:

    held          lock, grant, token, call    check() returned this fencing token between `call` and `t`
    key_attempt   key, value, [expected]      a put, or with `expected` a compare-and-set, is about to be sent
    key_written   key, value                  it succeeded
    key_refused   key, value                  it definitely did not
    key_read      key, value, call, consistent   a read after refresh(), or with consistent=True
    row_read      values                      one local snapshot of the keys that every transaction sets to one value
    burst_attempt values                      puts that nobody waits for are about to be sent in this order
    guarded_attempt   key, value, token       a put with while_holding is about to be sent
    guarded_refused   key, value              it raised LostError
    committed     key, value, revision        a guarded put or a transaction succeeded; `key` is the last one written
    changes_read  watch, key, since, changes  a watch of the prefix `key` yielded these [revision, key, value]; a gap has no key
    map_attempt   id, key, stage              a write of the map; see `Stage`
    log_attempt   id, size, writer            a batch of events, and the thread that appends it
    map_written, log_written   id             the local call returned
    map_acked, log_acked       id, others     wait(others) returned
    log_repeated  id                          a client appended a batch again with its idempotency key
    count_attempt, count_written, count_acked   the same for an addition of 1; `others` may be "durable"
    leave_attempt                             leave() is about to be called
    left          call                        leave() returned without an error
    opened        entries                     the map directly after opening
    stopped       entries, call               stop() returned without an error, and the map showed this at `call`
    feed_read     spans                       what the reader of the log with retention got: [writer, first, last, missing]
    seen          call, entries, events       what a client read first from the map and the log that it opened after `call`
    delivered     id, attempt, is_acked       a client got this event as a job
    dead_letter   id                          a client read the dead letter of this event
    stall         seconds                     the process did not run for this long
    crash         error                       an error that no fault explains

The controller writes:

    fault         name                        for people who read the history
    started       of, durable, trusted, stray a run begins; see `Cluster.start`
    stores                                    the members are declared stores
    leaving       of                          a member is about to leave the replica sets
    loss          of, since, disk             what that member held in memory since `since` is gone; with `disk`, its files too
    majority_lost                             a majority of the voters' runs is about to end
    era           era                         from now on members use fresh agreed keys
    checkpoint    call, members, runs         every member had everything that was acknowledged before `call`
"""

from __future__ import annotations

import json
import os
import time
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import Any

Record = dict[str, Any]


class Stage(IntEnum):
    """The life of a map key. Each stage causally follows the one before, so a replica never moves backwards."""

    CREATED = 1
    OVERWRITTEN = 2
    DELETED = 3


@dataclass(frozen=True)
class Finding:
    """A violated guarantee."""

    kind: str
    detail: str


class Violation(Exception):
    """Ends a trial."""

    def __init__(self, *findings: Finding) -> None:
        super().__init__(*findings)
        self.findings = list(findings)


class Recorder:
    """Appends to the history of one process. Each record is one system call, so threads need no lock."""

    def __init__(self, directory: Path, member: str, run: str) -> None:
        self._descriptor = os.open(directory / f"{run}.jsonl", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        self._origin = {"member": member, "run": run}

    def __call__(self, kind: str, **fields: object) -> None:
        record = {"t": time.monotonic(), "kind": kind, **self._origin, **fields}
        os.write(self._descriptor, json.dumps(record).encode() + b"\n")

    def close(self) -> None:
        os.close(self._descriptor)


class History:
    """Records by kind, in the order of time."""

    def __init__(self, records: Iterable[Record] = ()) -> None:
        self._kinds: defaultdict[str, list[Record]] = defaultdict(list)
        self._offsets: defaultdict[Path, int] = defaultdict(int)
        self._add(records)

    def __getitem__(self, kind: str) -> list[Record]:
        return self._kinds[kind]

    def runs(self, flag: str) -> set[str]:
        """The runs that were started with this flag."""
        return {record["of"] for record in self["started"] if record[flag]}

    def load(self, directory: Path) -> None:
        """Read the complete lines that were written since the last call."""
        records: list[Record] = []
        for path in directory.glob("*.jsonl"):
            if path.stat().st_size > self._offsets[path]:
                with path.open("rb") as file:
                    file.seek(self._offsets[path])
                    lines = [line for line in file.read().splitlines(keepends=True) if line.endswith(b"\n")]
                self._offsets[path] += sum(map(len, lines))
                records += map(json.loads, lines)
        self._add(records)

    def _add(self, records: Iterable[Record]) -> None:
        changed = set()
        for record in records:
            self._kinds[record["kind"]].append(record)
            changed.add(record["kind"])
        for kind in changed:
            self._kinds[kind].sort(key=lambda record: record["t"])
