"""File locks and atomic writes in the workers' directory."""

from __future__ import annotations

import os
import pathlib
import weakref

from bruit._descriptor import Descriptor
from bruit._platform import system

_locks: weakref.WeakSet[FileLock] = weakref.WeakSet()


class FileLock:
    """A file lock, which the kernel releases however the process exits. A forked child does not inherit it."""

    def __init__(self, path: pathlib.Path) -> None:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._file = Descriptor(path, os.O_CREAT | os.O_RDWR, 0o600)
        self._is_held = False
        weakref.finalize(self, self._file.close).atexit = False
        _locks.add(self)

    def try_acquire(self) -> bool:
        number = self._file.number()
        self._is_held = number is not None and (self._is_held or system.try_lock(number))
        return self._is_held

    def release(self) -> None:
        was_held, self._is_held = self._is_held, False
        if was_held and (number := self._file.number()) is not None:
            system.unlock(number)

    def close(self) -> None:
        """Release the lock for good. Idempotent."""
        self._is_held = False
        self._file.close()


def write_atomically(path: pathlib.Path, text: str, *, scratch: pathlib.Path) -> None:
    """Replace a private file durably. `scratch` is a path on the same file system that no other writer uses."""
    with open(os.open(scratch, os.O_CREAT | os.O_TRUNC | os.O_WRONLY, 0o600), "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        system.sync(file.fileno())
    system.replace(scratch, path)


def _after_fork_in_child() -> None:
    for lock in list(_locks):
        lock.close()


system.after_fork_in_child(_after_fork_in_child)
