"""The types around messages, and how the result of a handler becomes the answer to a request."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Literal, Optional, Union

from bruit import _log, _native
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
"""The data of a message. Any other object with a buffer works as well."""

ALL_TOPICS = "*"

Verdict = Union[bool, Literal["here"]]
"""What a validator returns: True accepts, False rejects, and "here" accepts for this node only."""


@dataclass(frozen=True)
class Reply:
    """The answer to a request or to a query."""

    data: bytes
    """The data of the answer."""
    sender: str
    """The name of the member that was asked."""
    topic: str = ""
    """The topic of the request."""
    error: Optional[BruitError] = None
    """Queries only: why this member gave no answer. `data` is empty then."""


@dataclass(frozen=True)
class Gathered:
    """How a query ended."""

    asked: int
    """How many members were asked, as far as this node knew them."""
    answered: int
    """How many members answered, also with an error."""
    heard: int
    """How many members confirmed the query (`acks`)."""
    gone: int
    """How many members died or left before they answered."""
    in_time: bool
    """True if every member that was asked has answered or is gone. False if the time was over first, or after a cancel."""


@dataclass(frozen=True)
class Reach:
    """How many members a broadcast with a receipt has reached."""

    listed: int
    """How many members, without this node, were listed as alive when it was sent."""
    reached: int
    """How many of them had delivered it to their application in time."""


@dataclass(frozen=True)
class Synced:
    """What `Node.sync` has exchanged with a member."""

    member: str
    """The name of the member."""
    learned: int
    """How many changes of members and their metadata this node has learned, also from others in that time."""
    told: int
    """How many members this node knew better than the other one."""
    broadcasts: int
    """How many broadcasts arrived that this node had missed."""
    took: float
    """How many seconds it took."""


@dataclass(frozen=True)
class Sent:
    """The result of `Node.send_each` for one member."""

    receipt: Optional[int] = None
    """The number of the receipt, if one was requested."""
    error: Optional[BruitError] = None
    """Why the message was not sent, or None."""


def synced(result: _native.Synced) -> Synced:
    found = result.get()
    assert found is not None, "the call has ended"
    return Synced(*found)


def topic_and_handler(
    call: str, what: Union[str, Callable[..., object], None], fn: Optional[Callable[..., object]], topic: Optional[str]
) -> tuple[str, Optional[Callable[..., object]]]:
    """The topic and the handler from the arguments of `on_message` and similar methods.

    They can be given as ``(topic, handler)`` or as ``(handler, topic=topic)``, and either may be missing.
    """
    if isinstance(what, str):
        if topic is not None:
            raise TypeError(f"{call}: two topics, {what!r} and {topic!r}")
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
    """Handles what a handler returned. Bytes become the answer to a request that has none yet."""
    if not message.is_request:
        return
    if isinstance(outcome, (bytes, bytearray, memoryview)):
        if not message.is_answered:
            try:
                message.reply(outcome)
            except (CanceledError, NotFoundError, StateError, UnreachableError) as failed:
                # Not the handler's fault: the requester is gone, this node has stopped, or another handler answered first.
                _log.say(logging.DEBUG, "%r could not be answered: %s", message, failed)
            except (BusyError, TooBigError) as failed:
                # The requester gets the same error, and can tell it from a handler's own error.
                _fail(message, f"the answer could not be sent: {failed}", failed.code)
    elif isinstance(outcome, str):
        raise TypeError("the handler of a request returned str; expected bytes, or None; write return text.encode()")


def fail(message: Message, error: BaseException) -> None:
    """Handles what a handler raised. The requester gets a `RemoteError`.

    A `BusyError` stays a `BusyError`: with it a handler tells the requester to try again.
    """
    if message.is_request and not message.is_answered:
        code = error.code if isinstance(error, BusyError) else None
        _fail(message, f"{type(error).__name__}: {error}", code)


def refusal(outcome: object, error: Optional[BaseException] = None) -> Optional[str]:
    """The reason for which a joiner is refused, from what an `on_join` handler returned or raised. None accepts the joiner."""
    if isinstance(error, Refuse):
        return error.reason
    if error is not None:
        return f"the on_join handler failed: {type(error).__name__}"
    return None if outcome is None or verdict(outcome) else ""


def verdict(outcome: object) -> bool:
    """Checks what a validator returned: it has to be a bool."""
    if not isinstance(outcome, bool):
        raise TypeError(f"expected True or False, not {outcome!r}")
    return outcome


def broadcast_verdict(outcome: object) -> Verdict:
    """Checks what the validator of a broadcast returned."""
    if isinstance(outcome, str) and outcome == "here":
        return "here"
    if not isinstance(outcome, bool):
        raise TypeError(f"expected True, False or 'here', not {outcome!r}")
    return outcome


def send_verdict(message: Message, verdicts: Iterable[Verdict]) -> None:
    """Ends the validation of a broadcast."""
    try:
        message._validate(all(verdicts), "here" in verdicts)
    except BruitError as failed:
        # Another validator has rejected it, or this node is stopping.
        _log.say(logging.DEBUG, "%r has a verdict already: %s", message, failed)


def fail_without_handler(message: Message) -> None:
    """Ends a message whose last handler was canceled while the message waited. A request gets a `NoHandlerError`."""
    if message.is_request and not message.is_answered:
        _fail(message, f"the member has no handler for topic {message.topic!r} any more", NoHandlerError.code)


def fail_cancelled(message: Message) -> None:
    """Ends a message whose handler was cancelled. The traceback keeps the message, so its requester would go on waiting."""
    if message.is_request and not message.is_answered:
        _fail(message, "the handler was cancelled before it replied", NoReplyError.code)


def _fail(message: Message, text: str, code: Optional[int] = None) -> None:
    try:
        if code is None:
            message.fail(text)
        else:
            message.fail(text, code=code)
    except BruitError as failed:
        # The requester is gone, this node is stopping, or the request has its answer by now.
        _log.say(logging.DEBUG, "%r could not be answered with an error: %s", message, failed)
