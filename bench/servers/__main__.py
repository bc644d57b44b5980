"""bruit, Redis, etcd, ZooKeeper and NATS on the same works, in one run: `make bench-servers`.

Fetches and unpacks the servers below build/servers, starts three of each on 127.0.0.1, measures, and ends them. Writes
bench/results/servers-DATE.json and docs/design/servers.md.
"""

from __future__ import annotations

import argparse
import datetime
import pathlib
import sys
import time

from clusters import started
from comparison import DISK, SYSTEMS, WORKS
from packages import ROOT, fetch, output, versions
from report import ServerResults, figures, page
from running import leave_nobody_behind
from samples import Figures, Trouble, number, outcome
from this_machine import this_machine

RESULTS = ROOT / "bench" / "results"
PAGE = ROOT / "docs" / "design" / "servers.md"
CLIENT = ROOT / "target" / "release" / "bench-servers"

# Beyond the time of the work itself: starting, the last answers, and giving up.
PATIENCE = 150.0


def build() -> str:
    """Builds the measuring program, which contains bruit. Returns the version of bruit."""
    print("== building the measuring program, with bruit in it (minutes the first time)", flush=True)
    output(["cargo", "build", "--release", "--quiet", "--package", "bench-servers"], limit=3600)
    version = output(["cargo", "pkgid", "--package", "bruit-core"]).strip().rpartition("@")[2].rpartition("#")[2]
    try:
        return f"{version} ({output(['git', 'rev-parse', '--short', 'HEAD']).strip()})"
    except Trouble:
        return version


def measured(system: str, work: str, seconds: float, places: list[str]) -> Figures | str:
    """The figures of one work, or the reason why there are none."""
    try:
        return outcome(output([str(CLIENT), system, work, str(seconds), *places], limit=seconds + PATIENCE))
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


def brief(found: Figures | str) -> str:
    if isinstance(found, str):
        return found
    return ", ".join(f"{name} {number(value)}" for name, value in found.items() if value is not None)


def write_page(results: ServerResults, source: pathlib.Path) -> None:
    PAGE.write_text(page(results, str(source.relative_to(ROOT))), encoding="utf-8")
    print(f"{PAGE.relative_to(ROOT)} is generated from {source.relative_to(ROOT)}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="about four minutes: two rounds of 2 s for each work")
    parser.add_argument("--rounds", type=int, help="rather than five, or two with --quick")
    parser.add_argument("--seconds", type=float, help="for each work in each round, rather than 5, or 2 with --quick")
    everyone = ",".join([*SYSTEMS, DISK])
    parser.add_argument("--only", default=everyone, help="some of them, with commas between: %(default)s; this writes no page")
    parser.add_argument("--name", help="of the result file; servers- and today's date where not given, with -some after --only")
    parser.add_argument("--note", default="", help="what a reader should know about this run")
    parser.add_argument("--page", metavar="FILE", type=pathlib.Path, help="measure nothing: write the page from that result file")
    options = parser.parse_args()
    leave_nobody_behind()
    if options.page:
        write_page(ServerResults.load(options.page), options.page.resolve())
        return 0
    wanted = options.only.split(",")
    if unknown := [name for name in wanted if name not in (*SYSTEMS, DISK)]:
        parser.error(f"no system is called {unknown[0]}; there are {everyone}")
    now = datetime.datetime.now(datetime.timezone.utc)
    rounds, seconds = options.rounds or (2 if options.quick else 5), options.seconds or (2.0 if options.quick else 5.0)
    # A run of some systems must not replace the file from which the page was made.
    name = options.name or now.strftime("servers-%Y-%m-%d") + ("" if options.only == everyone else "-some")
    path = RESULTS / f"{name}.json"
    try:
        found = {"bruit": build()}
        if set(wanted) - {"bruit", DISK}:
            fetch()
            found |= versions()
    except Trouble as trouble:
        print(f"bench-servers: {trouble}", file=sys.stderr)
        return 1
    made = now.strftime("%Y-%m-%d %H:%M UTC")
    results = ServerResults(made, this_machine(), rounds, options.quick, options.note, versions=found, seconds=seconds)
    measure(results, wanted, path)
    print("\n".join(figures(results)))
    print(f"{path.relative_to(ROOT)} holds every round")
    if options.only == everyone:
        write_page(results, path)
    return 1 if results.failures else 0


if __name__ == "__main__":
    sys.exit(main())
