"""Which writes of maps and logs must survive.

An acknowledgement promises a number of copies. The test does not know which members hold them, so a write may be lost exactly
if at least that many members lost their copies before the next checkpoint found it everywhere.

    acknowledgement            copies
    wait("majority")           a majority of the members that have not left since the last checkpoint
    wait("all")                all of those
    leave() without an error   one, at another member
    wait(1, durable=True)      one, on another member's disk
    append() with a data_dir   one, on the writer's disk

A map's copy is in memory, and `kill -9` loses it unless it has been there for `SAVE_DELAY`. A log's copy is lost only with its
disk. Without disks, everything may be lost when all members end between two checkpoints.

Declared stores fsync what they acknowledge, and no fault takes their disks, so with them nothing may be lost.
"""

from __future__ import annotations

import bisect
import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from ..history import History, Record

# A map is saved after 200 ms. This allows for an overloaded disk. Chosen.
SAVE_DELAY = 10.0

Kind = Literal["map", "log", "count"]


@dataclass(frozen=True)
class Promise:
    attempt: Record
    by: str
    t: float

    def __str__(self) -> str:
        return f"{self.attempt['run']} got from {self.by} at {self.t:.3f}"


class Durability:
    def __init__(self, history: History) -> None:
        self._history = history
        self._checkpoints = history["checkpoint"]
        self._checkpoint_calls = [checkpoint["call"] for checkpoint in self._checkpoints]
        self._checkpoint_ends = [checkpoint["t"] for checkpoint in self._checkpoints]
        self._wiped_at = max(self._wipes(), default=-math.inf)

    def binding(self, kind: Kind, before: float) -> dict[str, Promise]:
        """The writes that were acknowledged before a time and that no fault may have lost, by their id."""
        found: dict[str, Promise] = {}
        for promise in self._promises(kind):
            if promise.t < before and promise.attempt["id"] not in found and not self._is_void(kind, promise):
                found[promise.attempt["id"]] = promise
        return found

    def _promises(self, kind: Kind) -> Iterator[Promise]:
        history = self._history
        trusted, durable = history.runs("trusted"), history.runs("durable")
        attempts = {record["id"]: record for record in history[f"{kind}_attempt"] if record["run"] in trusted}
        exits = {record["run"]: record for record in history["left"]}
        for record in history[f"{kind}_acked"]:
            if record["id"] in attempts:
                yield Promise(attempts[record["id"]], record["others"], record["t"])
        for record in history[f"{kind}_written"]:
            if record["id"] in attempts:
                if kind == "log" and record["run"] in durable:
                    yield Promise(attempts[record["id"]], "append", record["t"])
                if (left := exits.get(record["run"])) and record["t"] < left["call"]:
                    yield Promise(attempts[record["id"]], "leave", left["t"])

    def _wipes(self) -> Iterator[float]:
        """The times by which every member of a checkpoint had lost its whole state, before the next checkpoint."""
        for checkpoint, end in zip(self._checkpoints, [*self._checkpoint_ends[1:], math.inf]):
            lost = {loss["of"]: loss["t"] for loss in self._losses(checkpoint["t"], end) if loss["disk"]}
            if lost.keys() >= set(checkpoint["members"]):
                yield max(lost[member] for member in checkpoint["members"])

    def _is_void(self, kind: Kind, promise: Promise) -> bool:
        if self._history["stores"]:
            return False
        if promise.t < self._wiped_at:
            return True
        index = bisect.bisect_right(self._checkpoint_calls, promise.t)
        checkpoint = self._checkpoints[index] if index < len(self._checkpoints) else None
        is_in_memory = kind != "log" and promise.by != "durable"
        lost = {
            loss["of"]
            for loss in self._losses(promise.attempt["t"], checkpoint["t"] if checkpoint else math.inf)
            if loss["since"] < promise.t and (loss["disk"] or is_in_memory)
        }
        writer = promise.attempt["member"]
        if promise.by == "append":
            is_void = writer in lost
        elif promise.by in ("leave", "durable"):
            is_void = bool(lost - {writer})
        else:
            is_void = bool(lost) and len(lost) >= self._copies(promise)
        if is_void or not is_in_memory or checkpoint is None:
            return is_void
        # From the checkpoint on all members have it, but perhaps not on disk.
        return {loss["of"] for loss in self._losses(checkpoint["t"], checkpoint["t"] + SAVE_DELAY)} >= set(checkpoint["members"])

    def _copies(self, promise: Promise) -> int:
        index = bisect.bisect_right(self._checkpoint_ends, promise.attempt["t"])
        if index == 0:
            return 1
        checkpoint = self._checkpoints[index - 1]
        left = {record["of"] for record in self._history["leaving"] if checkpoint["t"] < record["t"] < promise.t}
        replicas = len(set(checkpoint["members"]) - left)
        return replicas if promise.by == "all" else replicas // 2 + 1

    def _losses(self, start: float, end: float) -> list[Record]:
        return [loss for loss in self._history["loss"] if start < loss["t"] < end]
