"""Runs a node's custom packet transport, the `send` callback.

A dedicated daemon thread passes it one packet at a time. The thread holds no reference to the node.
"""

from __future__ import annotations

import logging
from typing import Callable, Optional

from bruit import _logging, _native, _threads

Carrier = Callable[[str, bytes], object]


class Carrying:
    """A node's `send` callback and its thread."""

    def __init__(self, function: Optional[Carrier]) -> None:
        self._function = function
        self._packets = _native.Packets()
        self._has_thread = False

    def attach(self, native: _native.Node) -> None:
        """Attach to `native`, detaching from any previous native node."""
        self._packets.close()
        self._packets = _native.Packets()
        self._has_thread = False
        native.on_send(self._packets if self._function else None)

    def start(self) -> None:
        """Start the thread. Raises `IoError` if no thread can be started."""
        if self._function and not self._has_thread:
            function, packets = self._function, self._packets
            _threads.Thread(lambda: _run(function, packets), "bruit-send")
            self._has_thread = True

    def close(self) -> None:
        """Stop passing packets to the callback."""
        self._packets.close()


def _run(function: Carrier, packets: _native.Packets) -> None:
    while (item := packets.take()) is not None:
        try:
            function(*item)
        except BaseException as error:
            # As with handlers, an exception is never fatal. The packet is lost.
            _logging.say(logging.ERROR, "the send callback failed; the packet was dropped", error=error)
