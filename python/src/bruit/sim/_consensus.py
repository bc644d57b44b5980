"""The agreed keys, locks and elections of a simulated node. The engine makes every decision."""

from __future__ import annotations

import contextlib
import functools
import math
import sys
from typing import Any, Optional

from bruit import _native
from bruit.errors import BruitError, BusyError, LostError, NoQuorumError, StateError, TimeoutError
from bruit.sim._process import NOT_YET, KeyWatch, Pending, Process, StandIn, canceled

# Seconds before a refused candidate stands again. Chosen.
_RETRY = 1.0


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
            return self.timeout_error("the operation may still commit" if kind == "act" else "try again")

        return Pending(self.process, lambda: outcomes[-1], timeout, late)

    def timeout_error(self, remedy: str = "try again") -> BruitError:
        if self.native.voters()[2]:
            return TimeoutError(f"the voters did not answer in time; {remedy}")
        return NoQuorumError(f"no majority of the voters (quorum) has answered; {remedy}")


class Agreed(StandIn):
    """Stands in for `_native.Agreed`."""

    _REAL = _native.Agreed

    def __init__(self, client: Client, name: str, delay_ms: int = 0) -> None:
        self.client, self._name, self._delay_ms = client, name, delay_ms
        self.prefix = client.native.prefix(name)

    def with_lock_delay(self, delay: float) -> Agreed:
        return Agreed(self.client, self._name, math.ceil(delay * 1000))

    def claim(self, key: bytes, permits: int, priority: int, waits: bool) -> Claim:
        number = self.client.native.claim(self.prefix + key, permits, priority, waits, self._delay_ms)
        return Claim(self.client, f"{self._name}/{key.decode(errors='replace')}" if key else self._name, number)

    def stand(self, key: bytes, priority: int) -> Candidacy:
        return Candidacy(self, key, priority)

    def commit(self, transaction: _native.Transaction, timeout: Optional[float]) -> Pending:
        return self.client.decision("act", self.client.native.transact(self.prefix, transaction), timeout)

    def revision(self, timeout: Optional[float]) -> Pending:
        return self.client.decision("read", self.client.native.look_up(None), timeout)

    def consistent_entry(self, key: bytes, timeout: Optional[float]) -> Pending:
        return self.client.decision("read", self.client.native.look_up(self.prefix + key), timeout)

    def refresh(self, timeout: Optional[float]) -> Pending:
        self._replicate()
        client, began = self.client, self.client.native.refresh()
        return Pending(client.process, lambda: client.current[self.prefix] >= began or NOT_YET, timeout, client.timeout_error)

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

    def __init__(self, client: Client, name: str, number: int) -> None:
        self._client, self._name, self._number = client, name, number
        self._is_released = False
        # A loss is permanent, even if the lease is renewed after all.
        self._loss: Optional[str] = None

    def check(self) -> int:
        if self._loss is None and self._client.process.has_ended:
            self._loss = "the claim has ended: this node has left or stopped"
        if self._loss is not None:
            raise LostError(self._loss)
        if self._is_released:
            raise StateError("the claim has been released")
        try:
            return self._client.native.check(self._number)
        except LostError as error:
            self._loss = str(error)
            raise

    def is_premature(self) -> bool:
        return self._client.native.is_premature(self._number)

    def is_undecided(self) -> bool:
        return self._client.native.is_undecided(self._number)

    def poll(self, _waker: object, token: int) -> Optional[int]:
        if self._client.process.has_ended:
            raise canceled()
        if not self.is_undecided():
            return self.check()
        self._client.process.wake_at_news(token)
        return None

    def wait(self, _timeout: Optional[float]) -> int:
        """Raise the error of a wait that has timed out."""
        error, holder = self._client.timeout_error(), self._client.native.holder(self._number)
        if holder is not None and isinstance(error, TimeoutError):
            raise TimeoutError(f'lock "{self._name}" is held by {holder}; wait longer or try again')
        raise type(error)(f'lock "{self._name}" was not granted: {error}')

    def hand_over(self, to: str, timeout: Optional[float]) -> Pending:
        return self._client.decision("act", self._client.native.hand_over(self._number, to), timeout)

    def release(self) -> None:
        self._is_released = True
        self._client.process.clean_up(self._client.native.release, self._number)
        self._client.process.notify()


class Candidacy:
    """Stands in for `_native.Candidacy`: it replaces each claim that ends."""

    def __init__(self, keys: Agreed, key: bytes, priority: int) -> None:
        self._client = keys.client
        self._stand = functools.partial(keys.claim, key, 1, priority, True)
        self._claim = self._stand()
        self._loss: Optional[str] = None
        self._retry: Any = None
        self._client.candidacies.append(self)

    def check(self) -> int:
        try:
            fence, self._loss = self._claim.check(), None
            return fence
        except LostError:
            self.review()
            raise
        except BusyError:
            if self._loss is None:
                raise
            raise LostError(self._loss) from None

    def hand_over(self, to: str, timeout: Optional[float]) -> Pending:
        return self._claim.hand_over(to, timeout)

    def withdraw(self) -> None:
        if self in self._client.candidacies:
            self._client.candidacies.remove(self)
            self._claim.release()

    def review(self) -> None:
        """Stand again if the claim has ended."""
        process = self._client.process
        if self._retry is None and not self._claim.is_undecided() and not process.has_ended:
            try:
                self._claim.check()
            except BruitError as error:
                self._loss = str(error) if isinstance(error, LostError) else None
                self._retry = process.loop.call_later(0 if self._loss else _RETRY, self._replace, context=process.context())

    def _replace(self) -> None:
        if self in self._client.candidacies:
            # A node that is leaving cannot stand.
            with contextlib.suppress(StateError):
                self._claim.release()
                self._claim, self._retry = self._stand(), None
