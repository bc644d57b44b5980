"""Forwards native log records to `logging`, under the logger ``bruit`` and its children.

Native threads write to a bounded ring buffer and never wait for Python. When the buffer is full, records are dropped and the
number dropped is logged. One daemon thread drains the buffer in batches. It starts with the first node and runs until exit.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import Optional

from bruit import _native, _threads
from bruit._platform import system

logger = logging.getLogger("bruit")


# The warnings that mean no loss and occur in healthy programs. Without a key, a node is on the loopback interface unless you
# opt out.
_ROUTINE = (
    "anybody who can reach this node",
    "not enough peers acknowledged it",
    "log lines dropped",
    # An edited `quorum` differs from the voters until the new ones are up.
    "this member uses those voters",
)


class _Fallback(logging.Handler):
    """Writes errors and warnings to stderr if the application has not configured logging, except for the routine ones."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)

    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno < logging.ERROR and any(text in record.getMessage() for text in _ROUTINE):
            return
        at: Optional[logging.Logger] = logging.getLogger(record.name)
        while at is not None:
            if any(handler is not self for handler in at.handlers):
                return
            at = at.parent if at.propagate else None
        if logging.lastResort is not None:
            logging.lastResort.handle(record)


logger.addHandler(_Fallback())

TRACE = 5
"""The most verbose native log level, below `logging.DEBUG`."""

_RING_LINES = 4096
_BATCH_LINES = 256

# Indexed by syslog severity; 8 is trace.
_LEVELS = (
    logging.CRITICAL,
    logging.CRITICAL,
    logging.CRITICAL,
    logging.ERROR,
    logging.WARNING,
    logging.INFO,
    logging.INFO,
    logging.DEBUG,
    TRACE,
)

_lock = _threads.Lock()
_ring = _native.LogRing(_RING_LINES)
_thread: Optional[_threads.Thread] = None


def native_level(level: int) -> int:
    """Return the highest syslog severity to log at a `logging` level, or -1 to log nothing."""
    return max((number for number, ours in enumerate(_LEVELS) if ours >= level), default=-1)


def ring() -> _native.LogRing:
    return _ring


def start() -> None:
    global _thread
    with _lock:
        if _thread is None:
            _thread = _threads.Thread(partial(_forward, _ring), "bruit-log")


def flush_and_end() -> None:
    """At exit, log the remaining records and join the thread before the interpreter shuts down."""
    thread = _thread
    _ring.close()
    if thread is not None:
        thread.join(1.0)


def _forward(ring: _native.LogRing) -> None:
    while True:
        batch = ring.take(_BATCH_LINES)
        if batch is None:
            return
        lines, dropped = batch
        for level, target, text, node in lines:
            _emit(_LEVELS[min(level, 8)], target, text, node)
        if dropped:
            _emit(logging.WARNING, "", f"{dropped} log lines dropped", "")


def _emit(level: int, target: str, text: str, node: str) -> None:
    # The native target `bruit::node` maps to the logger `bruit.node`.
    part = target.replace("::", ".")
    to = logging.getLogger(part) if part.startswith("bruit.") else logger
    say(level, "%s%s", f"{node}: " if node else "", text, to=to, node=node)


def say(
    level: int,
    text: str,
    *args: object,
    to: logging.Logger = logger,
    node: str = "",
    error: Optional[BaseException] = None,
) -> None:
    """Log a record, ignoring exceptions from the application's log handlers, which must not kill bruit's threads."""
    try:
        if to.isEnabledFor(level):
            to.log(level, text, *args, exc_info=error, extra={"bruit_node": node})
    except Exception:
        pass


def _after_fork_in_child() -> None:
    """Replace the ring buffer and the lock, because their thread does not exist in the child."""
    global _lock, _ring, _thread
    _lock = _threads.Lock()
    _ring = _native.LogRing(_RING_LINES)
    _thread = None


system.after_fork_in_child(_after_fork_in_child)
