"""Runs bruit and other gossip libraries through the same workloads: `make bench-peers`.

Builds or installs each library under build/peers (about 15 minutes the first time), measures, prints tables, and saves
build/peers/NAME.json. Only a complete run on an idle machine, in which bruit passes every trial, is recorded in bench/results and
published in bench/results/peers.md.
"""

from __future__ import annotations

import argparse
import datetime
import pathlib
import sys

from jobs import Entrants, firsts
from page import page
from peers import BUILT, PEERS, ROOT
from pictures import draw
from rounds import measure
from running import can_be_alone, leave_nobody_behind
from samples import Results, Trouble
from table import is_ours, plain, rows
from this_machine import require_publishable, this_machine, wait_until_idle
from works import FOOTPRINT, TABLES, WORKS

RESULTS = ROOT / "bench" / "results"
PAGE = RESULTS / "peers.md"
PICTURE = ROOT / "docs" / "images" / "peers"


def prepare(wanted: list[str], results: Results) -> Entrants:
    """Builds or installs every peer that is available."""
    entrants: Entrants = {}
    for peer in wanted:
        print(f"== {peer}: building or installing what is missing", flush=True)
        try:
            program = PEERS[peer]()
            found = program.entrants(peer)
        except (Trouble, OSError, ValueError) as trouble:
            print(f"   absent: {trouble}", flush=True)
            results.absent[peer] = str(trouble)
            continue
        entrants.update(found)
        results.entrants.update({name: entrant for name, (entrant, _) in found.items()})
        default = next(iter(found))
        results.samples.get(FOOTPRINT, {}).pop(default, None)
        results.add(FOOTPRINT, default, program.footprint)
    return entrants


def shown(results: Results) -> str:
    return "\n".join(plain(results, table) for table in TABLES if rows(results, table))


def publish(results: Results, name: str) -> int:
    """Another library's failed trial is a result, which the page lists."""
    try:
        require_publishable(results, may_fail={name for name, entrant in results.entrants.items() if not is_ours(entrant)})
    except Trouble as trouble:
        print(f"bench-peers: {trouble}", file=sys.stderr)
        return 1
    source = RESULTS / name
    results.save(source)
    PAGE.write_text(page(results, str(source.relative_to(ROOT))), encoding="utf-8")
    print(f"{PAGE.relative_to(ROOT)} is generated from {source.relative_to(ROOT)}")
    drawn = draw(results, PICTURE)
    print("no matplotlib, no picture" if not drawn else "drawn: " + ", ".join(str(path.relative_to(ROOT)) for path in drawn))
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="two rounds with fewer workloads and variants; 30 minutes")
    parser.add_argument("--rounds", type=int, help="number of rounds (default: 5, or 2 with --quick)")
    parser.add_argument("--peers", default=",".join(PEERS), help="comma-separated libraries (default: %(default)s)")
    names = ", ".join(work.name for work in WORKS)
    parser.add_argument("--works", default="", help=f"comma-separated prefixes of workloads: {names}")
    parser.add_argument("--name", help="name of the results file (default: today's date)")
    parser.add_argument("--note", default="", help="a remark to publish with the results")
    text = "repeat the selected workloads and replace them in this results file"
    parser.add_argument("--again", metavar="FILE", type=pathlib.Path, help=text)
    text = "continue the interrupted run of this results file"
    parser.add_argument("--resume", metavar="FILE", type=pathlib.Path, help=text)
    parser.add_argument("--no-variants", action="store_true", help="run default configurations only")
    parser.add_argument("--page", metavar="FILE", type=pathlib.Path, help="only regenerate the page from this results file")
    parser.add_argument("--no-page", action="store_true", help="leave bench/results/peers.md as it is")
    options = parser.parse_args()
    leave_nobody_behind()
    if options.page:
        results = Results.load(options.page)
        print(shown(results))
        return publish(results, options.page.name)
    wanted = options.peers.split(",")
    if unknown := [name for name in wanted if name not in PEERS]:
        parser.error(f"unknown library {unknown[0]}; choose from {', '.join(PEERS)}")
    chosen = tuple(options.works.split(","))
    now = datetime.datetime.now(datetime.timezone.utc)
    rounds = options.rounds or (2 if options.quick else 5)
    results = Results(now.strftime("%Y-%m-%d %H:%M UTC"), this_machine(), rounds, options.quick, options.note)
    path = options.resume or options.again or BUILT / f"{options.name or now.strftime('%Y-%m-%d')}.json"
    if options.resume or options.again:
        results = Results.load(path)
    if options.resume:
        rounds = results.rounds
    works = [work.in_quick() if results.quick else work.in_full() for work in WORKS if work.name.startswith(chosen)]
    works = [work for work in works if work.quick or not results.quick]
    results.forget([work.name for work in works if options.again])
    entrants = prepare(wanted, results)
    if options.no_variants:
        entrants = {name: one for name, one in entrants.items() if name in firsts(entrants)}
    if not can_be_alone():
        print("cannot create a network namespace, so traffic is not counted")
    if not (options.resume or options.again or options.quick):
        wait_until_idle()
        results.machine = this_machine()
    measure(results, entrants, works, rounds, path.resolve(), resumes=bool(options.resume))
    print(shown(results))
    print(f"{path} holds every round")
    is_partial = results.quick or options.no_variants or set(wanted) != set(PEERS)
    if options.no_page or is_partial or not all(work.name in results.samples for work in WORKS):
        print("not published: that needs a full run")
        return 0
    return publish(results, path.name)


if __name__ == "__main__":
    sys.exit(main())
