"""Compares bruit's backends for Django, Channels and limits with their backends for Valkey: `make bench-web`.

docs/design/performance.md has the method. A full run on an idle machine is recorded in bench/results and published on that page.
Other runs stay in build/servers.
"""

from __future__ import annotations

import argparse
import importlib.metadata
import itertools
import os
import shutil
import sys
import time

import bruit
import clusters
import web_table
import web_workloads
from client import brief, with_commit
from harness import now, parse_selection, save
from packages import version
from running import leave_nobody_behind
from samples import Figures, Trouble
from servers_table import ServerResults
from this_machine import is_idle, this_machine, wait_until_idle
from web_table import SYSTEMS
from web_workers import run_workers
from web_workloads import WORKLOADS

ROWS = (*WORKLOADS, "capacity")
LIBRARIES = ("Django", "django-redis", "channels-redis", "limits", "redis", "hiredis")


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="one round of 0.1 s, and small caches")
    parser.add_argument("--valkey", metavar="PROGRAM", type=os.path.abspath, help="instead of the valkey-server on PATH")
    options = parse_selection(parser, tuple(SYSTEMS), ROWS, has_client=False)
    options.valkey = options.valkey or shutil.which("valkey-server")
    if options.valkey is None and options.only != ["bruit"]:
        parser.error("valkey-server is not on PATH; pass --valkey PROGRAM")
    return options


def measure(system: str, row: str, seconds: float, valkey: str) -> Figures | str:
    """Runs one round in new processes, and returns its figures or its error."""
    with clusters.empty_data():
        commands, places = ([], [str(clusters.folder("bruit"))]) if system == "bruit" else clusters.redis(valkey)
        # Only the primary: neither system replicates.
        with clusters.Servers(system, commands[:1], places):
            try:
                return {"per_second": run_workers(WORKLOADS[row][0], system, places[0], seconds)}
            except Trouble as trouble:
                return str(trouble)


def compare(options: argparse.Namespace) -> bool:
    """Returns whether every workload ran. A missed goal is no failure."""

    def record(row: str, system: str, found: Figures | str) -> None:
        results.add(row, system, found)
        print(f"{system:<10} {row:<11} {brief(found)}", flush=True)

    versions = {"bruit": with_commit(bruit.__version__)}
    if options.valkey:
        versions["valkey"] = version(options.valkey, r"v=(\S+)")
    versions.update({name: importlib.metadata.version(name) for name in LIBRARIES})
    print(f"bruit from {os.path.dirname(bruit.__file__)}", flush=True)
    is_full = {*options.only, *options.rows} == {*SYSTEMS, *ROWS} and not options.quick
    if is_full:
        wait_until_idle()
    rounds, seconds, cache_bytes = (1, 0.1, 1 << 20) if options.quick else (3, 1.0, 8 << 20)
    results, began = ServerResults(now(), this_machine(), rounds, options.quick, versions=versions, seconds=seconds), time.time()
    for _, row, system in itertools.product(range(rounds), options.rows, options.only):
        if row in WORKLOADS and system in WORKLOADS[row][1]:
            record(row, system, measure(system, row, seconds, options.valkey))
    if "capacity" in options.rows and "bruit" in options.only:
        one, ten = (web_workloads.capacity(members, cache_bytes) for members in (1, 10))
        record("capacity", "bruit", {"one": one, "ten": ten, "ratio": ten / one})
    results.minutes = (time.time() - began) / 60
    print("", *web_table.comparison(results), sep="\n")
    save(results, web_table.COMPARISON, is_full and is_idle(results.machine) and not results.failures)
    return not results.failures


def main() -> int:
    options = parse()
    leave_nobody_behind()
    try:
        return 0 if compare(options) else 1
    except (Trouble, importlib.metadata.PackageNotFoundError) as trouble:
        print(f"bench-web: {trouble}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
