"""A node's periodic jobs: their names, and the runs that a graceful exit must wait for."""

from __future__ import annotations

import collections
import contextlib
import threading
import time
from collections.abc import Iterator
from typing import NamedTuple, Optional

from bruit import _native, _threads
from bruit.errors import CanceledError


class _Running(NamedTuple):
    work: _native.Work
    busy: threading.Lock
    """Held until the run ends."""


class JobTable:
    def __init__(self) -> None:
        self._lock = _threads.Lock()
        self._names: collections.Counter[str] = collections.Counter()
        self._running: dict[int, _Running] = {}
        self._is_closed = False

    def register(self, name: str) -> int:
        """Return the number of jobs with this name, including the new one."""
        with self._lock:
            self._names[name] += 1
            return self._names[name]

    @contextlib.contextmanager
    def running(self, native: _native.Node) -> Iterator[None]:
        """Make `leave` and `wait` wait for this thread's block. Raises `CanceledError` after `close`."""
        with self._lock:
            if self._is_closed:
                raise CanceledError("the node is about to leave, and starts no more jobs")
            run = self._running[_threads.current_id()] = _Running(native.begin_work(), _threads.Lock())
            run.busy.acquire()
        try:
            yield
        finally:
            del self._running[_threads.current_id()]
            run.work.release()
            run.busy.release()

    def abandon_current(self) -> None:
        """If the caller is a job, let `leave` proceed without it. The node's locks then expire instead of being released."""
        if (run := self._running.get(_threads.current_id())) is not None:
            run.work.abandon_claims()

    def close(self) -> bool:
        """Start no more runs, and return whether any is in progress."""
        with self._lock:
            self._is_closed = True
            return bool(self._running)

    def wait(self, timeout: Optional[float]) -> None:
        """Wait until the runs on other threads have ended, or the timeout expires."""
        began = time.monotonic()
        for thread, run in self._running.copy().items():
            left = None if timeout is None else max(0.0, began + timeout - time.monotonic())
            if thread != _threads.current_id() and _threads.acquire(run.busy, left):
                run.busy.release()
