"""Interleaves a world's engines with its event loop. Code takes no virtual time: the clock advances when every task waits."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, Optional, TypeVar

from bruit import _native
from bruit.errors import DeadlockError, TimeoutError
from bruit.sim._loop import Loop
from bruit.sim._node import Backend, Node
from bruit.sim._settings import Settings

T = TypeVar("T")

# After this many iterations in one instant the clock advances anyway, so that a task can poll with sleep(0). Chosen.
_SPINS, _SPIN_NS = 100, 1_000_000
# This many iterations without an idle moment are a livelock. Chosen.
_SPINS_MAX = 1_000_000

# How often `close` cancels a task that ignores it. Chosen.
_CANCELS_MAX = 100


class SimulationError(AssertionError):
    """A simulated test has failed. Its ``__cause__`` is the exception, a `DeadlockError`, or a `TimeoutError` at the limit."""

    __module__ = "bruit.sim"

    seed: int
    """The seed that replays the failure."""
    trace: int
    """`World.trace` at the failure. A replay has the same one."""


class Runner:
    def __init__(self, world: _native.SimWorld, seed: int, settings: list[Settings]) -> None:
        self.loop = Loop()
        self.nodes: dict[int, Node] = {}
        self._world, self._seed, self._settings = world, seed, settings
        self._advance(0)
        self.host_new()

    def host_new(self) -> None:
        for i in range(len(self.nodes), len(self._world)):
            self.host(i)

    def host(self, i: int) -> None:
        self.nodes[i] = Node(Backend(self._world.host(i), self.loop, self._settings[i]))
        self.review(i)

    def review(self, i: int) -> None:
        """Make a node's tasks follow the state of its machine."""
        node, (is_up, is_paused) = self.nodes[i], self._world.process(i)
        if not is_up:
            node._crash()
        elif is_paused:
            node._process.is_frozen = True
        else:
            self.loop.thaw(node._process)

    def run(self, coroutine: Coroutine[Any, Any, T], limit: float) -> T:
        with self.loop.running():
            main: asyncio.Task[T] = self.loop.create_task(coroutine)
            obstacle = self._drive(limit, main)
        if main.done():
            obstacle = asyncio.CancelledError("the test was cancelled") if main.cancelled() else main.exception()
        # Such as pytest's skip.
        if obstacle is not None and type(obstacle).__name__ in ("Skipped", "XFailed"):
            raise obstacle
        self._check(obstacle)
        return main.result()

    def run_for(self, span: float) -> None:
        with self.loop.running():
            obstacle = self._drive(span, None)
        self._check(obstacle)

    def close(self) -> None:
        with self.loop.running():
            for i, node in self.nodes.items():
                self._world.kill(i)
                node._crash()
                for subscription in node._handlers:
                    subscription._is_aborted = True
            for _ in range(_CANCELS_MAX):
                for task, owner in list(self.loop.tasks.items()):
                    if owner is not None:
                        self.loop.thaw(owner)
                    task.cancel()
                self.loop.run_ready()
            # The threads that were waiting for those tasks end now.
            self._advance(0)
        self.loop.take_errors()

    def _advance(self, until: int) -> None:
        """Run the world until that time, or until it wakes a task. A call that blocks can run it further."""
        self.loop.now_ns, has_wakeups = self._world.advance(until, self.loop.bruit_waker.native)
        if has_wakeups:
            self.loop.bruit_waker._dispatch()

    def _drive(self, span: float, main: Optional[asyncio.Task[Any]]) -> Optional[BaseException]:
        """Run until `main` is done, an exception is reported or the time is over. Returns what keeps `main` from finishing."""
        loop, spins = self.loop, 0
        self._advance(0)
        end = loop.now_ns + max(round(span * 1e9), span > 0)
        while True:
            loop.run_ready()
            if main is not None and main.done():
                # The tasks that have just ended report their exceptions.
                loop.run_ready()
                return None
            if loop.errors:
                return None
            timer, before = loop.next_timer_ns(), loop.now_ns
            if main is not None and not loop.ready and timer is None and not loop.bruit_waker.waiting:
                return DeadlockError(f"deadlock: no task waits for a timer or for the cluster{self._waiting()}")
            until = before if loop.ready else end if timer is None else timer
            spins = spins + 1 if until <= before else 0
            if spins > _SPINS_MAX:
                return DeadlockError(f"livelock: the tasks never wait{self._waiting()}")
            is_forced = spins % _SPINS == _SPINS - 1
            self._advance(min(before + _SPIN_NS if is_forced else max(until, before), end))
            if before >= end and (is_forced or not loop.ready):
                if main is None:
                    return None
                return TimeoutError(f"the time limit of {span:g} virtual seconds is exceeded{self._waiting()}")

    def _check(self, obstacle: Optional[BaseException]) -> None:
        errors = self.loop.take_errors() + ([] if obstacle is None else [obstacle])
        if errors:
            causes = "\nthen ".join(f"{type(error).__name__}: {error}" for error in errors[:10])
            failure = SimulationError(f"seed {self._seed} failed at {self.loop.time():.3f} s: {causes}")
            failure.seed, failure.trace = self._seed, self._world.trace
            raise failure from errors[0]

    def _waiting(self) -> str:
        """List where each task waits in the user's code."""
        lines = []
        for task, owner in self.loop.tasks.items():
            awaited: Any = task.get_coro()
            place = None
            while (frame := getattr(awaited, "cr_frame", None)) is not None:
                if not frame.f_globals.get("__name__", "").startswith(("asyncio.", "bruit.")):
                    place = f"{frame.f_code.co_name} ({frame.f_code.co_filename}:{frame.f_lineno})"
                awaited = awaited.cr_await
            if place is not None and (owner is None or not owner.is_frozen):
                lines.append(f"\n  {owner.name if owner else 'the test'} waits in {place}")
        return "".join(lines[:20])
