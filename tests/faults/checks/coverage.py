"""A run that did next to nothing proves nothing, and fails."""

from __future__ import annotations

from collections.abc import Mapping

from ..history import Finding, History
from . import locks

# For each step. A healthy run has several times as many. Chosen: one for each member.
MINIMUM = 5
REQUIRED = ("grants", "key reads", "key writes", "map acknowledgements", "log acknowledgements", "events followed")
REQUIRED_WITH_TRANSACTIONS = (
    "consistent reads",
    "transactions read",
    "bursts",
    "guarded writes",
    "changes watched",
    "ordered events read",
    "jobs",
)
REQUIRED_WITH_STORES = ("map acknowledgements", "log acknowledgements", "jobs")


def count(history: History) -> dict[str, int]:
    spans = [span for record in history["feed_read"] for span in record["spans"]]
    changes = [key for record in history["changes_read"] for _, key, _ in record["changes"]]
    guarded = {record["value"] for record in history["guarded_attempt"]}
    acked = [record["id"] for record in history["job"] if record["is_acked"]]
    return {
        "processes": len(history["started"]),
        "grants": len(locks.grants(history)),
        "key reads": len(history["key_read"]),
        "key writes": len(history["key_written"]),
        "consistent reads": sum(record["consistent"] for record in history["key_read"]),
        "transactions read": len(history["row_read"]),
        "bursts": len(history["burst_attempt"]),
        "guarded writes": sum(record["value"] in guarded for record in history["committed"]),
        "refused guarded writes": len(history["guarded_refused"]),
        "changes watched": len(changes) - changes.count(None),
        "watch gaps": changes.count(None),
        "map acknowledgements": len(history["map_acked"]),
        "log acknowledgements": len(history["log_acked"]),
        "counted additions": len(history["count_acked"]),
        "graceful exits": len(history["left"]),
        "events followed": sum(last - first + 1 for _, first, last, _ in spans),
        "ordered events read": len(history["ordered_read"]),
        "jobs": len(history["job"]) + len(history["delivered"]),
        "dead letters": len({record["id"] for record in history["dead_letter"]}),
        "openings by clients": len(history["seen"]),
        "repeated appends": len(history["log_repeated"]),
        "jobs acknowledged again": len(acked) - len(set(acked)),
        "reported gaps": sum(missing != 0 for *_, missing in spans),
    }


def check(totals: Mapping[str, int], has_transactions: bool = False, has_stores: bool = False) -> list[Finding]:
    steps = totals["steps"]
    # The start-up is a step, too.
    if steps < 2:
        return [Finding("vacuous run", "no fault was injected and checked")]
    required = REQUIRED_WITH_STORES if has_stores else REQUIRED + (REQUIRED_WITH_TRANSACTIONS if has_transactions else ())
    return [
        Finding("vacuous run", f"{totals[what]} {what} in {steps} steps; expected at least {MINIMUM * steps}")
        for what in required
        if totals[what] < MINIMUM * steps
    ]
