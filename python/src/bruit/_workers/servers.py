"""Hooks into gunicorn and uvicorn. Neither lets an application register one, so each wraps a method of the server."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import functools
import importlib
import os
import pathlib
import sys
import threading
import traceback
from typing import Any, Callable

# A process is a web server if one of these packages or modules has called the application.
_SERVERS = (
    *("gunicorn", "uvicorn", "hypercorn", "daphne", "granian", "waitress", "cheroot", "aiohttp.web", "socketserver"),
    *("django.core.management.commands.runserver", "django.core.handlers.wsgi", "werkzeug.serving"),
)

_exit_hooks: dict[Callable[[], None], None] = {}
_wrapped: set[type] = set()
_stopping_uvicorn: Any = None


def is_server() -> bool:
    """Return whether this process is a web server. Imports prove nothing, because commands load the same application."""
    if "uwsgi" in sys.modules or hasattr(sys.modules.get("mod_wsgi"), "process_group"):  # These embed Python.
        return True
    tops = sys._getframe(), sys._current_frames().get(threading.main_thread().ident or 0)
    callers = {f"{frame.f_globals.get('__name__')}." for top in tops if top is not None for frame, _ in traceback.walk_stack(top)}
    return any(caller.startswith(f"{server}.") for caller in callers for server in _SERVERS)


def is_recycled() -> bool:
    """Return whether uvicorn has several workers and is ending this one without a signal, so far.

    Its health check can delay the replacement by seconds.
    """
    return _stopping_uvicorn is not None and not _stopping_uvicorn.should_exit and _stopping_uvicorn.config.workers > 1


def is_gunicorn_master() -> bool:
    """Return whether gunicorn is importing the caller before it forks, as it does with ``--preload``."""
    calls = {(frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in traceback.walk_stack(sys._getframe())}
    return any(module == "gunicorn.app.base" for module, _ in calls) and ("gunicorn.arbiter", "spawn_worker") not in calls


def in_each_gunicorn_worker(hook: Callable[[], object]) -> None:
    """Call `hook` where a worker would import the application: after it has dropped privileges and gevent has patched it."""
    worker = importlib.import_module("gunicorn.workers.base").Worker
    original = worker.load_wsgi

    @functools.wraps(original)
    def load_wsgi(self: Any) -> Any:
        hook()
        return original(self)

    worker.load_wsgi = load_wsgi


def is_supervised() -> bool:
    """Return whether this process is a worker of a server that may replace it."""
    parent = sys.modules["multiprocessing"].parent_process() if "multiprocessing" in sys.modules else None
    return "gunicorn.workers.base" in sys.modules or parent is not None and "uvicorn.server" in sys.modules


def is_in_pool() -> bool:
    """Return whether this process belongs to a `multiprocessing.Pool`, which usually ends by killing its processes."""
    return "multiprocessing" in sys.modules and "PoolWorker" in sys.modules["multiprocessing"].current_process().name


def has_sibling() -> bool:
    """Return whether the server is running another worker process. Without /proc, the answer is no."""
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, ValueError):  # It has exited.
            state, parent, *_ = (process / "stat").read_bytes().rpartition(b")")[2].split()
            is_sibling = state != b"Z" and int(parent) == os.getppid() and int(process.name) != os.getpid()
            if is_sibling and b"multiprocessing.resource_tracker" not in (process / "cmdline").read_bytes():
                return True
    return False


def add_exit_hook(hook: Callable[[], None]) -> None:
    """Call `hook` when the process exits gracefully."""
    _exit_hooks[hook] = None
    atexit.register(hook)
    if "uvicorn.server" in sys.modules:
        _wrap_shutdown(sys.modules["uvicorn.server"].Server)


def remove_exit_hook(hook: Callable[[], None]) -> None:
    _exit_hooks.pop(hook, None)
    atexit.unregister(hook)


def _wrap_shutdown(server: Any) -> None:
    """After a graceful shutdown, uvicorn raises the signal again, which kills the process without running `atexit`."""
    if server in _wrapped:
        return
    _wrapped.add(server)
    original = server.shutdown

    @functools.wraps(original)
    async def shutdown(self: Any, *args: Any, **kwargs: Any) -> None:
        global _stopping_uvicorn
        _stopping_uvicorn = self
        await original(self, *args, **kwargs)
        for hook in list(_exit_hooks) if getattr(self, "_captured_signals", None) else ():
            await asyncio.to_thread(hook)

    server.shutdown = shutdown
