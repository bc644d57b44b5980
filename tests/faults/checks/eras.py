"""Which observations of agreed keys can be checked.

Durable voters must never lose a key. With volatile voters, keys may be lost when a majority of the runs ends. The history is
split there: the keys of an era are checked up to the first such loss, and members move on to fresh keys once the voters are back.
"""

from __future__ import annotations

from ..history import History, Record


class Eras:
    def __init__(self, history: History, now: float) -> None:
        """`now` is a time before the history was read: it is complete up to there."""
        losses = [record["t"] for record in history["majority_lost"]]
        self._ends = {str(era["era"]): min([now, *(t for t in losses if t > era["t"])]) for era in history["era"]}
        self._stray = history.runs("stray")

    def end(self, record: Record) -> float:
        """The end of the era with which the record's `key` starts."""
        return float(self._ends[record["key"].partition("/")[0]])

    def counts(self, result: Record) -> bool:
        return result["t"] < self.end(result) and result["run"] not in self._stray
