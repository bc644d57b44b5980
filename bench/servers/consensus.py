"""Compares durable voters and logs with etcd and ZooKeeper: `make bench-consensus`."""

from __future__ import annotations

import functools
import sys
import time

import clusters
from client import run
from harness import Benchmark, Turn
from samples import Figures
from servers_catalogue import CONSENSUS

# These match KEYS in src/workloads.rs and BATCH in src/consensus.rs.
KEYS, BATCH = 10_000, 100

# By default, etcd 3.5 and ZooKeeper take a snapshot about every 100,000 log entries.
SNAPSHOT_ENTRIES = 100_000

# Seconds of each of several workloads that let the JIT compiler warm up. Chosen.
JIT_SECONDS = 4


def plan(system: str, lease: str = clusters.SHORT_LEASE, snapshot_entries: int = SNAPSHOT_ENTRIES) -> clusters.Plan:
    if system == "bruit":
        return clusters.bruit(lease, is_durable=True)
    if system == "etcd":
        # bruit's election timeout. With its default of 1 s, etcd grants no lease below 2 s.
        return clusters.etcd(["--election-timeout=500", f"--snapshot-count={snapshot_entries}"])
    # Sessions expire on a tick. The limits are in ticks, and allow for loading a large snapshot.
    timing = ["tickTime=100", "initLimit=600", "syncLimit=100", "maxSessionTimeout=20000"]
    return clusters.zookeeper([*timing, "maxClientCnxns=0", f"snapCount={snapshot_entries}"])


@functools.cache
def large_plan(system: str) -> clusters.Plan:
    """The same directories in every round, so that they are loaded only once."""
    # Batches would otherwise leave the servers without a snapshot, and with their whole log to replay.
    return plan(system, "quorum_lease=10s", SNAPSHOT_ENTRIES // BATCH)


@functools.cache
def load(driver: str, keys: int, *places: str) -> None:
    # A store that loads fewer than 2,000 keys per second counts as stuck.
    run(driver, "load", keys, places, keys / 2000)


def take_turn(turn: Turn) -> None:
    driver = "bruit-client" if turn.system == "bruit" else turn.system

    @functools.cache
    def prepare(servers: clusters.Servers) -> None:
        load(driver, KEYS, *servers.places)
        if turn.system == "zookeeper" and not turn.results.quick:
            for workload in "lock-8", "read", "put":
                run(driver, workload, JIT_SECONDS, servers.places)

    def trial(workload: str, servers: clusters.Servers) -> Figures:
        prepare(servers)
        # Only a replica can append to bruit's log.
        return run(turn.system if workload.startswith("append") else driver, workload, turn.results.seconds, servers.places)

    def restart(_: str, servers: clusters.Servers) -> Figures:
        load(driver, turn.results.size, *servers.places)
        servers.kill()
        began = time.time()
        servers.start()
        acknowledged = run(driver, "first-write", 0, servers.places)["unix_time"]
        assert acknowledged is not None
        run(driver, "verify", turn.results.size, servers.places, 0)
        return {"seconds": acknowledged - began, **settled_memory(servers)}

    turn.measure([workload for workload in CONSENSUS.workloads if workload != "restart"], lambda: plan(turn.system), trial)
    turn.measure(["restart"], lambda: large_plan(turn.system), restart)


def settled_memory(servers: clusters.Servers) -> Figures:
    """The mean memory of the servers, once it changes by less than 1 % in a second, or after ten seconds."""
    for _ in range(10):
        before = servers.memory("VmRSS")
        time.sleep(1)
        if abs(servers.memory("VmRSS") - before) < before / 100:
            break
    return {"resident_mib": servers.memory("VmRSS"), "anonymous_mib": servers.memory("RssAnon")}


if __name__ == "__main__":
    sys.exit(Benchmark(CONSENSUS, take_turn, sizes=(1_000_000, 20_000), seconds=1.5, uses_disk=True).main())
