"""The comparisons with servers: their systems and their rows in bench/results/servers.md."""

from __future__ import annotations

import pathlib
from dataclasses import dataclass

RESULTS = pathlib.Path(__file__).resolve().parents[1] / "results"

# Its figures stand beside those of the systems, but it is no rival.
FLOOR = "floor"


@dataclass(frozen=True)
class Row:
    workload: str
    figure: str
    # It may refer to `{size}`.
    label: str
    # bruit guarantees less than the servers here.
    is_weaker: bool = False

    def title(self, size: int) -> str:
        return self.label.format(size=size) + (" †" if self.is_weaker else "")


@dataclass(frozen=True)
class Comparison:
    # The name of its results file, of its block on the page, and of its target after `make bench-`.
    name: str
    title: str
    systems: dict[str, str]
    rows: tuple[Row, ...]
    # The workloads that also run on bare sockets and files.
    floors: tuple[str, ...] = ()

    @property
    def path(self) -> pathlib.Path:
        return RESULTS / f"{self.name}.json"

    @property
    def workloads(self) -> list[str]:
        return list(dict.fromkeys(row.workload for row in self.rows))


GRANTS = Row("lock-8", "per_second", "One lock, eight clients, grants per second")
LONGEST_WAIT = Row("lock-8", "longest_ms", "One lock, eight clients, longest wait, ms")
FAILOVER = (
    Row("killed", "p50_ms", "Failover from a killed process on the same machine, ms"),
    Row("silent", "p50_ms", "Failover from a silent holder, 1 s lease, ms"),
)

MEMORY = Comparison(
    "memory",
    "In memory",
    {"bruit": "bruit", "redis": "Redis", "nats": "NATS"},
    (
        Row("put", "per_second", "Replicated puts per second, 64 in flight", is_weaker=True),
        Row("put", "longest_ms", "Longest stall of puts, ms"),
        Row("see", "p50_ms", "Write → seen by two others, p50, ms"),
        Row("see", "p99_ms", "Write → seen by two others, p99, ms"),
        Row("add", "per_second", "Increments per second, three clients", is_weaker=True),
        Row("lock", "p50_ms", "Lock and release, p50, ms"),
        Row("lock", "best_p50_ms", "Lock and release at the fastest of three clients, p50, ms"),
        GRANTS,
        LONGEST_WAIT,
        *FAILOVER,
    ),
    floors=("see", "lock"),
)

CONSENSUS = Comparison(
    "consensus",
    "Fsynced by a majority",
    {"bruit": "bruit", "etcd": "etcd", "zookeeper": "ZooKeeper"},
    (
        Row("put", "per_second", "Puts per second, 64 in flight"),
        Row("put", "longest_ms", "Longest stall of puts, ms"),
        Row("read", "per_second", "Linearizable reads per second, 64 in flight"),
        Row("read", "longest_ms", "Longest stall of reads, ms"),
        Row("lock", "p50_ms", "Lock and release, p50, ms"),
        GRANTS,
        LONGEST_WAIT,
        *FAILOVER,
        Row("append", "per_second", "Appends per second, one at a time", is_weaker=True),
        Row("append", "longest_ms", "Slowest append, ms"),
        Row("append-100", "per_second", "Appends per second, in batches of 100", is_weaker=True),
        Row("append-100", "longest_ms", "Slowest batch, ms"),
        Row("restart", "seconds", "Restart of all voters with {size:,} keys → first write, s"),
        Row("restart", "resident_mib", "Memory per voter after the restart, MiB"),
        Row("restart", "anonymous_mib", "Memory per voter without mapped files, MiB"),
    ),
    floors=("append", "append-100"),
)

QUEUES = Comparison(
    "queues",
    "Queues",
    {"bruit": "bruit", "nats": "JetStream", "valkey": "Valkey"},
    (
        Row("drain", "per_second", "Drain a backlog of {size:,} jobs, jobs per second", is_weaker=True),
        Row("end-to-end", "per_second", "Produce and consume {size:,} jobs, jobs per second", is_weaker=True),
        Row("ordered", "p50_ms", "Ordered append → delivery, p50, ms"),
        Row("ordered", "p99_ms", "Ordered append → delivery, p99, ms"),
        Row("append", "per_second", "Unreplicated appends per second, one at a time"),
        Row("append", "longest_ms", "Slowest unreplicated append, ms"),
        Row("append-100", "per_second", "Unreplicated appends per second, in batches of 100"),
        Row("append-100", "longest_ms", "Slowest unreplicated batch, ms"),
    ),
)

WEB = Comparison(
    "web",
    "Web backends",
    {"bruit": "bruit", "valkey": "Valkey", "valkey-alt": "Valkey (alt.)"},
    (
        Row("get", "per_second", "Django cache, gets per second"),
        Row("set", "per_second", "Django cache, sets per second"),
        Row("fan-out-30", "per_second", "Channels, a group of 30, deliveries per second"),
        Row("fan-out-300", "per_second", "Channels, a group of 300, deliveries per second"),
        Row("exact", "per_second", "limits, exact checks per second", is_weaker=True),
        Row("approximate", "per_second", "limits, approximate checks per second", is_weaker=True),
        Row("capacity", "one", "Cache entries on one member"),
        Row("capacity", "ten", "Cache entries on ten members"),
    ),
)

COMPARISONS = (MEMORY, CONSENSUS, QUEUES, WEB)
