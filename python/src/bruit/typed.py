"""Typed messaging: send and receive objects of named, versioned classes, with a pluggable codec.

    @dataclass
    class Price:
        article: str

    shop = TypedNode(node, Price, Offer)

    @shop.on(Price)
    def price(asked, message):
        return Offer(prices[asked.article])

    offer = shop.request("b", Price("apple"), Offer, timeout=1)

`bruit.projections.TypedLog` does the same for event logs.
"""

from __future__ import annotations

import dataclasses
import inspect
import json
from typing import TYPE_CHECKING, Any, Callable, Generic, NamedTuple, Optional, TypeVar, Union, cast

from bruit._message import Data, Message, Reply
from bruit.errors import BruitError, CorruptError, InvalidError, UnsupportedError

if TYPE_CHECKING:
    from bruit import aio
    from bruit._callbacks import Subscription
    from bruit._node import Node

__all__ = ["JSON", "MSGPACK", "Codec", "TypedNode", "Types"]

C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., Any])
N = TypeVar("N", "Node", "aio.Node")


class Codec(NamedTuple):
    """A serializer for dicts, lists, strings, numbers, bools and None: ``Codec(cbor2.dumps, cbor2.loads)``."""

    encode: Callable[[Any], Data]
    decode: Callable[[bytes], Any]


def _to_json(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


def _to_msgpack(value: Any) -> bytes:
    import msgpack

    return cast(bytes, msgpack.packb(value))


def _from_msgpack(data: bytes) -> Any:
    import msgpack

    return msgpack.unpackb(data)


JSON = Codec(_to_json, json.loads)
MSGPACK = Codec(_to_msgpack, _from_msgpack)
"""The MessagePack codec. Requires the ``msgpack`` package: ``pip install bruit[msgpack]``."""


class _Type(NamedTuple):
    cls: type
    version: int
    dump: Callable[[Any], Any]
    load: Callable[[Any, int], Any]
    codec: Codec


class Types:
    """A registry of serializable classes, each with a name and a version.

    An object is encoded as ``{"version": 1, "value": {"article": "apple"}}``, which other languages can read.
    """

    def __init__(self, *classes: type, codec: Codec = JSON) -> None:
        self._codec = codec
        self._by_name: dict[str, _Type] = {}
        self._names: dict[type, str] = {}
        for cls in classes:
            self.add(cls)

    def add(
        self,
        cls: C,
        name: Optional[str] = None,
        *,
        version: int = 1,
        dump: Optional[Callable[[Any], Any]] = None,
        load: Optional[Callable[[Any, int], Any]] = None,
        codec: Optional[Codec] = None,
    ) -> C:
        """Register a class and return it.

        name: the topic for its objects, by default the class name.
        version: the schema version. Increase it when the fields change.
        dump: converts an object to a value that the codec can encode, by default a dict of its fields.
        load: ``load(value, version)`` rebuilds an object, including from older versions. The default is ``cls(**value)``.
        codec: a codec for this class only.

        For example, to read both versions of a class:

            def load_sent(value, version):
                return Sent(value["order"], value["carrier"] if version >= 2 else "post")

            types.add(Sent, version=2, load=load_sent)

        Raises `InvalidError` if another class is registered under this name.
        """
        name = cls.__name__ if name is None else name
        known = self._by_name.get(name)
        if known is not None and known.cls is not cls:
            raise InvalidError(f"{name}: already registered for {known.cls!r}; choose another name")
        if cls in self._names and self._names[cls] != name:
            raise InvalidError(f"{cls!r}: its objects already have the name {self._names[cls]!r}; cannot register it as {name!r}")
        if not isinstance(version, int) or version < 1:
            raise InvalidError(f"version = {version!r}: expected 1 or more")
        plain = cls in (dict, list, str, int, float, bool)
        dump = dump or (_same if plain else _fields)
        load = load or ((lambda value, _: value) if plain else (lambda value, _: cls(**value)))
        self._by_name[name] = _Type(cls, version, dump, load, codec or self._codec)
        self._names[cls] = name
        return cls

    def name(self, cls: type) -> str:
        """Return a class's registered name. Raises `InvalidError` if it is not registered."""
        if cls not in self._names:
            raise InvalidError(f"{cls!r}: objects of this class have no name here; write add({cls.__name__}) first")
        return self._names[cls]

    def __contains__(self, name: object) -> bool:
        return name in self._by_name

    def encode(self, value: object) -> tuple[str, bytes]:
        """Return an object's type name and encoded bytes. Raises `InvalidError` if its class is not registered."""
        name = self.name(type(value))
        kind = self._by_name[name]
        return name, bytes(kind.codec.encode({"version": kind.version, "value": kind.dump(value)}))

    def decode(self, name: str, data: bytes) -> Any:
        """Decode an object of the class registered as `name`.

        Raises `UnsupportedError` if the class is not registered, or only in an older version. Raises `CorruptError` if the data
        is invalid for the class.
        """
        kind = self._by_name.get(name)
        if kind is None:
            raise UnsupportedError(f"{name}: no class of this name is registered; register it with add()")
        try:
            found = kind.codec.decode(data)
            version, value = found["version"], found["value"]
            is_later = version > kind.version
            if not is_later:
                return kind.load(value, version)
        except ImportError:
            raise
        except Exception as error:  # Each codec raises its own exceptions for invalid input.
            raise CorruptError(f"this is no {name}: {type(error).__name__}: {error}") from error
        raise UnsupportedError(f"{name} has version {version}, and this program knows it up to {kind.version}")


def _same(value: Any) -> Any:
    return value


def _fields(value: Any) -> Any:
    is_dataclass = dataclasses.is_dataclass(value) and not isinstance(value, type)
    return dataclasses.asdict(value) if is_dataclass else vars(value)


class TypedNode(Generic[N]):
    """Wraps a node to send and receive objects: ``shop = TypedNode(node, Price, Sold)``.

        @shop.on(Sold)
        def sold(sale, message):
            print(message.sender, "has sold", sale.article)

        shop.broadcast(Sold("apple"))

    node: a `bruit.Node` or a `bruit.aio.Node`. With the latter, await the methods that are coroutines on the node.
    codec: `JSON`, `MSGPACK` or your own `Codec`. `add` can override it per class.
    on_error: ``on_error(message, error)`` is called instead of the handler for a message that cannot be decoded. The error is an
        `UnsupportedError` for a newer version of the class, and otherwise a `CorruptError`. Its result answers a request. Without
        `on_error`, the error is logged and the requester gets a `RemoteError`.

    An object's topic is its class name.
    """

    def __init__(
        self,
        node: N,
        *classes: type,
        codec: Codec = JSON,
        on_error: Optional[Callable[[Message, BruitError], object]] = None,
    ) -> None:
        self.node: N = node
        """The underlying node."""
        self.types = Types(*classes, codec=codec)
        """The registered classes."""
        self.add = self.types.add
        self._on_error = on_error

    def send(self, to: str, value: object, **how: Any) -> Any:
        """Send an object to a member. Other arguments and the result are as for `Node.send`."""
        name, data = self.types.encode(value)
        return self.node.send(to, data, topic=name, **how)

    def send_each(self, value: object, **how: Any) -> Any:
        """Send an object to several members. Other arguments and the result are as for `Node.send_each`."""
        name, data = self.types.encode(value)
        return self.node.send_each(data, topic=name, **how)

    def broadcast(self, value: object, **how: Any) -> Any:
        """Broadcast an object to all members. Other arguments and the result are as for `Node.broadcast`."""
        name, data = self.types.encode(value)
        return self.node.broadcast(data, topic=name, **how)

    def request(self, to: str, value: object, answer: Optional[type] = None, **how: Any) -> Any:
        """Send an object as a request, and return the reply decoded as the class `answer`, or as a raw `Reply` if that is None.

        Other arguments are as for `Node.request`. Raises `CorruptError` or `UnsupportedError` if the reply cannot be decoded.
        """
        name, data = self.types.encode(value)
        expected = None if answer is None else self.types.name(answer)
        found: Any = self.node.request(to, data, topic=name, **how)
        return self._decode_later(found, expected) if inspect.isawaitable(found) else self._decode(found, expected)

    def _decode(self, reply: Reply, name: Optional[str]) -> Any:
        return reply if name is None else self.types.decode(name, reply.data)

    async def _decode_later(self, reply: Any, name: Optional[str]) -> Any:
        return self._decode(await reply, name)

    def on(self, cls: type, **how: Any) -> Callable[[F], F]:
        """Return a decorator that registers ``fn(value, message)`` as a handler for objects of `cls`.

        To answer a request, the handler returns bytes or an object of any registered class. Other arguments are as for
        `Node.on_message`.
        """

        def register(fn: F) -> F:
            self.subscribe(cls, fn, **how)
            return fn

        return register

    def subscribe(self, cls: type, fn: Callable[[Any, Message], Any], **how: Any) -> Subscription:
        """Like `on`, but takes the handler directly and returns its `Subscription`."""
        name = self.types.name(cls)

        def handle(message: Message) -> Any:
            try:
                value = self.types.decode(name, message.data)
            except (CorruptError, UnsupportedError) as error:
                if self._on_error is None:
                    raise
                outcome = self._on_error(message, error)
            else:
                outcome = fn(value, message)
            return self._encode_later(outcome) if inspect.isawaitable(outcome) else self._encode(outcome)

        async def handle_later(message: Message) -> Any:
            outcome = handle(message)
            return await outcome if inspect.isawaitable(outcome) else outcome

        handler: Any = handle_later if inspect.iscoroutinefunction(fn) else handle
        subscription: Subscription = self.node.on_message(name, handler, **how)
        return subscription

    def _encode(self, outcome: object) -> Union[Data, None]:
        if outcome is None or isinstance(outcome, (bytes, bytearray, memoryview)):
            return outcome
        return self.types.encode(outcome)[1]

    async def _encode_later(self, outcome: Any) -> Any:
        return self._encode(await outcome)
