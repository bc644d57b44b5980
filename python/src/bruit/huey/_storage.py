"""huey's storage interface. `BaseStorage` documents its methods."""

from __future__ import annotations

import os
import threading
from datetime import datetime
from typing import Any, NamedTuple, Optional, Union

from huey.constants import EmptyData
from huey.storage import BaseStorage

from bruit._backends import node_for
from bruit._collections import Key
from bruit._convert import Duration
from bruit._node import Node
from bruit._workers.settings import Directory
from bruit._workqueue import Job
from bruit.errors import LostError
from bruit.huey._atomic import AtomicKeys
from bruit.huey._queue import TaskQueue
from bruit.huey._schedule import Schedule
from bruit.huey._values import Values


class Handles(NamedTuple):
    node: Node
    queue: TaskQueue
    schedule: Schedule
    values: Values
    counters: AtomicKeys


class BruitStorage(BaseStorage):  # type: ignore[misc]
    """Stores huey's tasks and results in a cluster. docs/guides/huey.md describes the arguments."""

    blocking = True
    priority = False

    def __init__(
        self,
        name: str = "huey",
        *,
        directory: Optional[Directory] = None,
        node: Optional[Node] = None,
        ack_timeout: Duration = 3600,
        max_attempts: Optional[int] = 5,
        queue_bytes: Union[int, str] = "256MiB",
        result_bytes: Union[int, str, None] = None,
        result_ttl: Optional[Duration] = None,
        read_timeout: Duration = 1,
        **options: Any,
    ) -> None:
        super().__init__(name)
        self._directory, self._node, self._options = directory, node, options
        self._ack_timeout, self._max_attempts, self._read_timeout = ack_timeout, max_attempts, read_timeout
        self._queue_bytes, self._result_bytes, self._result_ttl = queue_bytes, result_bytes, result_ttl
        # By process ID, because the consumer and web servers fork after they have imported the application.
        self._opened: dict[int, Handles] = {}
        self._lock = threading.Lock()

    @property
    def node(self) -> Node:
        """This process's node. With a `directory`, the first use starts it."""
        return self._handles.node

    def enqueue(self, data: bytes, priority: Optional[float] = None) -> None:
        if priority:
            raise NotImplementedError(f"huey {self.name!r}: bruit has no task priorities; give urgent tasks a Huey of their own")
        self._handles.queue.add(data)

    def dequeue(self) -> Optional[bytes]:
        job = self._handles.queue.reserve(self._read_timeout)
        if job is None:
            return None
        job.ack()
        return job.data

    def reserve(self) -> tuple[Any, ...]:
        job = self._handles.queue.reserve(self._read_timeout)
        reserved = (None, None) if job is None else (job.data, job)
        # Since 3.6.3, huey also expects the retries that are left, which only storages with `task_leases` count.
        return (*reserved, None) if hasattr(BaseStorage, "task_leases") else reserved

    def ack(self, receipt: Job) -> bool:
        receipt.ack()
        return True

    def touch(self, receipt: Job, timeout: Optional[float] = None) -> bool:
        try:
            receipt.extend(self._ack_timeout if timeout is None else timeout)
        except LostError:
            return False
        return True

    def queue_size(self) -> int:
        return self._handles.queue.size()

    def enqueued_items(self, limit: Optional[int] = None) -> list[bytes]:
        return self._handles.queue.items()[: limit or None]

    def flush_queue(self) -> None:
        self._handles.queue.clear()

    def add_to_schedule(self, data: bytes, ts: datetime, utc: bool = True) -> None:
        """huey 2.5.0 passes `utc`. It does not matter, because `read_schedule` gets the same time zone."""
        self._handles.schedule.add(data, ts)

    def read_schedule(self, ts: datetime) -> list[bytes]:
        return self._handles.schedule.take(ts)

    def schedule_size(self) -> int:
        return self._handles.schedule.size()

    def scheduled_items(self, limit: Optional[int] = None) -> list[bytes]:
        return self._handles.schedule.items()[: limit or None]

    def flush_schedule(self) -> None:
        self._handles.schedule.clear()

    def put_data(self, key: Key, value: bytes, is_result: bool = False) -> None:
        if is_result:
            self._handles.values.put_result(key, value)
        else:
            self._handles.values.durable.put(key, value)

    def put_if_empty(self, key: Key, value: bytes, ttl: Optional[float] = None) -> bool:
        return self._handles.values.durable.add(key, value, ttl)

    def peek_data(self, key: Key) -> object:
        value = self._handles.values.get(key)
        return EmptyData if value is None else value

    def pop_data(self, key: Key) -> object:
        value = self._handles.values.pop(key)
        return EmptyData if value is None else value

    def has_data_for_key(self, key: Key) -> bool:
        return self._handles.values.get(key) is not None

    def result_store_size(self) -> int:
        return len(self.result_items())

    def result_items(self) -> dict[str, bytes]:
        return self._handles.values.items()

    def flush_results(self) -> None:
        self._handles.values.clear()

    def incr(self, key: Key, amount: int = 1) -> int:
        return self._handles.counters.incr(key, amount)

    def delete_counter(self, key: Key) -> None:
        self._handles.counters.pop(key)

    def flush_counters(self) -> None:
        self._handles.counters.clear()

    @property
    def _handles(self) -> Handles:
        if (pid := os.getpid()) not in self._opened:
            with self._lock:
                if pid not in self._opened:
                    self._opened[pid] = self._open()
        return self._opened[pid]

    def _open(self) -> Handles:
        node = node_for(f"huey {self.name!r}", self._directory, self._node, self._options)
        prefix = f"huey/{self.name}"
        return Handles(
            node,
            TaskQueue(node.log(prefix, keep_bytes=self._queue_bytes), self._ack_timeout, self._max_attempts),
            Schedule(node, f"{prefix}/schedule"),
            Values(node, f"{prefix}/data", self._result_bytes, self._result_ttl),
            AtomicKeys(node, f"{prefix}/counters"),
        )
