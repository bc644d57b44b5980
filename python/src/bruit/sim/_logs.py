"""The event logs of a simulated node, with their readers and consumers."""

from __future__ import annotations

from typing import Any, Callable, Optional, TypeVar

from bruit import _native, aio
from bruit._loop_waker import finished
from bruit._message import Data
from bruit.errors import TimeoutError
from bruit.sim._process import NOT_YET, POLL, Pending, Queue, StandIn
from bruit.sim._replica import Replica

T = TypeVar("T")

# Seconds that a purge or an idempotent append waits for the replica, as on a real node.
_CATCH_UP = 30.0

# Seconds from an append to its result, in which a crash leaves the outcome unknown to the caller. Chosen.
_APPEND = 0.0005


class EventLog(aio.EventLog):
    async def _when_current(self, call: Callable[[], T]) -> T:
        log: Any = self._log
        await finished(log.catch_up())
        return call()


class Log(Replica, StandIn):
    """Stands in for `_native.EventLog`."""

    _REAL = _native.EventLog

    def __len__(self) -> int:
        return self.native.count()

    @property
    def is_complete(self) -> bool:
        return self.native.is_complete()

    @property
    def is_ordered(self) -> bool:
        return self.native.is_ordered()

    def end_store(self) -> None:
        """There is no custom store."""

    def catch_up(self) -> Pending:
        late = TimeoutError(f'log "{self.name}": this member has not caught up; nothing changed')
        return Pending(self.process, lambda: self.native.is_current() or NOT_YET, _CATCH_UP, lambda: late, POLL)

    def append(self, events: list[tuple[str, Data]], key: Optional[bytes]) -> tuple[int, bool]:
        return self.native.append(events, key)

    def append_start(self, events: list[tuple[str, Data]], _waker: object, token: int) -> None:
        loop, (number, _) = self.process.loop, self.append(events, None)
        loop.call_later(_APPEND, loop.bruit_waker.wake, token, number.to_bytes(8, "little"))

    def purge(self) -> None:
        self.native.purge()

    def wait_start(self, event: int, others: int, _waker: object, token: int) -> Optional[int]:
        return self.begin_wait(event, others, False, token)

    def wait(self, event: int, others: int, _timeout: Optional[float]) -> None:
        self.native.time_out(event, others, False)

    def read(self, raw: _native._RawSelection, position: Optional[int], is_own: Optional[bool], to_end: bool) -> Reader:
        return self.adopt(Reader(self, self.native.select(raw, position), is_own, to_end))

    def place(self, reader: str) -> Optional[int]:
        return self.native.place(reader)

    def done(self, reader: str, position: int) -> None:
        self.native.done(reader, position)

    def consume(self, group: str, raw: Any) -> Consumer:
        return self.adopt(Consumer(self, self.native.consume(group, raw)))

    def settle(self, job: _native._RawJob, verdict: str, time: Optional[float]) -> None:
        self.native.settle(job, verdict, time)


class Reader(Queue):
    """Yields events, each with the size of the gap before it."""

    def __init__(self, log: Log, native: _native.SimReader, is_own: Optional[bool], to_end: bool) -> None:
        super().__init__(log.process)
        self._log, self._native, self._is_own, self._to_end = log.native, native, is_own, to_end
        self._gap, self._is_gap_unknown = 0, False
        self.is_finished = False

    @property
    def is_stalled(self) -> bool:
        return self._native.is_stalled

    def pop(self) -> Any:
        while not self.ended and (item := self._log.read(self._native)) is not None:
            if isinstance(item, int):
                self._gap += max(item, 0)
                self._is_gap_unknown |= item < 0
            elif isinstance(item, str):
                if self._to_end:
                    self.is_finished = True
                    # The caller has checked `ended` already, and is about to wait.
                    self._process.wake_at_news(self._token)
                    self.close()
            elif self._is_own in (None, item[6]):
                missing = -1 if self._is_gap_unknown else self._gap
                self._gap, self._is_gap_unknown = 0, False
                return (*item[:7], missing, item[8])
        return None

    def trailing_gap(self, take: bool) -> tuple[int, int]:
        missing = -1 if self._is_gap_unknown and self._native.has_lost else self._gap
        if take and missing:
            self._gap, self._is_gap_unknown = 0, self._is_gap_unknown and missing > 0
        return missing, self._native.place


class Consumer(Queue):
    def __init__(self, log: Log, number: int) -> None:
        super().__init__(log.process)
        self._log, self._number = log.native, number

    @property
    def is_stalled(self) -> bool:
        return not self.ended and not self._log.has_coordinator(self._number)

    def pop(self) -> Any:
        return None if self.ended else self._log.take_job(self._number)

    def close(self) -> None:
        if not self.ended:
            self._process.clean_up(self._log.close_consumer, self._number)
        super().close()

    def __del__(self) -> None:
        if not self.ended:
            self._process.clean_up(self._log.close_consumer, self._number, later=True)
