"""Typed events, and state that is computed from the events of a log.

    @dataclass
    class Paid:
        order: str
        amount: int

    orders = TypedLog(node.log("orders"), Paid)
    orders.append(Paid("17", 20))

    def add(totals, event):
        paid = orders.value(event)
        if isinstance(paid, Paid):
            totals[paid.order] = totals.get(paid.order, 0) + paid.amount

    totals = Projection(orders.log, dict, add, path="totals.json")
    print(totals.catch_up().state)

Both work with `bruit.EventLog` and with `bruit.aio.EventLog`.
"""

from __future__ import annotations

import contextlib
import json
import os
from typing import Any, Callable, Generic, Optional, Protocol, TypeVar, Union

from bruit._convert import Duration
from bruit._eventlog import EventLogBase, LogEvent
from bruit._message import Data
from bruit.errors import CorruptError, InvalidError, LostError, UnsupportedError
from bruit.typed import JSON, Codec, Types

__all__ = ["Projection", "TypedLog"]

A = TypeVar("A", covariant=True)
S = TypeVar("S")


class Appendable(Protocol[A]):
    """A log to which `TypedLog` appends: ``append`` returns an `Appended`, or a coroutine."""

    def append(self, data: Data, topic: str = "") -> A: ...


class TypedLog(Generic[A]):
    """A log whose events are objects: ``orders = TypedLog(node.log("orders"), Paid, Sent)``.

        orders.append(Paid("17", 20)).wait("majority")
        for event in orders.log.follow("billing"):
            match orders.value(event):
                case Paid(order, amount): ...
            event.done()

    An event's topic is the name of its class, and its data is JSON: ``{"version": 1, "value": {"order": "17", "amount": 20}}``.
    So a reader can ask for one class by its topic, and programs in other languages can read and write the events.
    """

    def __init__(self, log: Appendable[A], *classes: type, codec: Codec = JSON) -> None:
        self.log: Any = log
        """The log itself, to read it."""
        self.types = Types(*classes, codec=codec)
        """The classes."""
        self.add = self.types.add

    def append(self, value: object) -> A:
        """Append an object. Returns what the `append` of the log returns; for a log of `bruit.aio` that is to be awaited.

        `InvalidError`: its class was not added.
        """
        name, data = self.types.encode(value)
        log: Appendable[A] = self.log
        return log.append(data, name)

    def value(self, event: LogEvent) -> Any:
        """The object of an event. None: there is no class of this name here, or only an earlier version of it.

        So a member with an older program reads on. `CorruptError`: the event should be such an object, and is not.
        """
        try:
            return self.types.decode(event.topic, event.data)
        except UnsupportedError:
            return None


class Projection(Generic[S]):
    """State that is computed from the events of a log, each of which counts exactly once.

        def count(counts, event):
            counts[event.topic] = counts.get(event.topic, 0) + 1

        counts = Projection(orders, dict, count, path="counts.json")
        counts.catch_up()                           # apply the events that are there
        orders.on_event(counts.take, position=counts.position)     # and then those to come

    log: the log.
    start: makes the state without events.
    apply: ``apply(state, event)`` changes the state, or returns a new one.
    path: a file for snapshots. If there is one, the projection goes on from it.
    every: a snapshot is written after this many events, and by `save`.
    version: of `start` and `apply`. A snapshot of another version is not used: the state is computed anew.

    A snapshot has the state together with the events that are in it, and replaces the one before as a whole. So after a crash no
    event counts twice and none is left out. A snapshot also fits another member's copy of the log.

    The state must be what JSON can have, unless `dump` and `load` turn it into that and back.
    """

    def __init__(
        self,
        log: EventLogBase,
        start: Callable[[], S],
        apply: Callable[[S, LogEvent], Optional[S]],
        *,
        path: Union[str, os.PathLike[str], None] = None,
        every: int = 1000,
        version: int = 1,
        dump: Optional[Callable[[S], Any]] = None,
        load: Optional[Callable[[Any], S]] = None,
    ) -> None:
        if every < 1:
            raise InvalidError(f"every = {every!r}: expected 1 or more")
        self._log = log
        self._start = start
        self._apply = apply
        self._path = None if path is None else os.fspath(path)
        self._every = every
        self._version = version
        self._dump = dump
        self._load = load
        self.rebuild()
        if self._path is not None:
            with contextlib.suppress(FileNotFoundError), open(self._path, encoding="utf-8") as file:
                self.restore(file.read())

    state: S
    """What the events so far have made of the state."""
    position: Optional[int]
    """Where `EventLog.follow` goes on."""
    missing: int
    """How many events were never applied, because no member kept them any more. With `one_order`, internal records count too."""

    def rebuild(self) -> None:
        """Forget the state. `catch_up` computes it again, from the events that are kept."""
        self.state = self._start()
        self.position = None
        self.missing = 0
        # How many events of each writer have been applied. Readers get them in order.
        self._applied: dict[str, int] = {}
        # Events that gaps have reported, and that no later event of their writer has identified yet.
        self._unidentified = 0
        self._unsaved = 0

    def take(self, event: LogEvent) -> bool:
        """Apply an event, unless it was applied before. Returns whether it was applied. Take events of all topics, in order.

        If `apply` raises, the event does not count as applied, and the exception is passed on.
        """
        applied = self._applied.get(event.writer, 0)
        if event.number <= applied:
            self.position = event.position
            return False
        changed = self._apply(self.state, event)
        if changed is not None:
            self.state = changed
        self._count_missing(max(event.missing, 0), event.number - applied - 1)
        self._applied[event.writer] = event.number
        self.position = event.position
        self._unsaved += 1
        if self._unsaved >= self._every:
            self.save()
        return True

    def _count_missing(self, reported: int, skipped: int) -> None:
        """Count each event once, whether a gap reports it or the numbers of its writer skip it."""
        unidentified = max(self._unidentified + reported - skipped, 0)
        self.missing += skipped + unidentified - self._unidentified
        self._unidentified = unidentified

    def _pass_gap(self, gap: LostError) -> None:
        self._count_missing(max(gap.missing, 1), 0)
        self.position = gap.position

    def catch_up(self, timeout: Optional[Duration] = None) -> Projection[S]:
        """Apply the events of `EventLog.read`, and return this object. Events that are gone count in `missing`.

        `TimeoutError`: no event came for `timeout`, and there may be more. The events so far are applied.
        """
        events = self._log.read(position=self.position, timeout=timeout)
        while True:
            try:
                event = next(events)
            except StopIteration:
                return self
            except LostError as gap:
                self._pass_gap(gap)
            else:
                self.take(event)

    async def acatch_up(self, timeout: Optional[Duration] = None) -> Projection[S]:
        """As `catch_up`, for coroutines."""
        events = self._log.read(position=self.position, timeout=timeout)
        while True:
            try:
                event = await events.__anext__()
            except StopAsyncIteration:
                return self
            except LostError as gap:
                self._pass_gap(gap)
            else:
                self.take(event)

    def snapshot(self) -> str:
        """The state and the events that are in it, as JSON text for `restore`: to keep it in a database, or to send it.

        `TypeError`: JSON cannot have this state, or would change it. (It has no tuples, and its keys are texts.)
        """
        state: Any = self.state if self._dump is None else self._dump(self.state)
        text = json.dumps(state, ensure_ascii=False)
        if self._dump is None and json.loads(text) != state:
            raise TypeError("state: JSON would change it; pass dump= and load=, or use lists, and str as keys")
        rest = {"version": self._version, "position": self.position, "missing": self.missing, "applied": self._applied}
        if self._unidentified:
            rest["unidentified"] = self._unidentified
        return f'{json.dumps(rest)[:-1]}, "state": {text}}}'

    def restore(self, snapshot: str) -> bool:
        """Go on from what `snapshot` returned. Returns False if it has another `version`; then nothing has changed.

        `CorruptError`: this is no snapshot.
        """
        try:
            found = json.loads(snapshot)
            if found["version"] != self._version:
                return False
            state: Any = found["state"] if self._load is None else self._load(found["state"])
            position, missing, applied = found["position"], int(found["missing"]), dict(found["applied"])
            unidentified = int(found.get("unidentified", 0))
        except (ValueError, TypeError, LookupError) as error:
            raise CorruptError(f"this is no snapshot of a projection: {type(error).__name__}: {error}") from error
        self.state, self.position, self.missing, self._applied, self._unsaved = state, position, missing, applied, 0
        self._unidentified = unidentified
        return True

    def save(self) -> None:
        """Write a snapshot to `path`. After a crash there is either this one or the one before."""
        if self._path is None:
            self._unsaved = 0
            return
        text, new = self.snapshot(), f"{self._path}.new"
        with open(new, "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        os.replace(new, self._path)
        self._unsaved = 0
