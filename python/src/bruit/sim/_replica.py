"""What simulated collections and logs share: closing, and waits for acknowledgements."""

from __future__ import annotations

import weakref
from typing import Optional, TypeVar

from bruit import _native
from bruit.errors import StateError
from bruit.sim._process import Process, Queue

Q = TypeVar("Q", bound=Queue)


class Replica:
    def __init__(self, process: Process, name: str, native: _native.SimReplica) -> None:
        self.process, self.name, self._native = process, name, native
        self.is_closed = False
        self._readers: list[weakref.ref[Queue]] = []

    @property
    def native(self) -> _native.SimReplica:
        if self.is_closed:
            raise StateError(f'"{self.name}" is closed; nothing changed')
        return self._native

    def adopt(self, reader: Q) -> Q:
        """Close a watch or a reader with this replica."""
        self._readers = [*(one for one in self._readers if one() is not None), weakref.ref(reader)]
        return reader

    def begin_wait(self, write: int, others: int, durable: bool, token: int) -> Optional[int]:
        wait = self.native.begin_wait(write, others, durable)
        if wait is not None:
            self.process.wake_at_result((self._native.id, wait), token)
        return wait

    def stop_waiting(self, wait: int) -> None:
        if not self.is_closed and self.process.results.pop((self._native.id, wait), None) is not None:
            self.process.clean_up(self._native.stop_waiting, wait)

    def close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            for reader in filter(None, (one() for one in self._readers)):
                reader.close()
            self.process.cancel_results(self._native.id)
            self.process.clean_up(self._native.close)
