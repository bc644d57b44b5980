"""The results of `make bench-queues`, and their block in docs/design/performance.md."""

from __future__ import annotations

import pathlib
from dataclasses import dataclass

from servers_table import UNRECORDED, ServerResults, ratio_table

COMPARISON = pathlib.Path(__file__).resolve().parents[1] / "results" / "queues.json"

SYSTEMS = {"bruit": "bruit", "nats": "JetStream", "valkey": "Valkey"}

# The workload, its figure and the label.
ROWS = (
    ("drain", "per_second", "Drain a backlog of {jobs:,} jobs, jobs per second"),
    ("end-to-end", "per_second", "Produce and consume {jobs:,} jobs, jobs per second"),
    ("ordered", "p50_ms", "Ordered append → delivery, p50, ms"),
    ("ordered", "p99_ms", "The same, p99, ms"),
    ("append", "per_second", "Fsynced appends per second, one replica"),
    ("append-100", "per_second", "The same in batches of 100, events per second"),
)


@dataclass
class QueueResults(ServerResults):
    jobs: int = 0


def queues_blocks() -> dict[str, list[str]]:
    return {"queues": comparison(QueueResults.load(COMPARISON)) if COMPARISON.exists() else [UNRECORDED]}


def comparison(results: QueueResults) -> list[str]:
    return ratio_table(results, SYSTEMS, ROWS, ["nats", "valkey"])
