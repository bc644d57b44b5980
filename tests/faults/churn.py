"""The collections that churn affects: a counter, a presence set, and a mark that replaces its predecessor's."""

from __future__ import annotations

import contextlib
import itertools
from random import Random

import bruit

from .history import Recorder


class Churn:
    def __init__(self, node: bruit.Node, record: Recorder, run: str, is_upgraded: bool) -> None:
        """Writes at once, before the first sync. Beside the previous release, a run only counts."""
        self._record, self._run, self._is_upgraded = record, run, is_upgraded
        self._numbers = itertools.count(1)
        self._counter, self._online, self._marks = node.counter("tally"), node.set("online"), node.map_of("marks", "set")
        if is_upgraded:
            self._online.add(run, ephemeral=True)
            self._marks[node.name].clear()
            self._marks[node.name].add(run)

    def contents(self) -> dict[str, object]:
        marks = [mark for of_member in self._marks.values() for mark in of_member]
        return {"run": self._run, "count": self._counter.value, "online": list(self._online), "marks": marks}

    def add(self) -> tuple[str, bruit.Write]:
        name = f"{self._run}/add{next(self._numbers)}"
        self._record("count_attempt", id=name)
        write = self._counter.add()
        self._record("count_written", id=name)
        return name, write

    def add_and_wait(self, random: Random, timeout: float) -> None:
        name, write = self.add()
        with contextlib.suppress(bruit.TimeoutError):
            if self._is_upgraded and random.random() < 0.3:
                write.wait(1, timeout, durable=True)
                self._record("count_acked", id=name, others="durable")
            else:
                write.wait("majority", timeout)
                self._record("count_acked", id=name, others="majority")
