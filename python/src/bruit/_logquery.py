"""The arguments that select a log's events, and its statistics."""

from __future__ import annotations

import math
import re
from datetime import datetime
from typing import NamedTuple, Optional, Union

from bruit import _native
from bruit.errors import InvalidError

Time = Union[datetime, float]
IdempotencyKey = Union[str, bytes, int]


class LogStats(NamedTuple):
    """What this member's replica of a log retains."""

    events: int
    writers: int
    """The writer IDs with stored records. Each opening of the log that appends is one."""
    bytes: int
    """The size of the stored records, as it counts towards `keep_bytes`."""
    oldest: Optional[float]
    """The `LogEvent.created` of the first event."""
    newest: Optional[float]


class ReaderStats(NamedTuple):
    """A named reader of this member, or a consumer group."""

    name: str
    lag: int
    """For a reader, the events of all topics behind its position. For a group, its unfinished events in this replica."""
    position: Optional[int]
    """None for a group."""
    topic: str
    """A group's topic prefix."""
    unacked: int
    """How many of a group's events were delivered and are not finished."""
    members: int
    """How many members have consumers of a group."""


def whole(what: str, number: int, least: int = 0, bits: int = 63) -> int:
    if not isinstance(number, int) or not least <= number < 1 << bits:
        raise InvalidError(f"{what} is {number!r}: expected an integer from {least} to {(1 << bits) - 1}")
    return number


def milliseconds(what: str, time: Time) -> int:
    unix = time.timestamp() if isinstance(time, datetime) else time
    if not isinstance(unix, (int, float)) or math.isnan(unix):
        raise InvalidError(f"{what} is {time!r}: expected a datetime or Unix seconds")
    # Rounds down as `LogEvent.created` does, but not for the error of a float.
    return int(min(max(unix, 0), 1e15) * 1000 + 0.001)


def writer_id(writer: str) -> int:
    if not isinstance(writer, str) or not re.fullmatch("(?!0+$)[0-9a-fA-F]{16}", writer):
        raise InvalidError(f"writer is {writer!r}: expected the 16 hex digits of LogEvent.writer; select a name with member=")
    return int(writer, 16)


def event_id(text: str) -> tuple[int, int]:
    if not isinstance(text, str) or not (parts := re.fullmatch("([0-9a-fA-F]{16}):([0-9]{1,18})", text)):
        raise InvalidError(f"the event ID is {text!r}: expected WRITER:NUMBER, as in LogEvent.id")
    return writer_id(parts[1]), int(parts[2])


def key_bytes(key: Optional[IdempotencyKey]) -> Optional[bytes]:
    if key is None or isinstance(key, bytes):
        return key
    if not isinstance(key, (str, int)):
        raise TypeError(f"idempotency_key is a {type(key).__name__}: expected str, bytes or int")
    return str(key).encode()


def selection(
    topic: str,
    since: Optional[Time],
    until: Optional[Time],
    member: Optional[str],
    writer: Optional[str],
    after: int,
    last: Optional[int],
) -> _native._RawSelection:
    return (
        topic,
        0 if since is None else milliseconds("since", since),
        None if until is None else milliseconds("until", until),
        member,
        0 if writer is None else writer_id(writer),
        whole("after", after),
        None if last is None else whole("last", last),
    )
