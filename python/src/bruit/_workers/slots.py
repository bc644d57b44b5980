"""Slots: the names and data directories that successive worker processes reuse.

A worker takes the free slot with the newest data: one whose process crashed, or else the one that was vacated last. A new slot is
created only if all are taken, so there are never more slots than there were simultaneous workers.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import pathlib
from typing import Optional

from bruit._node_base import NodeBase
from bruit._platform import system
from bruit._workers.files import FileLock, write_atomically
from bruit.errors import NotFoundError, StateError


class Slot:
    def __init__(self, slots: pathlib.Path, preferred: Optional[int] = None) -> None:
        """Take a slot in this directory."""
        existing = _departures(slots)
        for number in itertools.chain(sorted(existing, key=lambda n: (n != preferred, -existing[n], n)), itertools.count()):
            self.number, self.path = number, slots / str(number)
            self._lock = FileLock(self.path / "lock")
            if self._lock.try_acquire():
                break
            self._lock.close()
        self.scratch = self.path / "scratch"
        self._was_in_use = [other for other, at in existing.items() if at == math.inf and other != self.number]
        if self.number not in existing:
            write_atomically(self.path / "departure", "0", scratch=self.scratch)

        # Until it has caught up, a crashed slot must not pass for a source of data.
        if existing.get(self.number) == math.inf and not self.is_only_one_in_use():
            self._mark_orphan(self.path)

    def is_only_one_in_use(self) -> bool:
        self._mark_crashed()
        return all(number == self.number or at < math.inf for number, at in _departures(self.path.parent).items())

    def mark_in_use(self) -> None:
        """Record that this slot has caught up."""
        self._mark_crashed()
        system.retry_in_use(lambda: (self.path / "departure").unlink(missing_ok=True))
        self.mark_recovered()

    def record_name(self, name: str) -> None:
        """Call it on a single machine only: a copy of another directory could record a name that is still in use."""
        if _recorded_name(self.path) != name:
            write_atomically(self.path / "name", name, scratch=self.scratch)

    def forget_former_names(self, node: NodeBase) -> None:
        """Adding machines renames the workers, and replica sets would wait for the old names. Orphans must be copied first."""
        for number in sorted(_departures(self.path.parent).keys() - self.orphans()):
            if name := _recorded_name(self.path.with_name(str(number))):
                with contextlib.suppress(NotFoundError, StateError):
                    node.forget(name)

    def orphans(self) -> list[int]:
        """Return the other slots whose workers have ended without a handover. Each may have data that no running worker has."""
        self._mark_crashed()
        return sorted(int(mark.parent.name) for mark in self.path.parent.glob("*/orphan") if mark.parent != self.path)

    def rivals(self) -> list[int]:
        """The same for a worker that starts alone. Those that have left during its start could not hand over to it."""
        return sorted({*self._was_in_use, *self.orphans()})

    def vacant(self) -> list[int]:
        """Return the other slots that no worker has."""
        departures = _departures(self.path.parent)
        return sorted(number for number, at in departures.items() if at < math.inf and number != self.number)

    def mark_recovered(self) -> None:
        system.retry_in_use(lambda: (self.path / "orphan").unlink(missing_ok=True))

    def mark_departed(self) -> None:
        self._mark_crashed()
        self._mark(self.path)

    def release(self) -> None:
        self._lock.close()

    def _mark_crashed(self) -> None:
        """Count crashed workers as departed. A slot that nobody reuses would otherwise seem the newest forever."""
        for number, departure in _departures(self.path.parent).items():
            slot = self.path.with_name(str(number))
            with contextlib.closing(FileLock(slot / "lock")) as lock:
                if departure == math.inf and lock.try_acquire():
                    self._mark_orphan(slot)

    def _mark_orphan(self, slot: pathlib.Path) -> None:
        (slot / "orphan").touch(0o600)
        self._mark(slot)

    def _mark(self, slot: pathlib.Path) -> None:
        # Departures are numbered, because the clock can step.
        last = max(filter(math.isfinite, _departures(slot.parent).values()), default=0)
        write_atomically(slot / "departure", str(last + 1), scratch=self.scratch.with_suffix(".mark"))


def _recorded_name(slot: pathlib.Path) -> str:
    try:
        return (slot / "name").read_text(encoding="utf-8")
    except FileNotFoundError:
        return ""


def _departures(slots: pathlib.Path) -> dict[int, float]:
    """Return the number of each slot's departure, or infinity if it is in use or its process crashed."""
    return {int(slot.name): _departure(slot) for slot in slots.glob("*") if slot.name.isdecimal()}


def _departure(slot: pathlib.Path) -> float:
    try:
        return int(system.retry_in_use((slot / "departure").read_bytes))
    except (FileNotFoundError, ValueError):
        return math.inf
