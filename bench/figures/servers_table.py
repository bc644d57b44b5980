"""The results of the comparisons with servers, and their blocks in bench/results/servers.md."""

from __future__ import annotations

from dataclasses import dataclass, field

from samples import Results, Trouble
from servers_catalogue import COMPARISONS, FLOOR, RESULTS, Comparison, Row
from standing import Standing
from table import build_name, cell, filled
from this_machine import require_publishable

UNRECORDED = "No run has been recorded."
LEASE_SOAK = RESULTS / "lease-soak.json"
NETWORK = RESULTS / "network.json"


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
    return blocks | {comparison.name: table(comparison, results) for comparison, results in recorded()}


def standing(results: ServerResults, row: Row) -> Standing | None:
    """bruit beside the best server of a row. None if a trial failed."""
    if row.workload in results.failures:
        return None
    systems = results.samples.get(row.workload, {}).keys() - {FLOOR}
    summaries = {name: results.summary(row.workload, name, row.figure) for name in systems}
    return Standing.among(summaries, more_is_better=row.figure == "per_second")


def table(comparison: Comparison, results: ServerResults) -> list[str]:
    has_floor = any(FLOOR in systems for systems in results.samples.values())
    heads = [*comparison.systems.values(), "Advantage", *(["Floor"] if has_floor else [])]
    lines = [f"| Measurement | {' | '.join(heads)} |", "|---|" + "---:|" * len(heads)]
    for row in comparison.rows:
        failed = results.failures.get(row.workload, {})
        cells = [
            "failed" if name in failed else cell(results.summary(row.workload, name, row.figure)) for name in comparison.systems
        ]
        cells.append(found.verdict if (found := standing(results, row)) else "")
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
