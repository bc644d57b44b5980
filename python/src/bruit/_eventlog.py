"""Event logs: events that all members keep, and that each reader gets once and in order.

`bruit.aio` has the same class. It differs only in what waits.
"""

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
    from bruit._node import NodeBase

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
    """When it was written: seconds since 1970, as `time.time` has them, by the clock of that member."""
    writer: str
    """Names the time during which that member had the log open. A later one has another name."""
    number: int
    """How many events that writer had written with this one. `writer` and `number` name the event, at all members."""
    is_own: bool
    """True if this node has written it since it opened the log."""
    missing: int
    """How many events are missing before this one, because retention has removed them or no member has an intact copy.

    The count covers all topics, whatever the reader's filter. 0: none. -1: the number is unknown, because this member's log does
    not have the reader's position, or its disk has lost records of a compacted log.
    Then this is the first event that is kept, and the reader may get events again.
    """
    position: int
    """Where a reader goes on after this event. It is valid only for this member's copy of the log."""

    def __init__(self, log: _native.EventLog, reader: Optional[str], raw: _native._RawLogEvent) -> None:
        self._log = log
        self._reader = reader
        self.topic, self.data, self.member, self.created, writer, self.number, self.is_own, self.missing, self.position = raw
        self.writer = f"{writer:016x}"

    def done(self) -> None:
        """The named reader has handled this event, and all before it. So it goes on after this one the next time.

        The place is stored within a second, and when the log is closed. If the process is killed, the reader gets the events of
        that second again. `InvalidError`: the reader has no name. `StateError`: the log is closed.
        """
        if self._reader is None:
            raise InvalidError("done(): this reader has no name; write follow('name')")
        self._log.done(self._reader, self.position)

    def __repr__(self) -> str:
        data = self.data if len(self.data) <= 40 else self.data[:40] + b"..."
        return f"<bruit.LogEvent {self.member} {self.number} {self.topic!r} {data!r}>"


EventHandler = Callable[[LogEvent], object]


class LogReader(Stream[LogEvent]):
    """Reads an `EventLog`, with ``for`` or ``async for``.

    Each event comes once, and never before an event that its writer had read. Missing events are counted in the next event's
    `LogEvent.missing`. At a damaged record the reader waits until the record is repaired, or no member turns out to have it.

    `EventLog.follow` ends when the reader, the log or the node is closed, or after `timeout` without an event. `EventLog.read`
    ends after the last event. Cancelling an ``__anext__`` loses no event. An iteration raises instead of ending early:

    - `LostError`: the last events are missing, so no event can report them. The error's `missing` and `position` say how many,
      and where to continue. `follow` with a `topic` or `own` leaves this to its next event.
    - `TimeoutError`: `timeout` passed during a repair, or before `read` reached the end. You can iterate again.
    - `CanceledError`: the log or the node was closed before `read` reached the end.
    - `IoError`: the store cannot be read, or it has failed and cannot take the events of other members.
    """

    def __init__(
        self,
        node: NodeBase,
        log: _native.EventLog,
        native: _native.LogReader,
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
        """How many events are missing after the last event that was returned. The next event reports them too."""
        return self._native.trailing_gap(False)[0]

    def close(self) -> None:
        """End the reader. Threads and coroutines that wait for it return."""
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
    """Events that this node has added to a log. They are in its store, and on their way to the other members."""

    __slots__ = ("_log", "number")

    number: int
    """The `LogEvent.number` of the last one."""

    def __init__(self, log: _native.EventLog, number: int) -> None:
        self._log = log
        self.number = number

    def wait(self, others: Others = "majority", timeout: Optional[Duration] = None) -> None:
        """Wait until other members have these events in their stores, and all that this node has added before.

        others: ``"majority"``: this node and the others that have them are more than half of the replica set (see `Write.wait`).
            ``"all"``: all of them. A number: at least that many others.
        timeout: None: wait for ever.

        `TimeoutError`: not enough members have confirmed them in time. They stay in the log, and are still on their way.
        `CanceledError`: the node was stopped or the log was closed meanwhile.
        """
        self._log.wait(self.number, others_number(others), seconds(timeout, "timeout"))


class EventLogBase:
    """The common part of `bruit.EventLog` and `bruit.aio.EventLog`."""

    def __init__(self, log: _native.EventLog, node: NodeBase) -> None:
        self._log = log
        # A node that is in use must not go away.
        self._node = node

    def __reduce__(self) -> Any:
        raise TypeError("an EventLog cannot be copied or pickled: it is shared by the members of a cluster")

    def __repr__(self) -> str:
        return f"<bruit.EventLog {self._log.name!r} of {self._node!r}>"

    def __len__(self) -> int:
        """About how many events this member keeps."""
        return len(self._log)

    def __bool__(self) -> bool:
        return True

    @property
    def name(self) -> str:
        """The name under which the members share it."""
        return self._log.name

    @property
    def is_complete(self) -> bool:
        """True if this node has all events that the others kept when it opened the log, or if it is alone."""
        return self._log.is_complete

    def read(
        self,
        topic: str = "",
        *,
        position: Optional[int] = None,
        own: Optional[bool] = None,
        timeout: Optional[Duration] = None,
    ) -> LogReader:
        """Read the events that the members keep, and then end: ``events = list(orders.read())``.

        If this member has just opened the log, the reader first waits for what the others have. The arguments are those of
        `follow`. With `one_order` it ends at the last ordered event, which can precede an acknowledged append.

        It never ends early in silence: `LogReader` lists the errors. In particular, `timeout` raises `TimeoutError`.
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
        """Read the events that are kept, and then those to come.

            for event in orders.follow("billing"):
                handle(event)
                event.done()

        reader: a name. The reader goes on after the last event that was `LogEvent.done`, also after a restart of the node if it
            has a `data_dir`. Each member has its own readers. None: begin with the first event that is kept.
        topic: only events whose topic begins with this.
        position: go on after an event with this `LogEvent.position`, instead of a name. If the log does not have that position,
            the reader begins with the first event that is kept, and the event's `LogEvent.missing` is -1. If retention has passed
            the position, `missing` says by how many events.
        own: True: only events of this node. False: only those of others.
        timeout: the iteration ends after this time without an event, or raises as `LogReader` says. None: never.
        """
        if reader is None:
            native = self._log.read(topic, position, own, False)
        elif position is None:
            native = self._log.follow(reader, topic, own)
        else:
            raise InvalidError("follow: expected either a reader's name or a position, not both; the name has a position")
        return LogReader(self._node, self._log, native, reader, timeout, is_filtered=bool(topic) or own is not None)

    def compare(self, a: LogEvent, b: LogEvent) -> Literal["before", "after", "concurrent", "equal"]:
        """Which of two events of this log came first.

        ``"before"``: the writer of `b` had `a` when it wrote. ``"after"``: the other way round. ``"concurrent"``: neither writer
        had the other's event. The clocks of the members do not matter.

        `NotFoundError`: this member does not keep one of them any more.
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
        """What happens from now on: events that this node adds, events that come from others, and what members exchange.

            for activity in orders.activity(created=False, exchanged=False):
                print(activity.event, "came from", activity.sender)

        topic: only events whose topic begins with this.
        member: only events that this member wrote, and exchanges with it.
        timeout: the iteration ends after this time without anything. None: never.

        Unlike `follow` this has nothing that was there before, and a slow reader may miss something (`ActivityLost`).
        """
        from bruit._exchange import LogActivity

        native = self._log.activity((created, received, exchanged), topic, member)
        return LogActivity(self._node, self._log, native, timeout)

    def choose_by(self, choice: Literal["any", "robin", "oldest", "reliable"]) -> None:
        """Say how this node chooses the members that it compares with, from now on.

        ``"any"``: any of them, as at first. ``"robin"``: one after the other. ``"oldest"``: the one that waits for the longest
        time. ``"reliable"``: mostly the one that has answered best; each of the others gets its turn as well.
        """
        self._log.choose_by(choice)

    def close(self) -> None:
        """Close the log at this node, with all objects and readers for it.

        The other members keep theirs. Without this call the log stays open until the node is stopped.
        """
        self._log.close()

    def __enter__(self: L) -> L:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class EventLog(EventLogBase):
    """A log of events that all members share: ``orders = node.log("orders")``.

        orders.append(b"17", topic="paid").wait("majority", timeout=1)

        for event in orders.follow("billing"):
            handle(event)
            event.done()

    Every member that has the log open keeps all events. Each reader gets each event once, and never before an event that its
    writer had read. With the option `data_dir` the events are on disk.
    """

    def append(self, data: Data, topic: str = "") -> Appended:
        """Add an event. When this returns, it is in this member's store: on disk if the node has a `data_dir`.

        `InvalidError`: the topic has more than 64 bytes, or control characters. `TooBigError`: the event has more than 256 KiB.
        `StateError`: the log or the node is closed. After these errors nothing was added. `IoError`: the store has failed. The
        text says what became of the event, and nothing is added any more until the log is opened again.
        """
        return Appended(self._log, self._log.append([(topic, data)]))

    def append_all(self, events: Iterable[tuple[str, Data]]) -> Appended:
        """Add several events in this order, each with its topic: ``orders.append_all([("paid", b"17"), ("sent", b"17")])``.

        This is much faster than one after another. The errors are those of `append`. If one event is refused, none is added.
        """
        return Appended(self._log, self._log.append(list(events)))

    def exchange(self, member: Optional[str] = None, timeout: Optional[Duration] = None) -> Exchange:
        """Compare with another member now, and return what came of it. Afterwards each of the two has what the other one had.

        member: its name. None: one is chosen, as `choose_by` says.
        timeout: None: wait for ever.

        Members do this by themselves as well. `NotFoundError`: no such member has it open, as far as this node knows.
        `UnreachableError`: the member is gone. `TimeoutError`: it does not answer, or the time is over. Then what is missing
        comes in the background.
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
        """Call ``fn(event)`` for each event that `follow` would return. Can be used as a decorator.

            @orders.on_event(reader="billing", topic="paid")
            def bill(event):
                ...
                event.done()

        Each handler has a thread of its own, so a slow one delays no other. An exception is logged, and the next event follows.
        `Subscription.cancel` ends it, and so does the end of the log or of the node.
        """
        if fn is None:
            return lambda given: self.on_event(given, reader=reader, topic=topic, position=position, own=own)
        check_handler("on_event", fn)
        check_is_function("on_event", fn)
        callbacks = self._node._callbacks_made()
        return OwnThread(callbacks, fn, self.follow(reader, topic, position=position, own=own), f"bruit-log {self.name}")
