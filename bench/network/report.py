"""The results of `make bench-network`, and their block in bench/results/servers.md."""

from __future__ import annotations

from publish import SERVERS, with_blocks
from samples import Figures, number
from servers_table import NETWORK, UNRECORDED, ServerResults, provenance
from table import filled
from this_machine import is_idle

from .emulator import Link
from .workloads import WORKLOADS, Workload

# The rounds on each link. Short trials depend on scheduling, and long ones mostly on the number of round trips.
LINKS = {Link(1, 0): 3, Link(50, 0): 3, Link(50, 1): 1, Link(10, 0, 256): 1}

# On a link with a limited rate, a workload has the data for this many seconds.
LIMITED_SECONDS = 15


def item_count(workload: Workload, link: Link) -> int:
    """0 if the workload does not run on this link."""
    if link.kbit is None:
        return workload.count
    return link.kbit * 1000 // 8 * LIMITED_SECONDS // workload.size if workload.receivers and workload.is_paced else 0


def with_rates(figures: Figures, workload: Workload, link: Link) -> Figures:
    if latency := figures.get("latency"):
        return {**figures, "round_trips": latency / link.round_trip}
    items, seconds, sent = figures["items"], figures["seconds"], figures["wire_bytes"]
    assert items is not None and seconds is not None and sent is not None
    overhead = sent / (items * workload.size * workload.receivers) if workload.receivers else None
    return {**figures, "per_second": items / seconds, "overhead": overhead}


def why_not_recorded(results: ServerResults) -> str | None:
    if results.failures:
        return "a trial failed"
    cells = [(row, link) for row, workload in WORKLOADS.items() for link in LINKS if item_count(workload, link)]
    if any(len(results.values(row, str(link), "items")) < LINKS[link] for row, link in cells):
        return "the run is incomplete"
    if results.note:
        return f"the run used {results.note}"
    return None if is_idle(results.machine) else "the machine was busy"


def record(results: ServerResults) -> None:
    results.save(NETWORK)
    SERVERS.write_text(expected_page(), encoding="utf-8")


def expected_page() -> str:
    lines = table(ServerResults.load(NETWORK)) if NETWORK.exists() else [UNRECORDED]
    return with_blocks(SERVERS.read_text(encoding="utf-8"), {"network": lines})


def table(results: ServerResults) -> list[str]:
    def cell(row: str, link: Link, figure: str) -> str:
        if str(link) in results.failures.get(row, {}):
            return "failed"
        found, tcp = (results.summary(name, str(link), figure) for name in (row, "tcp"))
        if found and tcp and figure == "per_second" and row != "tcp" and WORKLOADS[row].receivers:
            return f"{number(found.median)} ({found.median / tcp.median:.2f})"
        return number(found.median) if found else ""

    rows = [
        (row, "per_second", f"{workload.label} | {workload.count:,} × {workload.size:,} B")
        for row, workload in WORKLOADS.items()
        if row != "lock"
    ]
    rows += [("lock", "round_trips", "Lock acquisition, round trips |"), ("tcp", "ping_ms", "Measured round trip, ms |")]
    slowest = list(LINKS)[-1]
    lines = [f"| Workload | Items | {' | '.join(map(str, LINKS))} | … bytes ÷ data |", "|---|" + "---:|" * (len(LINKS) + 2)]
    for row, figure, head in rows:
        if any(cells := [cell(row, link, figure) for link in LINKS]):
            overhead = cell(row, slowest, "overhead") if figure == "per_second" else ""
            lines.append(f"| {head} | {' | '.join(cells)} | {overhead} |")
    source = provenance(results, {"nats": "NATS"})
    return [*lines, "", *filled(f"Items per second, and in parentheses as a share of plain TCP. {source}")]
