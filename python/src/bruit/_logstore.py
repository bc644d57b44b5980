"""The interface for custom event log storage."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from typing import Optional

LogRules = Mapping[str, tuple[str, str]]
"""Read and write access rules for the topics of an event log. See `Node.log`."""


class LogStore(ABC):
    """A custom storage backend for an event log, instead of memory or `data_dir`: ``node.log("orders", store=MyStore())``.

    A store holds opaque records ordered by position, and a few small named values. Positions may have gaps and use all 64 bits;
    note that SQLite's integers are signed. `bruit.testing.check_log_store` checks a store against this contract, and
    examples/python/sqlite_log.py implements it on SQLite.

    Methods are called on bruit's threads and on threads that append or read. Calls to `append`, `mend`, `cut`, `remove` and `set`
    are serialized; the other methods may run concurrently with them and with each other. A method must not use the log that it
    serves.

    An exception counts as a store failure, and its message appears in the `IoError`. If `append` fails, the log accepts no more
    events until it is reopened.
    """

    @abstractmethod
    def range(self) -> tuple[int, int]:
        """Return the position of the first record and the position after the last.

        In an empty store, both are the position after the last record that it ever held, or 0.
        """

    @abstractmethod
    def append(self, position: int, records: Sequence[bytes]) -> None:
        """Append records at consecutive positions, starting at `position`.

        `position` is at or beyond the end of `range`. All records must be durable when the call returns. If it fails, none of
        them may be readable.
        """

    @abstractmethod
    def read(self, position: int) -> Iterable[tuple[int, Optional[bytes]]]:
        """Yield ``(position, record)`` pairs in order, starting at `position`. Yield None in place of a damaged record.

        Prefer a generator, because callers often consume only the first few records.
        """

    @abstractmethod
    def cut(self, before: int) -> None:
        """Discard the records before the position `before`. The store may keep the last few of them."""

    @abstractmethod
    def remove(self, positions: Sequence[int]) -> None:
        """Discard individual records, some of which may already be gone."""

    @abstractmethod
    def set(self, name: str, value: bytes) -> None:
        """Store a named value, replacing the old one. It must be durable on return. ``b""`` deletes the name."""

    @abstractmethod
    def get(self, name: str) -> Optional[bytes]:
        """Return a named value, or None if there is none."""

    def mend(self, position: int, record: bytes) -> bool:
        """Repair a damaged record with a copy from another member. If the copy is not that record, change nothing and return
        False.

        A store that never reports damage does not need to override this.
        """
        return False

    def close(self) -> None:  # noqa: B027 - a store may have nothing to close
        """Called when the log is closed or the node stops. No other method is called afterwards."""
