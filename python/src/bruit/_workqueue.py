"""The consumers of a group, and their jobs. Both serve threads and asyncio alike."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Callable, Optional

from bruit import _native
from bruit._convert import Duration, seconds
from bruit._iterators import Stream
from bruit._logreader import LogEvent
from bruit.errors import TimeoutError  # noqa: A004

if TYPE_CHECKING:
    from bruit._node_base import NodeBase

# How long an iteration outlasts its timeout while the group has no coordinator, and its shortest wait then. Seconds, chosen.
FAILOVER, RETRY = 30.0, 0.1


class Job(LogEvent):
    """One delivery of an event to a `Consumer`. Its `position` is 0.

    Its methods never block, and work from any thread. Except for `ack`, they raise `LostError` if the job has timed out or is
    already settled. All raise `StateError` once the log is closed.
    """

    __slots__ = ("_consumer", "_handle", "attempt")

    attempt: int
    """Counts the deliveries of this event to the group, from 1."""

    def __init__(self, consumer: Consumer, raw: _native._RawLogEvent, handle: _native._RawJob) -> None:
        super().__init__(consumer._log, None, raw)
        # A consumer that is garbage-collected releases its jobs.
        self._consumer, self._handle, self.attempt = consumer, handle, handle[2]

    def ack(self) -> None:
        """Finish the job. This also counts after its timeout."""
        self._log.settle(self._handle, "ack", None)

    def done(self) -> None:
        """An alias of `ack`."""
        self.ack()

    def retry(self, after: Duration = 0) -> None:
        """Have the job delivered again after a delay. After its last attempt it becomes a dead letter instead."""
        self._log.settle(self._handle, "retry", seconds(after or 0, "after"))

    def extend(self, timeout: Duration) -> None:
        """Let the job time out this long from now."""
        self._log.settle(self._handle, "extend", seconds(timeout, "timeout"))

    def reject(self) -> None:
        """Make the job a dead letter."""
        self._log.settle(self._handle, "reject", None)


class Consumer(Stream[Job]):
    """An iterator (``for`` or ``async for``) over one consumer's share of a group's jobs. `close` releases its unsettled jobs.

    It ends when it, the log or the node is closed, or `timeout` passes without a job. While the group has no coordinator, it
    waits up to 30 s longer, and then raises `TimeoutError`. You can iterate again.
    """

    def __init__(self, node: NodeBase, log: _native.EventLog, native: _native.Subscription, timeout: Optional[Duration]) -> None:
        self._log, self._native = log, native
        super().__init__(node, timeout)

    def __next__(self) -> Job:
        job = self._ready() or next(filter(None, map(self._next, self._timeouts(time.monotonic))), None)
        if job is None:
            self._node._check_failure()
            raise StopIteration
        return job

    async def __anext__(self) -> Job:
        import asyncio

        for timeout in self._timeouts(asyncio.get_running_loop().time):
            if job := await self.anext(timeout):
                return job
        self._node._check_failure()
        raise StopAsyncIteration

    def _timeouts(self, now: Callable[[], float]) -> Iterator[Optional[float]]:
        """Yield until one wait has had a coordinator, because only that shows that there is no job."""
        timeout = None if self._timeout is None else max(self._timeout, RETRY)
        deadline = now() + (timeout or 0) + FAILOVER
        while not self.ended:
            was_stalled = self._native.is_stalled
            if was_stalled and timeout is not None and now() > deadline:
                raise TimeoutError(f"log {self._log.name!r}: the group has no coordinator; run `bruit doctor` for the cause")
            yield RETRY if was_stalled else timeout
            if not was_stalled and not self._native.is_stalled:
                break
        self._check_source()

    def _check_source(self) -> None:
        self._log.check_catalog()

    def _open(self, native: _native.Node) -> Any:
        return self._native

    def _made(self, item: Any) -> Job:
        return Job(self, *item)
