"""The results of a run: figures by work and entrant, and their summaries."""

from __future__ import annotations

import json
import math
import pathlib
import statistics
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, Optional, TypeVar

FORMAT = 1

# The variant of a peer with protected traffic. Its default sends in clear, and is the same otherwise.
SEALED = "sealed"

# So begins the error of a work that an entrant was spared.
NOT_TRIED = "not tried, because "

Figures = dict[str, Optional[float]]
AnyResults = TypeVar("AnyResults", bound="Results")


class Trouble(Exception):
    """A program failed. The text is its error."""


@dataclass
class Entrant:
    """A peer in one of its variants, as one row of a comparison."""

    peer: str
    variant: str
    version: str
    configuration: str
    language: str
    sealed: str
    joined: str
    broadcast: str
    reliable: str
    best_effort: str
    request: str
    detects: bool
    keys: str = ""


@dataclass
class Results:
    """All results of one run. Its file has these fields as JSON."""

    made: str
    machine: dict[str, str]
    rounds: int
    quick: bool
    note: str = ""
    minutes: float = 0.0
    entrants: dict[str, Entrant] = field(default_factory=dict)
    absent: dict[str, str] = field(default_factory=dict)
    # By work and entrant: one for each round that succeeded.
    samples: dict[str, dict[str, list[Figures]]] = field(default_factory=dict)
    # By work and entrant: the errors of rounds that failed.
    failures: dict[str, dict[str, list[str]]] = field(default_factory=dict)

    def add(self, work: str, entrant: str, outcome: Figures | str) -> None:
        if isinstance(outcome, str):
            self.failures.setdefault(work, {}).setdefault(entrant, []).append(outcome)
        else:
            self.samples.setdefault(work, {}).setdefault(entrant, []).append(outcome)

    def forget(self, works: Sequence[str]) -> None:
        for work in works:
            self.samples.pop(work, None)
            self.failures.pop(work, None)

    def hopeless(self, work: str) -> set[str]:
        """The entrants that failed twice and never succeeded. Another attempt would take minutes."""
        failed = self.failures.get(work, {})
        return {name for name, why in failed.items() if len(why) > 1} - set(self.samples.get(work, {}))

    def too_many(self, nodes: int) -> dict[str, str]:
        """The entrants that never formed a cluster of so many nodes or fewer, each with what to report instead."""
        found = {}
        for work, failed in self.failures.items():
            kind, _, size = work.partition("-")
            for name, why in failed.items():
                # One node that lags may be bad luck, but not if none is ready.
                none_ready = all(text.startswith("0 of ") for text in why) and name not in self.samples.get(work, {})
                if kind == "join" and int(size) <= nodes and none_ready:
                    found[name] = f"{NOT_TRIED}{size} of its nodes never formed a cluster"
        return found

    def trials(self, work: str, entrant: str) -> int:
        return len(self.samples.get(work, {}).get(entrant, [])) + len(self.failures.get(work, {}).get(entrant, []))

    def values(self, work: str, entrant: str, figure: str) -> list[float]:
        rounds = self.samples.get(work, {}).get(entrant, [])
        return [value for figures in rounds if (value := figures.get(figure)) is not None]

    def summary(self, work: str, entrant: str, figure: str) -> Optional[Summary]:
        values = self.values(work, entrant, figure)
        return Summary.of(values) if values else None

    def save(self, path: pathlib.Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps({"format": FORMAT, **asdict(self)}, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")

    @classmethod
    def load(cls: type[AnyResults], path: pathlib.Path) -> AnyResults:
        read = json.loads(path.read_text(encoding="utf-8"))
        if read.pop("format", None) != FORMAT:
            raise Trouble(f"{path}: not a result file of format {FORMAT}")
        entrants = {name: Entrant(**entrant) for name, entrant in read.pop("entrants").items()}
        return cls(**read, entrants=entrants)


@dataclass(frozen=True)
class Summary:
    """Summarises the rounds of one figure."""

    median: float
    least: float
    most: float
    rounds: int

    @classmethod
    def of(cls, values: Sequence[float]) -> Summary:
        return cls(statistics.median(values), min(values), max(values), len(values))


def outcome(line: str) -> Figures:
    """Reads the line that a program printed."""
    try:
        said: Any = json.loads(line)
    except ValueError:
        raise Trouble(f"no JSON: {line[:200]!r}") from None
    if not isinstance(said, dict):
        raise Trouble(f"no object: {line[:200]!r}")
    if "error" in said:
        raise Trouble(str(said["error"]))
    figures = said.get("figures")
    if not isinstance(figures, dict) or not all(value is None or isinstance(value, (int, float)) for value in figures.values()):
        raise Trouble(f"no figures: {line[:200]!r}")
    return {str(name): None if value is None else float(value) for name, value in figures.items()}


def number(value: float) -> str:
    """A number with three significant digits, and commas."""
    if value == 0:
        return "0"
    value = float(f"{value:.3g}")
    digits = max(0, 2 - math.floor(math.log10(abs(value))))
    return f"{value:,.{digits}f}" if digits < 3 or abs(value) >= 0.001 else f"{value:.3g}"
