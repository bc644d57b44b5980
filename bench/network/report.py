"""The results of `make bench-network`, and their block in docs/design/performance.md."""

from __future__ import annotations

from publish import PERFORMANCE, ROOT, with_blocks
from samples import Figures, number
from servers_table import UNRECORDED, ServerResults, provenance
from table import filled
from this_machine import is_idle

from .emulator import Link
from .workloads import WORKLOADS, Workload

RECORDED = ROOT / "bench" / "results" / "network.json"

# The rounds on each link. Short trials depend on scheduling, and long ones mostly on the number of round trips.
LINKS = {Link(1, 0): 3, Link(1, 1): 3, Link(50, 0, "wan"): 1, Link(50, 1, "wan"): 1, Link(50, 1): 1}


def with_rates(figures: Figures, workload: Workload, link: Link) -> Figures:
    if latency := figures.get("latency"):
        return {**figures, "round_trips": latency / link.round_trip}
    items, seconds = figures["items"], figures["seconds"]
    assert items is not None and seconds is not None
    per_round_trip = items / seconds * link.round_trip
    pages = per_round_trip / workload.page if workload.page else None
    return {**figures, "per_second": items / seconds, "per_round_trip": per_round_trip, "pages": pages}


def why_not_recorded(results: ServerResults) -> str | None:
    if results.failures:
        return "a trial failed"
    if any(len(results.values(row, str(link), "items")) < rounds for row in WORKLOADS for link, rounds in LINKS.items()):
        return "the run is incomplete"
    if results.note:
        return f"the run used {results.note}"
    return None if is_idle(results.machine) else "the machine was busy"


def record(results: ServerResults) -> None:
    results.save(RECORDED)
    PERFORMANCE.write_text(expected_page(), encoding="utf-8")


def expected_page() -> str:
    lines = table(ServerResults.load(RECORDED)) if RECORDED.exists() else [UNRECORDED]
    return with_blocks(PERFORMANCE.read_text(encoding="utf-8"), {"network": lines})


def table(results: ServerResults) -> list[str]:
    def cell(row: str, link: str, figure: str) -> str:
        if link in results.failures.get(row, {}):
            return "failed"
        found, pages = results.summary(row, link, figure), results.summary(row, link, "pages")
        return (number(found.median) if found else "") + (f" ({number(pages.median)})" if pages else "")

    rows = [
        (row, "per_second", f"{workload.label} | {workload.count:,} × {workload.size:,} B | {workload.page or ''}")
        for row, workload in WORKLOADS.items()
        if row != "lock"
    ]
    rows += [("lock", "round_trips", "Lock acquisition, round trips | |"), ("tcp", "ping_ms", "Measured round trip, ms | |")]
    lines = [f"| Workload | Items | Items per page | {' | '.join(map(str, LINKS))} |", "|---|" + "---:|" * (len(LINKS) + 2)]
    for row, figure, head in rows:
        if any(cells := [cell(row, str(link), figure) for link in LINKS]):
            lines.append(f"| {head} | {' | '.join(cells)} |")
    return [*lines, "", *filled(f"Items per second, and in parentheses pages per round trip. {provenance(results, {})}")]
