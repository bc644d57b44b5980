"""File locks and atomic writes in the workers' directory."""

from __future__ import annotations

import fcntl
import io
import os
import pathlib
import weakref

_locks: weakref.WeakSet[FileLock] = weakref.WeakSet()


class FileLock:
    """An `flock`, which the kernel releases however the process exits. A forked child does not inherit it."""

    def __init__(self, path: pathlib.Path) -> None:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._file = io.FileIO(os.open(path, os.O_CREAT | os.O_RDWR, 0o600))
        _locks.add(self)

    def try_acquire(self) -> bool:
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def release(self) -> None:
        fcntl.flock(self._file, fcntl.LOCK_UN)

    def close(self) -> None:
        """Release the lock for good. Idempotent."""
        self._file.close()


def write_atomically(path: pathlib.Path, text: str, *, scratch: pathlib.Path) -> None:
    """Replace a private file durably. `scratch` is a path on the same file system that no other writer uses."""
    with open(os.open(scratch, os.O_CREAT | os.O_TRUNC | os.O_WRONLY, 0o600), "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file)
    scratch.replace(path)
    directory = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def _after_fork_in_child() -> None:
    for lock in list(_locks):
        lock.close()


os.register_at_fork(after_in_child=_after_fork_in_child)
