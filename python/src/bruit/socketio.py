"""Client managers for python-socketio, which let several workers serve one set of clients and rooms.

    server = socketio.AsyncServer(async_mode="asgi", client_manager=bruit.socketio.AsyncManager("/var/lib/shop"))

Every emit is an ordered broadcast. The module requires the extra ``bruit[socketio]``.
"""

from __future__ import annotations

import asyncio
import functools
import logging
import uuid
from collections.abc import AsyncIterator, Iterator
from typing import Any, Optional

from socketio.async_pubsub_manager import AsyncPubSubManager
from socketio.pubsub_manager import PubSubManager

from bruit import _backends, _logging
from bruit._message import Message
from bruit._node_base import NodeBase
from bruit._workers.settings import Directory
from bruit.aio._sending import when_writable
from bruit.errors import UnsupportedError

__all__ = ["AsyncManager", "Manager"]


class _Transport:
    """The part that both managers share. It precedes python-socketio's class among their bases."""

    name = "bruit"
    json: Any
    write_only: bool

    def __init__(
        self,
        directory: Optional[Directory] = None,
        *,
        node: Optional[NodeBase] = None,
        channel: str = "socketio",
        write_only: bool = False,
        logger: Optional[logging.Logger] = None,
        json: Any = None,
        **options: Any,
    ) -> None:
        super().__init__(channel=channel, write_only=write_only, logger=logger, json=json)  # type: ignore[call-arg]
        self._find_node = functools.partial(_backends.node_for, type(self).__name__, directory, node, options)
        self._node = self._find_node()
        self._topic, self._lost = f"socketio/{channel}", 0

    @property
    def node(self) -> NodeBase:
        """The manager's node. A forked child starts its own."""
        if self._node._is_parents():
            self._node, self.host_id = self._find_node(), uuid.uuid4().hex
        return self._node

    def initialize(self) -> None:
        # Workers that were forked after the import would share one ID, and ignore each other's messages.
        self.host_id = uuid.uuid4().hex
        if not self.write_only:
            # Not in the listening task, which may start after the first client has joined a room.
            self._messages = self.node.messages(self._topic)
        super().initialize()  # type: ignore[misc]

    def _broadcast(self, data: object, timeout: float) -> None:
        # With the ID of its parent, the parent would ignore it.
        is_first_in_child, node = self._node._is_parents(), self.node
        text = self.json.dumps({**data, "host_id": self.host_id} if is_first_in_child and isinstance(data, dict) else data)
        # With loopback, because another manager may share the node.
        node._native.broadcast(text.encode() if isinstance(text, str) else text, self._topic, True, True, [], timeout)

    def _payload(self, message: Message) -> bytes:
        if (lost := self._messages.lost - self._lost) > 0:
            self._lost += lost
            _logging.say(logging.ERROR, "%s: this worker fell behind and lost %d messages; raise inbox_bytes", self._topic, lost)
        return message.data


class Manager(_Transport, PubSubManager):  # type: ignore[misc]
    """The client manager for `socketio.Server` and Flask-SocketIO, with threads or gevent.

    directory, options: start a `bruit.worker` with these arguments.
    node: use this node instead.
    channel: separates applications that share a cluster. Up to 55 bytes.
    write_only, logger, json: as for `socketio.PubSubManager`.
    """

    def initialize(self) -> None:
        if self.server.async_mode == "eventlet":
            raise UnsupportedError("bruit.socketio.Manager would block eventlet's hub; set async_mode to 'gevent' or 'threading'")
        super().initialize()

    def _publish(self, data: object) -> None:
        self._broadcast(data, _backends.TIMEOUT)

    def _listen(self) -> Iterator[bytes]:
        yield from map(self._payload, iter(self._messages.next, None))
        # The node has stopped. Returning would log an error at every graceful exit.
        self.server.eio.create_event().wait()


class AsyncManager(_Transport, AsyncPubSubManager):  # type: ignore[misc]
    """The client manager for `socketio.AsyncServer`. Its arguments are as for `Manager`."""

    async def _publish(self, data: object) -> None:
        await when_writable(self.node, lambda: self._broadcast(data, 0.0), _backends.TIMEOUT)

    async def _listen(self) -> AsyncIterator[bytes]:
        # Unlike iteration, this does not raise after a failure, which the base class would retry without a pause.
        while (message := await self._messages.anext()) is not None:
            yield self._payload(message)
        # The node has stopped, and this is how the base class ends its task without an error.
        raise asyncio.CancelledError
