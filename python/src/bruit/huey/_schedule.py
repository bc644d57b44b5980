"""huey's schedule: a map whose keys sort by due time. Every consumer polls it, and an agreed key decides who gets a task."""

from __future__ import annotations

import itertools
import uuid
from datetime import datetime, timezone

from bruit._backends import TIMEOUT
from bruit._collections import Others
from bruit._node import Node
from bruit.huey._atomic import AtomicKeys

# Seconds for a claimed task's deletion to reach all consumers, or else until another one takes it. Not derived.
CLAIM_TTL = 60.0

# The most tasks per poll. The others wait for the next one.
BATCH = 1000


class Schedule:
    def __init__(self, node: Node, name: str) -> None:
        self._tasks, self._claims = node.map(name), AtomicKeys(node, name)
        self._copies: Others = 0 if node.get("data_dir") else "majority"

    def add(self, task: bytes, due: datetime) -> None:
        # huey acknowledges the queue's copy next, so this one must be on disk.
        self._tasks.put(f"{_sortable(due)} {uuid.uuid4().hex}", task).wait(self._copies, durable=True, timeout=TIMEOUT)

    def take(self, now: datetime) -> list[bytes]:
        end = f"{_sortable(now)}~"
        due = itertools.islice(self._tasks.range("", end), BATCH)
        # Claim all before deleting any, so that an error loses none.
        claimed = {key: task for key, task in due if self._claims.add(key, b"", CLAIM_TTL)}
        for key in claimed:
            self._tasks.pop(key, None)
        return list(claimed.values())

    def size(self) -> int:
        return len(self._tasks)

    def items(self) -> list[bytes]:
        return [task for _, task in sorted(self._tasks.items())]

    def clear(self) -> None:
        self._tasks.clear()


def _sortable(time: datetime) -> str:
    naive = time.astimezone(timezone.utc).replace(tzinfo=None) if time.tzinfo else time
    return naive.isoformat(timespec="microseconds")
