"""Distributed periodic jobs without a scheduler: every member registers a job, and one of them runs it each interval.

    from bruit.jobs import cron, every

    with bruit.Node("a", quorum="a,b,c", ...) as node:

        @every(node, "1d", at="3h")             # each day at 03:00 UTC
        def report():
            ...

        @cron(node, "30 8 * * MON-FRI", timezone="Europe/Paris")
        def remind():
            ...

With voters, a lock selects the runner and the voters record each completed run. If the runner dies, another member starts the run
again. If the job raises, the exception is logged and the job runs again when it is next due. If no member has the job when it is
due, the next member to register it runs it late. A graceful exit waits for a running job; if that times out or the node is
stopped, other members get the lock after `quorum_lease`.

Without voters, consistent hashing (`Node.ring`) selects the runner. A run may then be duplicated or skipped during membership
changes and partitions.
"""

from __future__ import annotations

import contextlib
import datetime
import inspect
import json
import logging
import threading
import time
from collections.abc import Awaitable
from typing import Callable, Optional, TypeVar, Union

from bruit import _logging, _threads
from bruit._agreement import AgreedKeys
from bruit._convert import Duration, Tags
from bruit._node_base import NodeBase
from bruit._schedules import Cron, Interval, Run, Schedule
from bruit._states import NodeState
from bruit.errors import BruitError, CanceledError, InvalidError, StateError
from bruit.events import LeaveDone

__all__ = ["cron", "every"]

F = TypeVar("F", bound=Callable[[], object])

# The agreed keys that hold each job's lock and its `_Record`.
_KEYS = "bruit.jobs"

# Seconds to wait before retrying unreachable voters. An arbitrary choice.
_RETRY = 1.0


def every(
    node: NodeBase, interval: Duration, *, at: Duration = 0, name: Optional[str] = None, tags: Tags = (), catch_up: bool = True
) -> Callable[[F], F]:
    """Decorate a function so that one member runs it each interval, until the node leaves or stops.

    node: a running `bruit.Node` or `bruit.aio.Node`. The function runs on its own thread. With a `bruit.aio.Node` it may also be
        a coroutine function, which runs in the node's event loop.
    interval: aligned to the Unix epoch on all members: ``"1h"`` runs on the hour, and ``"1d"`` at midnight UTC.
    at: an offset into the interval: ``every(node, "1h", at="5m")`` runs at five past each hour.
    name: the job's cluster-wide name, by default the function's module and name. Jobs created in a loop need distinct names.
    tags: selects the members that have the job, as in `Node.ring`. Without voters the runner is one of these, so omit it only if
        every member has the job.
    catch_up: with voters, run the job now if its latest run fell due while no member had it. Several missed runs count as one.

    Raises:

    - `StateError`: the node is not running. A `bruit.worker` accepts jobs before it starts.
    - `InvalidError`: there are voters, and the node already has a job with this name. Without voters this is a warning.
    - `UnsupportedError`: there are no voters, and the node has ``membership="partial"``.
    """
    return _decorator("every", node, Interval(interval, at), name, tags, catch_up)


def cron(
    node: NodeBase,
    expression: str,
    *,
    timezone: Union[str, datetime.tzinfo] = datetime.timezone.utc,
    name: Optional[str] = None,
    tags: Tags = (),
    catch_up: bool = True,
) -> Callable[[F], F]:
    """Like `every`, on a cron schedule. It requires the extra ``bruit[cron]``.

    expression: ``"minute hour day month weekday"``, as in crontab(5).
    timezone: an IANA name or a `tzinfo`. A job with a fixed time of day runs once even if daylight saving time skips or repeats
        that time.

    Raises `InvalidError` for a malformed expression or an unknown time zone, and the errors of `every`.
    """
    return _decorator("cron", node, Cron(expression, timezone), name, tags, catch_up)


def _decorator(
    call: str, node: NodeBase, schedule: Schedule, name: Optional[str], tags: Tags, catch_up: bool
) -> Callable[[F], F]:
    if node.state is not NodeState.RUNNING and node._deferred is None:
        raise StateError(f"{call}: the node is not running; start it first")

    def register(fn: F) -> F:
        node._check_function(call, fn)
        job = _Job(node, fn, name or f"{fn.__module__}.{fn.__qualname__}", tags, schedule, catch_up)
        if node._deferred is None:
            job.start()
        else:
            node._deferred.append(job.start)
        return fn

    return register


class _Record:
    """What the voters know of a job: when it was first registered, and when its last completed run was due.

    The job's own key holds that run's number, which is all that release 0.1.1 reads and writes. A number means nothing once the
    schedule changes, so a second key holds the times.
    """

    def __init__(self, keys: AgreedKeys, key: str) -> None:
        self._keys, self._key, self._times_key = keys.refresh(), key, f"{key}/bruit.times"
        self._number = int(keys.get(key, b"0"))
        times = json.loads(keys.get(self._times_key, b"{}"))
        self._done: float = times.get("done", 0.0)
        self.since: Optional[float] = times.get("since", 0.0 if self._number else None)

    def covers(self, run: Run) -> bool:
        # A member whose clock is ahead may have recorded the next number.
        return run.due <= self._done or self._number in (run.number, run.number + 1)

    def create(self, since: float) -> None:
        self._keys.put(self._times_key, json.dumps({"since": since}))

    def complete(self, run: Run) -> None:
        self._keys.write({self._key: str(run.number), self._times_key: json.dumps({"done": run.due})})


class _Job:
    def __init__(
        self, node: NodeBase, fn: Callable[[], object], name: str, tags: Tags, schedule: Schedule, catch_up: bool
    ) -> None:
        self._node, self._fn, self._name, self._tags = node, fn, name, tags
        self._schedule, self._catch_up = schedule, catch_up
        self._key = name
        self._registered = 0.0
        # The last run for which this member called the function.
        self._called: Optional[Run] = None

    def start(self) -> None:
        # Raises for malformed tags and for partial membership.
        self._is_my_turn_by_ring()
        if (count := self._node._jobs.register(self._name)) > 1:
            problem = f"job {self._name!r} is already registered on {self._node.name}; give each job its own name=…"
            if self._node.voters:
                raise InvalidError(problem)
            _logging.say(logging.WARNING, "%s", problem)
            # Voters may appear later.
            self._key = f"{self._name}#{count}"
        self._registered = time.time()
        _threads.Thread(self._run, "bruit-job")

    def _run(self) -> None:
        """The job's thread: wait until a run is due, and perform it if it is this member's turn."""
        due = 0.0
        # These errors mean that the node is shutting down.
        with contextlib.suppress(CanceledError, StateError), self._node.events(kinds=LeaveDone, buffer=1) as end:
            while not end.ended and self._node.state is NodeState.RUNNING:
                if (left := due - time.time()) > 0:
                    # Wake at least once a minute, in case the wall clock is adjusted.
                    end.next(min(left, 60.0))
                elif (run := self._attempt()) is not None:
                    due = self._schedule.after(run)
                else:
                    end.next(_RETRY)

    def _attempt(self) -> Optional[Run]:
        """Perform the latest run unless another member does, and return it. Returns None if its outcome is unknown."""
        try:
            return self._run_under_lock() if self._node.voters else self._run_by_ring()
        except (CanceledError, StateError):
            return None  # The node is shutting down.
        except BruitError as error:
            _logging.say(logging.WARNING, "job %s: %s", self._name, error)
            return None

    def _run_under_lock(self) -> Run:
        keys = AgreedKeys(self._node, _KEYS, self._node._agreed_keys(_KEYS, keep=True))
        # Without a quorum this raises, whereas the lock would wait silently.
        if _Record(keys, self._key).covers(run := self._schedule.latest(time.time())):
            return run
        # Blocks while another member runs the job.
        with contextlib.ExitStack() as work, keys.lock(self._key) as lock:
            work.enter_context(self._node._jobs.running(self._node._native))
            record, run = _Record(keys, self._key), self._schedule.latest(time.time())
            was_missed = self._catch_up and record.since is not None and record.since < run.due
            if (was_missed or self._registered < run.due) and not record.covers(run):
                lock.check()
                self._call(run)
                lock.check()
                record.complete(run)
            elif record.since is None:
                record.create(self._registered)
        return run

    def _run_by_ring(self) -> Run:
        run = self._schedule.latest(time.time())
        if self._registered < run.due and self._is_my_turn_by_ring():
            with self._node._jobs.running(self._node._native):
                self._call(run)
        return run

    def _is_my_turn_by_ring(self) -> bool:
        owner = None if self._node.voters else self._node.ring(self._tags).owner(self._name)
        return owner is not None and owner.is_local

    def _call(self, run: Run) -> None:
        if run == self._called:
            return  # Only its record is missing.
        self._called = run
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
