"""Calls the function of a program that carries the packets of a node.

It has a daemon thread of its own, and gets one packet after another. The thread does not refer to the node.
"""

from __future__ import annotations

import logging
from typing import Callable, Optional

from bruit import _log, _native, _threads

Carrier = Callable[[str, bytes], object]


class Carrying:
    """The function of one node, and its thread."""

    def __init__(self, function: Optional[Carrier]) -> None:
        self._function = function
        self._packets = _native.Packets()
        self._has_thread = False

    def attach(self, native: _native.Node) -> None:
        """Let this node send, and no earlier one."""
        self._packets.close()
        self._packets = _native.Packets()
        self._has_thread = False
        native.on_send(self._packets if self._function else None)

    def start(self) -> None:
        """Carry packets from now on. `IoError`: the system has no thread left."""
        if self._function and not self._has_thread:
            function, packets = self._function, self._packets
            _threads.Thread(lambda: _run(function, packets), "bruit-send")
            self._has_thread = True

    def close(self) -> None:
        """Carry no further packet."""
        self._packets.close()


def _run(function: Carrier, packets: _native.Packets) -> None:
    while (item := packets.take()) is not None:
        try:
            function(*item)
        except BaseException as error:
            # Never fatal, as for handlers. The packet is lost.
            _log.say(logging.ERROR, "the function for packets failed", error=error)
