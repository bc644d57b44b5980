"""Compares durable voters with etcd and ZooKeeper: `make bench-consensus`. docs/design/performance.md describes the method.

A full run on an idle machine, and a soak of at least 30 minutes, are recorded in bench/results and published on that page.
Other runs stay in build/servers.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import pathlib
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

import clusters
import consensus_table
from client import CLIENT, brief, build, run
from consensus_table import SYSTEMS, ConsensusResults
from harness import now, parse_selection, save
from packages import fetch, versions
from running import leave_nobody_behind
from samples import Figures, Trouble
from this_machine import is_idle, this_machine, wait_until_idle

# The rows that share one cluster, and the client's workload for each.
RATES = {"put": "put", "read": "read", "lock": "lock-1"}
ROWS = (*RATES, "restart", "memory", "failover")

# These match KEYS in src/works.rs and BATCH in src/consensus.rs.
READ_KEYS, BATCH = 10_000, 100

# By default, etcd 3.5 and ZooKeeper take a snapshot about every 100,000 log entries.
SNAPSHOT_ENTRIES = 100_000

PUBLISHED_SOAK_MINUTES = 30


@dataclass(frozen=True)
class Benchmark:
    """Measures one system."""

    system: str
    rows: list[str]
    results: ConsensusResults
    client: pathlib.Path
    etcd: str | None

    def measure(self) -> None:
        for rows, phase in (tuple(RATES), self.rates), (("restart", "memory"), self.capacity), (("failover",), self.failover):
            if selected := [row for row in rows if row in self.rows]:
                try:
                    phase()
                except Trouble as trouble:
                    for row in selected:
                        self.record(row, str(trouble))

    def rates(self) -> None:
        with self.cluster() as servers:
            self.run(servers, "load", READ_KEYS)
            for row in filter(self.rows.__contains__, RATES):
                # The warm-up is mostly for ZooKeeper's JIT compiler.
                self.run(servers, RATES[row], self.results.seconds)
                for _ in range(self.results.rounds):
                    self.record(row, self.run(servers, RATES[row], self.results.seconds))

    def capacity(self) -> None:
        # Batches would otherwise leave the peers without a snapshot, and with their whole log to replay.
        with self.cluster(snapshot_entries=SNAPSHOT_ENTRIES // BATCH) as servers:
            self.record("load", self.run(servers, "load", self.results.keys))
            self.record("memory", settled_memory(servers))
            for _ in range(self.results.rounds if "restart" in self.rows else 0):
                servers.kill()
                began = time.time()
                servers.start()
                acknowledged = self.run(servers, "first-write", 0)["unix_time"]
                assert acknowledged is not None
                self.run(servers, "verify", self.results.keys)
                self.record("restart", {"seconds": acknowledged - began, **settled_memory(servers)})

    def failover(self) -> None:
        with self.cluster(lease="1s") as servers:
            self.record("failover", self.run(servers, "silent-holder", 4 * self.results.seconds))

    def soak(self, hogs: int) -> None:
        busy = clusters.Servers("hog", [[sys.executable, "-c", "while True: pass"]] * hogs, [])
        with self.cluster(lease="1s") as servers, busy:
            found = self.run(servers, "hold", self.results.seconds)
            self.record("soak", {**found, "hogs": hogs, "load": os.getloadavg()[2]})

    @contextlib.contextmanager
    def cluster(self, lease: str = "10s", snapshot_entries: int = SNAPSHOT_ENTRIES) -> Iterator[clusters.Servers]:
        with clusters.empty_data():
            if self.system == "bruit":
                plan = clusters.voters(self.client, lease)
            elif self.system == "etcd":
                # bruit's election timeout. With its default of 1 s, etcd grants no lease below 2 s.
                plan = clusters.etcd(self.etcd, ["--election-timeout=500", f"--snapshot-count={snapshot_entries}"])
            else:
                # Sessions expire on a tick. The limits are in ticks, and allow for loading a large snapshot.
                timing = ["tickTime=100", "initLimit=600", "syncLimit=100", "maxSessionTimeout=20000"]
                plan = clusters.zookeeper([*timing, "maxClientCnxns=0", f"snapCount={snapshot_entries}"])
            with clusters.Servers(self.system, *plan) as servers:
                yield servers

    def run(self, servers: clusters.Servers, work: str, amount: float) -> Figures:
        # A store that loads fewer than 2,000 keys per second counts as stuck.
        seconds = amount / 2000 if work in ("load", "verify") else amount
        system = "voters" if self.system == "bruit" else self.system
        return run([system, work, str(amount), *servers.places], seconds, self.client)

    def record(self, row: str, found: Figures | str) -> None:
        self.results.add(row, self.system, found)
        print(f"{self.system:<9} {row:<8} {brief(found)}", flush=True)


def settled_memory(servers: clusters.Servers) -> Figures:
    """The mean memory of the servers, once it changes by less than 1 % in a second, or after ten seconds."""
    for _ in range(10):
        before = servers.memory("VmRSS")
        time.sleep(1)
        if abs(servers.memory("VmRSS") - before) < before / 100:
            break
    return {"resident_mib": servers.memory("VmRSS"), "anonymous_mib": servers.memory("RssAnon")}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="one round of 1 s per workload, and 20,000 keys")
    parser.add_argument("--keys", type=int, help="the number of keys for restart and memory (default: a million)")
    parser.add_argument("--etcd", metavar="PROGRAM", type=os.path.abspath, help="this etcd instead of the distribution's")
    parser.add_argument("--soak", metavar="MINUTES", type=float, help="only count bruit's false losses of a 1 s lease")
    parser.add_argument("--hogs", type=int, default=8, help="busy processes during --soak (default: %(default)s)")
    options = parse_selection(parser, tuple(SYSTEMS), ROWS)
    for name in "keys", "soak":
        if getattr(options, name) is not None and getattr(options, name) <= 0:
            parser.error(f"--{name} must be positive")
    return options


def begin(options: argparse.Namespace, found: dict[str, str]) -> ConsensusResults:
    rounds, seconds, keys = (1, 1.0, 20_000) if options.quick else (3, 3.0, 1_000_000)
    keys = options.keys or keys
    return ConsensusResults(now(), this_machine(), rounds, options.quick, versions=found, seconds=seconds, keys=keys)


def compare(options: argparse.Namespace, client: pathlib.Path, found: dict[str, str]) -> bool:
    """Returns whether every workload ran. A missed goal is no failure."""
    if options.only != ["bruit"]:
        fetch()
        found = found | {name: version for name, version in versions(options.etcd).items() if name in options.only}
    is_full = {*options.only, *options.rows} == {*SYSTEMS, *ROWS} and not (options.quick or options.keys or options.client)
    if is_full:
        wait_until_idle()
    results, began = begin(options, found), time.monotonic()
    with clusters.started("disk") as places:
        results.add("sync", "disk", run(["disk", "sync", "1", *places], 1, client))
    for system in options.only:
        Benchmark(system, options.rows, results, client, options.etcd).measure()
    results.minutes = (time.monotonic() - began) / 60
    print("", *consensus_table.comparison(results), sep="\n")
    save(results, consensus_table.COMPARISON, is_full and is_idle(results.machine) and not results.failures)
    return not results.failures


def soak(options: argparse.Namespace, client: pathlib.Path, found: dict[str, str]) -> bool:
    """Returns whether the lease was never lost."""
    results = begin(options, found)
    results.rounds, results.keys, results.minutes, results.seconds = 1, 0, options.soak, 60 * options.soak
    Benchmark("bruit", [], results, client, None).soak(options.hogs)
    print("", *consensus_table.soak(results), sep="\n")
    save(results, consensus_table.SOAK, options.soak >= PUBLISHED_SOAK_MINUTES and not options.client)
    return results.values("soak", "bruit", "losses") == [0]


def main() -> int:
    options = parse()
    leave_nobody_behind()
    try:
        found = {"bruit": "(custom build)" if options.client else build()}
        return 0 if (soak if options.soak else compare)(options, pathlib.Path(options.client or CLIENT), found) else 1
    except Trouble as trouble:
        print(f"bench-consensus: {trouble}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
