"""What the backends for other libraries share: the process's worker, and a cache on it."""

from __future__ import annotations

import asyncio
from typing import Any, Optional, TypeVar, Union

from bruit import aio
from bruit._agreement import AgreedKeys
from bruit._cache import Cache
from bruit._convert import Duration
from bruit._node import Node
from bruit._node_base import NodeBase
from bruit._states import NodeState
from bruit._workers import registry, servers
from bruit._workers.node import Worker, new_worker
from bruit._workers.settings import Directory, Settings
from bruit.errors import InvalidError, StateError

N = TypeVar("N", bound=NodeBase)

TIMEOUT = 10.0
"""Seconds that a backend waits for queue space or a reply. Not derived."""


def node_for(backend: str, directory: Optional[Directory], node: Optional[N], options: dict[str, Any]) -> Union[N, Node]:
    """Return the application's node, or this process's blocking worker in `directory`."""
    if directory is not None and node is None:
        registration = registry.of(directory)
        worker = _shared_worker(backend, registration, options)
        # An asyncio worker runs handlers only in its own event loop.
        return worker if isinstance(worker, Node) else _start_worker(registration, options)
    if directory is not None or node is None or options:
        raise InvalidError(f"{backend}: expected either a directory with the options of bruit.worker, or only node=…")
    return node


class LazyWorker:
    """This process's worker in a directory, of either kind. The first use starts it if necessary, also after a fork."""

    def __init__(self, backend: str, directory: Directory, options: dict[str, Any]) -> None:
        self._backend, self._registration, self._options = backend, registry.of(directory), options
        self._node: Optional[NodeBase] = None

    def get(self) -> NodeBase:
        node = self._node
        if node is None or not node._native.runs_here:
            node = self._node = _shared_worker(self._backend, self._registration, self._options)
            if node.state is NodeState.NEW:
                raise StateError(f"{self._backend}: the worker has not started; with --preload, do not use the backend at import")
        return node

    async def start(self) -> None:
        """Start the worker on a thread if necessary, so that `get` does not block the event loop."""
        if self._registration.current() is None:
            await asyncio.to_thread(self.get)


class LazyCache:
    """A cache on a `LazyWorker`. The arguments are those of `Node.cache` and `bruit.worker`."""

    def __init__(
        self,
        backend: str,
        directory: Directory,
        *,
        name: str,
        max_bytes: Union[int, str, None] = None,
        copies: Optional[int] = None,
        timeout: Optional[Duration] = TIMEOUT,
        **options: Any,
    ) -> None:
        self._worker = LazyWorker(backend, directory, options)
        self._settings, self._timeout = (name, max_bytes, copies), timeout
        self._opened: Optional[tuple[NodeBase, Cache]] = None

    def blocking(self) -> Cache:
        opened = self._opened
        if opened is None or not opened[0]._native.runs_here or opened[1]._handle.is_closed:
            node = self._worker.get()
            opened = self._opened = node, Cache(node._cache(*self._settings), self._timeout)
        return opened[1]

    def locks(self) -> AgreedKeys:
        """The agreed keys that go with this cache. Their calls block, also on an asyncio worker."""
        node, name = self._worker.get(), f"{self._settings[0]}/locks"
        return AgreedKeys(node, name, node._agreed_keys(name, keep=True))

    async def awaitable(self) -> aio.Cache:
        await self._worker.start()
        return aio.Cache(self.blocking()._handle, self._timeout)


def is_counter(value: object) -> bool:
    """Return whether to store a value in decimal, so that its owner can increment it."""
    return type(value) is int and -(1 << 63) <= value < 1 << 63


def _shared_worker(backend: str, registration: registry.Registration, options: dict[str, Any]) -> NodeBase:
    if (worker := registration.current()) is None:
        with registration.locked():
            worker = registration.current() or _start_worker(registration, options)
    registration.check(backend, {key: value for key, value in options.items() if key != "start"})
    return worker


def _start_worker(registration: registry.Registration, options: dict[str, Any]) -> Worker:
    given = {**registration.arguments, **options}
    start, machine, machines = given.pop("start", True), given.pop("machine", None), given.pop("machines", None)
    settings = Settings(registration.directory, machine, machines, given)
    settings.is_command = start and "cache_standby" not in given and not registration.is_wanted and not servers.is_server()
    worker = new_worker(settings, start)
    registration.offer(worker, is_unclaimed=True)
    return worker
