"""The stand-in for the native node behind a `bruit.sim.Node`. It routes the engine's output to queues and waiters."""

from __future__ import annotations

import functools
from typing import Optional

from bruit import _native
from bruit._collections import COUNTER, MAP, SET
from bruit._message import ALL_TOPICS, Data
from bruit.errors import NoHandlerError, StateError, TimeoutError
from bruit.sim._collections import Collection
from bruit.sim._consensus import Agreed, Client
from bruit.sim._loop import Loop
from bruit.sim._messages import Events, Message, MetaChanges
from bruit.sim._process import NOT_YET, POLL, Pending, Process, Queue, StandIn, unsupported
from bruit.sim._replica import Replica

# As in `bruit._states.NODE_STATES`.
RUNNING, LEAVING, LEFT, STOPPED = 1, 2, 3, 4

# Seconds that a leave may take if its caller does not wait, and if it waits forever. Chosen.
_LEAVE_SHORT, _LEAVE_LONG = 1.0, 86400.0


class Backend(Process, StandIn):
    """Stands in for `_native.Node`."""

    _REAL = _native.Node

    def __init__(self, world: _native.SimWorld, i: int, loop: Loop) -> None:
        super().__init__(world.name(i), loop, world.host(i))
        self.address = world.address(i)
        self.state = RUNNING
        self._members = functools.partial(world.members, i)
        self._last_members: Optional[_native.Members] = None
        self._client = Client(self)
        self._left: object = NOT_YET

    def deliver_news(self) -> None:
        if self.is_frozen or self.has_ended:
            return
        for kind, *item in self.native.take():
            if kind == "message":
                self._route(Message(self, *item))
            elif kind == "event":
                self.publish("event", *item)
            elif kind == "changed":
                self.publish(*item)
            elif kind == "result" and item[0] in self.results:
                self.results.pop(item[0])(item[1])
            elif kind == "current" and item[0] in self._client.current:
                self._client.current[item[0]] = item[1]
            elif kind == "left":
                self.state = LEFT
                self._left = None if item[0] else TimeoutError("the node has left, but not enough peers acknowledged it")
        for candidacy in self._client.candidacies:
            self.clean_up(candidacy.review)
        self.notify()

    def _route(self, message: Message) -> None:
        wildcards = (message.topic[:length] + "*" for length in range(len(message.topic) + 1))
        is_heard = any([self.publish(("message", topic), message) for topic in dict.fromkeys([message.topic, *wildcards])])
        if message.is_request and not is_heard:
            text = f'the member has no handler for topic "{message.topic}"'
            self.clean_up(lambda: message.fail(text, code=NoHandlerError.code))

    # Lifecycle.

    def start(self) -> Pending:
        raise StateError("a simulated node is started by its World; use World.restart")

    def settled(self, timeout: Optional[float]) -> Pending:
        late = TimeoutError("no seed has answered yet; the node keeps trying")
        return Pending(self, lambda: self.native.is_settled() or NOT_YET, timeout, lambda: late, POLL)

    def leave(self, timeout: Optional[float]) -> Pending:
        if self.state in (RUNNING, STOPPED):
            self.native.leave(_LEAVE_LONG if timeout is None else timeout or _LEAVE_SHORT)
            self.state = LEAVING
        return Pending(self, lambda: None if timeout == 0 else self._left)

    def stop(self, _timeout: Optional[float]) -> Pending:
        if not self.has_ended:
            self.native.stop()
            self.end()
        return Pending(self, lambda: None)

    def end(self) -> None:
        if not self.has_ended:
            self.has_ended, self.state, self._last_members = True, STOPPED, self._members()
            self.cancel_results()

    def begin_work(self) -> Work:
        return Work(self)

    def has_volatile_writes(self) -> bool:
        return False

    # Members and options.

    def members(self) -> _native.Members:
        return self._last_members or self._members()

    @property
    def view(self) -> int:
        return self.members().view

    def refusal(self) -> Optional[str]:
        return self.native.refusal()

    def get(self, key: str) -> str:
        return self.native.get(key)

    def set_meta(self, changes: list[tuple[str, Optional[bytes]]], ttl: Optional[float] = None) -> None:
        if ttl is not None:
            raise unsupported("metadata with a TTL")
        self.native.set_meta(changes)
        self.notify()

    def watch_meta(self, prefix: str, own: bool) -> Queue:
        return MetaChanges(self, self.members, prefix, own)

    def queue(self, mask: int, capacity: int) -> Queue:
        return Events(self, mask, capacity)

    # Messages.

    def message_queue(self, topic: str, history: bool) -> Queue:
        if history:
            raise unsupported("history=True")
        if topic != ALL_TOPICS:
            self.native.check_topic(topic)
        return Queue(self, ("message", topic))

    def send(self, to: str, data: Data, topic: str, reliable: bool, receipt: bool, _timeout: float) -> Optional[int]:
        return self.native.send(to, self.payload(data), topic, reliable, receipt)

    def broadcast(self, data: Data, topic: str, loopback: bool, ordered: bool, exclude: list[str], _timeout: float) -> int:
        if exclude:
            raise unsupported("a broadcast with exclude")
        return self.native.broadcast(self.payload(data), topic, loopback, ordered)

    def request_start(self, to: str, data: Data, topic: str, timeout: Optional[float], _waker: object, token: int) -> int:
        request = self.native.request(to, self.payload(data), topic, timeout)
        self.wake_at_result(("reply", request), token)
        return request

    def cancel(self, request: int) -> None:
        self.clean_up(self.native.cancel, request)

    # Data.

    def collection(self, kind: int, name: str, window: Optional[float] = None) -> Collection:
        if window is not None or kind not in (MAP, SET, COUNTER):
            raise unsupported("Node.text" if window is None else "Node.rate")
        return Collection._of(Replica(self, name, self.native.collection(kind, name)), kind)

    def agreed(self, name: str) -> Agreed:
        return Agreed(self._client, name)

    @property
    def voters(self) -> list[str]:
        return self._client.native.voters()[0]

    @property
    def is_ready_voter(self) -> bool:
        return self._client.native.voters()[1]


class Work:
    """Stands in for `_native.Work`."""

    def __init__(self, process: Process) -> None:
        self._report = functools.partial(process.clean_up, process.native.work)
        self._report("begin")

    def abandon_claims(self) -> None:
        self._report("abandon")

    def release(self) -> None:
        self._report("end")
