"""Compares the event log with NATS JetStream and Valkey Streams: `make bench-queues`. docs/design/performance.md has the method.

A full run on an idle machine is recorded in bench/results and published on that page. Other runs stay in build/servers.
"""

from __future__ import annotations

import argparse
import itertools
import os
import pathlib
import re
import shutil
import sys
import time

import clusters
import queues_table
from client import CLIENT, brief, build, run
from harness import now, parse_selection, save
from packages import version
from queues_table import SYSTEMS, QueueResults
from running import leave_nobody_behind
from samples import Figures, Trouble
from this_machine import is_idle, this_machine, wait_until_idle

THROUGHPUT, APPENDS = ("drain", "end-to-end"), ("append", "append-100")
ROWS = (*THROUGHPUT, "ordered", *APPENDS)

# The first version of each server with equal durability, and the feature that provides it.
OLDEST = {"nats": ((2, 10), "sync_interval"), "valkey": ((7, 2), "WAITAOF")}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="one round, with 20,000 jobs")
    for name in OLDEST:
        parser.add_argument(f"--{name}", metavar="PROGRAM", type=os.path.abspath, help=f"instead of the {name}-server on PATH")
    options = parse_selection(parser, tuple(SYSTEMS), ROWS)
    options.servers = {name: getattr(options, name) or shutil.which(f"{name}-server") for name in OLDEST if name in options.only}
    for name, path in options.servers.items():
        if path is None:
            parser.error(f"{name}-server is not on PATH; pass --{name} PROGRAM")
    return options


def supported_version(name: str, path: str) -> str:
    found, (oldest, feature) = version(path, r"v=?(\d\S+)"), OLDEST[name]
    if tuple(map(int, re.findall(r"\d+", found))) < oldest:
        raise Trouble(f"{path} is version {found}, which lacks {feature}; pass --{name} with {oldest[0]}.{oldest[1]} or later")
    return found


def measure(system: str, row: str, results: QueueResults, client: pathlib.Path, server: str | None) -> Figures | str:
    """Runs one round on new servers, and returns its figures or its error."""
    with clusters.empty_data():
        if system == "nats":
            driver, plan = "jetstream", clusters.nats(server, is_durable=True)
        elif system == "valkey":
            driver, plan = "redis" if row in APPENDS else "streams", clusters.redis(server, is_durable=row not in APPENDS)
        elif row in APPENDS:
            driver, plan = "bruit", ([], [str(clusters.folder("bruit"))])
        else:
            driver, plan = "replicas", clusters.replicas(client, is_ordered=row == "ordered")
        with clusters.Servers(system, *plan) as servers:
            amount = results.jobs if row in THROUGHPUT else results.seconds
            try:
                return run([driver, row, str(amount), *servers.places], results.seconds, client)
            except Trouble as trouble:
                return str(trouble)


def compare(options: argparse.Namespace) -> bool:
    """Returns whether every workload ran. A missed goal is no failure."""
    peers = {name: supported_version(name, path) for name, path in options.servers.items()}
    versions = {"bruit": "(custom build)" if options.client else build(), **peers}
    print(", ".join(f"{SYSTEMS[name]} {found}" for name, found in versions.items()), flush=True)
    is_full = {*options.only, *options.rows} == {*SYSTEMS, *ROWS} and not (options.quick or options.client)
    if is_full:
        wait_until_idle()
    rounds, jobs = (1, 20_000) if options.quick else (3, 200_000)
    results = QueueResults(now(), this_machine(), rounds, options.quick, versions=versions, seconds=1.0, jobs=jobs)
    client, began = pathlib.Path(options.client or CLIENT), time.monotonic()
    with clusters.started("disk") as places:
        results.add("sync", "disk", run(["disk", "sync", "1", *places], 1, client))
    for _, row, system in itertools.product(range(rounds), options.rows, options.only):
        if system != "nats" or row not in APPENDS:
            found = measure(system, row, results, client, options.servers.get(system))
            results.add(row, system, found)
            print(f"{system:<6} {row:<10} {brief(found)}", flush=True)
    results.minutes = (time.monotonic() - began) / 60
    print("", *queues_table.comparison(results), sep="\n")
    save(results, queues_table.COMPARISON, is_full and is_idle(results.machine) and not results.failures)
    return not results.failures


def main() -> int:
    options = parse()
    leave_nobody_behind()
    try:
        return 0 if compare(options) else 1
    except Trouble as trouble:
        print(f"bench-queues: {trouble}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
