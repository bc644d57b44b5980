"""The catalog: the collections, logs and caches that any worker has opened. Every worker keeps all of them open.

A node replicates only what it has open, and a web application opens data when a request needs it. Without the catalog, data would
stay behind in the slot of an exited worker, or in that of a worker that has not served such a request since its start.

Each entry is a JSON file. Each worker publishes a digest of the entries that it has opened in its metadata.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import logging
import os
import pathlib
import time
from typing import Any, Callable, Optional, Union

from bruit import _logging, _native, _threads
from bruit._cache import CacheStats
from bruit._collections import others_number
from bruit._locks import Deadline
from bruit._platform import system
from bruit._workers.files import write_atomically
from bruit.errors import BruitError, IoError, NotFoundError, TimeoutError, UnreachableError

DIGEST_KEY = "worker.catalog"
CACHE = "cache"

# Half of the collections that a node can have open.
ENTRIES_MAX = 512

# Seconds between scans of the directory, and the gap between two that shows a suspension. Not derived.
_SCAN, _PAUSE = 0.25, 2.0

Entry = dict[str, Any]
"""A collection's `name`, `kind` and `window`; a log's `name`, `options` and `rules`; a cache's `name`, `kind` and `options`."""


class Catalog:
    def __init__(
        self,
        directory: pathlib.Path,
        scratch: pathlib.Path,
        native: _native.Node,
        *,
        after_pause: Callable[[], None],
        after_scan: Optional[Callable[[], None]] = None,
    ) -> None:
        """`after_pause` runs when the process continues after a suspension, in which all its peers may have been replaced."""
        self._after_pause, self._after_scan = after_pause, after_scan
        directory.mkdir(mode=0o700, exist_ok=True)
        self._directory, self._scratch, self._native = directory, scratch, native
        self._lock = _threads.Lock()
        self.closed = _threads.Latch()
        # By file name. An entry that cannot be opened has no handle.
        self._entries: dict[str, Entry] = {}
        self._handles: dict[str, Union[_native.Collection, _native.EventLog, _native.CacheHandle]] = {}
        # The entries that an I/O error has kept closed. They are retried, and other workers must not rely on this one for them.
        self._unreadable: set[str] = set()
        self.digest = ""
        self.scan()
        _threads.Thread(self._run, "bruit-catalog")

    def recorded(self, entry: Entry) -> Entry:
        """Return the stored entry with this one's name and kind, or an empty one."""
        file = _file_name(entry)
        with self._lock:
            if file not in self._entries and (self._directory / file).exists():
                self._open(file)
            return self._entries.get(file, {})

    def yield_to(self, entry: Entry) -> None:
        """Before the application opens an entry, close a handle with other options, because the first opening sets them."""
        file = _file_name(entry)
        with self._lock:
            if self._entries.get(file, entry) != entry:
                self._close_handle(file)

    def add(self, entry: Entry) -> None:
        """Record what the application has opened."""
        file = _file_name(entry)
        with self._lock:
            if self._entries.get(file) == entry and file in self._handles:
                return
            try:
                if file not in self._entries and len(self._entries) >= ENTRIES_MAX:
                    raise OSError(f"it has {ENTRIES_MAX} entries; delete those that are obsolete")
                write_atomically(self._directory / file, json.dumps(entry), scratch=self._scratch)
            except OSError as error:
                text = "%r may not survive a reload, because it cannot be added to %s: %s"
                return _logging.say(logging.ERROR, text, entry["name"], self._directory, error)
            self._open(file)

    def scan(self) -> None:
        """Open new entries, and close deleted ones."""
        with self._lock:
            files = set(os.listdir(self._directory))
            for file in self._entries.keys() - files:
                del self._entries[file]
                self._close_handle(file)
            for file in sorted(files - self._entries.keys() | files & self._unreadable):
                self._open(file)
            if (digest := _hash(sorted(files - self._unreadable))) != self.digest:
                self._native.set_meta([(DIGEST_KEY, digest.encode())])
                self.digest = digest

    def has_caught_up(self) -> bool:
        handles = [one for one in list(self._handles.values()) if not isinstance(one, _native.CacheHandle)]
        return all(one.is_complete if isinstance(one, _native.EventLog) else one._is_complete for one in handles)

    def has_cached_entries(self) -> bool:
        with self._lock:
            return any(CacheStats(*one.stats()).entries for one in self._handles.values() if isinstance(one, _native.CacheHandle))

    def wait_for_majority(self, timeout: float) -> None:
        """Wait until a majority has this node's data. Raises `TimeoutError`."""
        deadline, majority = Deadline(timeout), others_number("majority")
        for handle in list(self._handles.values()):
            if isinstance(handle, _native.EventLog):
                handle.wait(0, majority, deadline.left())
            elif not isinstance(handle, _native.CacheHandle):
                handle._wait(0, majority, False, deadline.left())

    def copy_from(self, member: str, timeout: float) -> None:
        """Fetch all that a worker has. Raises `TimeoutError`."""
        if self._unreadable:
            raise OSError(f"cannot copy the data of {member}: this worker cannot open its own; check its disk")
        deadline = Deadline(timeout)
        pending = [one for one in list(self._handles.values()) if not isinstance(one, _native.CacheHandle)]

        def has_copied() -> bool:
            # Gossip may not have told yet what that worker has open, or that it has replaced its dead run.
            with contextlib.suppress(NotFoundError, TimeoutError, UnreachableError):
                while pending:
                    last = pending[-1]
                    (last.exchange if isinstance(last, _native.EventLog) else last._exchange)(member, deadline.left())
                    pending.pop()
            return not pending or self.closed.wait(0)

        if not _threads.poll(has_copied, timeout) or pending:
            raise TimeoutError(f"cannot copy the data of {member} within {timeout:g} s; start this worker again")

    def close(self) -> None:
        """Stop scanning. The handles stay open, so that `leave` hands their data over."""
        self.closed.set()

    def _run(self) -> None:
        reported, now = "", time.monotonic()
        while not self.closed.wait(_SCAN):
            before, now = now, time.monotonic()
            try:
                if now - before > _PAUSE:
                    self._after_pause()
                self.scan()
                if self._after_scan is not None:
                    self._after_scan()
            except (BruitError, OSError) as error:
                if str(error) != reported and not self.closed.wait(0):
                    _logging.say(logging.ERROR, "cannot follow the catalog %s: %s", self._directory, reported := str(error))

    def _open(self, file: str) -> None:
        self._entries[file] = {}
        is_retry = file in self._unreadable
        self._unreadable.discard(file)
        try:
            entry = self._entries[file] = json.loads(system.retry_in_use((self._directory / file).read_bytes))
            if entry.get("kind") == CACHE:
                self._handles[file] = _native.CacheHandle(self._native, entry["name"], [*dict(entry["options"]).items()])
            elif "kind" in entry:
                self._handles[file] = self._native.collection(entry["kind"], entry["name"], entry["window"])
            else:
                options, rules = [tuple(one) for one in entry["options"]], [tuple(one) for one in entry["rules"]]
                self._handles[file] = _native.EventLog(self._native, entry["name"], options, rules, None)
        except (BruitError, OSError, ValueError, KeyError, TypeError) as error:
            if isinstance(error, (IoError, OSError)):
                self._unreadable.add(file)
            if not is_retry:
                text = "cannot open %s: %s; delete that file if it is obsolete"
                _logging.say(logging.ERROR, text, self._directory / file, error)

    def _close_handle(self, file: str) -> None:
        handle = self._handles.pop(file, None)
        if isinstance(handle, (_native.EventLog, _native.CacheHandle)):
            handle.close()
        elif handle is not None:
            handle._close()


def _file_name(entry: Entry) -> str:
    return _hash([entry["name"], entry.get("kind"), entry.get("window")]) + ".json"


def _hash(value: object) -> str:
    return hashlib.blake2b(json.dumps(value).encode(), digest_size=8).hexdigest()
