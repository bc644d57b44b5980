"""Decides whether a task's exception fails a test."""

from __future__ import annotations

import asyncio
from typing import Any, Callable


class TestTask(asyncio.Task):  # type: ignore[type-arg]
    """A task that knows whether anything waits for it."""

    _waiters = 0

    def add_done_callback(self, fn: Callable[[Any], object], /, **kwargs: Any) -> None:
        self._waiters += 1
        super().add_done_callback(fn, **kwargs)

    def remove_done_callback(self, fn: Callable[[Any], object], /) -> int:
        removed = super().remove_done_callback(fn)
        self._waiters -= removed
        return removed

    def observe(self, fn: Callable[[Any], object], **kwargs: Any) -> None:
        """Add a done callback that does not count as a waiter."""
        super().add_done_callback(fn, **kwargs)

    def has_failed_unnoticed(self) -> bool:
        """A waiter may crash before it retrieves the exception. If it drops the task instead, asyncio reports that."""
        return self._log_traceback and not self._waiters
