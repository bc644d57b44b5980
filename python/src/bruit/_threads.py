"""Real OS threads and locks, even under gevent or eventlet monkey-patching.

Those libraries can replace threads with greenlets that share one OS thread, where a blocking native call would stall the whole
process. The rest of the package therefore gets its threads and locks from this module.
"""

from __future__ import annotations

import _thread
import contextlib
import errno
import math
import threading
import time
from importlib.machinery import BuiltinImporter
from importlib.util import module_from_spec
from types import BuiltinFunctionType, SimpleNamespace
from typing import Any, Callable, Optional

from bruit import _gevent
from bruit.errors import IoError

# In seconds. Not derived.
_POLL_INTERVAL = 0.01


def _unpatched() -> Any:
    """Return the original `_thread` module, even if it was patched before this package was imported."""
    if isinstance(_thread.start_new_thread, BuiltinFunctionType):
        return _thread
    patched = dict(vars(_thread))
    spec = BuiltinImporter.find_spec("_thread")
    assert spec is not None and spec.loader is not None, "a built-in module"
    made = module_from_spec(spec)
    spec.loader.exec_module(made)
    own = SimpleNamespace(**vars(made))
    # Python 3.9 has only one module object, and `exec_module` has just restored the original functions in it.
    vars(_thread).update(patched)
    return own


_own = _unpatched()
_start: Callable[[Callable[[], None], tuple[()]], int] = _own.start_new_thread

Lock: Callable[[], threading.Lock] = _own.allocate_lock
RLock: Callable[[], Any] = _own.RLock
current_id: Callable[[], int] = _own.get_ident

_local = _own._local()


class _Identity:
    pass


def identity() -> object:
    """Return an object that stands for this thread or greenlet. Unlike `current_id`, it is never reused for a later one."""
    # A thread's main greenlet keeps its identity when a hub is created.
    if (greenlet := _gevent.current()) is not None and greenlet.parent is not None:
        return greenlet
    if not hasattr(_local, "identity"):
        _local.identity = _Identity()
    return _local.identity


class Latch:
    """A flag that is set once, and that one thread waits for."""

    def __init__(self) -> None:
        self._is_set = False
        self._unset = Lock()
        self._unset.acquire()

    def set(self) -> None:
        self._is_set = True
        with contextlib.suppress(RuntimeError):  # It was set before.
            self._unset.release()

    def wait(self, timeout: Optional[float]) -> bool:
        """Return whether the flag is set, waiting up to `timeout` for that."""
        return self._is_set or self._unset.acquire(timeout=-1 if timeout is None else timeout)


def sleep(seconds: float) -> None:
    """Like `time.sleep`, but a greenlet yields even without monkey-patching."""
    parker = _gevent.parker()
    time.sleep(seconds) if parker is None else parker.park(seconds)


def acquire(lock: threading.Lock, timeout: Optional[float]) -> bool:
    """Acquire a lock that another thread may hold for long. A greenlet yields meanwhile. Returns False on timeout."""
    if _gevent.current() is None:
        return lock.acquire(timeout=-1 if timeout is None else timeout)
    return poll(lambda: lock.acquire(blocking=False), math.inf if timeout is None else timeout)


def poll(condition: Callable[[], bool], timeout: float) -> bool:
    """Wait for a condition that gives no notice. Returns False on timeout."""
    until = time.monotonic() + timeout
    while not condition():
        if time.monotonic() >= until:
            return False
        sleep(_POLL_INTERVAL)
    return True


class Thread:
    """A daemon thread that runs `target`. Raises `IoError` if no thread can be started.

    It appears in `threading.enumerate` unless `threading` is patched.
    """

    def __init__(self, target: Callable[[], None], name: str) -> None:
        self._target = target
        self._id: Optional[int] = None
        self._running = Lock()
        self._running.acquire()
        self._listed: Optional[threading.Thread] = None
        try:
            if _thread.start_new_thread is _start:
                self._listed = threading.Thread(target=self._run, name=name, daemon=True)
                self._listed.start()
            else:
                _start(self._run, ())
        except RuntimeError as error:
            raise IoError(f"cannot start a thread: {error}; nothing changed", errno.EAGAIN) from None

    def _run(self) -> None:
        self._id = current_id()
        try:
            self._target()
        finally:
            self._running.release()

    def rename(self, name: str) -> None:
        if self._listed is not None:
            self._listed.name = name

    def is_current(self) -> bool:
        return self._id == current_id()

    def join(self, timeout: Optional[float]) -> bool:
        """Wait for the thread to exit. Returns False on timeout."""
        if not acquire(self._running, timeout):
            return False
        self._running.release()
        if self._listed is not None and _thread.start_new_thread is _start:
            # Brief: the thread only has to unregister itself from `threading`.
            self._listed.join()
        return True
