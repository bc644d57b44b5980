"""Compares bruit's backends for Django, Channels and limits with their backends for Valkey: `make bench-web`."""

from __future__ import annotations

import importlib.metadata
import sys

import bruit
import clusters
from client import with_commit
from harness import Benchmark, Turn
from samples import Figures
from servers_catalogue import WEB
from web_workers import run_workers
from web_workloads import WORKLOADS, capacity

LIBRARIES = ("Django", "django-redis", "channels-redis", "limits", "redis", "hiredis")


def versions() -> dict[str, str]:
    return {"bruit": with_commit(bruit.__version__)} | {name: importlib.metadata.version(name) for name in LIBRARIES}


def take_turn(turn: Turn) -> None:
    def plan() -> clusters.Plan:
        """Neither system replicates."""
        return ([], [str(clusters.folder("bruit"))]) if turn.system == "bruit" else clusters.redis("valkey", count=1)

    def trial(workload: str, servers: clusters.Servers) -> Figures:
        if workload == "capacity":
            return {"one": capacity(1, turn.results.size), "ten": capacity(10, turn.results.size)}
        return {"per_second": run_workers(WORKLOADS[workload][0], turn.system, servers.places[0], turn.results.seconds)}

    for workload, (_, systems) in WORKLOADS.items():
        if turn.system in systems:
            turn.measure([workload], plan, trial)
    if turn.system == "bruit":
        turn.measure(["capacity"], plan, trial)


if __name__ == "__main__":
    sys.exit(Benchmark(WEB, take_turn, sizes=(8 << 20, 1 << 20), prepare=versions).main())
