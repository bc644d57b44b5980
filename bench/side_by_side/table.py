"""Results as tables and as sentences. Above each table, the text says where bruit loses."""

from __future__ import annotations

import re
import statistics
import textwrap
from dataclasses import replace
from typing import Optional

from samples import NOT_TRIED, Entrant, Results, Summary, number
from works import WORKS, Column, Table

OURS = "bruit"
LISTS_ALL = "each lists all"


def formatted(value: float, is_count: bool) -> str:
    return number(round(value)).partition(".")[0] if is_count else number(value)


def build_name(version: str) -> str:
    """Names a build from git by its commit alone, because it need not be the release whose number it reports."""
    return re.sub(r"^[\d.]+ \(([0-9a-f]{7,})\)$", r"commit \1", version)


def cell(summary: Optional[Summary], is_count: bool = False) -> str:
    if summary is None:
        return ""
    median, least, most = (formatted(value, is_count) for value in (summary.median, summary.least, summary.most))
    if summary.rounds == 1 or summary.least == summary.most:
        return median
    return f"{median} ({least}–{most})"


def summary(results: Results, column: Column, name: str) -> Optional[Summary]:
    found = results.summary(column.work, name, column.figure)
    if found is None or not column.is_rare:
        return found
    return replace(found, median=statistics.mean(results.values(column.work, name, column.figure)))


def rows(results: Results, table: Table) -> list[tuple[str, list[str]]]:
    """The rows of the entrants that have any figure of the table."""
    found = []
    for name in results.entrants:
        cells = [cell(summary(results, column, name), column.is_count) for column in table.columns]
        if any(cells):
            found.append((name, cells))
    return found


def is_ours(entrant: Entrant) -> bool:
    """Whether the entrant is bruit, in any language, because bruit does not compete with itself."""
    return entrant.peer.partition("-")[0] == OURS


def losses(results: Results, column: Column) -> list[tuple[str, Summary]]:
    """The entrants with a better median than bruit, the best first. A difference below one percent does not count."""
    ours = summary(results, column, OURS)
    if ours is None or column.is_circumstance:
        return []
    better = []
    for name, entrant in results.entrants.items():
        theirs = summary(results, column, name)
        if is_ours(entrant) or theirs is None:
            continue
        if theirs.median > 1.01 * ours.median if column.more_is_better else 1.01 * theirs.median < ours.median:
            better.append((name, theirs))
    return sorted(better, key=lambda pair: pair[1].median, reverse=column.more_is_better)


def loss_text(results: Results, column: Column) -> Optional[str]:
    better = losses(results, column)
    ours = summary(results, column, OURS)
    if not better or ours is None:
        return None
    notes = [apart(ours, theirs) + lesser(results, column, name) for name, theirs in better]
    named = ", ".join(f"{name} {formatted(theirs.median, column.is_count)}{note}" for (name, theirs), note in zip(better, notes))
    cause = f". Cause: {column.why}" if column.why else ""
    return f"{column.what}: {OURS} {formatted(ours.median, column.is_count)}, {named}{cause}"


def apart(ours: Summary, theirs: Summary) -> str:
    """If the rounds of both overlap, the medians alone do not decide."""
    overlap = ours.least <= theirs.most and theirs.least <= ours.most
    return " (ranges overlap)" if overlap and ours.rounds > 1 else ""


def lesser(results: Results, column: Column, name: str) -> str:
    """An entrant that does not wait for a list of all members joins sooner."""
    joined = results.entrants[name].joined
    return f" ({joined})" if column.waits_for_lists and joined != LISTS_ALL else ""


def verdict(results: Results, table: Table) -> list[str]:
    """The columns in which bruit loses, as sentences."""
    lost = [text for column in table.columns if (text := loss_text(results, column))]
    if lost:
        told = [line for text in lost for line in filled(f"- {text}.", "  ")]
        return [f"bruit is behind in {len(lost)} of {compared(results, table)} columns:", "", *told]
    return ["bruit is behind in no column."] if compared(results, table) else ["bruit is not in this table."]


def compared(results: Results, table: Table) -> int:
    columns = [column for column in table.columns if not column.is_circumstance]
    return sum(summary(results, column, OURS) is not None for column in columns)


def failed(results: Results, table: Table) -> list[str]:
    """The trials without a figure, and the reasons."""
    told = []
    for work in dict.fromkeys(column.work for column in table.columns):
        for name, why in results.failures.get(work, {}).items():
            trials = results.trials(work, name)
            count = f"{len(why)} of {trials} trials failed" if trials > len(why) else "every trial failed"
            told.append(f"{name}, {work}: " + (why[0] if why[0].startswith(NOT_TRIED) else f"{count}; {why[0]}"))
    return told


def fewer(results: Results, table: Table) -> list[str]:
    """The entrants that did a work in fewer rounds than the run has: it was cut short, or some rounds had no variants."""
    told = []
    for work in WORKS:
        if work.once or work.name not in {column.work for column in table.columns}:
            continue
        wanted = results.rounds * (work.in_quick() if results.quick else work).times
        counts = {name: results.trials(work.name, name) for name in results.samples.get(work.name, {})}
        for count in sorted({count for count in counts.values() if count < wanted}):
            names = [name for name in results.entrants if counts.get(name) == count]
            who = "all" if len(names) == len(counts) else ", ".join(names)
            told.append(f"{work.name}: {count} of {wanted} trials by {who}")
    return told


def notes(results: Results, table: Table) -> list[str]:
    return [*failed(results, table), *fewer(results, table)]


def plain(results: Results, table: Table) -> str:
    """The table for a terminal."""
    lines = [["", *(column.heading for column in table.columns)], *([name, *cells] for name, cells in rows(results, table))]
    widths = [max(len(line[at]) for line in lines) for at in range(len(lines[0]))]
    # Names are aligned to the left, figures to the right.
    shown = ["  ".join([first.ljust(widths[0]), *map(str.rjust, rest, widths[1:])]) for first, *rest in lines]
    return "\n".join([f"== {table.title}", *verdict(results, table), *shown, *notes(results, table), ""])


def markdown(results: Results, table: Table) -> str:
    """The table as a section of the page, without the columns that the run left empty."""
    measured = [column for column in table.columns if any(summary(results, column, name) for name in results.entrants)]
    shown = replace(table, columns=tuple(measured))
    head = ["| | " + " | ".join(column.heading for column in measured) + " |", "|---|" + "---:|" * len(measured)]
    body = [f"| {name} | " + " | ".join(cells) + " |" for name, cells in rows(results, shown)]
    lost = [*verdict(results, table), ""] if any(losses(results, column) for column in measured) else []
    return "\n".join(
        [f"## {table.title}", "", *filled(table.text), "", *lost, *head, *body, ""]
        + [line for text in notes(results, table) for line in filled(f"- {text}", "  ")]
        + ([""] if notes(results, table) else [])
    )


def filled(text: str, indent: str = "") -> list[str]:
    """Wraps a text to the width of the documentation."""
    return textwrap.wrap(text, 130, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
