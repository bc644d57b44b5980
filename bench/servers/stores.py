"""Measures three declared stores and their clients, beside NATS JetStream: `make bench-stores`. Nothing is published."""

from __future__ import annotations

import argparse
import base64
import contextlib
import os
import signal
import statistics
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any

import bruit
import clusters
from packages import fetch
from running import leave_nobody_behind
from samples import Trouble, number
from stores_members import BATCH, WARNINGS, Bruit, JetStream, Process

# The size of a job in the large log. The clients of a baseline, which is also how many clients visit at once.
LARGE_JOB, FEW = 1000, 10

# Seconds for the gossip about arrivals and departures to end. Chosen.
SETTLE = 2


class Cluster(contextlib.ExitStack):
    """Three stores or NATS servers, and their clients."""

    def start(self, system: str = "bruit") -> Cluster:
        self.system = system
        if system == "nats":
            self.places = self.enter_context(clusters.Servers(system, *clusters.nats(is_durable=True))).places
            return self
        self.places = [f"127.0.0.1:{port}" for port in clusters.free_ports(3)]
        # Many members share few cores, and --limit bounds the waits.
        self.options = {"bind": "127.0.0.1:0", "seeds": self.places, "stores": "voters", "store_timeout": "1h"}
        self.options["keys"] = [base64.b64encode(os.urandom(32)).decode()]
        self.stores = [self.enter_context(Process(Bruit)) for _ in self.places]
        for name, place, store in zip("abc", self.places, self.stores):
            own = {"name": name, "bind": place, "data_dir": str(clusters.folder("bruit"))}
            store.begin("start", {**self.options, **own, "quorum": "a,b,c"})
        for store in self.stores:
            store.result()
        return self

    def client(self, is_consumer: bool = False) -> Process:
        client = self.enter_context(Process(JetStream if self.system == "nats" else Bruit))
        if self.system == "nats":
            client.call("start", self.places, is_consumer)
        else:
            client.call("start", self.options)
            client.call("open")
        return client


def together(processes: Sequence[Process], method: str, *arguments: object) -> list[Any]:
    return [process.result() for process in [process.begin(method, *arguments) for process in processes]]


def usage(processes: Sequence[Process]) -> list[float]:
    return [sum(column) for column in zip(*together(processes, "usage"))]


def transfer(producer: Process, consumer: Process, count: int) -> None:
    consumer.begin("consume", count)
    producer.call("produce", count)
    consumer.result()


def ratio(label: str, ours: Sequence[float], base: Sequence[float], goal: str = "") -> str:
    def cell(values: Sequence[float]) -> str:
        spread = f" ({number(min(values))}–{number(max(values))})" if len(values) > 1 else ""
        return number(statistics.median(values)) + spread

    return f"| {label} | {cell(ours)} | {cell(base)} | {number(statistics.median(ours) / statistics.median(base))} | {goal} |"


def large_log(options: argparse.Namespace, stack: contextlib.ExitStack) -> Iterator[str]:
    def first_jobs() -> list[tuple[float, ...]]:
        found = []
        for _ in range(visits):
            producer.call("produce", 1)
            with Process(Bruit) as client:
                found.append(client.call("visit", cluster.options, "take"))
                client.call("consume", 0)
                client.call("stop")
        return list(zip(*found[1:]))

    cluster, count = stack.enter_context(Cluster()).start(), options.megabytes * 1_000_000 // LARGE_JOB
    producer, size = cluster.client(), f"{options.megabytes:,} MB"
    # The time varies too much for a median of few trials. The first visit is discarded.
    visits = 12 * options.rounds + 2
    before = first_jobs()
    producer.call("produce", count, "append_all", LARGE_JOB)
    works = {"read": count + visits} if "memory" in options.rows else {}
    for method, amount in (works | {"consume": count}).items():
        with Process(Bruit) as client:
            client.call("start", cluster.options)
            idle = client.call("memory", "VmRSS")
            client.call("open")
            client.call(method, amount)
            peak = client.call("memory", "VmHWM")
            client.call("stop")
        if "memory" in options.rows:
            yield f"| Peak memory to {method} {size}, MiB; idle | {peak:.1f} | {idle:.1f} | {peak - idle:+.1f} | ≤ +16 |"
    if "first-job" in options.rows:
        for unit, ours, base in zip(("ms", "bytes received"), first_jobs(), before):
            yield ratio(f"First job after {size}, {unit}; after none", ours, base, "≤ 1.5")


def past_clients(options: argparse.Namespace, stack: contextlib.ExitStack) -> Iterator[str]:
    def wave(cluster: Cluster) -> list[Sequence[float]]:
        with contextlib.ExitStack() as running:
            clients = [running.enter_context(Process(Bruit)) for _ in range(FEW)]
            visits = together(clients, "visit", cluster.options, "produce")
            return [*zip(*visits), [seconds * 1e3 for seconds in together(clients[1:], "stop")]]

    def settled(cluster: Cluster, backlog: int) -> list[Process]:
        together(cluster.stores, "sees", 3)
        producer, consumer = cluster.client(), cluster.client()
        consumer.call("consume", backlog)
        transfer(producer, consumer, FEW)
        return [producer, consumer, *cluster.stores]

    def cost(members: list[Process]) -> tuple[float, float]:
        (producer, consumer, *_), before = members, usage(members)
        consumer.begin("take", options.appends)
        producer.call("latency", options.appends)
        consumer.result()
        cpu, sent = ((new - old) / options.appends for new, old in zip(usage(members), before))
        return cpu * 1e6, sent

    worn, fresh = (stack.enter_context(Cluster()).start() for _ in range(2))
    wave(fresh)
    waves = [wave(worn) for _ in range(options.clients // FEW)]
    # The first wave also waits for the election.
    for what, ours, base in zip(("Start and append, ms", "Start and append, bytes received", "Stop, ms"), waves[-1], waves[1]):
        yield ratio(f"{what}, last clients; early ones", ours, base)
    both = settled(worn, len(waves) * FEW), settled(fresh, FEW)
    time.sleep(SETTLE)
    # The clusters take turns, because the machine's speed drifts.
    trials = [cost(members) for _ in range(options.rounds) for members in both]
    for unit, values in zip(("CPU µs", "bytes"), zip(*trials)):
        yield ratio(f"Cost per job after {len(waves) * FEW:,} clients, {unit}; after {FEW}", values[::2], values[1::2], "≤ 1.2")


def beside_jetstream(options: argparse.Namespace, stack: contextlib.ExitStack) -> Iterator[str]:
    def trial(producer: Process, consumer: Process) -> Iterator[tuple[tuple[str, str], float]]:
        def rate(*steps: tuple[Any, ...]) -> float:
            began = time.monotonic()
            for process in [process.begin(method, options.jobs, *rest) for process, method, *rest in steps]:
                process.result()
            return float(options.jobs / (time.monotonic() - began))

        if "throughput" in options.rows:
            yield ("Produce in batches, jobs per second", "≥ 2"), rate((producer, "produce"))
            yield ("Consume a backlog, jobs per second", "≥ 2"), rate((consumer, "consume"))
            for how, method in ("in batches", "append_all"), ("pipelined", "pipeline"):
                both = rate((consumer, "consume"), (producer, "produce", method))
                yield (f"Produce {how} and consume, jobs per second", "≥ 2"), both
        if "append" in options.rows:
            yield ("One confirmed append, p50, ms", "≤ 1"), producer.call("latency", options.appends)
            consumer.call("consume", options.appends)

    systems, clients = ["bruit", "nats"], {}
    for system in systems:
        cluster = stack.enter_context(Cluster()).start(system)
        clients[system] = cluster.client(), cluster.client(is_consumer=True)
        transfer(*clients[system], BATCH)
    found: dict[tuple[str, str], dict[str, list[float]]] = {}
    for _ in range(options.rounds):
        for system in systems:
            for row, value in trial(*clients[system]):
                found.setdefault(row, {}).setdefault(system, []).append(value)
        systems.reverse()
    for (label, goal), values in found.items():
        yield ratio(f"{label}; JetStream", values["bruit"], values["nats"], goal)


# Rows that share a cluster.
GROUPS = {
    ("first-job", "memory"): large_log,
    ("clients",): past_clients,
    ("throughput", "append"): beside_jetstream,
}

# The default, the minimum and the meaning of each option.
SIZES = {
    "megabytes": (1000, 1, "finished jobs in the large log"),
    "clients": (10_000, 2 * FEW, "clients that append one job each"),
    "jobs": (50_000, 1, "jobs per trial of throughput"),
    "appends": (1000, 1, "single appends per trial"),
    "rounds": (5, 1, "trials per figure"),
    "limit": (3600, 1, "seconds after which a group of rows fails"),
}


def parse() -> argparse.Namespace:
    rows = [row for group in GROUPS for row in group]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", default=",".join(rows), help="comma-separated subset of %(default)s")
    for name, (default, _, meaning) in SIZES.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"{meaning} (default: %(default)s)")
    options = parser.parse_args()
    options.rows = options.rows.split(",")
    if unknown := [row for row in options.rows if row not in rows]:
        parser.error(f"unknown row {unknown[0]}; choose from {','.join(rows)}")
    for name, (_, least, _) in SIZES.items():
        if getattr(options, name) < least:
            parser.error(f"--{name} must be at least {least}")
    return options


def main() -> int:
    """Missing a goal is no failure."""

    def give_up(*_: object) -> None:
        raise Trouble(f"no result after {options.limit} s; reduce the sizes or raise --limit")

    options, has_failed = parse(), False
    leave_nobody_behind()
    signal.signal(signal.SIGALRM, give_up)
    print(f"bruit {bruit.__version__} from {bruit.__path__[0]}, JetStream {fetch('nats')}; warnings go to {WARNINGS}\n")
    WARNINGS.write_text("")
    print("| Measurement; baseline | bruit | Baseline | Ratio | Goal |\n|---|---:|---:|---:|---|", flush=True)
    for group, measure in GROUPS.items():
        if rows := ",".join(row for row in group if row in options.rows):
            began = time.monotonic()
            with clusters.empty_data(), contextlib.ExitStack() as stack:
                signal.alarm(options.limit)
                try:
                    for line in measure(options, stack):
                        print(line, flush=True)
                    print(f"{rows}: {time.monotonic() - began:.0f} s", file=sys.stderr)
                except Trouble as trouble:
                    print(f"bench-stores: {rows}: {trouble}", file=sys.stderr)
                    has_failed = True
                signal.alarm(0)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
