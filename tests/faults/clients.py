"""What a client of declared stores does with a map, a counter, a log and a consumer group, until it is killed."""

from __future__ import annotations

import contextlib
import time
from typing import Any, Callable

import bruit

from .checks.stores import MAX_ATTEMPTS
from .workloads import CALL_TIMEOUT, LOG_PAUSE, Workloads

DEAD_LETTER = "dead-letter/workers/"

# The name of a batch with this suffix is also its idempotency key.
KEYED = "k"


class ClientWorkloads(Workloads):
    def __init__(self, *arguments: Any) -> None:
        self._opened = time.monotonic()
        self._followed: list[str] = []
        super().__init__(*arguments)

    def all(self) -> list[Callable[[], None]]:
        return [self.write_map, self.count, self.append_log, self.read_once, self.follow_log, self.consume]

    def events(self) -> list[str]:
        """What one reader has got, through all faults since this client started."""
        return self._followed.copy()

    def _await_replicas(self, kind: str, name: str, wait: Callable[[Any, float], None]) -> None:
        with contextlib.suppress(bruit.TimeoutError):
            wait("majority", CALL_TIMEOUT)
            self._record(kind, id=name, others="majority")

    def append_log(self) -> None:
        """A batch with a key is retried after a timeout. One without is not, and may still appear."""
        for _ in self._paced(LOG_PAUSE):
            name, size = self._unique() + self._random.choice(["", KEYED]), self._random.randint(1, 3)
            key = name if name.endswith(KEYED) else None
            self._record("log_attempt", id=name, size=size, writer=self._run)
            while True:
                with contextlib.suppress(bruit.TimeoutError):
                    self._log.append_all([(f"{name} {index}", b"") for index in range(size)], idempotency_key=key)
                    self._record("log_acked", id=name, others="append")
                    break
                if key is None:
                    break
                self._record("log_repeated", id=name)

    def read_once(self) -> None:
        """Records the first complete view. Then it repeats the latest append with a key, which must add nothing."""
        for _ in self._paced(LOG_PAUSE):
            with contextlib.suppress(bruit.TimeoutError):
                events = [topic for topic in super().events() if not topic.startswith(DEAD_LETTER)]
                self._map.settled(CALL_TIMEOUT)
                self._record("seen", call=self._opened, entries=self.entries(), events=events)
                break
        for topic in [topic for topic in events if topic.endswith(f"{KEYED} 0")][-1:]:
            self._record("log_repeated", id=(key := topic.partition(" ")[0]))
            with contextlib.suppress(bruit.TimeoutError):
                self._log.append(b"", topic, idempotency_key=key)

    def follow_log(self) -> None:
        for event in self._log.follow():
            if event.topic.startswith(DEAD_LETTER):
                self._record("dead_letter", id=event.topic.removeprefix(DEAD_LETTER))
            else:
                self._followed.append(event.topic)

    def consume(self) -> None:
        """Retries some jobs and lets some time out. A few fail at every attempt."""
        for job in self._log.consume("workers", ack_timeout=CALL_TIMEOUT, max_attempts=MAX_ATTEMPTS):
            fate = 0.1 if job.number % 20 == 0 else self._random.random()
            self._record("delivered", id=job.topic, attempt=job.attempt, is_acked=fate > 0.2)
            with contextlib.suppress(bruit.LostError):
                if fate > 0.2:
                    job.ack()
                elif fate > 0.03:
                    job.retry(after=fate)
