"""No acknowledged event is lost, batches are atomic, a writer's events come once and in order, and no reader skips silently."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from ..history import Finding, History
from .durability import Durability


def check_replicas(
    history: History, durability: Durability, before: float, replicas: Mapping[str, Sequence[str]]
) -> Iterator[Finding]:
    """Checks whole copies of the log without retention. An event is "RUN/BATCH INDEX"."""
    attempts = {record["id"]: record for record in history["log_attempt"]}
    promises = durability.binding("log", before)
    trusted = history.runs("trusted")
    for member, events in replicas.items():
        sizes: defaultdict[str, int] = defaultdict(int)
        latest: dict[str, tuple[float, int]] = {}
        for event in events:
            batch, _, index = event.partition(" ")
            if batch not in attempts:
                yield Finding("phantom write", f"{member} has the event {event!r}, which nobody appended")
                continue
            # Two threads of a run append concurrently, and each has its own order.
            writer, position = attempts[batch]["writer"], (attempts[batch]["t"], int(index))
            if position <= latest.get(writer, (-math.inf, 0)):
                yield Finding("log order", f"{member} has the event {event!r} twice, or after a later one of its writer")
            latest[writer] = position
            sizes[batch] += 1
        for batch, size in sizes.items():
            attempt = attempts[batch]
            # A newer batch may still be arriving.
            if size < attempt["size"] and attempt["t"] < before and attempt["run"] in trusted:
                yield Finding("partial batch", f"{member} has {size} of the {attempt['size']} events of batch {batch}")
        for batch, promise in promises.items():
            if batch not in sizes:
                yield Finding("lost log event", f"{member} lacks batch {batch}, despite the acknowledgement that {promise}")


def check_gaps(history: History) -> Iterator[Finding]:
    """By the time a reader gets an event, it has been told of at least as many missing events as it has provably skipped.

    A writer numbers its events consecutively, so a jump between two of them is such proof. A gap of unknown size (-1) explains
    any jump, and restarts the count.
    """
    trusted = history.runs("trusted")
    unexplained: defaultdict[str, int] = defaultdict(int)
    latest: defaultdict[str, dict[str, int]] = defaultdict(dict)
    for record in history["feed_read"]:
        reader = record["run"]
        if reader not in trusted:
            continue
        for writer, first, last, missing in record["spans"]:
            if missing < 0:
                latest[reader].clear()
            previous = latest[reader].get(writer, first - 1)
            latest[reader][writer] = last
            where = f"the reader at {reader} went from event {previous} to {first} of writer {writer} at {record['t']:.3f}"
            if first <= previous:
                yield Finding("log order", where)
                continue
            unexplained[reader] += first - previous - 1 - max(missing, 0)
            if unexplained[reader] > 0:
                yield Finding("unreported gap", f"{where}, and was not told of {unexplained[reader]} missing events")
                unexplained[reader] = 0


def check_order(history: History) -> Iterator[Finding]:
    """An event has one position in total order, and a reader that passes over positions gets a gap."""
    events: dict[int, str] = {}
    positions: dict[str, int] = {}
    latest: dict[str, int] = {}
    for record in history["ordered_read"]:
        reader, event, position = record["run"], record["id"], record["position"]
        if (events.setdefault(position, event), positions.setdefault(event, position)) != (event, position):
            yield Finding("log order", f"{reader} read {event} at position {position}, unlike an earlier reader")
        if position != latest.get(reader, position - 1) + 1 and not record["missing"]:
            yield Finding("unreported gap", f"{reader} went from position {latest[reader]} to {position}")
        latest[reader] = position


def check_jobs(history: History, before: float) -> Iterator[Finding]:
    """Each event that a reader has got is acknowledged by a consumer, or counted in a gap of the group.

    Only gaps since the previous checkpoint can explain events that were first read since then.
    """
    since = history["checkpoint"][-1]["call"] if history["checkpoint"] else -math.inf
    read = {record["id"] for record in history["ordered_read"] if record["t"] < before}
    read -= {record["id"] for record in history["ordered_read"] if record["t"] < since}
    lost = read - {record["id"] for record in history["job"] if record["is_acked"]}
    if len(lost) > sum(record["missing"] for record in history["job"] if record["t"] > since):
        yield Finding("lost job", f"no consumer has acknowledged {sorted(lost)}, or was told of as many missing events")
