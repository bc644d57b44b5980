"""Distributed periodic jobs without a scheduler: every member registers a job, and one of them runs it each interval.

    from bruit.jobs import every

    with bruit.Node("a", quorum="a,b,c", ...) as node:

        @every(node, "1d", at="3h")             # each day at 03:00 UTC
        def report():
            ...

With the `quorum` option, a lock selects the runner and the voters record each completed run. If the runner dies, another member
starts the run again. If the job raises, the exception is logged and the job runs again at its next interval. A run is skipped if
no member has the job registered when it is due. `leave` keeps the lock until a running job returns; if the leave times out or the
node is stopped, other members get the lock after `quorum_lease`.

Without voters, consistent hashing (`Node.ring`) selects the runner. That needs no fixed member names, so it suits web server
workers, but a run may be duplicated or skipped during membership changes and partitions.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import threading
import time
from collections.abc import Awaitable
from typing import Callable, Optional, TypeVar

from bruit import _convert, _logging, _threads
from bruit._agreement import AgreedKeys
from bruit._convert import Duration, Tags
from bruit._node_base import NodeBase
from bruit._states import NodeState
from bruit.errors import BruitError, CanceledError, InvalidError, LostError, StateError
from bruit.events import LeaveDone

__all__ = ["every"]

F = TypeVar("F", bound=Callable[[], object])

# The agreed keys that hold each job's lock and the number of its last completed interval.
_KEYS = "bruit.jobs"

# Seconds to wait before retrying unreachable voters. An arbitrary choice.
_RETRY = 5.0


def every(
    node: NodeBase, interval: Duration, *, at: Duration = 0, name: Optional[str] = None, tags: Tags = ()
) -> Callable[[F], F]:
    """Decorate a function so that one member runs it each interval, until the node leaves or stops.

    node: a running `bruit.Node` or `bruit.aio.Node`. The function runs on its own thread. With a `bruit.aio.Node` it may also be
        a coroutine function, which runs in the node's event loop.
    interval: aligned to the Unix epoch on all members: ``"1h"`` runs on the hour, and ``"1d"`` at midnight UTC.
    at: an offset into the interval: ``every(node, "1h", at="5m")`` runs at five past each hour.
    name: the job's cluster-wide name, by default the function's module and name. Jobs created in a loop need distinct names,
        because with voters only one job of each name runs.
    tags: selects the members that have the job, as in `Node.ring`. Without voters the runner is one of these, so omit it only if
        every member has the job.

    Raises `StateError` if the node is not running, or `UnsupportedError` if there are no voters and the node has
    ``membership="partial"``.
    """
    seconds, offset = _convert.seconds(interval, "interval"), _convert.seconds(at, "at")
    if not seconds or offset is None or offset >= seconds:
        raise InvalidError(f"every: expected a positive interval and an `at` shorter than it, not {interval!r} and {at!r}")
    if node.state is not NodeState.RUNNING:
        raise StateError("every: the node is not running; start it first")

    def begin(fn: F) -> F:
        node._check_function("every", fn)
        job = _Job(node, fn, name or f"{fn.__module__}.{fn.__qualname__}", tags, seconds, offset)
        job.is_my_turn_by_ring()
        _threads.Thread(job.run, "bruit-job")
        return fn

    return begin


class _Job:
    def __init__(
        self, node: NodeBase, fn: Callable[[], object], name: str, tags: Tags, interval: float, offset: float
    ) -> None:
        self._node, self._fn, self._name, self._tags = node, fn, name, tags
        self._interval, self._offset = interval, offset
        # The last interval in which this member called the function under the lock.
        self._called: Optional[int] = None

    def run(self) -> None:
        """The job's thread: wait for each interval, and run the job if it is this member's turn."""
        done = self._number()
        with self._node.events(kinds=LeaveDone, buffer=1) as end:
            while not end.ended and self._node.state is NodeState.RUNNING:
                number = self._number()
                if number > done and self._run_once(number):
                    done = number
                # Wake at least once a minute, in case the wall clock is adjusted.
                left = (done + 1) * self._interval + self._offset - time.time()
                end.next(min(left, 60.0) if left > 0 else _RETRY)

    def _number(self) -> int:
        """Return the number of the current interval, which is the same on all members."""
        return int((time.time() - self._offset) // self._interval)

    def _run_once(self, number: int) -> bool:
        """Run the job unless another member does. Returns False to retry, when it is unknown whether anybody has run it."""
        try:
            if self._node.voters:
                self._run_under_lock(number)
            elif self.is_my_turn_by_ring():
                self._call()
        except (CanceledError, StateError):
            pass  # The node is shutting down.
        except BruitError as error:
            _logging.say(logging.WARNING, "job %s: %s", self._name, error)
            return isinstance(error, LostError) and self._called == number
        return True

    def _run_under_lock(self, number: int) -> None:
        keys = AgreedKeys(self._node, _KEYS, self._node._agreed_keys(_KEYS, keep=True))
        # Blocks while another member runs the job.
        with contextlib.ExitStack() as work, keys.lock(self._name) as lock:
            jobs, thread = self._node._jobs, _threads.current_id()
            jobs[thread] = self._node._native.begin_work()
            work.callback(lambda: jobs.pop(thread).release())
            if int(keys.refresh().get(self._name, b"0")) < number:
                lock.check()
                self._called = number
                self._call()
                lock.check()
                keys.put(self._name, str(number))

    def is_my_turn_by_ring(self) -> bool:
        owner = None if self._node.voters else self._node.ring(self._tags).owner(self._name)
        return owner is not None and owner.is_local

    def _call(self) -> None:
        try:
            if inspect.isawaitable(outcome := self._fn()):
                self._await(outcome)
        except Exception as error:
            _logging.say(logging.ERROR, "job %s failed", self._name, error=error)

    def _await(self, outcome: Awaitable[object]) -> None:
        """Run a coroutine in the node's event loop. If `stop` cancels it, wait until it has cleaned up."""
        finding, idle = self._node._finding, threading.Event()
        idle.set()

        async def run() -> None:
            idle.clear()
            try:
                await outcome
            finally:
                idle.set()

        try:
            finding.result(run())
        finally:
            # Poll, because a stopped event loop gives no notice and will never resume the coroutine.
            while finding.loop is not None and finding.loop.is_running() and not idle.wait(_RETRY):
                pass
