"""Calls the function of a program that connects to members, instead of the node.

A call may block, so each has a daemon thread of its own. The threads do not refer to the node.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable
from functools import partial
from typing import Callable, Optional, Union

from bruit import _native, _threads
from bruit._finding import Finding
from bruit.errors import IoError

Dialer = Callable[[str], Union[socket.socket, Awaitable[socket.socket]]]


class Dialing:
    """The function of one node, and the thread that waits for the node's questions."""

    def __init__(self, function: Optional[Dialer], finding: Finding) -> None:
        self._function = function
        self._finding = finding
        """It runs coroutines."""
        self._dials = _native.Dials()
        self._has_thread = False

    def attach(self, native: _native.Node) -> None:
        """Let this node ask, and no earlier one."""
        self._dials.close()
        self._dials = _native.Dials()
        self._has_thread = False
        native.on_dial(self._dials if self._function else None)

    def start(self) -> None:
        """Connect from now on. `IoError`: the system has no thread left."""
        if self._function and not self._has_thread:
            dials = self._dials
            _threads.Thread(lambda: self._run(dials), "bruit-dial")
            self._has_thread = True

    def close(self) -> None:
        """End all questions. The connection of a call that still runs is closed."""
        self._dials.close()

    def _run(self, dials: _native.Dials) -> None:
        while (question := dials.take()) is not None:
            number, address = question
            try:
                _threads.Thread(partial(self._answer, dials, number, address), "bruit-dial")
            except IoError as error:
                dials.failed(number, 0, str(error))

    def _answer(self, dials: _native.Dials, number: int, address: str) -> None:
        try:
            assert self._function is not None
            made = self._finding.result(self._function(address))
            if not isinstance(made, socket.socket):
                raise TypeError(f"dial: expected a connected socket, not {made!r}")
        except BaseException as error:
            # Never fatal, as for handlers. The library reports it.
            dials.failed(number, getattr(error, "errno", None) or 0, f"{type(error).__name__}: {error}")
        else:
            dials.connected(number, made.fileno())
            # The node has a duplicate.
            made.close()
