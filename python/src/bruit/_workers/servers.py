"""Hooks into web servers. gunicorn and uvicorn let an application register none, so those wrap a method of the server."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import functools
import importlib
import multiprocessing.util
import os
import pathlib
import sys
import threading
import traceback
from typing import Any, Callable, Optional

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
    if _uwsgi() is not None or hasattr(sys.modules.get("mod_wsgi"), "process_group"):  # These embed Python.
        return True
    tops = sys._getframe(), sys._current_frames().get(threading.main_thread().ident or 0)
    callers = {f"{frame.f_globals.get('__name__')}." for top in tops if top is not None for frame, _ in traceback.walk_stack(top)}
    return any(caller.startswith(f"{server}.") for caller in callers for server in _SERVERS)


def is_recycled() -> bool:
    """Return whether uvicorn has several workers and is ending this one without a signal, so far.

    Its health check can delay the replacement by seconds.
    """
    return _stopping_uvicorn is not None and not _stopping_uvicorn.should_exit and _stopping_uvicorn.config.workers > 1


def defer_to_children(hook: Callable[[], object]) -> bool:
    """If a server is importing the caller before it forks, make each of its workers call `hook`, and return True."""
    calls = {(frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in traceback.walk_stack(sys._getframe())}
    if any(module == "gunicorn.app.base" for module, _ in calls) and ("gunicorn.arbiter", "spawn_worker") not in calls:
        # By then a worker has dropped privileges, and gevent has patched it.
        worker = importlib.import_module("gunicorn.workers.base").Worker
        original = worker.load_wsgi
        worker.load_wsgi = functools.wraps(original)(lambda self: (hook(), original(self))[1])
        return True
    if (uwsgi := _uwsgi()) is not None and uwsgi.worker_id() == uwsgi.mule_id() == 0:
        # Importing uwsgidecorators would replace a hook of our own.
        if uwsgi.masterpid():
            with contextlib.suppress(ImportError):
                importlib.import_module("uwsgidecorators").postfork_chain.insert(0, hook)
                return True
        earlier = getattr(uwsgi, "post_fork_hook", lambda: None)
        uwsgi.post_fork_hook = lambda: (hook(), earlier())
        return True
    return False


def has_successor() -> Optional[bool]:
    """Return whether a server seems about to replace this process, or None if it belongs to no server that does."""
    is_child = multiprocessing.parent_process() is not None and not {"uvicorn.server", "granian"}.isdisjoint(sys.modules)
    if is_child or "gunicorn.workers.base" in sys.modules or _uwsgi() is not None:
        return is_recycled() or _has_sibling()
    return None


def _uwsgi() -> Any:
    try:
        return importlib.import_module("uwsgi") if "uwsgi" in sys.builtin_module_names or "uwsgi" in sys.modules else None
    except ImportError:
        return None


def is_in_pool() -> bool:
    """Return whether this process belongs to a `multiprocessing.Pool`, which usually ends by killing its processes."""
    return "PoolWorker" in multiprocessing.current_process().name


def _has_sibling() -> bool:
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
    if multiprocessing.parent_process() is not None:
        # Such a child skips `atexit`.
        multiprocessing.util.Finalize(None, lambda: hook() if hook in _exit_hooks else None, exitpriority=0)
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
