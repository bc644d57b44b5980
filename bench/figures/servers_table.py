"""The table format of `make bench-consensus`, `make bench-queues` and `make bench-web`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from samples import Results, number
from table import cell, filled

UNRECORDED = "No run has been recorded."


@dataclass
class ServerResults(Results):
    versions: dict[str, str] = field(default_factory=dict)
    # The duration of one round of a workload.
    seconds: float = 0.0


def ratio_table(
    results: ServerResults, systems: dict[str, str], rows: Sequence[tuple[str, str, str]], baselines: Sequence[str]
) -> list[str]:
    """A column for each system, and one for bruit's ratio to each baseline. A row's label may refer to fields of `results`."""
    heads = [*systems.values(), *(f"bruit ÷ {systems[name]}" for name in baselines)]
    lines = [f"| Measurement | {' | '.join(heads)} |", "|---|" + "---:|" * len(heads)]
    for work, figure, label in rows:
        failed = results.failures.get(work, {})
        found = {system: results.summary(work, system, figure) for system in systems if system not in failed}
        cells = ["failed" if system in failed else cell(found[system]) for system in systems]
        ours = found.get("bruit")
        cells += [number(ours.median / theirs.median) if ours and theirs else "" for theirs in map(found.get, baselines)]
        if any(cells):
            lines.append(f"| {label.format_map(vars(results))} | {' | '.join(cells)} |")
    fsyncs = results.summary("sync", "disk", "per_second")
    disk = f" The disk alone completes {cell(fsyncs)} fsyncs per second." if fsyncs else ""
    return [*lines, "", *filled(provenance(results, systems) + disk)]


def provenance(results: ServerResults, systems: dict[str, str]) -> str:
    versions = ", ".join(f"{systems.get(name, name)} {version}" for name, version in results.versions.items())
    machine = "; ".join(f"{key}: {value}" for key, value in results.machine.items())
    return f"Measured on {results.made} with {versions} ({machine})."
