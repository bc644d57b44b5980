"""How bruit compares with its best rival in one measurement."""

from __future__ import annotations

from dataclasses import dataclass

from samples import Summary, number
from table import OURS


@dataclass(frozen=True)
class Standing:
    ours: Summary
    rival: str
    theirs: Summary
    # How many times better bruit's median is. Below 1, bruit loses.
    advantage: float

    @classmethod
    def among(cls, summaries: dict[str, Summary | None], more_is_better: bool) -> Standing | None:
        """None unless bruit and a rival have the figure, and the divisor of their ratio is not zero."""
        ours, standings = summaries.get(OURS), []
        for name, theirs in sorted(summaries.items()):
            if ours and theirs and name != OURS:
                dividend, divisor = (ours.median, theirs.median) if more_is_better else (theirs.median, ours.median)
                if divisor:
                    standings.append(cls(ours, name, theirs, dividend / divisor))
        return min(standings, key=lambda one: one.advantage, default=None)

    @property
    def loses(self) -> bool:
        return self.advantage < 1

    @property
    def overlaps(self) -> bool:
        """Whether the difference is smaller than the spread of the rounds."""
        return self.ours.least <= self.theirs.most and self.theirs.least <= self.ours.most

    @property
    def verdict(self) -> str:
        text = f"**{number(self.advantage)}, loses**" if self.loses else number(self.advantage)
        return f"{text}, overlaps" if self.overlaps else text
