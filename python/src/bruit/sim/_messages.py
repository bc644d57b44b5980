"""The messages, events and metadata changes that a simulated node delivers."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Callable, Optional

from bruit import _native
from bruit._iterators import KIND_BITS
from bruit._message import Data
from bruit.errors import NoReplyError, RemoteError, StateError
from bruit.sim._process import Process, Queue, StandIn


@dataclass(eq=False)
class Message(StandIn):
    """Stands in for `bruit.Message`."""

    _REAL = _native.Message

    _process: Process = field(repr=False)
    topic: str
    data: bytes
    sender: str
    epoch: int
    number: int
    received: float
    sent: Optional[float]
    _request: Optional[tuple[int, int]] = field(repr=False)
    is_answered: bool = False

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """The native class is final, and `isinstance` must accept this one."""
        return _native.Message

    @property
    def is_request(self) -> bool:
        return self._request is not None

    def reply(self, data: Data) -> None:
        self._answer(self._process.payload(data), None)

    def fail(self, text: str = "", *, code: int = RemoteError.code) -> None:
        self._answer(b"", (code, text))

    def _answer(self, data: Data, failure: Optional[tuple[int, str]]) -> None:
        if self._request is None or self.is_answered:
            raise StateError("this message is not a request, or is already answered")
        self._process.native.reply(self._request, data, failure)
        self.is_answered = True

    def __del__(self) -> None:
        if self.is_request and not self.is_answered:
            failure = NoReplyError.code, "the handler did not reply"
            self._process.clean_up(self._process.native.reply, self._request, b"", failure, later=True)


class Events(Queue):
    """Up to `capacity` events of the kinds in `mask`, and then the number of dropped ones."""

    def __init__(self, process: Process, mask: int, capacity: int) -> None:
        super().__init__(process, "event")
        self._mask, self._capacity = mask, capacity

    def offer(self, item: _native._Raw) -> None:
        if not KIND_BITS[item[0]] & self._mask:
            return
        if self.waiting >= self._capacity:
            last = self._items[-1]
            dropped = self._items.pop()[6] if isinstance(last, tuple) and last[0] == "OVERFLOW" else 0
            item = ("OVERFLOW", 0, item[2], None, None, 0, dropped + 1, 0, "")
        super().offer(item)


class MetaChanges(Queue):
    """Compares the members' metadata with what it has reported."""

    def __init__(self, process: Process, members: Callable[[], _native.Members], prefix: str, own: bool) -> None:
        super().__init__(process)
        self._members, self._prefix, self._own = members, prefix, own
        self._known: dict[tuple[str, str], bytes] = {}

    def pop(self) -> Any:
        if not self._items:
            live = [one for one in self._members() if one.state in ("alive", "suspect") and (one.is_local or not self._own)]
            new = {(one.name, k): value for one in live for k, value in one.meta_bytes.items() if k.startswith(self._prefix)}
            old, self._known = self._known, new
            self._items.extend((*key, old.get(key), new.get(key)) for key in {**old, **new} if old.get(key) != new.get(key))
        return super().pop()
