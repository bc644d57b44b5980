"""The platform interface on Windows."""

from __future__ import annotations

import contextlib
import ctypes
import msvcrt
import os
import sys
import time
from ctypes.wintypes import DWORD, HANDLE, LPCWSTR, LPVOID
from typing import TYPE_CHECKING, Callable, Optional, TypeVar

from bruit import _threads
from bruit._platform import selector_thread

if TYPE_CHECKING:
    import asyncio

    from _typeshed import StrPath

assert sys.platform == "win32"

T = TypeVar("T")

_LOCKFILE_FAIL_IMMEDIATELY, _LOCKFILE_EXCLUSIVE_LOCK = 1, 2
_MOVEFILE_REPLACE_EXISTING, _MOVEFILE_WRITE_THROUGH = 1, 8
_ERROR_LOCK_VIOLATION = 33

# Windows' locks are mandatory. Locking one byte far past the end leaves the contents readable. The core locks the same byte.
_LOCKED_BYTE = 1 << 30

# Seconds for which a reader or a virus scanner may keep a file open, and between attempts. Not derived.
_IN_USE_MAX, _IN_USE_RETRY = 2.0, 0.01


class _Overlapped(ctypes.Structure):
    _fields_ = (("internal", LPVOID), ("internal_high", LPVOID), ("offset", DWORD), ("offset_high", DWORD), ("event", HANDLE))


_kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)
_kernel32.LockFileEx.argtypes = (HANDLE, DWORD, DWORD, DWORD, DWORD, ctypes.POINTER(_Overlapped))
_kernel32.MoveFileExW.argtypes = (LPCWSTR, LPCWSTR, DWORD)


def add_reader(loop: asyncio.AbstractEventLoop, descriptor: int, callback: Callable[[], object]) -> None:
    try:
        loop.add_reader(descriptor, callback)
    except NotImplementedError:
        selector_thread.add_reader(loop, descriptor, callback)


def remove_reader(loop: asyncio.AbstractEventLoop, descriptor: int) -> bool:
    try:
        return loop.remove_reader(descriptor)
    except NotImplementedError:
        return selector_thread.remove_reader(loop, descriptor)


def after_fork_in_child(hook: Callable[[], object]) -> None:
    """Windows cannot fork."""


def try_lock(descriptor: int) -> bool:
    flags = _LOCKFILE_FAIL_IMMEDIATELY | _LOCKFILE_EXCLUSIVE_LOCK
    if _kernel32.LockFileEx(msvcrt.get_osfhandle(descriptor), flags, 0, 1, 0, _Overlapped(offset=_LOCKED_BYTE)):
        return True
    if ctypes.get_last_error() == _ERROR_LOCK_VIOLATION:
        return False
    raise _last_error()


def sync(descriptor: int) -> None:
    os.fsync(descriptor)


def replace(source: StrPath, target: StrPath) -> None:
    def move() -> None:
        if not _kernel32.MoveFileExW(os.fspath(source), os.fspath(target), _MOVEFILE_REPLACE_EXISTING | _MOVEFILE_WRITE_THROUGH):
            raise _last_error(os.fspath(target))

    _retry_in_use(move)


def _retry_in_use(operation: Callable[[], T]) -> T:
    until = time.monotonic() + _IN_USE_MAX
    while time.monotonic() < until:
        with contextlib.suppress(PermissionError):
            return operation()
        # Nothing signals that another process has closed a file.
        _threads.sleep(_IN_USE_RETRY)
    return operation()


def _last_error(name: Optional[str] = None) -> OSError:
    error = ctypes.WinError(ctypes.get_last_error())
    error.filename = name
    return error
