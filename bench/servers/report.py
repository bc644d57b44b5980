"""Generates the report of `make bench-servers` from a results file."""

from __future__ import annotations

import pathlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Optional

from comparison import ABSENT, CONFIGURATION, DISK, DONE, ROWS, SYSTEMS, Row
from samples import Results, Summary, number
from table import apart, cell, filled
from this_machine import require_idle


@dataclass
class ServerResults(Results):
    """The results of a run with servers."""

    versions: dict[str, str] = field(default_factory=dict)
    # How long each work ran in each round.
    seconds: float = 0.0


def publish(results: ServerResults, source: pathlib.Path) -> pathlib.Path:
    """Writes the report next to its results file. Refuses results from a loaded machine."""
    require_idle(results.machine)
    path = source.with_suffix(".md")
    path.write_text(page(results, source.name), encoding="utf-8")
    return path


def page(results: ServerResults, source: str) -> str:
    command = "make bench-servers ARGS=--quick" if results.quick else "make bench-servers"
    machine = "; ".join(f"{key}: {value}" for key, value in results.machine.items())
    opening = (
        "Each cell is the median of the rounds, with the range in brackets. **Only ratios carry over to other machines, and only "
        "between systems with the same guarantee**; the second table states each guarantee. "
        f"This report is generated from [{source}]({source}); docs/design/comparison.md describes the method."
    )
    points = [
        f"Command: `{command}`, {results.rounds} rounds, {number(results.seconds)} s per workload, on {results.made}.",
        f"Machine: {machine}.",
        *([results.note] if results.note else []),
    ]
    lines = ["# Comparison with Redis, etcd, ZooKeeper and NATS", "", *filled(opening), ""]
    lines += [line for point in points for line in filled(f"- {point}", "  ")]
    lines += ["", "## Results", "", *verdict(results), "", *figures(results), ""]
    lines += ["Empty cells:", "", *(line for why in ABSENT for line in filled(f"- {why}", "  ")), ""]
    lines += [*disk(results), *failures(results)]
    lines += ["## What each system acknowledges", "", *table(["", *SYSTEMS.values()], DONE), ""]
    configured = [(SYSTEMS[name], results.versions.get(name, "not measured"), text) for name, text in CONFIGURATION.items()]
    lines += ["## Versions and configuration", "", *table(["", "version", "configuration"], configured)]
    return "\n".join(lines) + "\n"


def table(head: Sequence[str], body: Iterable[Sequence[str]], figures: bool = False) -> list[str]:
    line = "|---|" + ("---:|" if figures else "---|") * (len(head) - 1)
    return ["| " + " | ".join(head).lstrip() + " |", line, *("| " + " | ".join(row) + " |" for row in body)]


def summary(results: Results, row: Row, system: str) -> Optional[Summary]:
    return results.summary(row.work, system, row.figure)


def figures(results: Results) -> list[str]:
    body = [[row.what, *(cell(summary(results, row, system)) for system in SYSTEMS)] for row in ROWS]
    return table(["", *SYSTEMS.values()], body, figures=True)


def verdict(results: Results) -> list[str]:
    """The rows in which a server is better than bruit."""
    lost, compared = [], 0
    for row in ROWS:
        ours = summary(results, row, "bruit")
        theirs = {name: found for name in SYSTEMS if name != "bruit" and (found := summary(results, row, name))}
        if ours is None or not theirs:
            continue
        compared += 1
        better = [
            f"{SYSTEMS[name]} {number(found.median)}{apart(ours, found)}"
            for name, found in theirs.items()
            if (found.median > ours.median if row.more_is_better else found.median < ours.median)
        ]
        if better:
            lost += filled(f"- {row.what}: bruit {number(ours.median)}, {', '.join(better)}.", "  ")
    if not compared:
        return ["Nothing can be compared in this run."]
    count = sum(line.startswith("- ") for line in lost)
    if not lost:
        return [f"bruit is behind in none of {compared} rows."]
    return [f"bruit is behind in {count} of {compared} rows:", "", *lost]


def disk(results: Results) -> list[str]:
    found = results.summary("sync", DISK, "per_second")
    if found is None:
        return []
    text = f"The disk alone fsyncs {cell(found)} sequential records per second into a preallocated file."
    return [*filled(text), ""]


def failures(results: Results) -> list[str]:
    told = []
    for work, by_system in results.failures.items():
        for system, why in by_system.items():
            told += filled(f"- {system}, {work}: {len(why)} of {results.trials(work, system)} trials failed; {why[0]}", "  ")
    return [*told, ""] if told else []
