"""The steps around a worker's start and exit, shared by the blocking and the asyncio node. They block.

A machine's workers start and leave one at a time, inside the *gate*. A new worker stays there until it has caught up, and an old
one until it has handed over and freed its slot. So however a reload interleaves them, a new worker either copies the data from a
running one, or takes the slot of the last one to leave.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import time
import weakref
from collections.abc import Mapping
from typing import Optional

from bruit import _convert, _logging, _native, _threads
from bruit._convert import OptionValue
from bruit._logstore import LogRules, LogStore
from bruit._node_base import NodeBase
from bruit._same_machine import SameMachine
from bruit._states import NodeState
from bruit._workers import servers
from bruit._workers.catalog import CACHE, DIGEST_KEY, Catalog
from bruit._workers.command import Command
from bruit._workers.files import FileLock
from bruit._workers.recovery import Recovery
from bruit._workers.settings import TAG, Settings
from bruit._workers.slots import Slot
from bruit._workers.voter import VoterHost
from bruit.errors import BruitError, InvalidError, RefusedError, StateError, TimeoutError

# Seconds to wait for the gate, and for each step inside it. Together they stay below gunicorn's timeouts of 30 s.
_GATE, _STEP = 15.0, 3.0

# Seconds to wait for running workers that do not answer. By then gunicorn has killed a suspended one.
_CONTACT = 40

# Seconds that the last worker waits for a successor, which has to import the application first. Not derived.
_SUCCESSOR = 10.0
# A server that has had no other worker process for this many seconds is shutting down. Not derived.
_RESPAWN = 1.0


class WorkerBase(NodeBase):
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._gate: Optional[FileLock] = None
        self._slot: Optional[Slot] = None
        self._catalog: Optional[Catalog] = None
        self._command: Optional[Command] = None
        self._has_heir = False
        super().__init__(**settings.options)
        self._deferred = []

    def _before_start(self) -> None:
        """Take a slot, and offer to run the voter. If this or a later step of the start fails, call `_vacate`."""
        settings = self._settings
        self._enter_gate()
        slot = self._slot = Slot(settings.directory / "slots")
        seeds = self._seeds = SameMachine(settings.directory / "addresses", *settings.seeds)
        keys = settings.shared_key(slot.scratch) if settings.needs_key else None
        self.configure(name=f"{settings.machine}-{slot.number}", data_dir=str(slot.path / "data"), seeds=seeds, keys=keys)
        if not self._made.keys:
            text = "the workers in %s have no key, so every local user can read and change their data; pass keys=[…]"
            _logging.say(logging.WARNING, text, settings.directory)
        if settings.voter is not None:
            self._voter_host = VoterHost(settings.directory / "voter", seeds, self._made, **settings.voter)

    def _check_is_new(self) -> None:
        if self.state is not NodeState.NEW:
            raise StateError(f"worker {self.name} has already been started; omit this call, or pass start=False to bruit.worker")

    def _after_start(self) -> None:
        assert self._slot is not None, "taken before the start"
        local = set(self._seeds()) - set(self._settings.seeds)
        if other := next((one for one in local if one.startswith("[") != self.address.startswith("[")), None):
            raise InvalidError(f"worker: {self.address} and {other}, in the same directory, mix IPv4 and IPv6; use one `bind`")
        self._await_contact(self._slot)
        rejoin = functools.partial(_rejoin, self._native, self._seeds)
        command = self._command = Command(self) if self._settings.is_command else None
        directory, review = self._settings.directory / "catalog", None if command is None else command.review
        self._catalog = Catalog(directory, self._slot.scratch, self._native, after_pause=rejoin, after_scan=review)
        # The first worker has the newest slot, and requests are waiting for it.
        if self._settings.seeds or not self._slot.is_only_one_in_use():
            self._catch_up(self._catalog)
        if command is not None:
            command.on_joined(self)
        recovery = Recovery(self._settings, self._slot, self._catalog, weakref.proxy(self))
        if is_first := self._slot.is_only_one_in_use():
            for number in self._slot.rivals():
                recovery.copy([number])
        if self._settings.is_alone:
            self._slot.record_name(self.name)
        else:
            self._slot.forget_former_names(self)
        self._slot.mark_in_use()
        recovery.watch(is_first=is_first)
        self._exit_gate()
        deferred, self._deferred = self._deferred, None
        for start_job in deferred or ():
            start_job()

    def _await_contact(self, slot: Slot) -> None:
        """Do not serve apart from the running workers: two sets of cache owners would return stale values."""
        text = (
            f"{self.name} gets no answer from the workers that run in {self._settings.directory}; "
            "continue or kill them if they are suspended, or else give all the same keys"
        )

        def has_contact() -> bool:
            if (refusal := self.refusal()) is not None:
                raise RefusedError(refusal)
            return any(DIGEST_KEY in one.meta for one in self._other_workers())

        for second in range(_CONTACT):
            if slot.is_only_one_in_use() or _threads.poll(has_contact, 1.0):
                return
            if second == _STEP:
                _logging.say(logging.WARNING, "%s", text)
            _rejoin(self._native, self._seeds)
        raise TimeoutError(text)

    def _catch_up(self, catalog: Catalog) -> None:
        try:
            self._native.settled(_STEP).wait_result()
        except TimeoutError as error:
            _logging.say(logging.WARNING, "%s has not joined yet: %s", self.name, error)
        if not _threads.poll(catalog.has_caught_up, _STEP):
            _logging.say(logging.WARNING, "%s has not caught up after %g s, so its first reads may be stale", self.name, _STEP)

    def _before_leave(self, timeout: Optional[float]) -> None:
        """Wait until the other workers have opened the whole catalog, because `leave` hands data over only to replicas."""
        catalog = self._catalog
        if catalog is None or timeout == 0 or self.state is not NodeState.RUNNING:
            return

        def is_shared() -> bool:
            catalog.scan()
            peers = [one for one in self._other_workers() if one.meta[TAG] == self._settings.machine]
            self._has_heir = any(peer.meta.get(DIGEST_KEY) == catalog.digest for peer in peers)
            return self._has_heir or not peers

        try:
            if self._voter_host is not None and (servers.is_supervised() or self._other_workers()):
                self._voter_host.outlast_lease()
            self._enter_gate()
            if not self._other_workers() and servers.is_supervised() and catalog.has_cached_entries():
                self._await_successor()
            if not _threads.poll(is_shared, _STEP):
                raise TimeoutError("no other worker has opened its collections, logs and caches")
            # A replica that leaves before it knows its replica set stores none, and its successor could confirm nothing alone.
            catalog.wait_for_majority(_STEP)
        except (BruitError, OSError) as error:
            self._has_heir = False
            _logging.say(logging.WARNING, "%s: %s; another worker will copy its last writes from its slot", self.name, error)
        catalog.close()

    def _await_successor(self) -> None:
        """A slot does not store caches, and a reloading server stops its old workers before the new ones have started."""
        self._exit_gate()
        began = last_sibling = time.monotonic()
        while not self._other_workers() and (now := time.monotonic()) < last_sibling + _RESPAWN:
            if now > began + _SUCCESSOR:
                text = "%s drops its caches, because no other worker has started its node in %g s; call bruit.worker at import"
                _logging.say(logging.WARNING, text, self.name, _SUCCESSOR)
                break
            _threads.sleep(_RESPAWN / 10)
            if servers.is_recycled() or servers.has_sibling():
                last_sibling = time.monotonic()
        self._enter_gate()

    def _other_workers(self) -> list[_native.Member]:
        return [one for one in self.members().alive if TAG in one.meta and not one.is_local]

    def _after_leave(self) -> None:
        if self._slot is not None and self._gate is not None:
            # Without the mark, the slot counts as crashed, so it is reused or copied.
            with contextlib.suppress(OSError):
                if (self._has_heir and not self.stats()["hand_overs_failed"]) or self._slot.is_only_one_in_use():
                    self._slot.mark_departed()

    def _vacate(self) -> None:
        """Free all that this process holds in the directory. Idempotent."""
        if self._voter_host is not None:
            self._voter_host.close()
            self._voter_host.join()
        if self._slot is not None:
            self._slot.release()
        self._exit_gate()

    def _enter_gate(self) -> None:
        if self._gate is None:
            path = self._settings.directory / "gate"
            self._gate = FileLock(path)
            if not _threads.poll(self._gate.try_acquire, _GATE):
                _logging.say(logging.WARNING, "other workers have held %s for %g s; continuing without it", path, _GATE)

    def _exit_gate(self) -> None:
        gate, self._gate = self._gate, None
        if gate is not None:
            gate.close()

    def _quiet(self) -> None:
        super()._quiet()
        if self._catalog is not None:
            self._catalog.close()

    def _collection(self, kind: int, name: str, window: Optional[float] = None) -> _native.Collection:
        count = len(self._opened)
        collection = super()._collection(kind, name, window)
        if len(self._opened) > count and self._catalog is not None:
            self._catalog.add({"name": name, "kind": kind, "window": window})
        return collection

    def _open_cache(self, name: str, options: dict[str, str]) -> _native.CacheHandle:
        if self._catalog is None:
            return super()._open_cache(name, options)
        # Omitted options stay as recorded, or else a script that opens the cache by name would shrink it for later workers.
        recorded = self._catalog.recorded({"name": name, "kind": CACHE})
        options = {**recorded.get("options", {}), **options}
        entry = {"name": name, "kind": CACHE, "options": options}
        self._catalog.yield_to(entry)
        try:
            cache = super()._open_cache(name, options)
        except InvalidError:
            if recorded:
                self._catalog.add(recorded)
            raise
        self._catalog.add(entry)
        return cache

    def _event_log(
        self, name: str, given: Mapping[str, Optional[OptionValue]], rules: Optional[LogRules], store: Optional[LogStore]
    ) -> _native.EventLog:
        if self._catalog is None or not isinstance(name, str) or name in self._logs and not self._logs[name].is_closed:
            return super()._event_log(name, given, rules, store)
        self._check_fork()
        if store is not None:
            self._catalog.yield_to({"name": name})
            return super()._event_log(name, given, rules, store)
        options = [[key, _convert.option(key, value)] for key, value in given.items() if value is not None]
        entry = {"name": name, "options": options, "rules": [[topic, *rule] for topic, rule in (rules or {}).items()]}
        self._catalog.yield_to(entry)
        log = super()._event_log(name, given, rules, store)
        self._catalog.add(entry)
        return log


def _rejoin(native: _native.Node, seeds: SameMachine) -> None:
    native.join(seeds(), 0.0).wait_result()
