"""A channel layer for Django Channels. It requires the extra ``bruit[channels]``.

    CHANNEL_LAYERS = {"default": {"BACKEND": "bruit.channels.ChannelLayer", "CONFIG": {"directory": "/var/lib/shop"}}}

A process-specific channel and its group memberships live in the process that created it, whose address is part of its name. A
`send` is a request to that process, and a `group_send` is one broadcast, which each process fans out to its own channels.

A process that receives from a normal channel says so in its metadata. Senders hold their messages until there is one.
"""

from __future__ import annotations

import functools
import hashlib
import logging
import random
import secrets
import time
from typing import Any, Optional, Union

import msgpack
from channels.exceptions import ChannelFull, MessageTooLarge
from channels.layers import BaseChannelLayer
from django.utils.module_loading import import_string

from bruit import _backends, _logging
from bruit._message import Message
from bruit._node import Node
from bruit._states import NodeState
from bruit._workers.settings import Directory
from bruit.aio import _sending
from bruit.channels._mailboxes import Mailboxes
from bruit.errors import BruitError, InvalidError, NoHandlerError, NotFoundError, StateError, TooBigError, UnreachableError

__all__ = ["ChannelLayer"]

# The replies to a request.
_DONE, _FULL = b"done", b"full"

# These errors mean that the layer at an address no longer exists.
_GONE = (NoHandlerError, NotFoundError, UnreachableError)

# Seconds between sweeps for expired messages and memberships. Not derived.
_SWEEP = 5.0

# A larger frame travels in parts that fit every profile's `max_broadcast`. The specification requires 1 MB of JSON, which can
# take over twice as much in MessagePack.
_PART, _FRAME_MAX = 60_000, 4 << 20

# How many channels `receive` remembers having checked. Not derived.
_PREPARED_MAX = 10_000


class ChannelLayer(BaseChannelLayer):  # type: ignore[misc]
    """A channel layer with the extensions ``groups`` and ``flush``. See docs/guides/websockets.md.

    directory, options: start a `bruit.worker` with these arguments.
    node: use this running `bruit.Node` instead, or the one at this import path.
    prefix: separates layers that share a cluster. Up to 55 bytes.
    expiry, group_expiry: the seconds after which unread messages and group memberships expire.
    capacity, channel_capacity: the most unread messages per channel, and overrides by glob or regular expression.
    """

    extensions = ["groups", "flush"]

    def __init__(
        self,
        directory: Optional[Directory] = None,
        *,
        node: Union[Node, str, None] = None,
        prefix: str = "asgi",
        expiry: float = 60,
        group_expiry: float = 86400,
        capacity: int = 100,
        channel_capacity: Optional[dict[Any, int]] = None,
        **options: Any,
    ) -> None:
        super().__init__(expiry=expiry, capacity=capacity, channel_capacity=self.compile_capacities(channel_capacity or {}))
        self.group_expiry = group_expiry
        given: Optional[Node] = import_string(node) if isinstance(node, str) else node
        self._find_node = functools.partial(_backends.node_for, "ChannelLayer", directory, given, options)
        self._topic = _topic(prefix)
        self._attach()

    def _attach(self) -> None:
        self.node = self._find_node()
        if not isinstance(self.node, Node):
            raise TypeError(f"ChannelLayer: node: expected a bruit.Node, which serves any event loop, not {self.node!r}")
        if self.node.state is not NodeState.RUNNING:
            raise StateError("ChannelLayer: the node is not running; with --preload, do not call get_channel_layer() at import")
        self.client_prefix = f"{_hash(self.node.name)}-{secrets.token_hex(6)}"
        """This layer's address. The random part tells it from its predecessors in the same slot."""
        self._mailboxes = Mailboxes(self.get_capacity, self.expiry, self.group_expiry)
        self._receives_from: set[str] = set()
        self._parts: dict[str, tuple[float, bytearray]] = {}
        self._prepare_once = functools.lru_cache(_PREPARED_MAX)(self._prepare_to_receive)
        self._swept = time.monotonic()
        self.node.on_message(self._topic, self._on_message)
        self.node.on_message(_topic(self.client_prefix), self._on_message)
        self.node.on_tick(self._on_tick)

    def _follow_fork(self) -> None:
        """A forked child gets its own node and address, and none of its parent's channels."""
        if self.node._is_parents():
            self._attach()

    async def new_channel(self, prefix: str = "specific") -> str:
        """Return the name of a new channel that only this layer can receive from."""
        self._follow_fork()
        return f"{prefix}.{self.client_prefix}!{secrets.token_hex(12)}"

    async def send(self, channel: str, message: dict[str, Any]) -> None:
        """Queue a message, or raise `ChannelFull`. As with other layers, a message for an exited process is discarded."""
        self.require_valid_channel_name(channel)
        self._follow_fork()
        data, reply = _encode(message), None
        if "!" in channel:
            reply = await self._call(_address(channel), "send", channel, data)
        else:
            # A message must not overtake those that are held here.
            for address in () if self._holds(channel) else self._receivers(channel):
                if (reply := await self._call(address, "send", channel, data) or reply) == _DONE:
                    break
            reply = reply or self._apply("send", channel, data)
        if reply == _FULL:
            raise ChannelFull(channel)

    async def receive(self, channel: str) -> dict[str, Any]:
        """Wait for a channel's next message. Cancelling the call loses none."""
        self._prepare_once(channel)
        decode = self._mailboxes.take(channel) or await self._mailboxes.get(channel)
        return decode()

    async def group_add(self, group: str, channel: str) -> None:
        """Add a channel to a group, or renew its membership."""
        await self._change_group("join", group, channel)

    async def group_discard(self, group: str, channel: str) -> None:
        """Remove a channel from a group, if it is a member."""
        await self._change_group("leave", group, channel)

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Send a message to each channel of a group that is not full."""
        self.require_valid_group_name(group)
        await self._call_all("group_send", group, _encode(message))

    async def flush(self) -> None:
        """Discard all messages and groups. Other processes do so shortly after the call returns."""
        await self._call_all("flush", "", None)

    def _prepare_to_receive(self, channel: str) -> None:
        self.require_valid_channel_name(channel)
        self._follow_fork()
        if "!" in channel and _address(channel) != self.client_prefix:
            raise InvalidError(f"channel {channel!r} belongs to another process; receive from a result of new_channel()")
        if "!" not in channel and channel not in self._receives_from:
            self.node.meta[self._receiver_key(channel)] = self.client_prefix
            self._receives_from.add(channel)

    # Sending operations.

    async def _change_group(self, operation: str, group: str, channel: str) -> None:
        self.require_valid_group_name(group)
        self.require_valid_channel_name(channel)
        self._follow_fork()
        if "!" in channel:
            await self._call(_address(channel), operation, group, channel)
        elif operation == "join":
            self._apply(operation, group, channel)
        else:
            await self._call_all(operation, group, channel)

    async def _call(self, address: str, operation: str, name: str, argument: object) -> Optional[bytes]:
        """Apply an operation at one layer, and return its reply, or None if that layer is gone."""
        if address == self.client_prefix:
            return self._apply(operation, name, argument)
        try:
            for data in self._frames(operation, name, argument, "max_message"):
                reply = await _sending.request(self.node, self._member(address), data, _topic(address), _backends.TIMEOUT)
            return reply.data
        except _GONE as error:
            _logging.say(logging.INFO, "channel layer: %s %s: %s", operation, name, error)
            return None
        except TooBigError as error:
            raise MessageTooLarge(f"channel {name}: {error}") from error

    async def _call_all(self, operation: str, name: str, argument: object) -> None:
        self._follow_fork()
        try:
            for data in self._frames(operation, name, argument, "max_broadcast"):
                broadcast = functools.partial(self.node.broadcast, data, topic=self._topic, ordered=True)
                await _sending.when_writable(self.node, broadcast, _backends.TIMEOUT)
        except TooBigError as error:
            raise MessageTooLarge(f"group {name}: {error}") from error
        self._apply(operation, name, argument)

    def _frames(self, operation: str, name: str, argument: object, option: str) -> list[bytes]:
        """Split an operation only if it exceeds this option, because release 0.1.2 cannot join the parts."""
        frame = bytes(msgpack.packb((operation, name, argument)))
        if len(frame) <= _PART or len(frame) + len(self._topic) <= _size(self.node.get(option)):
            return [frame]
        if len(frame) > _FRAME_MAX:
            raise MessageTooLarge(f"{name}: a message of {len(frame)} bytes exceeds 4 MiB; send less, or raise {option}")
        number = secrets.token_hex(12)
        return [msgpack.packb(("part", number, (at, len(frame), frame[at : at + _PART]))) for at in range(0, len(frame), _PART)]

    def _member(self, address: str) -> str:
        for member in self.node.members():
            if address.startswith(_hash(member.name)):
                return member.name
        raise NotFoundError(f"no member has the address {address}")

    # Applying operations.

    def _on_message(self, message: Message) -> Optional[bytes]:
        reply = self._apply(*msgpack.unpackb(message.data))
        return reply if message.is_request else None

    def _apply(self, operation: str, name: str, argument: Any) -> bytes:
        if operation == "send":
            return _FULL if self._mailboxes.put([name], argument) else _DONE
        if operation == "part":
            return self._join_part(name, *argument)
        if operation == "group_send":
            channels = self._mailboxes.members(name)
            if full := self._mailboxes.put(channels, argument):
                _logging.say(logging.INFO, "%d of %d channels over capacity in group %s", full, len(channels), name)
        elif operation == "join":
            self._mailboxes.join(name, argument)
        elif operation == "leave":
            self._mailboxes.leave(name, argument)
        elif operation == "flush":
            self._mailboxes.clear()
        else:
            raise InvalidError(f"channel layer: unknown operation {operation!r}; upgrade bruit on {self.node.name}")
        return _DONE

    def _join_part(self, number: str, at: int, size: int, part: bytes) -> bytes:
        _, frame = self._parts.pop(number, (0.0, bytearray()))
        # A layer that has started in between lacks the first parts.
        if at != len(frame) or size > _FRAME_MAX:
            return _DONE
        frame += part
        if len(frame) >= size:
            return self._apply(*msgpack.unpackb(frame))
        self._parts[number] = time.monotonic() + self.expiry, frame
        return _DONE

    def _on_tick(self) -> None:
        for channel in self._mailboxes.nonempty():
            if "!" not in channel and self._holds(channel):
                self._forward(channel)
        if time.monotonic() - self._swept >= _SWEEP:
            self._swept = time.monotonic()
            for number, (expires, _) in self._parts.copy().items():
                if expires <= self._swept:
                    self._parts.pop(number, None)
            if expired := self._mailboxes.sweep():
                _logging.say(logging.INFO, "channel layer: %d messages expired unread", expired)

    # Normal channels.

    def _receiver_key(self, channel: str) -> str:
        return _topic(_hash(f"{self._topic}/{channel}"))

    def _receivers(self, channel: str) -> list[str]:
        """Return the addresses of the layers that receive from a channel, in random order."""
        key = self._receiver_key(channel)
        addresses = [member.meta[key] for member in self.node.members().alive if key in member.meta]
        return random.sample(addresses, len(addresses))

    def _holds(self, channel: str) -> bool:
        return channel not in self._receives_from and self._mailboxes.peek(channel) is not None

    def _forward(self, channel: str) -> None:
        """Pass held messages to the channel's receivers, for as long as they have room."""
        for address in self._receivers(channel):
            while (held := self._mailboxes.peek(channel)) is not None and self._offer(address, channel, held.data):
                self._mailboxes.remove(channel, held)

    def _offer(self, address: str, channel: str, data: bytes) -> bool:
        """Return False if the receiver is full or gone. A timeout counts as a delivery, to avoid a duplicate."""
        try:
            for frame in self._frames("send", channel, data, "max_message"):
                reply = self.node.request(self._member(address), frame, topic=_topic(address), timeout=_backends.TIMEOUT)
            return reply.data == _DONE
        except _GONE:
            return False
        except BruitError as error:
            _logging.say(logging.WARNING, "channel %s may have lost a message: %s", channel, error)
            return True


def _encode(message: dict[str, Any]) -> bytes:
    if not isinstance(message, dict):
        raise TypeError(f"message: expected a dict, not {type(message).__name__}")
    return bytes(msgpack.packb(message))


def _size(option: str) -> int:
    number = option.rstrip("KMGiB")
    return int(number) << 10 * " KMG".find(option[len(number) :].rstrip("iB") or " ")


def _address(channel: str) -> str:
    return channel.partition("!")[0].rpartition(".")[2]


def _topic(name: str) -> str:
    return f"channels/{name}"


def _hash(name: str) -> str:
    return hashlib.blake2b(name.encode(), digest_size=8).hexdigest()
