"""The results of `make bench-consensus`, and their blocks in docs/design/performance.md."""

from __future__ import annotations

import pathlib
from dataclasses import dataclass, field

from samples import Results, number
from table import cell, filled

COMPARISON = pathlib.Path(__file__).resolve().parents[1] / "results" / "consensus.json"
SOAK = COMPARISON.with_name("lease-soak.json")

SYSTEMS = {"bruit": "bruit", "etcd": "etcd", "zookeeper": "ZooKeeper"}

# The workload, its figure and the label.
ROWS = (
    ("lock", "p50_ms", "Lock and release, p50, ms"),
    ("put", "per_second", "Puts per second, 64 in flight"),
    ("read", "per_second", "Linearizable reads per second, 64 in flight"),
    ("restart", "seconds", "Restart of all voters with {keys:,} keys → first write, s"),
    ("memory", "resident_mib", "Resident memory per voter after loading {keys:,} keys, MiB"),
    ("restart", "resident_mib", "Resident memory per voter after the restart, MiB"),
    ("restart", "anonymous_mib", "The same without mapped files, MiB"),
    ("failover", "p50_ms", "Silent holder → next holder, 1 s lease, median, ms"),
    ("failover", "longest_ms", "The same, maximum, ms"),
)


@dataclass
class ConsensusResults(Results):
    versions: dict[str, str] = field(default_factory=dict)
    # The duration of one round of a workload.
    seconds: float = 0.0
    keys: int = 0


def consensus_blocks() -> dict[str, list[str]]:
    return {
        path.stem: render(ConsensusResults.load(path)) if path.exists() else ["No run has been recorded."]
        for path, render in ((COMPARISON, comparison), (SOAK, soak))
    }


def comparison(results: ConsensusResults) -> list[str]:
    lines = [f"| Measurement | {' | '.join(SYSTEMS.values())} | bruit ÷ etcd |", "|---|" + "---:|" * (len(SYSTEMS) + 1)]
    for work, figure, label in ROWS:
        failed = results.failures.get(work, {})
        found = {system: results.summary(work, system, figure) for system in SYSTEMS if system not in failed}
        cells = ["failed" if system in failed else cell(found[system]) for system in SYSTEMS]
        ours, theirs = found.get("bruit"), found.get("etcd")
        ratio = number(ours.median / theirs.median) if ours and theirs else ""
        if any(cells):
            lines.append(f"| {label.format(keys=results.keys)} | {' | '.join(cells)} | {ratio} |")
    disk = f"The disk alone completes {cell(results.summary('sync', 'disk', 'per_second'))} fsyncs per second."
    return [*lines, "", *filled(f"{provenance(results)} {disk}")]


def soak(results: ConsensusResults) -> list[str]:
    (found,) = results.samples["soak"]["bruit"]
    return filled(
        f"False losses in {results.minutes:g} minutes: **{found['losses']:.0f}**, beside {found['hogs']:.0f} CPU hogs and at a "
        f"15-minute load average of {found['load']:.1f}. The longest interval between two checks was "
        f"{found['longest_stall_ms']:,.0f} ms. {provenance(results)}"
    )


def provenance(results: ConsensusResults) -> str:
    versions = ", ".join(f"{SYSTEMS[name]} {version}" for name, version in results.versions.items())
    machine = "; ".join(f"{key}: {value}" for key, value in results.machine.items())
    return f"Measured on {results.made} with {versions} ({machine})."
