"""The results of the comparisons with servers, and their blocks in docs/design/performance.md."""

from __future__ import annotations

from dataclasses import dataclass, field

from samples import Results, Trouble, number
from servers_catalogue import COMPARISONS, FLOOR, RESULTS, Comparison, Row
from table import build_name, cell, filled
from this_machine import require_publishable

UNRECORDED = "No run has been recorded."
LEASE_SOAK = RESULTS / "lease-soak.json"


@dataclass
class ServerResults(Results):
    versions: dict[str, str] = field(default_factory=dict)
    # The duration of one trial.
    seconds: float = 0.0
    # The keys, jobs or bytes of the workloads that have no duration.
    size: int = 0


def recorded() -> list[tuple[Comparison, ServerResults]]:
    runs = [(comparison, ServerResults.load(comparison.path)) for comparison in COMPARISONS if comparison.path.exists()]
    for comparison, results in runs:
        try:
            require_publishable(results)
        except Trouble as trouble:
            raise Trouble(f"{comparison.path}: {trouble}") from None
    return runs


def server_blocks() -> dict[str, list[str]]:
    blocks = {comparison.name: [UNRECORDED] for comparison in COMPARISONS}
    blocks |= {comparison.name: table(comparison, results) for comparison, results in recorded()}
    return blocks | {"lease-soak": lease_soak(ServerResults.load(LEASE_SOAK))}


def advantage(results: ServerResults, row: Row) -> tuple[float, str] | None:
    """How many times better bruit's median is than the best server's, and that server. None if a trial failed."""
    systems = results.samples.get(row.workload, {}).keys() - {FLOOR}
    medians = {name: found.median for name in systems if (found := results.summary(row.workload, name, row.figure))}
    ours = medians.pop("bruit", None)
    if not ours or not medians or row.workload in results.failures:
        return None
    return min((ours / theirs if row.figure == "per_second" else theirs / ours, name) for name, theirs in medians.items())


def overlaps(results: ServerResults, row: Row, server: str) -> bool:
    """Whether the difference to that server is smaller than the spread of the rounds."""
    ours, theirs = (results.summary(row.workload, name, row.figure) for name in ("bruit", server))
    return bool(ours and theirs and ours.least <= theirs.most and theirs.least <= ours.most)


def verdict(results: ServerResults, row: Row) -> str:
    if not (found := advantage(results, row)):
        return ""
    factor, best = found
    text = f"**{number(factor)}, loses**" if factor < 1 else number(factor)
    return f"{text}, overlaps" if overlaps(results, row, best) else text


def table(comparison: Comparison, results: ServerResults) -> list[str]:
    has_floor = any(FLOOR in systems for systems in results.samples.values())
    heads = [*comparison.systems.values(), "Advantage", *(["Floor"] if has_floor else [])]
    lines = [f"| Measurement | {' | '.join(heads)} |", "|---|" + "---:|" * len(heads)]
    for row in comparison.rows:
        failed = results.failures.get(row.workload, {})
        cells = [
            "failed" if name in failed else cell(results.summary(row.workload, name, row.figure)) for name in comparison.systems
        ]
        cells.append(verdict(results, row))
        if has_floor:
            cells.append(cell(results.summary(row.workload, FLOOR, row.figure)))
        if any(cells):
            lines.append(f"| {row.title(results.size)} | {' | '.join(cells)} |")
    fsyncs = results.summary("sync", "disk", "per_second")
    disk = f" The disk alone completes {cell(fsyncs)} fsyncs per second." if fsyncs else ""
    rounds = f"{results.rounds} rounds, {results.seconds:g} s per trial. "
    return [*lines, "", *filled(rounds + provenance(results, comparison.systems) + disk)]


def lease_soak(results: ServerResults) -> list[str]:
    (found,) = results.samples["soak"]["bruit"]
    return filled(
        f"False losses in {results.minutes:g} minutes: **{found['losses']:.0f}**, beside {found['hogs']:.0f} CPU hogs and at a "
        f"15-minute load average of {found['load']:.1f}. The longest interval between two checks was "
        f"{found['longest_stall_ms']:,.0f} ms. {provenance(results, {})}"
    )


def provenance(results: ServerResults, systems: dict[str, str]) -> str:
    # Unless Redis is one of the systems, the name stands for its Python client.
    names = {"redis": "redis-py"} | systems
    versions = ", ".join(f"{names.get(name, name)} {build_name(version)}" for name, version in results.versions.items())
    machine = "; ".join(f"{key}: {value}" for key, value in results.machine.items())
    return f"Measured on {results.made} with {versions} ({machine})."
