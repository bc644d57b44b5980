"""This process's worker for each directory, which the application and the backends for other libraries share."""

from __future__ import annotations

import contextlib
import functools
import os
import weakref
from collections.abc import Iterator
from typing import Any, Optional

from bruit import _threads
from bruit._platform import system
from bruit._states import NodeState
from bruit._workers.base import WorkerBase
from bruit._workers.settings import Directory
from bruit.errors import ForkedError, InvalidError, TimeoutError

# Seconds to wait while another thread starts the worker. It exceeds the sum of the timeouts of a start.
_START = 90.0


class Registration:
    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.arguments: dict[str, Any] = {}
        """Those of the last worker. Its replacement, for example in a forked child, needs them to join the same cluster."""
        self.is_unclaimed = False
        """A backend has started the worker, and the application has not asked for it yet."""
        self.is_wanted = False
        """The application itself has asked for a worker, in this process or before it forked."""
        self._worker: Optional[weakref.ref[WorkerBase]] = None
        self._lock = _threads.Lock()

    def current(self) -> Optional[WorkerBase]:
        """Return the worker, unless it has stopped or runs in a parent process."""
        worker = None if self._worker is None else self._worker()
        with contextlib.suppress(ForkedError):
            if worker is not None:
                worker._check_fork()
                return None if worker.state is NodeState.STOPPED else worker
        return None

    def offer(self, worker: WorkerBase, *, is_unclaimed: bool = False) -> None:
        """Register a worker, unless there is one."""
        self.is_wanted |= not is_unclaimed
        if self.current() is None:
            self.arguments, self.is_unclaimed = worker._settings.arguments, is_unclaimed
            self._worker = weakref.ref(worker)

    def check(self, caller: str, arguments: dict[str, Any]) -> None:
        """Raise unless the worker has all of these arguments."""
        if differing := [key for key, value in arguments.items() if self.arguments.get(key) != value]:
            raise InvalidError(
                f"{caller}: this process already has a worker in {self.directory} that differs in {', '.join(differing)}; "
                "pass the same options everywhere, or only to a call of bruit.worker that precedes the first use of a backend"
            )

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other threads from starting a worker."""
        if not _threads.acquire(lock := self._lock, _START):
            raise TimeoutError(f"the worker in {self.directory} is still starting after {_START:g} s; check its disk")
        try:
            yield
        finally:
            lock.release()


_registrations: dict[str, Registration] = {}

# Under ASGI, Django creates a backend for each request.
_resolved = functools.lru_cache(maxsize=64)(os.path.realpath)


def of(directory: Directory) -> Registration:
    path = str(_resolved(os.path.abspath(directory)))
    return _registrations.get(path) or _registrations.setdefault(path, Registration(path))


def _after_fork_in_child() -> None:
    for registration in _registrations.values():
        registration._lock = _threads.Lock()


system.after_fork_in_child(_after_fork_in_child)
