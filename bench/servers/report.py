"""Makes docs/design/servers.md from a result file."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Optional

from comparison import ABSENT, CONFIGURATION, DISK, DONE, ROWS, SYSTEMS, Row
from samples import Results, Summary, number
from table import apart, cell, filled


@dataclass
class ServerResults(Results):
    """The results of a run with servers."""

    versions: dict[str, str] = field(default_factory=dict)
    # How long each work ran in each round.
    seconds: float = 0.0


def page(results: ServerResults, source: str) -> str:
    kind = "a quick run" if results.quick else "a full run"
    where = "; ".join(f"{key}: {value}" for key, value in results.machine.items())
    opening = (
        "Keys, counters, locks and a log that members of bruit share, beside the servers that applications use for them. All "
        "systems do the same works in one run on one machine. Each figure is the median of the rounds, with the least and the "
        "most in brackets. **Only ratios carry over to another machine, and only between systems that promise the same.** The "
        f"second table says what each promises. This page is generated from [{source}](../{source})."
    )
    points = [
        f"When: {results.made}, {kind} of {results.rounds} rounds, {number(results.seconds)} s for each work, "
        f"{number(results.minutes)} minutes.",
        f"Where: {where}.",
        "How to repeat it: `make bench-servers`, or `make bench-servers ARGS=--quick` for about four minutes; `ARGS=--help` "
        "tells the rest. It needs `apt-get`, which downloads the servers, and Java for ZooKeeper. The servers are unpacked below "
        "build/ and not installed.",
        "In each round the systems take turns, in the opposite order in every other round. The servers of a system run only "
        "during its turn, and begin with empty data. Everything uses 127.0.0.1, and one disk.",
        "A client of a server pays for a connection that an application with bruit inside does not have. That is part of the "
        "comparison.",
        *([results.note] if results.note else []),
    ]
    lines = ["# Shared state, locks and the log beside servers", "", *filled(opening), ""]
    lines += [line for point in points for line in filled(f"- {point}", "  ")]
    lines += ["", "## Results", "", *verdict(results), "", *figures(results), ""]
    lines += ["Empty cells:", "", *(line for why in ABSENT for line in filled(f"- {why}", "  ")), ""]
    lines += [*disk(results), *failures(results)]
    lines += ['## What "done" means', "", *table(["", *SYSTEMS.values()], DONE), ""]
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
    return [f"bruit loses {count} of {compared} rows:", "", *lost] if lost else [f"bruit loses none of {compared} rows."]


def disk(results: Results) -> list[str]:
    found = results.summary("sync", DISK, "per_second")
    if found is None:
        return []
    text = f"The disk alone syncs {cell(found)} records a second, written one after the other into a file of a fixed size."
    return [*filled(text), ""]


def failures(results: Results) -> list[str]:
    told = []
    for work, by_system in results.failures.items():
        for system, why in by_system.items():
            told += filled(f"- {system}, {work}: {len(why)} of {results.trials(work, system)} trials failed; {why[0]}", "  ")
    return [*told, ""] if told else []
