"""Compares maps, counters and volatile locks with Redis and NATS, all in memory: `make bench-memory`."""

from __future__ import annotations

import sys

import clusters
from client import run
from harness import Benchmark, Turn
from samples import Figures
from servers_catalogue import MEMORY

FAILOVER = ("killed", "silent")


def take_turn(turn: Turn) -> None:
    def trial(workload: str, servers: clusters.Servers) -> Figures:
        driver = "bruit-client" if turn.system == "bruit" and workload in FAILOVER else turn.system
        return run(driver, workload, turn.results.seconds, servers.places)

    if turn.system == "bruit":
        turn.measure(MEMORY.workloads, lambda: clusters.bruit(clusters.SHORT_LEASE), trial)
    elif turn.system == "redis":
        turn.measure(MEMORY.workloads, clusters.redis, trial)
    else:
        turn.measure(("put", "see", "lock", "lock-8"), clusters.nats, trial)


if __name__ == "__main__":
    sys.exit(Benchmark(MEMORY, take_turn).main())
