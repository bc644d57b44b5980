"""`bruit.worker`: the blocking node of a web server worker."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Optional

from bruit._convert import Duration, seconds
from bruit._node import Node
from bruit._states import NodeState
from bruit._workers import registry, servers
from bruit._workers.lifecycle import WorkerBase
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

    Processes that share the directory form a cluster with locks and persistent data. Each gets a stable name and a `data_dir`,
    and one of them also runs the machine's voter. The node leaves when the process exits. See docs/guides/workers.md.
    Backends with the same directory use this node. If one of them has already started it, the call returns that node.

    directory: a directory on a local file system, one per application and machine. It is created for this user only.
    machine: this machine's name, which prefixes its members' names. By default the host name, or ``"worker"`` if there is only
        one machine.
    machines: for several machines, those that run a voter, each with its ``"IP:port"``. Also pass `keys`.
    start: False leaves it to you to call `Node.start`, for a server that forks after it has imported the application. Under
        ``gunicorn --preload``, the node starts in each worker by itself.
    options: as for `Node`. `seeds` must be addresses. With `quorum`, the workers use those voters and run none.

    Raises `InvalidError` for an option that workers cannot share, `OSError` if the directory is not writable, `RefusedError` if
    the cluster refuses the node, and the errors of `Node.start`.
    """
    settings, registration = Settings(directory, machine, machines, options), registry.of(directory)
    with registration.locked():
        node = registration.current()
        if start and registration.is_unclaimed and isinstance(node, Worker):
            registration.check("worker", settings.arguments)
            registration.is_unclaimed, registration.is_wanted = False, True
            if node._command is not None:
                node._command.end(node)
        else:
            registration.offer(node := new_worker(settings, start))
        return node


def new_worker(settings: Settings, start: bool) -> Worker:
    node = Worker(settings)
    if start and servers.is_gunicorn_master():
        servers.in_each_gunicorn_worker(node.__enter__)
    elif start:
        node.start()
    return node


class Worker(WorkerBase, Node):
    def start(self) -> Node:
        self._check_is_new()
        try:
            self._before_start()
            super().start()
            self._after_start()
        except BaseException:
            self._vacate() if self.state is NodeState.NEW else self.stop()
            raise
        servers.add_exit_hook(self._close)
        return self

    def leave(self, timeout: Optional[Duration] = 5.0) -> None:
        self._before_leave(seconds(timeout, "timeout"))
        super().leave(timeout)
        self._after_leave()

    def stop(self, timeout: Optional[Duration] = 5.0) -> None:
        try:
            super().stop(timeout)
        finally:
            # The slot stays taken for as long as the node may be using its `data_dir`.
            if seconds(timeout, "timeout") != 0 and self.state is NodeState.STOPPED:
                servers.remove_exit_hook(self._close)
                self._vacate()

    def _close(self) -> None:
        self.__exit__(None, None, None)
