"""`bruit.sim.Node`: the asyncio node in a simulated process."""

from __future__ import annotations

import asyncio
import contextvars
import socket
from collections.abc import Coroutine
from typing import Any, NamedTuple, Optional, TypeVar, Union

from bruit import _native, aio
from bruit._finding import Addresses, SeedsFunction
from bruit.errors import StateError, UnsupportedError
from bruit.sim._loop import Loop, Owner
from bruit.sim._settings import Settings

T = TypeVar("T")


class Backend(NamedTuple):
    """What a world supplies for one run of a node."""

    native: _native.Node
    loop: Loop
    settings: Settings


class Node(aio.Node):
    """One run of a simulated node, from `World.node`. It is a `bruit.aio.Node` that has already started.

    Its handlers and the tasks from `spawn` belong to the simulated process: they freeze while it is paused, and never continue
    after a crash. A call that is not simulated raises `UnsupportedError`.
    """

    def __init__(self, backend: Backend) -> None:
        native, loop, (made, leave_timeout) = backend
        self._native, self._loop, self._process = native, loop, Owner(native.name)
        self._spawned: dict[asyncio.Future[Any], None] = {}
        super().__init__(native.name, leave_timeout=leave_timeout, insecure_plaintext=True)
        if self.state == "running":
            # What `configure` starts from.
            seeds, meta = native.get("seeds").replace(",", " ").split(), list(self.local.meta_bytes.items())
            self._made = made._replace(options=self._made.options + made.options, seeds=seeds, meta=meta)

    def _make_native(self) -> None:
        """The world has made it."""

    def _finders(self, seeds: Union[Addresses, SeedsFunction]) -> tuple[list[str], Optional[SeedsFunction]]:
        if callable(seeds):
            raise UnsupportedError("a function for seeds is not simulated; test it on real nodes")
        return super()._finders(seeds)

    def _starting(self) -> _native.Pending[None]:
        raise StateError("a simulated node is started by its World; use World.restart")

    def accept(self, connection: socket.socket) -> None:
        """Raise `UnsupportedError`."""
        raise UnsupportedError("a connection of your own is not simulated; test it on real nodes")

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        """Run a coroutine, and every task that it creates, in this node's process. An exception in it fails the simulation.

        Returns a future of its result, which is cancelled if the node crashes. Cancelling the future cancels the coroutine.
        """
        if self.state in ("stopped", "failed"):
            coroutine.close()
            raise StateError(f"node {self.name} has stopped; a restart creates a new node object")
        loop = self._loop
        task, result = self._process.context().run(loop.create_task, coroutine), loop.create_future()

        def on_task(_: object) -> None:
            self._spawned.pop(result, None)
            if task.cancelled():
                result.cancel()
            elif (error := task.exception()) is not None:
                loop.errors.append(error)
            elif not result.done():
                result.set_result(task.result())

        self._spawned[result] = None
        task.add_done_callback(on_task, context=contextvars.Context())
        result.add_done_callback(lambda _: task.cancel(), context=self._process.context())
        return result

    def _crash(self) -> None:
        self._process.is_frozen = True
        self._stopped(True)
        for result in self._spawned:
            result.cancel()

    def _subscribed(self, subscription: aio.Subscription) -> aio.Subscription:
        self._handlers[subscription] = None
        self._process.context().run(subscription._begin, self._loop)
        return subscription

    def _on_handler_error(self, error: BaseException) -> None:
        self._loop.errors.append(error)

    def __del__(self, *_: object) -> None:
        """The world ends the node."""


Node.__module__ = "bruit.sim"
