"""Atomic transactions, call order, writes guarded by a lock, and watches from a revision.

Acknowledgements and watches both reveal the revision of a write. Together they give the order in which the voters applied the
writes, including those that their writer never saw acknowledged. Every write has a unique value.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from ..history import Finding, History, Record
from .eras import Eras


class Write(NamedTuple):
    revision: int
    key: str
    value: str

    def __str__(self) -> str:
        return f"{self.key!r} = {self.value!r} (revision {self.revision})"


def check(history: History, now: float) -> Iterator[Finding]:
    eras = Eras(history, now)
    reads = list(filter(eras.counts, history["changes_read"]))
    acknowledged = {Write(one["revision"], one["key"], one["value"]) for one in filter(eras.counts, history["committed"])}
    watched = {Write(*change) for read in reads for change in read["changes"] if change[1] is not None}
    applied = sorted(acknowledged | watched)
    yield from check_atomicity(history)
    yield from check_call_order(history, applied)
    yield from check_guards(history, eras, applied)
    yield from check_watches(reads, applied)


def check_atomicity(history: History) -> Iterator[Finding]:
    """Not even a lost majority or a second group excuses a partial transaction."""
    for read in history["row_read"]:
        if len(set(read["values"])) > 1:
            yield Finding("partial transaction", f"{read['run']} read {read['values']} at {read['t']:.3f}")


def check_call_order(history: History, applied: list[Write]) -> Iterator[Finding]:
    """An unacknowledged write may be lost, but never overtaken or applied twice."""
    calls = [(burst["run"], value) for burst in history["burst_attempt"] for value in burst["values"]]
    ranks = {value: (run, rank) for rank, (run, value) in enumerate(calls)}
    latest: dict[tuple[str, str], Write] = {}
    for write in applied:
        if write.value in ranks:
            run, rank = ranks[write.value]
            if (before := latest.get((run, write.key))) and ranks[before.value][1] >= rank:
                yield Finding("call order", f"{run}: {write} was applied after {before}")
            latest[run, write.key] = write


def check_guards(history: History, eras: Eras, applied: list[Write]) -> Iterator[Finding]:
    tokens = {attempt["value"]: attempt["token"] for attempt in history["guarded_attempt"]}
    refused = {refusal["value"] for refusal in filter(eras.counts, history["guarded_refused"])}
    latest: dict[str, Write] = {}
    for write in applied:
        if write.value in refused:
            yield Finding("guarded write", f"{write} was applied although it raised LostError")
        if write.value in tokens:
            if (before := latest.get(write.key)) and tokens[before.value] > tokens[write.value]:
                yield Finding("guarded write", f"{write} was applied after a later holder's {before}")
            else:
                latest[write.key] = write


def check_watches(reads: list[Record], applied: list[Write]) -> Iterator[Finding]:
    watches: defaultdict[str, list[Record]] = defaultdict(list)
    for read in reads:
        watches[read["watch"]].append(read)
    revisions = [write.revision for write in applied]
    for name, parts in watches.items():
        prefix, position = parts[0]["key"], parts[0]["since"]
        for revision, key, value in (change for part in parts for change in part["changes"]):
            if key is None:
                position = max(position, revision)
                continue
            if revision <= position:
                yield Finding("watch order", f"watch {name} yielded {Write(revision, key, value)} after revision {position}")
            passed = applied[bisect_right(revisions, position) : bisect_right(revisions, revision)]
            if skipped := [write for write in passed if write.key.startswith(prefix) and write != (revision, key, value)]:
                yield Finding("unreported gap", f"watch {name} skipped {skipped[0]}")
            position = max(position, revision)
