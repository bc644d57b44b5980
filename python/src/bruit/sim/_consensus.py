"""The agreed keys, locks and elections of a simulated node. The engine makes every decision."""

from __future__ import annotations

import functools
import math
import sys
from typing import Optional

from bruit import _native
from bruit.errors import BruitError, LostError
from bruit.sim._process import NOT_YET, KeyWatch, Pending, Process, StandIn, canceled


class Client:
    """What all agreed keys of one node share."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.native = process.native.agreed()
        # For each replicated prefix, the time up to which the local replica is current.
        self.current: dict[bytes, int] = {}
        self.candidacies: list[Candidacy] = []

    def decision(self, kind: str, number: int, timeout: Optional[float]) -> Pending:
        """Await the voters' answer to an ``act`` or a ``read``."""
        if kind == "act" and timeout == 0:
            return Pending(self.process, lambda: 0)
        outcomes = [NOT_YET]
        self.process.results[kind, number] = outcomes.append

        def late() -> BruitError:
            del self.process.results[kind, number]
            self.process.clean_up(self.native.forget, kind, number)
            return self.native.timed_out(kind, number)

        return Pending(self.process, lambda: outcomes[-1], timeout, late)


class Agreed(StandIn):
    """Stands in for `_native.Agreed`."""

    _REAL = _native.Agreed

    def __init__(self, client: Client, name: str, delay_ms: int = 0) -> None:
        self.client, self._name, self._delay_ms = client, name, delay_ms
        self.prefix = client.native.prefix(name)

    def with_lock_delay(self, delay: float) -> Agreed:
        return Agreed(self.client, self._name, math.ceil(delay * 1000))

    def claim(self, key: bytes, permits: int, priority: int, waits: bool) -> Claim:
        return Claim(self.client, self.client.native.claim(self.prefix + key, permits, priority, waits, self._delay_ms))

    def stand(self, key: bytes, priority: int) -> Candidacy:
        return Candidacy(self.client, self.client.native.stand(self.prefix + key, priority, self._delay_ms))

    def commit(self, transaction: _native.Transaction, timeout: Optional[float]) -> Pending:
        return self.client.decision("act", self.client.native.transact(self.prefix, transaction), timeout)

    def revision(self, timeout: Optional[float]) -> Pending:
        return self.client.decision("read", self.client.native.look_up(None), timeout)

    def consistent_entry(self, key: bytes, timeout: Optional[float]) -> Pending:
        return self.client.decision("read", self.client.native.look_up(self.prefix + key), timeout)

    def refresh(self, timeout: Optional[float]) -> Pending:
        self._replicate()
        client, began = self.client, self.client.native.refresh()
        late = functools.partial(client.native.timed_out, "read", 0)
        return Pending(client.process, lambda: client.current[self.prefix] >= began or NOT_YET, timeout, late)

    def entry(self, key: bytes) -> Optional[_native._RawAgreed]:
        return next((entry for entry in self.entries(key, 1) if entry[0] == key), None)

    def entries(self, prefix: bytes, limit: int = sys.maxsize) -> list[_native._RawAgreed]:
        self._replicate()
        return self.client.native.entries(self.prefix, self.prefix + prefix, limit)

    def watch(self, prefix: bytes) -> KeyWatch:
        watch = KeyWatch(self.client.process, "agreed", self.prefix + prefix, self._change)
        for entry in self.entries(prefix):
            watch.offer(self.prefix + entry[0])
        return watch

    def _change(self, key: bytes) -> _native._RawAgreed:
        key = key[len(self.prefix) :]
        return self.entry(key) or (key, None, 0, None, [], False)

    def _replicate(self) -> None:
        if self.prefix not in self.client.current:
            self.client.native.replicate(self.prefix)
            self.client.current[self.prefix] = 0


class Claim:
    """Stands in for `_native.Claim`."""

    def __init__(self, client: Client, number: int) -> None:
        self._client, self._number = client, number

    def check(self) -> int:
        return self._client.native.check(self._number)

    def is_premature(self) -> bool:
        return self._client.native.is_premature(self._number)

    def poll(self, _waker: object, token: int) -> Optional[int]:
        if self._client.process.has_ended:
            raise canceled()
        fence = self._client.native.poll(self._number)
        if fence is None:
            self._client.process.wake_at_news(token)
        return fence

    def wait(self, _timeout: Optional[float]) -> int:
        """Raise the error of a wait that has timed out."""
        raise self._client.native.timed_out("claim", self._number)

    def hand_over(self, to: str, timeout: Optional[float]) -> Pending:
        return self._client.decision("act", self._client.native.hand_over(self._number, to), timeout)

    def release(self) -> None:
        self._client.process.clean_up(self._client.native.release, self._number)
        self._client.process.notify()


class Candidacy:
    """Stands in for `_native.Candidacy`."""

    def __init__(self, client: Client, native: _native.SimCandidacy) -> None:
        self._client, self._native = client, native
        self._is_sleeping = False
        client.candidacies.append(self)

    def check(self) -> int:
        try:
            return self._native.check()
        except LostError:
            # The engine reports no loss if a late renewal revives the lease.
            self._client.process.clean_up(self.review)
            raise

    def hand_over(self, to: str, timeout: Optional[float]) -> Pending:
        return Claim(self._client, self._native.claim).hand_over(to, timeout)

    def withdraw(self) -> None:
        if self in self._client.candidacies:
            self._client.candidacies.remove(self)
            Claim(self._client, self._native.claim).release()

    def review(self) -> None:
        """Stand again if the claim has ended."""
        process = self._client.process
        if not self._is_sleeping and self in self._client.candidacies and (delay := self._native.review()) is not None:
            self._is_sleeping = True
            process.loop.call_later(delay, self._wake, context=process.context())

    def _wake(self) -> None:
        self._is_sleeping = False
        self._client.process.clean_up(self.review)
