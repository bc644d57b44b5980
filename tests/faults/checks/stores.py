"""A new client sees all that was confirmed before it opened, every confirmed event becomes a job, and no attempt is repeated."""

from __future__ import annotations

from collections.abc import Iterator

from ..history import Finding, History, Record
from . import logs, maps
from .durability import Durability

MAX_ATTEMPTS = 5


def check_openings(history: History) -> Iterator[Finding]:
    durability = Durability(history)
    for seen in history["seen"]:
        client = f"{seen['run']}, which opened at {seen['call']:.3f},"
        yield from maps.check_replicas(history, durability, seen["call"], {client: seen["entries"]})
        yield from logs.check_replicas(history, durability, seen["call"], {client: seen["events"]})


def check_attempts(history: History) -> Iterator[Finding]:
    deliveries: dict[tuple[str, int], Record] = {}
    for job in history["delivered"]:
        what = f"{job['run']} got attempt {job['attempt']} of {job['id']!r} at {job['t']:.3f}"
        if (first := deliveries.setdefault((job["id"], job["attempt"]), job)) is not job:
            yield Finding("repeated attempt", f"{what}, as did {first['run']} at {first['t']:.3f}")
        if job["attempt"] > MAX_ATTEMPTS:
            yield Finding("too many attempts", what)


def check_jobs(history: History, before: float) -> Iterator[Finding]:
    """Each event that was confirmed before a time has been delivered, and then acknowledged or made a dead letter."""
    delivered = {job["id"] for job in history["delivered"]}
    finished = {job["id"] for job in history["delivered"] if job["is_acked"]} | {dead["id"] for dead in history["dead_letter"]}
    for batch, promise in Durability(history).binding("log", before).items():
        for event in (f"{batch} {index}" for index in range(promise.attempt["size"])):
            if event not in delivered or event not in finished:
                what = "is neither acknowledged nor a dead letter" if event in delivered else "was never delivered"
                yield Finding("lost job", f"{event!r} {what}, despite the acknowledgement that {promise}")
