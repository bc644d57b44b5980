"""Keeps cache entries out of a *command*: a worker that a backend has started outside a web server, and that may be killed.

A command is a cache standby. Only one that starts alone holds the entries, so that those of later commands and of its own
children stay with it. It hands them over when a worker appears that is no command.
"""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING

from bruit import _threads
from bruit._states import NodeState
from bruit._workers.catalog import DIGEST_KEY

if TYPE_CHECKING:
    from bruit._workers.lifecycle import WorkerBase

# The metadata key of commands. They set it before `DIGEST_KEY`.
_KEY = "worker.command"


class Command:
    def __init__(self, worker: WorkerBase) -> None:
        """The worker has started, and has no cache open yet."""
        self._worker, self._lock = weakref.ref(worker), _threads.Lock()
        self._is_alone = False
        worker._native.set_meta([(_KEY, b"1")])
        worker.configure(cache_standby=True)

    def on_joined(self, worker: WorkerBase) -> None:
        if not worker._other_workers():
            _take_share(worker)
            self._is_alone = True

    def review(self) -> None:
        """Call it periodically."""
        with self._lock:
            worker = self._worker() if self._is_alone else None
            if worker is not None and any(DIGEST_KEY in one.meta and _KEY not in one.meta for one in worker._other_workers()):
                worker.configure(cache_standby=True)
                self._is_alone = False

    def end(self, worker: WorkerBase) -> None:
        """Make it an ordinary worker, because the application has asked for one."""
        with self._lock:
            self._is_alone = False
            if worker.state is NodeState.RUNNING:
                worker._native.set_meta([(_KEY, None)])
                _take_share(worker)


def _take_share(worker: WorkerBase) -> None:
    worker.configure(cache_standby=worker._settings.options["cache_standby"])
