"""A counter counts each addition once across restarts, presence follows the runs, and a write before the first sync replaces."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ..history import Finding, History, Record
from .durability import Durability


def check_counts(history: History, durability: Durability, before: float, replicas: Mapping[str, Record]) -> Iterator[Finding]:
    least, most = len(durability.binding("count", before)), len(history["count_attempt"])
    for member, copy in replicas.items():
        if not least <= copy["count"] <= most:
            yield Finding("wrong count", f"{member} counts {copy['count']}; {least} of {most} additions were acknowledged")


def check_runs(history: History, replicas: Mapping[str, Record]) -> Iterator[Finding]:
    """`replicas` are all running members. The marks of the last checkpoint were everywhere, so any first sync reaches them."""
    running = {copy["run"] for copy in replicas.values()}
    earlier = history["checkpoint"][-1]["runs"] if history["checkpoint"] else {}
    replaced = {run for member, run in earlier.items() if member in replicas} - running
    for member, copy in replicas.items():
        if set(copy["online"]) != running:
            yield Finding("wrong presence", f"{member} shows {copy['online']} online, not {sorted(running)}")
        if wrong := replaced & set(copy["marks"]) | running - set(copy["marks"]):
            yield Finding("lost early write", f"{member} has the marks {copy['marks']}, which is wrong for {sorted(wrong)}")
