"""Periodic jobs without a scheduler: all members know a job, and one of them runs it each time.

    from bruit.jobs import every

    with bruit.Node("a", quorum="a,b,c", ...) as node:

        @every(node, "1d", at="3h")             # each day at 03:00 UTC
        def report():
            ...

With the option `quorum` a lock decides who runs the job, and a majority remembers that it is done. If the process that runs it
dies, another one begins it again. A job that raises an exception is logged, and its next time comes. A run is skipped if no
member has the job when it is due. `leave` keeps the lock until a running job has ended. If it runs out of time,
or the node is stopped, other members get the lock after `quorum_lease`.

Without voters the ring of members decides (`Node.ring`). That needs no names of members, so it suits the workers of a web server.
But while members come or go, and in a partition, a job may run twice, or be left out once.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import threading
import time
from collections.abc import Awaitable
from typing import Callable, Optional, TypeVar

from bruit import _convert, _log, _threads
from bruit._agreement import AgreedKeys
from bruit._convert import Duration, Tags
from bruit._node import NodeBase
from bruit._states import NodeState
from bruit.errors import BruitError, CanceledError, InvalidError, LostError, StateError
from bruit.events import LeaveDone

__all__ = ["every"]

F = TypeVar("F", bound=Callable[[], object])

# The agreed keys of all jobs: the lock of a job, and the number of the last period in which it ran.
_KEYS = "bruit.jobs"

# How many seconds pass before a member asks the voters again that it could not reach. Chosen by feel.
_RETRY = 5.0


def every(
    node: NodeBase, interval: Duration, *, at: Duration = 0, name: Optional[str] = None, tags: Tags = ()
) -> Callable[[F], F]:
    """A decorator: one of all members runs the function in each interval, until the node leaves or stops.

    node: a running `bruit.Node` or `bruit.aio.Node`. The function runs on a thread of its own. With a `bruit.aio.Node` it may
        also be a coroutine function, which runs in the event loop of the node.
    interval: counts from 1970 in UTC, at all members alike: ``"1h"`` is each full hour, ``"1d"`` each midnight.
    at: so much later: ``every(node, "1h", at="5m")`` is five minutes past each hour.
    name: the name of the job at all members. None: the module and the name of the function. Jobs created in a loop need
        distinct names: with voters, only one job of each name runs.
    tags: which members have the job, as for `Node.ring`. Without voters one of these runs it, so leave this out only if all
        members have the job.

    `StateError`: the node does not run. `UnsupportedError`: there are no voters, and the node has `membership` = partial.
    """
    seconds, offset = _convert.seconds(interval, "interval"), _convert.seconds(at, "at")
    if not seconds or offset is None or offset >= seconds:
        raise InvalidError(f"every: expected an interval above 0 and a shorter `at`, not {interval!r} and {at!r}")
    if node.state is not NodeState.RUNNING:
        raise StateError("every: the node does not run; call this after its start")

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

    def run(self) -> None:
        """The thread of the job: waits for the next interval, and runs the job if it is this member's turn."""
        done = self._number()
        with self._node.events(kinds=LeaveDone, buffer=1) as end:
            while not end.ended and self._node.state is NodeState.RUNNING:
                number = self._number()
                if number > done and self._run_once(number):
                    done = number
                # The clock may be set meanwhile, so look again after a minute.
                left = (done + 1) * self._interval + self._offset - time.time()
                end.next(min(left, 60.0) if left > 0 else _RETRY)

    def _number(self) -> int:
        """The number of the present interval, the same at all members."""
        return int((time.time() - self._offset) // self._interval)

    def _run_once(self, number: int) -> bool:
        """Run the job, unless another member does. False: ask again, because too few voters can be reached."""
        try:
            if self._node.voters:
                self._run_under_lock(number)
            elif self.is_my_turn_by_ring():
                self._call()
        except (CanceledError, StateError):
            pass  # The node ends.
        except BruitError as error:
            _log.say(logging.WARNING, "job %s: %s", self._name, error)
            return isinstance(error, LostError)
        return True

    def _run_under_lock(self, number: int) -> None:
        keys = AgreedKeys(self._node, _KEYS, self._node._agreed_keys(_KEYS, keep=True))
        # This waits while another member runs the job.
        with contextlib.ExitStack() as work, keys.lock(self._name) as lock:
            jobs, thread = self._node._jobs, _threads.current_id()
            jobs[thread] = self._node._native.begin_work()
            work.callback(lambda: jobs.pop(thread).release())
            if int(keys.refresh().get(self._name, b"0")) < number:
                lock.check()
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
            _log.say(logging.ERROR, "job %s failed", self._name, error=error)

    def _await(self, outcome: Awaitable[object]) -> None:
        """Run a coroutine in the node's event loop. `stop` cancels it, and the job lasts until it has cleaned up."""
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
            # An event loop that has ended gives no notice, and will not resume the coroutine.
            while finding.loop is not None and finding.loop.is_running() and not idle.wait(_RETRY):
                pass
