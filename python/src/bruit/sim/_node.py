"""`bruit.sim.Node`: the asyncio node over a simulated backend."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Coroutine, Mapping
from typing import Any, Optional, TypeVar, cast

from bruit import _convert, _native, aio
from bruit._convert import OptionValue
from bruit._logstore import LogRules, LogStore
from bruit.errors import StateError
from bruit.sim._backend import Backend
from bruit.sim._collections import Counter, Map, Set
from bruit.sim._logs import EventLog, Log
from bruit.sim._process import unsupported

T = TypeVar("T")


class Node(aio.Node):
    """One run of a simulated node, from `World.node`. It is a `bruit.aio.Node` that has already started.

    Its handlers and the tasks from `spawn` belong to the simulated process: they freeze while it is paused, and never continue
    after a crash. A call that is not simulated raises `UnsupportedError`.
    """

    _Map, _Set, _Counter, _EventLog = Map, Set, Counter, EventLog

    def __init__(self, backend: Backend) -> None:
        # The native node that this creates never starts.
        super().__init__(backend.name, bind="127.0.0.1:0")
        self._native = cast(_native.Node, backend)
        self._backend = backend
        self._spawned: dict[asyncio.Future[Any], None] = {}

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        """Run a coroutine, and every task that it creates, in this node's process. An exception in it fails the simulation.

        Returns a future of its result, which is cancelled if the node crashes. Cancelling the future cancels the coroutine.
        """
        if self._backend.has_ended:
            coroutine.close()
            raise StateError(f"node {self.name} has stopped; a restart creates a new node object")
        loop = self._backend.loop
        task, result = self._backend.context().run(loop.create_task, coroutine), loop.create_future()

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
        result.add_done_callback(lambda _: task.cancel(), context=self._backend.context())
        return result

    def _crash(self) -> None:
        self._backend.is_frozen = True
        self._backend.end()
        self._stopped(True)
        for result in self._spawned:
            result.cancel()

    def _subscribed(self, subscription: aio.Subscription) -> aio.Subscription:
        self._handlers[subscription] = None
        self._backend.context().run(subscription._begin, self._backend.loop)
        return subscription

    def _on_handler_error(self, error: BaseException) -> None:
        self._backend.loop.errors.append(error)

    def _event_log(
        self, name: str, given: Mapping[str, Optional[OptionValue]], rules: Optional[LogRules], store: Optional[LogStore]
    ) -> _native.EventLog:
        if store is not None:
            raise unsupported("a log with a custom store")
        if name not in self._logs or self._logs[name].is_closed:
            options = [(key, _convert.option(key, value)) for key, value in given.items() if value is not None]
            native = self._backend.native.log(name, options, [(topic, *rule) for topic, rule in (rules or {}).items()])
            self._logs[name] = cast(_native.EventLog, Log(self._backend, name, native))
        return self._logs[name]

    def _open_cache(self, name: str, options: dict[str, str]) -> _native.CacheHandle:
        raise unsupported(f"cache {name!r}")

    def __del__(self) -> None:
        """There is nothing to release."""


Node.__module__ = "bruit.sim"
