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
again. If the job raises or calls `sys.exit`, it runs again when it is next due. If no member has the job when it is due, the next
member to register it runs it late. A graceful exit waits for a running job; if that times out or the node is stopped,
other members get the lock after `quorum_lease`.

Without voters, consistent hashing (`Node.ring`) selects the runner. A run may then be duplicated or skipped during membership
changes and partitions.
"""

from __future__ import annotations

import datetime
import functools
import inspect
import logging
import threading
import zoneinfo
from collections.abc import Awaitable
from typing import Callable, Optional, TypeVar, Union

from bruit import _convert, _logging, _native, _threads
from bruit._convert import Duration, Tags
from bruit._loop_waker import finished
from bruit._node_base import NodeBase
from bruit._states import NodeState
from bruit.errors import InvalidError, StateError

__all__ = ["cron", "every"]

F = TypeVar("F", bound=Callable[[], object])

# Seconds between checks whether a coroutine's event loop has stopped, which gives no notice. Not derived.
_LOOP_CHECK = 1.0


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
    period, offset = _convert.seconds(interval, "interval"), _convert.seconds(at, "at")
    if period is None or offset is None:
        raise InvalidError(f"every: expected a finite interval and `at`, not {interval!r} and {at!r}")
    return _decorator("every", node, _native.Schedule.every(period, offset), name, tags, catch_up)


def cron(
    node: NodeBase,
    expression: str,
    *,
    timezone: Union[str, datetime.tzinfo] = datetime.timezone.utc,
    name: Optional[str] = None,
    tags: Tags = (),
    catch_up: bool = True,
) -> Callable[[F], F]:
    """Like `every`, on a cron schedule.

    expression: ``"minute hour day month weekday"``, as in crontab(5), or a name such as ``"@daily"``.
    timezone: an IANA name or a `tzinfo`. A job with a fixed time of day runs once even if daylight saving time skips or repeats
        that time.

    Raises `InvalidError` for a malformed expression or an unknown time zone, and the errors of `every`.
    """
    return _decorator("cron", node, _cron_schedule(expression, timezone), name, tags, catch_up)


def _cron_schedule(expression: str, timezone: Union[str, datetime.tzinfo]) -> _native.Schedule:
    try:
        zone = timezone if isinstance(timezone, datetime.tzinfo) else zoneinfo.ZoneInfo(timezone)
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, TypeError, OSError):
        raise InvalidError(
            f"cron: unknown time zone {timezone!r}; use an IANA name such as 'Europe/Paris', or install the tzdata package"
        ) from None

    def offset(at: int) -> int:
        return int((datetime.datetime.fromtimestamp(at, zone).utcoffset() or datetime.timedelta()).total_seconds())

    return _native.Schedule.cron(expression, None if zone is datetime.timezone.utc else offset)


def _decorator(
    call: str, node: NodeBase, schedule: _native.Schedule, name: Optional[str], tags: Tags, catch_up: bool
) -> Callable[[F], F]:
    node._check_failure()
    if node.state is not NodeState.RUNNING and node._deferred is None:
        raise StateError(f"{call}: the node is not running; start it first")

    def start(fn: F, name: str) -> None:
        job = _native.PeriodicJob(node._native, name, schedule, _convert.tags(tags, "tags"), catch_up)
        if (spawn := getattr(node, "spawn", None)) is not None:
            spawn(_run_simulated(job, fn, name))
        else:
            _threads.Thread(lambda: _run(job, fn, name, node), "bruit-job")

    def register(fn: F) -> F:
        node._check_function(call, fn)
        begin = functools.partial(start, fn, name or f"{fn.__module__}.{fn.__qualname__}")
        begin() if node._deferred is None else node._deferred.append(begin)
        return fn

    return register


def _run(job: _native.PeriodicJob, fn: Callable[[], object], name: str, node: NodeBase) -> None:
    job.adopt_thread()
    if node.state is NodeState.RUNNING and node.voters:
        node._ensure_voter()
    has_failed = False
    while job.next(has_failed).wait_result():
        try:
            outcome = fn()
            error = _await(node, outcome) if inspect.isawaitable(outcome) else None
        except BaseException as raised:
            error = raised
        has_failed = _report(name, error)


async def _run_simulated(job: _native.PeriodicJob, fn: Callable[[], object], name: str) -> None:
    async def call() -> None:
        if inspect.isawaitable(outcome := fn()):
            await outcome

    has_failed = False
    while await finished(job.next(has_failed)):
        has_failed = _report(name, await _caught(call()))


async def _caught(outcome: Awaitable[object]) -> Optional[BaseException]:
    """`SystemExit` would end the whole event loop."""
    try:
        await outcome
    except (Exception, SystemExit) as error:
        return error
    return None


def _report(name: str, error: Optional[BaseException]) -> bool:
    has_failed = error is not None and not (isinstance(error, SystemExit) and error.code in (0, None))
    if has_failed:
        _logging.say(logging.ERROR, "job %s failed", name, error=error)
    return has_failed


def _await(node: NodeBase, outcome: Awaitable[object]) -> Optional[BaseException]:
    """Run a coroutine in the node's event loop, and return its error. If `stop` cancels it, wait until it has cleaned up."""
    finding, idle = node._finding, threading.Event()
    idle.set()

    async def run() -> Optional[BaseException]:
        idle.clear()
        try:
            return await _caught(outcome)
        finally:
            idle.set()

    try:
        error: Optional[BaseException] = finding.result(run())
        return error
    finally:
        while finding.loop is not None and finding.loop.is_running() and not idle.wait(_LOOP_CHECK):
            pass
