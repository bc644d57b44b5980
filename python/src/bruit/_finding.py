"""Runs a node's discovery callbacks, `seeds` and `resolver`.

They may block on the network, so each call gets its own daemon thread and delays neither the node nor its handlers. The threads
hold no reference to the node.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import threading
from collections.abc import Awaitable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any, Callable, Optional, Union

from bruit import _convert, _logging, _native, _threads
from bruit._same_machine import SameMachine
from bruit.errors import IoError

Addresses = Union[str, Iterable[str]]
SeedsFunction = Callable[[], Union[Addresses, Awaitable[Addresses]]]
Resolver = Callable[[str], Union[Addresses, Awaitable[Addresses]]]


class Finding:
    """A node's discovery callbacks, and the thread that waits for the node's lookups."""

    def __init__(self, seeds: Optional[SeedsFunction], resolver: Optional[Resolver]) -> None:
        self.seeds = seeds
        self._resolver = resolver
        self.loop: Optional[asyncio.AbstractEventLoop] = None
        """The event loop that runs coroutine callbacks."""
        self._searches = _native.Searches()
        self._has_thread = False
        self._awaited: set[Future[Any]] = set()
        self._entry: Optional[_native.AddressEntry] = None
        self._publishing: Optional[threading.Lock] = None
        """Held until a `SameMachine` lists this node. An earlier lookup could find nothing, which counts as a seed that does not
        answer, and blocks majority acknowledgements until the next lookup."""

    def attach(self, native: _native.Node) -> None:
        """Attach to `native`, detaching from any previous native node."""
        self.close()
        self._searches = _native.Searches()
        self._has_thread = False
        native.on_seeds(self._searches if self.seeds else None)
        native.on_resolve(self._searches if self._resolver else None)

    def start(self) -> None:
        """Start answering lookups. Raises `IoError` if no thread can be started."""
        if (self.seeds or self._resolver) and not self._has_thread:
            searches = self._searches
            if isinstance(self.seeds, SameMachine):
                self._publishing = _threads.Lock()
                self._publishing.acquire()
            _threads.Thread(lambda: self._run(searches), "bruit-find")
            self._has_thread = True

    def started(self, address: str) -> None:
        """Publish the running node's address to other local processes, if its seeds are a `SameMachine`."""
        if isinstance(self.seeds, SameMachine):
            try:
                self._entry = self.seeds.enter(address)
            except OSError as error:
                _logging.say(logging.WARNING, "%r: other processes may not find %s: %s", self.seeds, address, error)
        self._end_publishing()

    def _end_publishing(self) -> None:
        publishing, self._publishing = self._publishing, None
        if publishing is not None:
            with contextlib.suppress(RuntimeError):  # A concurrent `close` has released it.
                publishing.release()

    def close(self) -> None:
        """Cancel all lookups. The result of a call that is still running is ignored."""
        self._searches.close()
        self._end_publishing()
        if self._entry is not None:
            self._entry.close()
            self._entry = None
        for one in list(self._awaited):
            one.cancel()

    def _run(self, searches: _native.Searches) -> None:
        while (question := searches.take()) is not None:
            number, host = question
            try:
                _threads.Thread(partial(self._answer, searches, number, host), "bruit-find")
            except IoError as error:
                searches.answer(number, [], str(error))

    def _answer(self, searches: _native.Searches, number: int, host: Optional[str]) -> None:
        try:
            if host is not None:
                found = [] if self._resolver is None else _convert.addresses(self.result(self._resolver(host)), "resolver")
            else:
                if (publishing := self._publishing) is not None:
                    with publishing:
                        pass
                found = [] if self.seeds is None else _convert.addresses(self.result(self.seeds()), "seeds")
        except BaseException as error:
            # As with handlers, an exception is never fatal. The native node logs it.
            searches.answer(number, [], f"{type(error).__name__}: {error}")
        else:
            searches.answer(number, found)

    def result(self, outcome: Any) -> Any:
        """Return a callback's result, first running it in the event loop if it is awaitable."""
        if not inspect.isawaitable(outcome):
            return outcome

        async def wait() -> Any:
            return await outcome

        if self.loop is None:
            raise TypeError("a coroutine needs the event loop of a bruit.aio.Node")
        future = asyncio.run_coroutine_threadsafe(wait(), self.loop)
        self._awaited.add(future)
        try:
            return future.result()
        finally:
            self._awaited.discard(future)
