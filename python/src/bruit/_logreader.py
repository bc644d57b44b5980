"""The events of a log, and the iterator that reads them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Callable, Optional

from bruit import _native
from bruit._convert import Duration
from bruit._iterators import Stream
from bruit.errors import CanceledError, InvalidError, LostError, TimeoutError  # noqa: A004

if TYPE_CHECKING:
    from bruit._node_base import NodeBase


class LogEvent:
    """One event of an `EventLog`."""

    __slots__ = ("_log", "_reader", "created", "data", "is_own", "member", "missing", "number", "position", "topic", "writer")
    __match_args__ = ("topic", "data")

    topic: str
    data: bytes
    member: str
    """The member that wrote it."""
    created: float
    """When it was written, in Unix seconds by that member's clock."""
    writer: str
    """The writer ID, which identifies one period during which that member had the log open."""
    number: int
    """The sequence number within that writer, from 1. `writer` and `number` identify the event on all members."""
    is_own: bool
    """True if this node wrote the event since it opened the log."""
    missing: int
    """The number of events missing before this one, because retention removed them or no member has an intact copy.

    The count covers all topics, regardless of the reader's filter. -1 means the number is unknown: this member's log does not
    have the reader's position, or its disk has lost records of a compacted log. This is then the oldest retained event, and the
    reader may receive events again.
    """
    position: int
    """The offset at which a reader resumes after this event. Without `one_order`, it is valid only for this member's replica."""

    def __init__(self, log: _native.EventLog, reader: Optional[str], raw: _native._RawLogEvent) -> None:
        self._log = log
        self._reader = reader
        self.topic, self.data, self.member, self.created, writer, self.number, self.is_own, self.missing, self.position = raw
        self.writer = f"{writer:016x}"

    @property
    def id(self) -> str:
        """``"WRITER:NUMBER"``, which identifies the event on all members. See `EventLog.get`."""
        return f"{self.writer}:{self.number}"

    def done(self) -> None:
        """Commit the named reader's position: this event and all earlier ones are handled, and the reader resumes after it.

        The position is saved within a second, and when the log is closed. If the process is killed, the reader receives the
        events of that last second again.

        Raises `InvalidError` if the reader has no name, or `StateError` if the log is closed.
        """
        if self._reader is None:
            raise InvalidError("done(): this reader has no name to save its position under; use follow('name')")
        self._log.done(self._reader, self.position)

    def __repr__(self) -> str:
        data = self.data if len(self.data) <= 40 else self.data[:40] + b"..."
        return f"<bruit.LogEvent {self.member} {self.number} {self.topic!r} {data!r}>"


EventHandler = Callable[[LogEvent], object]


class LogReader(Stream[LogEvent]):
    """An iterator (``for`` or ``async for``) over the events of an `EventLog`.

    It yields each event once, in causal order: never before an event that its writer had read. The next event reports any gap in
    `LogEvent.missing`. At a damaged record, the reader waits until the record is repaired or no member turns out to have it.

    A reader from `EventLog.read` ends after the last event. A reader from `EventLog.follow` ends when it, the log or the node is
    closed, or `timeout` passes without an event. Cancelling ``__anext__`` loses no event.

    Rather than end early, iteration raises:

    - `LostError`: the last events are missing, so no event can report the gap. The error's `missing` and `position` give the
      count and where to resume. `follow` with a `topic` or `own` filter reports the gap with its next event instead.
    - `TimeoutError`: `timeout` expired during a repair, or before `read` reached the end. You can iterate again.
    - `CanceledError`: the log or the node was closed before `read` reached the end.
    - `IoError`: the store is unreadable, or has failed and cannot accept other members' events.
    """

    def __init__(
        self,
        node: NodeBase,
        log: _native.EventLog,
        native: _native.Subscription,
        name: Optional[str],
        timeout: Optional[Duration],
        *,
        to_end: bool = False,
        is_filtered: bool = False,
    ) -> None:
        self._log = log
        self._name = name
        self._native = native
        self._to_end = to_end
        self._is_filtered = is_filtered
        self._is_closed = False
        super().__init__(node, timeout)
        self._log.check_catalog()

    @property
    def missing(self) -> int:
        """The number of events missing after the last one returned. The next event reports them too."""
        return self._native.trailing_gap(False)[0]

    def close(self) -> None:
        """Close the reader, and wake any threads and coroutines that are waiting on it."""
        self._is_closed = True
        super().close()

    def __next__(self) -> LogEvent:
        event = self._next(self._timeout)
        if event is None:
            self._check_end()
            raise StopIteration
        return event

    async def __anext__(self) -> LogEvent:
        event = await self.anext(self._timeout)
        if event is None:
            self._check_end()
            raise StopAsyncIteration
        return event

    def _check_source(self) -> None:
        if not self._is_closed:
            self._log.check_catalog()

    def _check_end(self) -> None:
        """Raise if ending the iteration here would hide events from the caller."""
        native, log = self._native, f"log {self._log.name!r}"
        if self._is_closed:
            return
        self._node._check_failure()
        if native.ended and not self._to_end:
            return
        if not native.is_finished:
            if native.ended:
                raise CanceledError(f"{log} was closed before read() reached its end")
            if native.is_stalled:
                remedy = "; ".join(self._log.catch_up_stall() or ["wait longer"])
                raise TimeoutError(f"{log}: a damaged record was not repaired within {self._timeout} s; {remedy}")
            if self._to_end:
                remedy = "; ".join(self._log.catch_up_stall() or ["wait longer, and restart or forget any replica that is down"])
                raise TimeoutError(f"{log}: this member has not caught up within {self._timeout} s; {remedy}")
            if self._is_filtered:
                return
        missing, position = native.trailing_gap(True)
        if missing:
            which = f"the last {missing}" if missing > 0 else "an unknown number of"
            error = LostError(
                f"{log}: {which} events are missing, because retention removed them or no member has an intact copy; "
                f"continue at position {position}"
            )
            error.missing, error.position = missing, position
            raise error

    def _open(self, native: _native.Node) -> Any:
        return self._native

    def _made(self, item: Any) -> LogEvent:
        return LogEvent(self._log, self._name, item)
