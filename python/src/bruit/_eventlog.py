"""Replicated event logs with causal ordering. `bruit.aio` shares the non-blocking base class."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Callable, Literal, Optional, TypeVar, overload

from bruit import _native
from bruit._callbacks import OwnThread, Subscription, check_is_function
from bruit._collections import Others, others_number
from bruit._convert import Duration, seconds
from bruit._iterators import Stream
from bruit._message import Data, check_handler
from bruit.errors import CanceledError, InvalidError, LostError, TimeoutError  # noqa: A004

if TYPE_CHECKING:
    from bruit._exchange import Exchange, LogActivity
    from bruit._node_base import NodeBase

L = TypeVar("L", bound="EventLogBase")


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

    def _check_end(self) -> None:
        """Raise if ending the iteration here would hide events from the caller."""
        native, log = self._native, f"log {self._log.name!r}"
        if self._is_closed or (native.ended and not self._to_end):
            return
        if not native.is_finished:
            if native.ended:
                raise CanceledError(f"{log} was closed before read() reached its end")
            if native.is_stalled:
                raise TimeoutError(f"{log}: a damaged record was not repaired within {self._timeout} s; wait longer")
            if self._to_end:
                raise TimeoutError(f"{log}: this member has not caught up within {self._timeout} s; wait longer")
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


class Appended:
    """Events that this node has appended. They are in the local store and are replicating to the other members."""

    __slots__ = ("_log", "number")

    number: int
    """The `LogEvent.number` of the last event."""

    def __init__(self, log: _native.EventLog, number: int) -> None:
        self._log = log
        self.number = number

    def wait(self, others: Others = "majority", timeout: Optional[Duration] = None) -> None:
        """Block until other members have stored these events and all that this node appended earlier.

        others: ``"majority"`` waits until more than half of the replica set (see `Write.wait`), counting this node, has the
            events. ``"all"`` waits for the whole set. A number waits for at least that many other members.
        timeout: None waits forever.

        Raises `TimeoutError` if too few members acknowledge in time; the events stay in the log and keep replicating. Raises
        `CanceledError` if the node is stopped or the log is closed during the wait.
        """
        self._log.wait(self.number, others_number(others), seconds(timeout, "timeout"))


class EventLogBase:
    """The base class of `bruit.EventLog` and `bruit.aio.EventLog`."""

    def __init__(self, log: _native.EventLog, node: NodeBase) -> None:
        self._log = log
        # Keeps the node alive while the log is in use.
        self._node = node

    def __reduce__(self) -> Any:
        raise TypeError("an EventLog cannot be copied or pickled: it is a handle to replicated state")

    def __repr__(self) -> str:
        return f"<bruit.EventLog {self._log.name!r} of {self._node!r}>"

    def __len__(self) -> int:
        """Return the approximate number of events that this member retains."""
        return len(self._log)

    def __bool__(self) -> bool:
        return True

    @property
    def name(self) -> str:
        """The cluster-wide name of the log."""
        return self._log.name

    @property
    def is_complete(self) -> bool:
        """True if this node has every event that the others retained when it opened the log, or if it is alone."""
        return self._log.is_complete

    def read(
        self,
        topic: str = "",
        *,
        position: Optional[int] = None,
        own: Optional[bool] = None,
        timeout: Optional[Duration] = None,
    ) -> LogReader:
        """Read the retained events, then stop: ``events = list(orders.read())``.

        If this member has just opened the log, the reader first waits to catch up with the others. With `one_order` it also waits
        until this member's own events have their positions. Arguments are as for `follow`.

        The reader never stops early silently. In particular, an expired `timeout` raises `TimeoutError`; `LogReader` lists all
        the errors.
        """
        return LogReader(self._node, self._log, self._log.read(topic, position, own, True), None, timeout, to_end=True)

    def follow(
        self,
        reader: Optional[str] = None,
        topic: str = "",
        *,
        position: Optional[int] = None,
        own: Optional[bool] = None,
        timeout: Optional[Duration] = None,
    ) -> LogReader:
        """Read the retained events, then wait for new ones.

            for event in orders.follow("billing"):
                handle(event)
                event.done()

        reader: a name for a durable position. The reader resumes after the last event marked `LogEvent.done`, even across
            restarts if the node has a `data_dir`. Reader names are local to each member. None starts at the oldest retained
            event.
        topic: only events whose topic starts with this prefix.
        position: instead of `reader`, resume after the event with this `LogEvent.position`. If the log does not have that
            position, the reader starts at the oldest retained event, whose `LogEvent.missing` is -1. If retention has passed the
            position, `missing` counts the events removed.
        own: True for only this node's events, False for only those of other members.
        timeout: stop iterating after this long without an event, or raise as `LogReader` describes. None waits forever.
        """
        if reader is None:
            native = self._log.read(topic, position, own, False)
        elif position is None:
            native = self._log.follow(reader, topic, own)
        else:
            raise InvalidError("follow: expected a reader name or a position, not both; a named reader keeps its own position")
        return LogReader(self._node, self._log, native, reader, timeout, is_filtered=bool(topic) or own is not None)

    def compare(self, a: LogEvent, b: LogEvent) -> Literal["before", "after", "concurrent", "equal"]:
        """Return the causal (happened-before) order of two events of this log, independent of clocks.

        The result is ``"before"`` if the writer of `b` had `a` when it wrote `b`, ``"after"`` for the reverse, and
        ``"concurrent"`` if neither writer had the other's event.

        Raises `NotFoundError` if this member no longer retains one of the events.
        """
        return self._log.compare((int(a.writer, 16), a.number), (int(b.writer, 16), b.number))

    def activity(
        self,
        *,
        created: bool = True,
        received: bool = True,
        exchanged: bool = True,
        topic: str = "",
        member: str = "",
        timeout: Optional[Duration] = None,
    ) -> LogActivity:
        """Observe the log from now on: local appends, events received from other members, and exchanges.

            for activity in orders.activity(created=False, exchanged=False):
                print(activity.event, "came from", activity.sender)

        topic: only events whose topic starts with this prefix.
        member: only events that this member wrote, and exchanges with it.
        timeout: stop iterating after this long without activity. None waits forever.

        Unlike `follow`, this does not replay earlier events, and a slow reader may miss items (see `ActivityLost`).
        """
        from bruit._exchange import LogActivity

        native = self._log.activity((created, received, exchanged), topic, member)
        return LogActivity(self._node, self._log, native, timeout)

    def choose_by(self, choice: Literal["any", "robin", "oldest", "reliable"]) -> None:
        """Set how this node selects peers for anti-entropy exchanges.

        - ``"any"``: any peer. This is the default.
        - ``"robin"``: round-robin.
        - ``"oldest"``: the peer that has waited longest for an exchange.
        - ``"reliable"``: mostly the peer that has responded best, while every other peer still gets a turn.
        """
        self._log.choose_by(choice)

    def close(self) -> None:
        """Close the local replica, including every object and reader that refers to it.

        Other members keep their replicas. A log that you do not close stays open until the node stops.
        """
        self._log.close()

    def __enter__(self: L) -> L:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class EventLog(EventLogBase):
    """A replicated, append-only event log: ``orders = node.log("orders")``.

        orders.append(b"17", topic="paid").wait("majority", timeout=1)

        for event in orders.follow("billing"):
            handle(event)
            event.done()

    Every member that opens the log holds a full replica, which is on disk if the node has a `data_dir`. Each reader receives each
    event once, in causal order: never before an event that its writer had read.
    """

    def append(self, data: Data, topic: str = "") -> Appended:
        """Append an event. On return it is in this member's store, and fsynced if the node has a `data_dir`.

        Nothing is appended if the call raises:

        - `InvalidError`: the topic exceeds 64 bytes or contains control characters.
        - `TooBigError`: the event exceeds 256 KiB.
        - `StateError`: the log or the node is closed.

        `IoError` means that the store has failed. Its message says what happened to the event, and further appends fail until you
        reopen the log.
        """
        return Appended(self._log, self._log.append([(topic, data)]))

    def append_all(self, events: Iterable[tuple[str, Data]]) -> Appended:
        """Append a batch of ``(topic, data)`` events in order: ``orders.append_all([("paid", b"17"), ("sent", b"17")])``.

        This is much faster than separate appends. If one event is rejected, none is appended. Errors are as for `append`.
        """
        return Appended(self._log, self._log.append(list(events)))

    def exchange(self, member: Optional[str] = None, timeout: Optional[Duration] = None) -> Exchange:
        """Run an anti-entropy exchange with a member now, and return the result.

        Afterwards each side has everything that the other had. Members also run exchanges automatically.

        member: the peer's name. None selects one according to `choose_by`.
        timeout: None waits forever.

        Raises:

        - `NotFoundError`: this node knows of no such member with a replica open.
        - `UnreachableError`: the member is gone.
        - `TimeoutError`: the member did not respond, or `timeout` expired. Replication continues in the background.
        """
        from bruit._exchange import exchange_of

        return exchange_of(self._log.exchange(member, seconds(timeout, "timeout")))

    @overload
    def on_event(
        self,
        fn: EventHandler,
        *,
        reader: Optional[str] = None,
        topic: str = "",
        position: Optional[int] = None,
        own: Optional[bool] = None,
    ) -> Subscription: ...
    @overload
    def on_event(
        self,
        fn: None = None,
        *,
        reader: Optional[str] = None,
        topic: str = "",
        position: Optional[int] = None,
        own: Optional[bool] = None,
    ) -> Callable[[EventHandler], Subscription]: ...
    def on_event(
        self,
        fn: Optional[EventHandler] = None,
        *,
        reader: Optional[str] = None,
        topic: str = "",
        position: Optional[int] = None,
        own: Optional[bool] = None,
    ) -> Any:
        """Call ``fn(event)`` for each event that `follow` would yield. Also works as a decorator.

            @orders.on_event(reader="billing", topic="paid")
            def bill(event):
                ...
                event.done()

        Each handler runs on its own thread, so a slow handler does not delay others. If it raises, the exception is logged and
        delivery continues with the next event. Delivery ends on `Subscription.cancel`, or when the log or the node is closed.
        """
        if fn is None:
            return lambda given: self.on_event(given, reader=reader, topic=topic, position=position, own=own)
        check_handler("on_event", fn)
        check_is_function("on_event", fn)
        callbacks = self._node._callbacks_made()
        return OwnThread(callbacks, fn, self.follow(reader, topic, position=position, own=own), f"bruit-log {self.name}")
