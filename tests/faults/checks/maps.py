"""No acknowledged write of a map is lost, deleted keys stay deleted, and a clean restart reloads what the replica showed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ..history import Finding, History, Stage
from .durability import Durability

Entries = Mapping[str, int]


def check_replicas(history: History, durability: Durability, before: float, replicas: Mapping[str, Entries]) -> Iterator[Finding]:
    """Each replica has reached the stage of every write that was acknowledged before a time."""
    attempted = attempts(history)
    promises = durability.binding("map", before).values()
    for member, entries in replicas.items():
        for key, stage in entries.items():
            if (key, stage) not in attempted:
                yield Finding("phantom write", f"{member} has {key!r} at stage {stage}, which nobody wrote")
        for promise in promises:
            key, stage = promise.attempt["key"], Stage(promise.attempt["stage"])
            if reached(entries, key, attempted) < stage:
                kind = "deleted key returned" if stage == Stage.DELETED else "lost map write"
                yield Finding(kind, f"{member} has {key!r} {shown(entries, key)}, despite the acknowledgement that {promise}")


def check_reloads(history: History) -> Iterator[Finding]:
    """After a clean stop, the next run opens with at least what the last one showed, and without what it deleted."""
    attempted = attempts(history)
    checked = history.runs("durable") & history.runs("trusted")
    opened = {record["run"]: record for record in history["opened"]}
    written = {record["id"]: record["t"] for record in history["map_written"]}
    deletions = [record for record in history["map_attempt"] if record["stage"] == Stage.DELETED and record["id"] in written]
    for stopped in history["stopped"]:
        run = stopped["run"]
        member, _, number = run.rpartition(".")
        successor = opened.get(f"{member}.{int(number) + 1}")
        if run not in checked or successor is None:
            continue
        deleted = [record["key"] for record in deletions if record["run"] == run and written[record["id"]] < stopped["call"]]
        for key, stage in {**stopped["entries"], **dict.fromkeys(deleted, Stage.DELETED)}.items():
            if reached(successor["entries"], key, attempted) < stage:
                was, now = Stage(stage).name.lower(), shown(successor["entries"], key)
                yield Finding("not saved", f"{run} stopped cleanly with {key!r} {was}; its successor opened with it {now}")


def attempts(history: History) -> set[tuple[str, int]]:
    return {(record["key"], record["stage"]) for record in history["map_attempt"]}


def reached(entries: Entries, key: str, attempted: set[tuple[str, int]]) -> int:
    """An absent key counts as deleted if anybody has tried to delete it."""
    return entries.get(key, Stage.DELETED if (key, Stage.DELETED) in attempted else 0)


def shown(entries: Entries, key: str) -> str:
    return Stage(entries[key]).name.lower() if key in entries else "absent"
