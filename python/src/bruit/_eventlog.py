"""Replicated event logs with causal ordering. `bruit.aio` shares the non-blocking base class."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Callable, Literal, Optional, TypeVar, overload

from bruit import _native
from bruit._callbacks import OwnThread, Subscription, check_is_function
from bruit._collections import Others, others_number
from bruit._convert import Duration, seconds
from bruit._logquery import IdempotencyKey, LogStats, ReaderStats, Time, event_id, key_bytes, milliseconds, selection, whole
from bruit._logreader import EventHandler, LogEvent, LogReader
from bruit._message import Payload, check_handler
from bruit._workqueue import Consumer
from bruit.errors import InvalidError

if TYPE_CHECKING:
    from bruit._exchange import Exchange, LogActivity
    from bruit._node_base import NodeBase

L = TypeVar("L", bound="EventLogBase")


class Appended:
    """Events that this node has appended. They are in the local store and are replicating to the other members."""

    __slots__ = ("_log", "is_duplicate", "number")

    number: int
    """The `LogEvent.number` of the last event."""
    is_duplicate: bool
    """Nothing was appended, because the idempotency key was known. `wait` then waits for the original events."""

    def __init__(self, log: _native.EventLog, number: int, is_duplicate: bool = False) -> None:
        self._log = log
        self.number = number
        self.is_duplicate = is_duplicate

    def wait(self, others: Others = "majority", timeout: Optional[Duration] = None) -> None:
        """Block until other members have stored these events and all that this node appended earlier.

        others: ``"majority"`` waits until more than half of the replica set (see `Write.wait`), counting this node, has the
            events. ``"all"`` waits for the whole set. A number waits for at least that many other members.
        timeout: None waits forever.

        Raises `TimeoutError` if too few members acknowledge in time; the events stay in the log and keep replicating. Raises
        `CanceledError` if the node is stopped or the log is closed during the wait. Raises `LostError` if retention has
        removed events before enough members had stored them.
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
        """Return the approximate number of events that this member retains. A client asks a store, as `stats` does."""
        return self._log.try_len()

    def __bool__(self) -> bool:
        return True

    @property
    def name(self) -> str:
        """The cluster-wide name of the log."""
        return self._log.name

    @property
    def is_complete(self) -> bool:
        """True if this node has every event that the others retained when it opened the log, or if it is alone.

        If the only other replica dies partway through the catch-up, it stays false until that one returns or is forgotten.
        If it is gone for good, this becomes true after a WARNING.
        """
        return self._log.is_complete

    def read(
        self,
        topic: str = "",
        *,
        position: Optional[int] = None,
        own: Optional[bool] = None,
        timeout: Optional[Duration] = None,
        since: Optional[Time] = None,
        until: Optional[Time] = None,
        member: Optional[str] = None,
        writer: Optional[str] = None,
        after: int = 0,
        last: Optional[int] = None,
    ) -> LogReader:
        """Read the retained events, then stop: ``events = list(orders.read())``.

        If this member has just opened the log, the reader first waits to catch up with the others. With `one_order` it also waits
        until this member's own events have their positions. Arguments are as for `follow`.

        The reader never stops early silently. In particular, an expired `timeout` raises `TimeoutError`; `LogReader` lists all
        the errors.
        """
        native = self._log.read(selection(topic, since, until, member, writer, after, last), position, own, True)
        return LogReader(self._node, self._log, native, None, timeout, to_end=True)

    def follow(
        self,
        reader: Optional[str] = None,
        topic: str = "",
        *,
        position: Optional[int] = None,
        own: Optional[bool] = None,
        timeout: Optional[Duration] = None,
        since: Optional[Time] = None,
        until: Optional[Time] = None,
        member: Optional[str] = None,
        writer: Optional[str] = None,
        after: int = 0,
        last: Optional[int] = None,
        start: Literal["oldest", "end"] = "oldest",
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
        since, until: only events created from `since` and before `until`, by their writers' clocks: datetimes or Unix seconds.
        member, writer, after: only events with this `LogEvent.member` or `LogEvent.writer`, and a higher `LogEvent.number`.
        last: without a position, start this many events before the end, counting all topics.
        start: ``"end"`` is short for ``last=0``: only new events.
        """
        if reader is not None and position is not None:
            raise InvalidError("follow: expected a reader name or a position, not both; a named reader keeps its own position")
        if start not in ("oldest", "end"):
            raise InvalidError(f"start is {start!r}: expected 'oldest' or 'end'")
        selected = selection(topic, since, until, member, writer, after, (last or 0) if start == "end" else last)
        native = self._log.read(selected, position if reader is None else self._log.place(reader), own, False)
        return LogReader(self._node, self._log, native, reader, timeout, is_filtered=any(selected[:-1]) or own is not None)

    def consume(
        self,
        group: str,
        topic: str = "",
        *,
        ack_timeout: Duration = 30,
        max_attempts: Optional[int] = None,
        dead_letter: Optional[str] = None,
        max_unacked: int = 4096,
        concurrency: Optional[int] = None,
        ordered: bool = False,
        timeout: Optional[Duration] = None,
        since: Optional[Time] = None,
    ) -> Consumer:
        """Join a consumer group. Each event goes to one consumer of the group, at least once.

            for job in orders.consume("billing", max_attempts=5):
                handle(job.data)
                job.ack()

        group: a cluster-wide name. A new group starts at the oldest stored event.
        topic: only events whose topic starts with this prefix. The same name with another prefix is another group.
        ack_timeout: a job that is not settled in this time is delivered again.
        max_attempts: after this many deliveries an event becomes a dead letter.
        dead_letter: the topic under which dead letters are appended to this log. The default is ``dead-letter/GROUP/TOPIC``.
        max_unacked: how many jobs of the whole group may be running or prefetched.
        concurrency: how many unsettled jobs this consumer may have.
        ordered: deliver an event only after the earlier ones of its topic are finished.
        timeout: stop iterating after this long without a job, but at least 0.1 s. None waits forever. See `Consumer` for stalls.
        since: a new group skips the events created before this datetime or these Unix seconds. An existing group ignores it.

        Raises `RefusedError` if this member may not read all selected topics.
        """
        limits = {"max_attempts": max_attempts, "max_unacked": max_unacked, "concurrency": concurrency}
        attempts, unacked, at_once = (0 if limit is None else whole(name, limit, 1, 32) for name, limit in limits.items())
        start = 0 if since is None else milliseconds("since", since)
        options = (topic, seconds(ack_timeout, "ack_timeout"), attempts, dead_letter or "", unacked, at_once, ordered, start)
        return Consumer(self._node, self._log, self._log.consume(group, options), timeout)

    def get(self, id: str) -> Optional[LogEvent]:  # noqa: A002
        """Return the event with this `LogEvent.id` if this member has it. Its `position` is 0."""
        raw = self._log.get(event_id(id))
        return None if raw is None else LogEvent(self._log, None, raw)

    def stats(self) -> LogStats:
        """Describe this member's replica as it is now. A client asks a store."""
        return LogStats(*self._log.stats())

    def readers(self) -> list[ReaderStats]:
        """List this member's named readers and then all consumer groups, with their lag. It reads their backlogs."""
        return [ReaderStats(*raw) for raw in self._log.readers()]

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

    The stores hold the events. Without stores, every member that opens the log holds them, on disk if it has a `data_dir`. Each
    reader receives each event once, in causal order: never before an event that its writer had read.
    """

    def append(self, data: Payload, topic: str = "", *, idempotency_key: Optional[IdempotencyKey] = None) -> Appended:
        """Append an event. On return it is in this member's store, and fsynced if the node has a `data_dir`.

        In a cluster with stores, a majority of them has fsynced it; in edition 1 that is true only at a client. After
        `store_timeout` the call raises `TimeoutError`, which says whether the event may still be stored.

        idempotency_key: append nothing if this member has a recent event with the same key. The call first waits until this
            member has caught up.

        Nothing is appended if the call raises:

        - `TimeoutError`: with a key, this member has not caught up within 30 s.
        - `InvalidError`: the topic exceeds 64 bytes or contains control characters.
        - `TooBigError`: the event exceeds 256 KiB.
        - `LimitError`: the log has `keep_unacked`, and unfinished jobs fill it.
        - `StateError`: the log or the node is closed.

        `IoError` means that the store has failed. Its message says what happened to the event, and further appends fail until you
        reopen the log.
        """
        return self.append_all([(topic, data)], idempotency_key=idempotency_key)

    def append_all(self, events: Iterable[tuple[str, Payload]], *, idempotency_key: Optional[IdempotencyKey] = None) -> Appended:
        """Append a batch of ``(topic, data)`` events in order: ``orders.append_all([("paid", b"17"), ("sent", b"17")])``.

        This is much faster than separate appends. If one event is rejected, none is appended. Errors are as for `append`.
        """
        if (key := key_bytes(idempotency_key)) is not None:
            self._log.catch_up().wait_result()
        return Appended(self._log, *self._log.append(list(events), key))

    def purge(self) -> None:
        """Remove the events that this member has from all replicas. Concurrent appends stay, and readers that lag get a gap.

        It first waits until this member has caught up, and raises `TimeoutError` after 30 s.
        """
        self._log.catch_up().wait_result()
        self._log.purge()

    def delete_group(self, group: str, topic: str = "") -> None:
        """Delete the consumer group with this name and topic prefix on all replicas. A later consumer starts a new group.

        It first waits like `purge`. Raises `NotFoundError` if there is no such group, and `BusyError` if it has consumers.
        """
        self._log.delete_group(group, topic).wait_result()

    def redrive(self, group: str, topic: str = "") -> int:
        """Hand a group's dead letters back to it as new jobs, and return their number. Other groups do not get them.

        It first waits like `purge`. Raises `NotFoundError` if there is no group with this name and topic prefix.
        """
        return self._log.redrive(group, topic).wait_result()

    def settled(self: L, timeout: Optional[Duration] = None) -> L:
        """Block until the log has synchronized, and return `self`. In edition 2, opening it has done so already.

        Raises `TimeoutError`, with the cause, if that takes longer. Replication continues. In edition 2 the default is the
        limit of an opening: `store_timeout` without progress.
        """
        self._log.settled(seconds(timeout, "timeout")).wait_result()
        return self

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
