"""Compares the event log with NATS JetStream and Valkey Streams: `make bench-queues`."""

from __future__ import annotations

import functools
import sys

import clusters
from client import run
from harness import Benchmark, Turn
from samples import Figures
from servers_catalogue import QUEUES

THROUGHPUT, APPENDS = ("drain", "end-to-end"), ("append", "append-100")
QUEUE_DRIVERS = {"bruit": "bruit-queue", "nats": "jetstream", "valkey": "streams"}
APPEND_DRIVERS = {"bruit": "bruit", "valkey": "redis"}


def take_turn(turn: Turn) -> None:
    def plan(count: int, is_ordered: bool = False) -> clusters.Plan:
        if turn.system == "bruit":
            return clusters.bruit(clusters.SHORT_LEASE, f"one_order={str(is_ordered).lower()}", count=count, is_durable=True)
        return clusters.nats(is_durable=True) if turn.system == "nats" else clusters.redis("valkey", count, is_durable=True)

    def trial(workload: str, servers: clusters.Servers) -> Figures:
        driver = (APPEND_DRIVERS if workload in APPENDS else QUEUE_DRIVERS)[turn.system]
        amount = turn.results.size if workload in THROUGHPUT else turn.results.seconds
        return run(driver, workload, amount, servers.places, turn.results.seconds)

    for workload in (*THROUGHPUT, "ordered"):
        turn.measure([workload], functools.partial(plan, 3, workload == "ordered"), trial)
    if turn.system in APPEND_DRIVERS:
        turn.measure(APPENDS, lambda: plan(1), trial)


if __name__ == "__main__":
    sys.exit(Benchmark(QUEUES, take_turn, sizes=(200_000, 20_000), uses_disk=True).main())
