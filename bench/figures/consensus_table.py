"""The results of `make bench-consensus`, and their blocks in docs/design/performance.md."""

from __future__ import annotations

import pathlib
from dataclasses import dataclass

from servers_table import UNRECORDED, ServerResults, provenance, ratio_table
from table import filled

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
class ConsensusResults(ServerResults):
    keys: int = 0


def consensus_blocks() -> dict[str, list[str]]:
    return {
        path.stem: render(ConsensusResults.load(path)) if path.exists() else [UNRECORDED]
        for path, render in ((COMPARISON, comparison), (SOAK, soak))
    }


def comparison(results: ConsensusResults) -> list[str]:
    return ratio_table(results, SYSTEMS, ROWS, ["etcd"])


def soak(results: ConsensusResults) -> list[str]:
    (found,) = results.samples["soak"]["bruit"]
    return filled(
        f"False losses in {results.minutes:g} minutes: **{found['losses']:.0f}**, beside {found['hogs']:.0f} CPU hogs and at a "
        f"15-minute load average of {found['load']:.1f}. The longest interval between two checks was "
        f"{found['longest_stall_ms']:,.0f} ms. {provenance(results, SYSTEMS)}"
    )
