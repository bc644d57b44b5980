"""`bruit.worker`: the blocking node of a web server worker."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Optional

from bruit._convert import Duration, seconds
from bruit._node import Node
from bruit._states import NodeState
from bruit._workers import registry, servers
from bruit._workers.base import WorkerBase
from bruit._workers.settings import Directory, Settings


def worker(
    directory: Directory,
    *,
    machine: Optional[str] = None,
    machines: Optional[Mapping[str, str]] = None,
    start: bool = True,
    **options: Any,
) -> Node:
    """Start the node of a web server worker: ``node = bruit.worker("/var/lib/shop")``. Call it once per process.

    Processes that share the directory form a cluster with locks and persistent data, and one of them also runs the machine's
    voter. Pass ``edition=2``, so that the voter stores the data for all of them. The node leaves when the process exits. See
    docs/guides/workers.md.

    Backends with the same directory use this node. If one of them has already started it, the call returns that node.

    directory: a directory on a local file system, one per application and machine. It is created for this user only.
    machine: this machine's name, which prefixes its members' names. By default the host name, or ``"worker"`` if there is only
        one machine.
    machines: for several machines, those that run a voter, each with its ``"IP:port"``. Also pass `keys`.
    start: False leaves it to you to call `Node.start`, for a server that forks after it has imported the application. Under
        ``gunicorn --preload`` and uWSGI, the node starts in each worker by itself.
    options: as for `Node`. `seeds` must be addresses. With `quorum`, the workers use those voters and run none.

    Raises `InvalidError` for an option that workers cannot share, `AuthError` if another user owns the directory or can write it,
    `AddressError` if the running workers are in a container that this one cannot reach, and the errors of `bruit.join`.
    """
    settings, registration = Settings(directory, machine, machines, options), registry.of(directory)
    with registration.locked():
        node = registration.current()
        if start and registration.is_unclaimed and isinstance(node, Worker):
            registration.check("worker", settings.arguments)
            registration.is_unclaimed, registration.is_wanted = False, True
            node._native.end_command()
        else:
            registration.offer(node := new_worker(settings, start))
        return node


def new_worker(settings: Settings, start: bool) -> Worker:
    node = Worker(settings)
    if start and not servers.defer_to_children(node.__enter__):
        node.start()
    return node


class Worker(WorkerBase, Node):
    def start(self) -> Node:
        was_new = self.state is NodeState.NEW
        try:
            super().start()
            self._start_jobs()
        except BaseException:
            if was_new and self.state is not NodeState.NEW:
                self.stop()
            raise
        servers.add_exit_hook(self._close)
        return self

    def stop(self, timeout: Optional[Duration] = 5.0) -> None:
        try:
            super().stop(timeout)
        finally:
            if seconds(timeout, "timeout") != 0 and self.state is NodeState.STOPPED:
                servers.remove_exit_hook(self._close)

    def _close(self) -> None:
        self.__exit__(None, None, None)
