"""An asyncio event loop in virtual time, which all simulated processes share.

Each callback belongs to the process that its context names, and tasks inherit that context. The loop parks the callbacks of a
paused or crashed process instead of running them, so a crash raises nothing and runs no ``finally`` block.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import gc
import heapq
import itertools
import math
import sys
from collections import deque
from collections.abc import AsyncGenerator, Iterator
from typing import Any, Callable, NoReturn, Optional

from bruit import _native
from bruit._loop_waker import LoopWaker
from bruit.aio._test_task import TestTask
from bruit.errors import StateError, UnsupportedError

# The number of callbacks between two garbage collections. Chosen.
_COLLECT_EVERY = 200_000


class Owner:
    """A simulated process, as the loop sees it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.is_frozen = False
        self.parked: list[Callback] = []

    def context(self) -> contextvars.Context:
        """Return a context whose tasks and callbacks belong to this process."""
        context = contextvars.copy_context()
        context.run(OWNER.set, self)
        return context


OWNER: contextvars.ContextVar[Optional[Owner]] = contextvars.ContextVar("bruit.sim.owner", default=None)
Callback = tuple[asyncio.Handle, Optional[Owner]]


class _Numbered:
    """Hashes by creation order instead of by address, so that sets such as those of `asyncio.wait` iterate reproducibly."""

    def __init__(self, number: int, *args: Any, **kwargs: Any) -> None:
        self._number = number
        super().__init__(*args, **kwargs)

    def __hash__(self) -> int:
        return self._number


class _Future(_Numbered, asyncio.Future):  # type: ignore[type-arg]
    pass


class _Task(_Numbered, TestTask):
    pass


class Waker(LoopWaker):
    """`Runner` dispatches the wake-ups without a file descriptor."""

    def __init__(self) -> None:
        self.native = _native.LoopWaker(is_simulated=True)
        self.waiting = {}
        self._last = 0


class Loop(asyncio.BaseEventLoop):
    """The callbacks, timers and tasks. `Runner` advances the clock."""

    def __init__(self) -> None:
        super().__init__()
        self.bruit_waker = Waker()
        self.now_ns = 0
        self.ready: deque[Callback] = deque()
        self.tasks: dict[TestTask, Optional[Owner]] = {}
        self.errors: list[BaseException] = []
        self._timers: list[tuple[int, int, Callback]] = []
        self._failed: list[TestTask] = []
        self._numbers = itertools.count()
        self._callbacks_run = 0

    def __del__(self) -> None:
        """There is no descriptor to warn about."""

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Be this thread's running loop. Finalizers can send messages, so the garbage collector runs only at fixed steps."""
        outer, hooks, collects = asyncio._get_running_loop(), sys.get_asyncgen_hooks(), gc.isenabled()
        if outer is self:
            raise StateError("the simulation is already running; in a coroutine, advance time with await asyncio.sleep(…)")
        gc.disable()
        sys.set_asyncgen_hooks(None, self._finalize)
        asyncio._set_running_loop(self)
        try:
            yield
        finally:
            asyncio._set_running_loop(outer)
            sys.set_asyncgen_hooks(*hooks)
            if collects:
                gc.enable()

    def run_ready(self) -> None:
        """Run the callbacks that are ready or due, but not those that they schedule."""
        while self._timers and self._timers[0][0] <= self.now_ns:
            self.ready.append(heapq.heappop(self._timers)[2])
        for _ in range(len(self.ready)):
            handle, owner = self.ready.popleft()
            if handle.cancelled():
                continue
            if owner is not None and owner.is_frozen:
                owner.parked.append((handle, owner))
                continue
            handle._run()
            self._callbacks_run += 1
            if self._callbacks_run % _COLLECT_EVERY == 0:
                gc.collect()

    def next_timer_ns(self) -> Optional[int]:
        while self._timers and self._timers[0][2][0].cancelled():
            heapq.heappop(self._timers)
        return self._timers[0][0] if self._timers else None

    def thaw(self, owner: Owner) -> None:
        self.ready.extend(owner.parked)
        owner.is_frozen, owner.parked = False, []

    def take_errors(self) -> list[BaseException]:
        """Return the reported exceptions, and those of tasks whose result nobody has asked for."""
        failed = [task for task in (*self._failed, *self.tasks) if task.has_failed_unnoticed()]
        found = self.errors + [error for task in failed if (error := task.exception()) is not None]
        self.errors, self._failed = [], []
        # Ctrl-C has already ended an earlier run.
        return [error for error in found if not isinstance(error, KeyboardInterrupt)]

    # The interface of asyncio.

    def time(self) -> float:
        return self.now_ns / 1e9

    def is_running(self) -> bool:
        return asyncio._get_running_loop() is self

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]
        handle = asyncio.Handle(callback, args, self, context)
        self.ready.append((handle, _owner_in(context)))
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        if when < math.inf:
            due = round(when * 1e9)
            # A timer never fires early, whatever the rounding.
            heapq.heappush(self._timers, (due + (due / 1e9 < when), next(self._numbers), (handle, _owner_in(context))))
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        return _Future(next(self._numbers), loop=self)

    def create_task(self, coro: Any, **kwargs: Any) -> asyncio.Task[Any]:
        if (context := kwargs.get("context")) is not None and _owner_in(context) is not OWNER.get():
            context.run(OWNER.set, OWNER.get())
        task = _Task(next(self._numbers), coro, loop=self, **kwargs)
        self.tasks[task] = OWNER.get()
        task.observe(self._on_done, context=contextvars.Context())
        return task

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        self.errors.append(context.get("exception") or RuntimeError(context["message"]))

    def _on_done(self, task: TestTask) -> None:
        del self.tasks[task]
        if task.has_failed_unnoticed():
            self._failed.append(task)

    def _finalize(self, generator: AsyncGenerator[Any, Any]) -> None:
        self.call_soon(lambda: self.create_task(generator.aclose()))


def _owner_in(context: Optional[contextvars.Context]) -> Optional[Owner]:
    return OWNER.get() if context is None else context.get(OWNER)


def _refusing(name: str) -> Callable[..., NoReturn]:
    def refuse(*_args: object, **_kwargs: object) -> NoReturn:
        raise UnsupportedError(f"{name}: the simulator has no threads, sockets or subprocesses; use an in-memory fake")

    return refuse


for _name in """
    run_in_executor getaddrinfo getnameinfo create_connection create_server create_datagram_endpoint create_unix_connection
    create_unix_server subprocess_exec subprocess_shell connect_read_pipe connect_write_pipe add_reader add_writer
    add_signal_handler sock_accept sock_connect sock_recv sock_recv_into sock_sendall
""".split():
    setattr(Loop, _name, _refusing(_name))
