"""Compares bruit with an earlier release in alternating runs of the same workloads: `make bench-regression`.

The exit status is 1 if a figure has regressed: it is more than 5 % worse, and noise does not explain that it is worse.
"""

from __future__ import annotations

import argparse
import math
import re
import statistics
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass

from jobs import Entrants
from peers import BUILT, ROOT, crate, release
from rounds import measure
from running import leave_nobody_behind
from samples import Results, Trouble, number
from this_machine import this_machine, wait_until_idle
from works import TABLES, WORKS, Column, Work

RELEASE = "0.1.1"
TOLERANCE = 1.05

# One of twenty figures often fails the sign test by chance, so its workload runs again with this many times the rounds. Chosen.
CONFIRMATION = 3

# Those that take seconds. The others wait for timers, which `make papers` checks in simulation.
DEFAULT_WORKS = "join-50,broadcast-10,direct,request,keys,events"

# No peer has a log, so this workload is not part of `make bench-peers`.
EVENTS = Work("events", ("events", "nodes=3", "messages=100000", "bytes=100", "settle=0.5"))
COLUMNS = (
    *(column for table in TABLES for column in table.columns),
    Column("events", "ms", "", "100,000 events to three nodes"),
    Column("events", "cpu_ms", "", "100,000 events to three nodes: CPU"),
    Column("events", "wire_mb", "", "100,000 events to three nodes: bytes"),
)


@dataclass(frozen=True)
class Change:
    """The median of the paired ratios, and its 95 % confidence interval. Above 1, the current code is worse."""

    median: float
    low: float
    high: float

    @classmethod
    def of(cls, ratios: Sequence[float]) -> Change:
        """The interval is that of the sign test. Below six rounds it is unbounded."""
        ordered, count = [0.0, *sorted(ratios), math.inf], len(ratios)
        rank = sum(sum(math.comb(count, k) for k in range(end + 1)) <= 0.025 * 2**count for end in range(count))
        return cls(statistics.median(ratios), ordered[rank], ordered[-1 - rank])

    @property
    def is_regression(self) -> bool:
        return self.median > TOLERANCE and self.low > 1


def compare(results: Results, column: Column) -> bool:
    """Prints a figure of both, and returns whether it has regressed."""
    old, new = (results.values(column.work, name, column.figure) for name in ("release", "current"))
    if column.is_circumstance or not any(old + new):
        return False
    pairs = zip(old, new) if column.more_is_better else zip(new, old)
    change = Change.of([1 if a == b else a / b if b else math.inf for a, b in pairs])
    medians = "".join(f"{number(statistics.median(values)):>10}" for values in (old, new))
    verdict = "  REGRESSED" if change.is_regression else ""
    print(f"{column.what:<46}{medians}{change.median:8.2f} ({change.low:.2f}–{change.high:.2f}){verdict}")
    return change.is_regression


def regressed(entrants: Entrants, works: list[Work], rounds: int, against: str) -> list[Work]:
    """Measures the workloads, prints their figures, and returns those with a regression."""
    results = Results(time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime()), this_machine(), rounds, quick=False)
    results.entrants = {name: entrant for name, (entrant, _) in entrants.items()}
    measure(results, entrants, works, rounds, BUILT / f"regression-{rounds}.json", resumes=False)
    if results.failures:
        raise Trouble(f"trials failed: {results.failures}")
    print(f"{'':<46}{against:>10}{'now':>10}    cost (95 % interval)")
    names = {column.work for column in COLUMNS if compare(results, column)}
    print(results.machine)
    return [work for work in works if work.name in names]


def commit_of(name: str) -> str:
    """Looks up a release in the manual's table. Any other name is a git revision already."""
    page = (ROOT / "docs" / "reference" / "abi.md").read_text(encoding="utf-8")
    commits: dict[str, str] = dict(re.findall(r"^\| ([\d.]+) \| ([0-9a-f]+) \|$", page, re.MULTILINE))
    return commits.get(name, name)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", default=RELEASE, metavar="RELEASE", help="a release or a commit (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=15, help="default: %(default)s")
    parser.add_argument("--works", default=DEFAULT_WORKS, help="comma-separated prefixes of workloads (default: %(default)s)")
    options = parser.parse_args()
    works = [work for work in (*WORKS, EVENTS) if work.name.startswith(tuple(options.works.split(",")))]
    if not works:
        parser.error(f"no such workload; choose from {', '.join(work.name for work in (*WORKS, EVENTS))}")
    leave_nobody_behind()
    programs = {"release": release(commit_of(options.against)), "current": crate("bruit")}
    entrants = {name: program.entrants(name)["bruit"] for name, program in programs.items()}
    wait_until_idle()
    suspects = regressed(entrants, works, options.rounds, options.against)
    if not suspects:
        return 0
    print(f"measuring again to confirm: {', '.join(work.name for work in suspects)}")
    return 1 if regressed(entrants, suspects, options.rounds * CONFIRMATION, options.against) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Trouble as trouble:
        sys.exit(f"bench-regression: {trouble}")
