"""Runs a comparison with servers in interleaved rounds. bench/results/servers.md describes the method.

Only a full run without a failed trial, on an idle machine, is recorded in bench/results and published on that page.
Other runs stay in build/servers.
"""

from __future__ import annotations

import argparse
import datetime
import statistics
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import client
import clusters
from packages import BUILT, SERVERS, fetch
from publish import write_pages
from running import leave_nobody_behind
from samples import Figures, Trouble
from servers_catalogue import FLOOR, Comparison
from servers_chart import draw
from servers_table import ServerResults, table
from this_machine import (
    BACKGROUND,
    BUSY_BACKGROUND,
    DISTURBED,
    MIN_ROUNDS,
    background_load,
    require_publishable,
    this_machine,
    wait_until_idle,
)


@dataclass(frozen=True)
class Turn:
    """One system's part of a round."""

    system: str
    selected: Sequence[str]
    results: ServerResults

    def measure(
        self, workloads: Sequence[str], plan: Callable[[], clusters.Plan], trial: Callable[[str, clusters.Servers], Figures]
    ) -> None:
        """Starts a cluster, and runs one trial of each selected workload on it."""
        if not any(workload in self.selected for workload in workloads):
            return
        with clusters.Servers(self.system, *plan()) as servers:
            for workload in (workload for workload in workloads if workload in self.selected):
                try:
                    found: Figures | str = trial(workload, servers)
                except Trouble as trouble:
                    found = str(trouble)
                self.results.add(workload, self.system, found)
                print(f"{self.system:<10} {workload:<11} {client.brief(found)}", flush=True)


@dataclass(frozen=True)
class Benchmark:
    comparison: Comparison
    take_turn: Callable[[Turn], None]
    # The size in a full run and in a quick one.
    sizes: tuple[int, int] = (0, 0)
    seconds: float = 1.0
    uses_disk: bool = False
    # Builds what the benchmark needs besides the servers, and returns the versions.
    prepare: Callable[[], dict[str, str]] = lambda: {"bruit": client.build()}

    def main(self) -> int:
        """Losing to a server is no failure, but a full run that cannot be published is."""
        options = self.parse()
        leave_nobody_behind()
        everything = {*self.comparison.systems, *self.comparison.workloads}
        is_full = {*options.only, *options.rows} == everything and not options.quick
        try:
            servers = dict.fromkeys(name.partition("-")[0] for name in options.only)
            versions = self.prepare() | {name: fetch(name) for name in servers if name in SERVERS}
            if is_full:
                wait_until_idle()
            results = ServerResults(now(), this_machine(), options.rounds, options.quick, versions=versions)
            results.seconds, results.size = (0.3, self.sizes[1]) if options.quick else (self.seconds, self.sizes[0])
            self.measure(results, options.only, options.rows)
            print("", *table(self.comparison, results), sep="\n")
            results.save(BUILT / self.comparison.path.name)
            if is_full:
                self.publish(results)
        except Trouble as trouble:
            print(f"bench-{self.comparison.name}: {trouble}", file=sys.stderr)
            return 1
        return 1 if results.failures else 0

    def parse(self) -> argparse.Namespace:
        systems, workloads = self.comparison.systems, self.comparison.workloads
        parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
        parser.add_argument("--quick", action="store_true", help="short trials with little data")
        parser.add_argument("--rounds", type=int, help=f"default: {MIN_ROUNDS}, or 1 with --quick")
        parser.add_argument("--only", default=",".join(systems), help="comma-separated subset of %(default)s")
        parser.add_argument("--rows", default=",".join(workloads), help="comma-separated subset of %(default)s")
        options = parser.parse_args()
        options.only, options.rows = options.only.split(","), options.rows.split(",")
        for what, chosen, known in ("system", options.only, systems), ("row", options.rows, workloads):
            if unknown := [name for name in chosen if name not in known]:
                parser.error(f"unknown {what} {unknown[0]}; choose from {','.join(known)}")
        if options.rounds is None:
            options.rounds = 1 if options.quick else MIN_ROUNDS
        if options.rounds < 1:
            parser.error("--rounds must be positive")
        return options

    def measure(self, results: ServerResults, systems: list[str], workloads: list[str]) -> None:
        began, background = time.monotonic(), []
        with clusters.empty_data():
            for number in range(results.rounds):
                if self.uses_disk:
                    results.add("sync", "disk", client.run("disk", "sync", 0.3, [str(clusters.folder("disk"))]))
                for workload in (workload for workload in self.comparison.floors if workload in workloads):
                    results.add(workload, FLOOR, client.run(FLOOR, workload, results.seconds, [str(clusters.folder(FLOOR))]))
                first = number % len(systems)
                for system in systems[first:] + systems[:first]:
                    self.take_turn(Turn(system, workloads, results))
                    background.append(background_load())
                    if background[-1] > BUSY_BACKGROUND and min(background_load(), background_load()) > BUSY_BACKGROUND:
                        results.machine[DISTURBED] = f"{system} in round {number + 1}"
        results.machine[BACKGROUND] = f"{statistics.mean(background):.2f}"
        results.minutes = (time.monotonic() - began) / 60

    def publish(self, results: ServerResults) -> None:
        require_publishable(results)
        results.save(self.comparison.path)
        write_pages()
        draw()
        print(f"published {self.comparison.path.name} in bench/results/servers.md")


def now() -> str:
    return datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d %H:%M UTC")
