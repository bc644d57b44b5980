"""The platform interface on Linux, macOS and the BSDs."""

from __future__ import annotations

import errno
import fcntl
import os
import sys
from typing import TYPE_CHECKING, Callable

if TYPE_CHECKING:
    import asyncio

    from _typeshed import StrPath

assert sys.platform != "win32"


def add_reader(loop: asyncio.AbstractEventLoop, descriptor: int, callback: Callable[[], object]) -> None:
    """Call `callback` in `loop` while a descriptor of the native module is readable. It must tolerate a spurious call."""
    loop.add_reader(descriptor, callback)


def remove_reader(loop: asyncio.AbstractEventLoop, descriptor: int) -> bool:
    """Return whether there was a reader."""
    return loop.remove_reader(descriptor)


def after_fork_in_child(hook: Callable[[], object]) -> None:
    os.register_at_fork(after_in_child=hook)


def try_lock(descriptor: int) -> bool:
    """Take an advisory lock, or return False. It belongs to the open file, and ends however the process exits. Not reentrant."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def sync(descriptor: int) -> None:
    """Flush a file to stable storage."""
    # On macOS, fsync stops at the drive's cache.
    if (full := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(descriptor, full)
            return
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):  # Some file systems have only fsync.
                raise
    os.fsync(descriptor)


def replace(source: StrPath, target: StrPath) -> None:
    """Rename a closed file over another, durably."""
    os.replace(source, target)
    directory = os.open(os.path.dirname(target) or ".", os.O_RDONLY)
    try:
        sync(directory)
    finally:
        os.close(directory)
