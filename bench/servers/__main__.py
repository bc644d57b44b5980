"""Runs bruit, Redis, etcd, ZooKeeper and NATS through the same workloads: `make bench-servers`.

Unpacks the servers under build/servers, starts three of each on 127.0.0.1, measures, and stops them. A run of all systems on an
idle machine is published as bench/results/servers-DATE.json and .md. Other runs stay in build/servers.
"""

from __future__ import annotations

import argparse
import datetime
import pathlib
import sys
import time

from client import brief, build, run
from clusters import started
from comparison import DISK, SYSTEMS, WORKS
from packages import BUILT, ROOT, fetch, versions
from report import ServerResults, figures, publish
from running import leave_nobody_behind
from samples import Figures, Trouble
from this_machine import is_idle, this_machine, wait_until_idle

RESULTS = ROOT / "bench" / "results"


def measured(system: str, work: str, seconds: float, places: list[str]) -> Figures | str:
    """The figures of one work, or the reason why there are none."""
    try:
        return run([system, work, str(seconds), *places], seconds)
    except Trouble as trouble:
        return str(trouble)


def measure(results: ServerResults, wanted: list[str], path: pathlib.Path) -> None:
    """Saves the results after each turn, so that an interrupted run keeps them."""
    began = time.monotonic()
    for round_ in range(results.rounds):
        for system in wanted if round_ % 2 == 0 else reversed(wanted):
            works = [work for work, who in WORKS.items() if system in who]
            try:
                with started(system) as places:
                    for work in works:
                        found = measured(system, work, results.seconds, places)
                        results.add(work, system, found)
                        print(f"[round {round_ + 1} of {results.rounds}] {system:<9} {work:<20} {brief(found)}", flush=True)
            except Trouble as trouble:
                # A program is missing.
                for work in works:
                    results.add(work, system, str(trouble))
                print(f"[round {round_ + 1} of {results.rounds}] {system:<9} {trouble}", flush=True)
            results.minutes = (time.monotonic() - began) / 60
            results.save(path)


def write_report(results: ServerResults, source: pathlib.Path) -> int:
    """Returns the exit status."""
    try:
        print(f"wrote {publish(results, source)}")
    except Trouble as trouble:
        print(f"bench-servers: {trouble}", file=sys.stderr)
        return 1
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="two rounds of 2 s per workload; four minutes")
    parser.add_argument("--rounds", type=int, help="number of rounds (default: 5, or 2 with --quick)")
    parser.add_argument("--seconds", type=float, help="duration of each workload (default: 5, or 2 with --quick)")
    everyone = ",".join([*SYSTEMS, DISK])
    parser.add_argument("--only", default=everyone, help="comma-separated subset of %(default)s; writes no report")
    parser.add_argument("--name", help="name of the results file (default: servers-DATE)")
    parser.add_argument("--note", default="", help="a remark to publish with the results")
    parser.add_argument("--page", metavar="FILE", type=pathlib.Path, help="only regenerate the report of this results file")
    options = parser.parse_args()
    leave_nobody_behind()
    if options.page:
        return write_report(ServerResults.load(options.page), options.page)
    wanted = options.only.split(",")
    if unknown := [name for name in wanted if name not in (*SYSTEMS, DISK)]:
        parser.error(f"unknown system {unknown[0]}; choose from {everyone}")
    now = datetime.datetime.now(datetime.timezone.utc)
    rounds, seconds = options.rounds or (2 if options.quick else 5), options.seconds or (2.0 if options.quick else 5.0)
    try:
        found = {"bruit": build()}
        if set(wanted) - {"bruit", DISK}:
            fetch()
            found |= versions()
    except Trouble as trouble:
        print(f"bench-servers: {trouble}", file=sys.stderr)
        return 1
    made = now.strftime("%Y-%m-%d %H:%M UTC")
    is_complete = options.only == everyone
    if is_complete:
        wait_until_idle()
    results = ServerResults(made, this_machine(), rounds, options.quick, options.note, versions=found, seconds=seconds)
    directory = RESULTS if is_complete and is_idle(results.machine) else BUILT
    path = directory / f"{options.name or now.strftime('servers-%Y-%m-%d')}.json"
    measure(results, wanted, path)
    print("\n".join(figures(results)))
    print(f"{path.relative_to(ROOT)} holds every round")
    status = write_report(results, path) if is_complete else 0
    return 1 if results.failures else status


if __name__ == "__main__":
    sys.exit(main())
