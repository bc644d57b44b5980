"""huey's queue: an event log with one consumer group."""

from __future__ import annotations

import collections
import logging
import threading
from typing import Optional

from bruit import _logging
from bruit._backends import TIMEOUT
from bruit._convert import Duration
from bruit._eventlog import EventLog
from bruit._workqueue import Job

GROUP, TOPIC, DEAD_LETTER = "huey", "task", "dead-letter"


class TaskQueue:
    def __init__(self, log: EventLog, ack_timeout: Duration, max_attempts: Optional[int]) -> None:
        self._log, self._ack_timeout, self._max_attempts = log, ack_timeout, max_attempts
        # Each of huey's workers has its own consumer, which releases its tasks when that thread or greenlet ends.
        self._local = threading.local()

    def add(self, task: bytes) -> None:
        self._log.append(task, TOPIC)

    def reserve(self, timeout: Duration) -> Optional[Job]:
        consumer = getattr(self._local, "consumer", None)
        if consumer is None or consumer.ended:
            consumer = self._local.consumer = self._log.consume(
                GROUP, TOPIC, ack_timeout=self._ack_timeout, max_attempts=self._max_attempts, dead_letter=DEAD_LETTER
            )
        job = consumer.next(timeout)
        if job is not None and job.attempt > 1:
            text = "log %r: task %s was interrupted or exceeded ack_timeout; this is attempt %d (max_attempts = %s)"
            _logging.say(logging.WARNING, text, self._log.name, job.id, job.attempt, self._max_attempts)
        return job

    def size(self) -> int:
        """Count the unfinished tasks. That includes running ones, which the group does not tell from prefetched ones."""
        groups = (one.lag for one in self._log.readers() if (one.name, one.topic, one.position) == (GROUP, TOPIC, None))
        return next(groups, len(self._log))

    def items(self) -> list[bytes]:
        """Return the newest `size` tasks, because a group reports how many events are unfinished, but not which."""
        return list(collections.deque((event.data for event in self._log.read(TOPIC, timeout=TIMEOUT)), self.size()))

    def clear(self) -> None:
        self._log.purge()
