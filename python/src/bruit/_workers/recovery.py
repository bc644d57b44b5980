"""Copies the data from the slots of workers that ended without a handover. Their last writes may exist nowhere else."""

from __future__ import annotations

import contextlib
import logging

from bruit import _logging, _threads
from bruit._node_base import NodeBase
from bruit._workers.catalog import Catalog
from bruit._workers.files import FileLock
from bruit._workers.settings import Settings
from bruit._workers.slots import Slot
from bruit._workers.voter import inherited
from bruit.errors import BruitError

# Seconds between checks for such slots, after a failure, and for one copy. Not derived.
_CHECK, _RETRY, _COPY = 1.0, 30.0, 40.0
# How many slots a running worker loads at once. Chosen.
_TOGETHER = 8


class Recovery:
    def __init__(self, settings: Settings, slot: Slot, catalog: Catalog, worker: NodeBase) -> None:
        self._settings, self._slot, self._catalog, self._worker = settings, slot, catalog, worker
        self._unchecked: list[int] = []

    def copy(self, numbers: list[int]) -> None:
        """Run a node on each of these slots, and fetch all that it has. Call it inside the gate."""
        from bruit._node import Node

        directory = self._settings.directory
        with contextlib.ExitStack() as stack:
            # They start together, because each may have to wait until the cluster has found its predecessor silent.
            started = []
            for number in numbers:
                stack.callback((slot := Slot(directory / "slots", number)).release)
                own = {"name": f"{self._settings.machine}-{slot.number}", "data_dir": str(slot.path / "data")}
                options = {**inherited(self._worker._made), **own, "cache_standby": True}
                node = stack.enter_context(Node(seeds=[self._worker.address], **options))
                stack.callback(Catalog(directory / "catalog", slot.scratch, node._native, after_pause=lambda: None).close)
                started.append((slot, node.name))
            for slot, name in started:
                self._catalog.copy_from(name, _COPY)
                slot.mark_recovered()
        if numbers and not self._settings.is_alone:
            self._slot.forget_former_names(self._worker)

    def watch(self, *, is_first: bool) -> None:
        """Keep copying in the background, until the catalog closes. `is_first`: the worker has started alone."""
        self._unchecked = self._slot.vacant() if is_first else []
        _threads.Thread(self._run, "bruit-slots")

    def _copy_awaited(self) -> None:
        """If the last worker was killed just after another had left or was recovered, its slot still counts that one as a
        replica, and may lack its last writes. Stats do not name it, so each vacant slot is copied once."""
        if self._unchecked and self._worker.stats()["replicas_missing"]:
            batch, self._unchecked = self._unchecked[:_TOGETHER], self._unchecked[_TOGETHER:]
            vacant = self._slot.vacant()
            self.copy([number for number in batch if number in vacant])

    def _run(self) -> None:
        pause = _CHECK
        seen: list[int] = []
        while not self._catalog.closed.wait(pause):
            pause = _CHECK
            try:
                # The lock would create a removed directory again.
                if not self._slot.path.exists():
                    return
                with contextlib.closing(FileLock(self._settings.directory / "gate")) as gate:
                    if gate.try_acquire():
                        # A server usually replaces a dead worker before the next check, and the new one takes its slot.
                        before, seen = seen, self._slot.orphans()
                        self.copy([number for number in seen if number in before][:_TOGETHER])
                        if not seen:
                            self._copy_awaited()
            except (BruitError, OSError, ReferenceError) as error:
                if not self._catalog.closed.wait(0):
                    _logging.say(
                        logging.ERROR, "cannot recover a killed worker's slot in %s: %s", self._settings.directory, error
                    )
                pause = _RETRY
