"""Measures three members on links with delay, loss and limited rates, beside plain TCP, etcd and NATS JetStream.

It needs root on Linux, /dev/net/tun, util-linux and iproute2.

A complete run on an idle machine is recorded in bench/results and published in bench/results/servers.md. Every run is saved as
build/network.json.
"""

from __future__ import annotations

import argparse
import contextlib
import sys
import tempfile
import time

import bruit
from client import brief, with_commit
from packages import BUILT, fetch
from publish import ROOT
from running import leave_nobody_behind
from samples import Figures, Trouble
from servers_table import NETWORK, ServerResults
from this_machine import this_machine, wait_until_idle

from . import report
from .cluster import Cluster, Process
from .emulator import DelayLine, Link, emulate
from .report import LINKS, item_count
from .rivals import SERVERS
from .workloads import WORKLOADS

# Random loss slows CUBIC so much that it would hide the protocol's own limits.
CONGESTION = "bbr"


def main() -> int:
    options = parse()
    leave_nobody_behind()
    try:
        results = run(options)
    except OSError as error:
        print(f"bench-network: {error}; it needs root, /dev/net/tun, unshare, nsenter and ip", file=sys.stderr)
        return 1
    print("", *report.table(results), sep="\n")
    results.save(ROOT / "build" / "network.json")
    if reason := report.why_not_recorded(results):
        print(f"not recorded: {reason}")
    else:
        report.record(results)
        print(f"recorded in {NETWORK}")
    return 1 if results.failures else 0


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser("bench-network", description=__doc__)
    parser.add_argument("--rows", type=lambda text: text.split(","), help=f"some of {','.join(WORKLOADS)}")
    parser.add_argument("--delay", type=int, choices=sorted({link.delay_ms for link in LINKS}), help="only this delay, in ms")
    parser.add_argument("--loss", type=int, choices=sorted({link.loss_percent for link in LINKS}), help="only this loss, in %%")
    parser.add_argument("--quick", action="store_true", help="one round on every link")
    parser.add_argument("--set", action="append", default=[], metavar="OPTION=VALUE", help="a node option, such as profile=wan")
    parser.add_argument("--congestion", default=CONGESTION, help="TCP's congestion control (default: %(default)s)")
    parser.add_argument("--timeout", type=float, default=90, help="seconds until a trial fails (default: %(default)s)")
    options = parser.parse_args()
    if unknown := set(options.rows or ()) - set(WORKLOADS):
        parser.error(f"unknown rows {', '.join(sorted(unknown))}; choose from {', '.join(WORKLOADS)}")
    if not all("=" in setting for setting in options.set):
        parser.error("--set takes OPTION=VALUE")
    return options


def run(options: argparse.Namespace) -> ServerResults:
    links = [link for link in LINKS if options.delay in (None, link.delay_ms) and options.loss in (None, link.loss_percent)]
    note = ", ".join(options.set + ([] if options.congestion == CONGESTION else [options.congestion]))
    if links == list(LINKS) and not (options.rows or options.quick or note):
        wait_until_idle()
    made, began = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime()), time.monotonic()
    rounds, versions = 1 if options.quick else max(LINKS.values()), {"bruit": with_commit(bruit.__version__)}
    rows = options.rows or list(WORKLOADS)
    BUILT.mkdir(parents=True, exist_ok=True)
    versions |= {system: fetch(system) for system in SERVERS if any(row.startswith(system) for row in rows)}
    results = ServerResults(made, this_machine(), rounds, options.quick, note, versions=versions)
    for number, link in ((number, link) for number in range(rounds) for link in links if number < LINKS[link]):
        for row in (row for row in rows if item_count(WORKLOADS[row], link)):
            found = trial(row, link, number, options)
            results.add(row, str(link), found)
            print(f"{link!s:<18} {row:<11} {brief(found)}", flush=True)
    results.minutes = (time.monotonic() - began) / 60
    return results


def trial(row: str, link: Link, number: int, options: argparse.Namespace) -> Figures | str:
    """Runs one workload in new namespaces and processes, and returns its figures or its error."""
    workload, line, deadline = WORKLOADS[row], DelayLine(link, f"{row} {number}"), time.monotonic() + options.timeout
    settings = dict(text.split("=", 1) for text in options.set)
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir=BUILT))
        machines = stack.enter_context(emulate(line, options.congestion))
        members = [stack.enter_context(contextlib.closing(Process(*named, deadline))) for named in zip("abc", machines)]
        try:
            cluster = Cluster(members, line, settings, item_count(workload, link), workload.size, folder)
            workload.run(cluster)
        except Trouble as trouble:
            return str(trouble)
    return report.with_rates(cluster.figures, workload, link)


if __name__ == "__main__":
    sys.exit(main())
