"""Calls the functions of a program that find addresses for a node.

Such a function may ask a server. So each call has a daemon thread of its own, and delays neither the node nor its handlers. The
threads do not refer to the node.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any, Callable, Optional, Union

from bruit import _convert, _log, _native, _threads
from bruit._same_machine import Entry, SameMachine
from bruit.errors import IoError

Addresses = Union[str, Iterable[str]]
SeedsFunction = Callable[[], Union[Addresses, Awaitable[Addresses]]]
Resolver = Callable[[str], Union[Addresses, Awaitable[Addresses]]]


class Finding:
    """The functions of one node, and the thread that waits for the node's questions."""

    def __init__(self, seeds: Optional[SeedsFunction], resolver: Optional[Resolver]) -> None:
        self.seeds = seeds
        self._resolver = resolver
        self.loop: Optional[asyncio.AbstractEventLoop] = None
        """The event loop in which coroutines run."""
        self._searches = _native.Searches()
        self._has_thread = False
        self._awaited: set[Future[Any]] = set()
        self._entry: Optional[Entry] = None

    def attach(self, native: _native.Node) -> None:
        """Let this node ask, and no earlier one."""
        self.close()
        self._searches = _native.Searches()
        self._has_thread = False
        native.on_seeds(self._searches if self.seeds else None)
        native.on_resolve(self._searches if self._resolver else None)

    def start(self) -> None:
        """Answer questions from now on. `IoError`: the system has no thread left."""
        if (self.seeds or self._resolver) and not self._has_thread:
            searches = self._searches
            _threads.Thread(lambda: self._run(searches), "bruit-find")
            self._has_thread = True

    def started(self, address: str) -> None:
        """The node runs at this address. Other processes of this machine may look for it."""
        if isinstance(self.seeds, SameMachine):
            try:
                self._entry = self.seeds.enter(address)
            except OSError as error:
                _log.say(logging.WARNING, "%r: other processes may not find %s: %s", self.seeds, address, error)

    def close(self) -> None:
        """End all questions. The result of a call that still runs is ignored."""
        self._searches.close()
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
                found = [] if self.seeds is None else _convert.addresses(self.result(self.seeds()), "seeds")
        except BaseException as error:
            # Never fatal, as for handlers. The library logs it.
            searches.answer(number, [], f"{type(error).__name__}: {error}")
        else:
            searches.answer(number, found)

    def result(self, outcome: Any) -> Any:
        """What a function has returned. Coroutines run in the event loop."""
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
