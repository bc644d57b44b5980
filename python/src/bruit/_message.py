"""Message result types, and the conversion of a handler's result into a reply."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Literal, Optional, Union

from bruit import _logging
from bruit._native import Message
from bruit.errors import (
    BruitError,
    BusyError,
    CanceledError,
    NoHandlerError,
    NoReplyError,
    NotFoundError,
    Refuse,
    StateError,
    TooBigError,
    UnreachableError,
)

__all__ = ["Data", "Gathered", "Message", "Reach", "Reply", "Sent", "Synced"]

Data = Union[bytes, bytearray, memoryview]
Payload = Union[Data, str]
"""The data of a message or event. For a message, a ``str`` needs the option ``str_payloads``."""
"""A message payload. Any object that supports the buffer protocol also works."""

ALL_TOPICS = "*"

Verdict = Union[bool, Literal["here"]]
"""A validator's result: True accepts, False rejects, and "here" accepts for this node only."""


@dataclass(frozen=True)
class Reply:
    """A reply to a request or a query."""

    data: bytes
    """The reply's payload."""
    sender: str
    """The name of the member that was asked."""
    topic: str = ""
    """The topic of the request."""
    error: Optional[BruitError] = None
    """For queries only, the reason that this member did not answer. `data` is then empty."""


@dataclass(frozen=True)
class Gathered:
    """The outcome of a query."""

    asked: int
    """The number of members queried, according to this node's membership list."""
    answered: int
    """The number of members that replied, including with an error."""
    heard: int
    """The number of members that acknowledged the query (see `acks`)."""
    gone: int
    """The number of members that died or left before replying."""
    in_time: bool
    """True if every queried member replied or is gone. False if the query timed out or was canceled."""


@dataclass(frozen=True)
class Reach:
    """The delivery result of a broadcast sent with ``receipt=True``."""

    listed: int
    """The number of other members that were listed as alive when it was sent."""
    reached: int
    """The number of those that delivered it to their application in time."""


@dataclass(frozen=True)
class Synced:
    """The result of `Node.sync`."""

    member: str
    """The peer's name."""
    learned: int
    """The number of membership and metadata changes that this node learned, including from other peers meanwhile."""
    told: int
    """The number of members about which this node had newer information than the peer."""
    broadcasts: int
    """The number of missed broadcasts that this node recovered."""
    took: float
    """The duration in seconds."""


@dataclass(frozen=True)
class Sent:
    """The result of `Node.send_each` for one member."""

    receipt: Optional[int] = None
    """The receipt ID, if a receipt was requested."""
    error: Optional[BruitError] = None
    """The reason that the message was not sent, or None."""


def topic_and_handler(
    call: str, what: Union[str, Callable[..., object], None], fn: Optional[Callable[..., object]], topic: Optional[str]
) -> tuple[str, Optional[Callable[..., object]]]:
    """Extract the topic and the handler from the arguments of `on_message` and similar methods.

    Accepts ``(topic, handler)`` or ``(handler, topic=topic)``. Either may be missing.
    """
    if isinstance(what, str):
        if topic is not None:
            raise TypeError(f"{call}: got two topics, {what!r} and {topic!r}; pass only one")
        topic = what
    elif what is not None:
        if fn is not None:
            raise TypeError(f"{call}: expected a topic and a handler; write {call}('topic', handler)")
        fn = what
    if topic is not None and not isinstance(topic, str):
        raise TypeError(f"{call}: topic: expected a str, not {topic!r}")
    if fn is not None:
        check_handler(call, fn)
    return topic or "", fn


def check_handler(call: str, fn: Any) -> None:
    if not callable(fn):
        raise TypeError(f"{call}: expected a callable, not {fn!r}")


def answer(message: Message, outcome: object) -> None:
    """Process a handler's return value. Bytes become the reply to a request that is still unanswered."""
    if not message.is_request:
        return
    if isinstance(outcome, (bytes, bytearray, memoryview, str)):
        if not message.is_answered:
            try:
                message.reply(outcome)
            except (CanceledError, NotFoundError, StateError, UnreachableError) as failed:
                # Not the handler's fault: the requester is gone, this node has stopped, or another handler answered first.
                _logging.say(logging.DEBUG, "could not reply to %r: %s", message, failed)
            except (BusyError, TooBigError) as failed:
                # Forward the same error code, so that the requester can tell it from a handler failure.
                _fail(message, f"could not send the reply: {failed}", failed.code)
            except TypeError:
                raise TypeError("the request handler returned str; expected bytes or None; write return text.encode()") from None


def fail(message: Message, error: BaseException) -> None:
    """Report a handler's exception to the requester as a `RemoteError`.

    A `BusyError` keeps its type, so that a handler can ask the requester to retry.
    """
    if message.is_request and not message.is_answered:
        code = error.code if isinstance(error, BusyError) else None
        _fail(message, f"{type(error).__name__}: {error}", code)


def refusal(outcome: object, error: Optional[BaseException] = None) -> Optional[str]:
    """Turn an `on_join` handler's result or exception into a refusal reason, or None to accept the joiner."""
    if isinstance(error, Refuse):
        return error.reason
    if error is not None:
        return f"the on_join handler failed: {type(error).__name__}"
    return None if outcome is None or verdict(outcome) else ""


def verdict(outcome: object) -> bool:
    """Check that a handler returned a bool."""
    if not isinstance(outcome, bool):
        raise TypeError(f"expected True or False, not {outcome!r}")
    return outcome


def broadcast_verdict(outcome: object) -> Verdict:
    """Check that a broadcast validator returned a `Verdict`."""
    if isinstance(outcome, str) and outcome == "here":
        return "here"
    if not isinstance(outcome, bool):
        raise TypeError(f"expected True, False or 'here', not {outcome!r}")
    return outcome


def send_verdict(message: Message, verdicts: Iterable[Verdict]) -> None:
    """Submit the combined verdict on a broadcast."""
    try:
        message._validate(all(verdicts), "here" in verdicts)
    except BruitError as failed:
        # Another validator has rejected it, or this node is stopping.
        _logging.say(logging.DEBUG, "%r already has a verdict: %s", message, failed)


def fail_without_handler(message: Message) -> None:
    """Fail a request with `NoHandlerError`, because its last handler was canceled while it was queued."""
    if message.is_request and not message.is_answered:
        _fail(message, f"the member has no handler for topic {message.topic!r} any more", NoHandlerError.code)


def fail_cancelled(message: Message) -> None:
    """Fail a request whose handler was cancelled. The traceback keeps the message alive, so the requester would hang."""
    if message.is_request and not message.is_answered:
        _fail(message, "the handler was cancelled before it replied", NoReplyError.code)


def _fail(message: Message, text: str, code: Optional[int] = None) -> None:
    try:
        if code is None:
            message.fail(text)
        else:
            message.fail(text, code=code)
    except BruitError as failed:
        # The requester is gone, this node is stopping, or the request has been answered meanwhile.
        _logging.say(logging.DEBUG, "could not send an error reply to %r: %s", message, failed)


def batch(messages: Iterable[Payload]) -> list[Payload]:
    if isinstance(messages, (str, bytes, bytearray, memoryview)):
        raise TypeError("messages: expected several payloads, not one; write [data], or call broadcast")
    return list(messages)


def check_nullary(call: str, fn: Callable[[], object]) -> None:
    """Raise `TypeError` unless `fn` can be called without arguments."""
    try:
        inspect.signature(fn).bind()
    except ValueError:
        pass  # Some built-in functions have no signature.
    except TypeError:
        raise TypeError(f"{call}: expected a function without parameters, not {fn!r}") from None
