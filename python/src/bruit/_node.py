"""`bruit.Node`: a cluster member with blocking methods. Its non-blocking methods come from `NodeBase`."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, Literal, Optional, TypeVar, Union, overload

from bruit import _collections, _convert, _keys, _locks, _logging, _mapof, _message, _native, _text
from bruit._agreement import AgreedKeys
from bruit._bytestream import ByteStream
from bruit._cache import Cache
from bruit._callbacks import Handler, OwnThread, Subscription, check_is_function
from bruit._claims import delayed
from bruit._collections import Counter, Flag, Map, Register, Set
from bruit._convert import Duration, Key, OptionValue, Tags, seconds
from bruit._elections import Election
from bruit._eventlog import EventLog
from bruit._groups import EVENTS, Group, States
from bruit._insight import Ticks
from bruit._iterators import KIND_BITS
from bruit._keys import MemberKeys
from bruit._locks import Lock
from bruit._logstore import LogRules, LogStore
from bruit._mapof import MapOf
from bruit._message import Message, Payload, Reach, Reply, Synced
from bruit._native import Member, Members
from bruit._node_base import NodeBase
from bruit._text import Text
from bruit._wait_for import Want, check_want, ended, is_endless, is_satisfied, not_in_time
from bruit.errors import (
    BruitError,
    DeadlockError,
    IoError,
    TimeoutError,
)
from bruit.events import Kinds, mask

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec

    _P = ParamSpec("_P")

__all__ = ["Node"]

SelfNode = TypeVar("SelfNode", bound="Node")
K = TypeVar("K")
T = TypeVar("T")
Validator = Callable[[Message], _message.Verdict]
MessageHandler = Callable[[Message], object]
StreamHandler = Callable[[ByteStream], object]
JoinHandler = Callable[[Member], Optional[bool]]

_MISSING: Any = object()


class Node(NodeBase):
    """A member of a cluster. `bruit.join` creates and starts one with the safe defaults of edition 2.

        with bruit.Node("a", edition=2, seeds=["10.0.0.1:18946"], keys=[key]) as node:
            print(node.settled(timeout=10))
            for event in node.events():
                ...

    ``with`` starts the node. On exit the node leaves the cluster, waiting up to `leave_timeout`, and then stops, even after an
    exception. After a `KeyboardInterrupt` it stops immediately. The node binds no socket and starts no thread before `start`, so
    you can create it before forking or dropping privileges.

    name: a name of 1 to 255 bytes, unique in the cluster. By default it is generated from the host name, the process ID and a
        random suffix.
    bind: the UDP and TCP listen address: ``"host:port"``, or ``":port"`` for all IPv4 addresses. Port 0 picks a free port.
        Without keys it must be a loopback address, unless `insecure_plaintext` is set.
    advertise: the address that other members should use, if it differs from `bind`.
    seeds: addresses of existing members, which the node retries indefinitely: ``"host:port"``, ``"host"``, or ``":port"`` on this
        machine, or the URL of a member behind a web proxy (``https://``, ``wss://``, ``srv+https://``).
        For discovery, use ``"srv+_name._proto.domain"`` (DNS SRV), ``"mdns+name"`` (mDNS on the local link),
        ``"file:PATH"`` or ``"exec:COMMAND"``. You can also pass a function that returns addresses, for example from a service
        registry. It is called on its own thread each time the node contacts its seeds, may block, and is retried later if it
        raises.
    keys: encryption keys, each 32 bytes or their base64 encoding (see `bruit.generate_key`). The node encrypts with the first key
        and decrypts with any of them.
    cluster: the cluster's name. Nodes with different cluster names ignore each other.
    profile: the set of defaults: ``"lan"`` (the default), ``"wan"`` or ``"local"``.
    meta: the initial metadata; see `meta`.
    leave_timeout: how long the end of the ``with`` block waits for each of these in turn: running periodic jobs, handlers with
        pending messages and requests, and other members' confirmation of the leave.
    runtime: a `bruit.Runtime` whose threads the node shares with other nodes. By default the node has its own threads.
    resolver: a function that replaces the system resolver: ``lambda host: ["10.0.0.7"]``. Each call runs on its own thread. If it
        raises, the lookup fails and is retried later.
    sockets: already bound sockets, ``(udp, tcp)``, instead of `bind`. Each is a `socket.socket`, a file descriptor, or None to
        have the node open it on the same port. The node duplicates them, so you can close yours.
    dial: a function that opens connections for the node: ``lambda address: socket.create_connection(...)``. It receives the
        member's advertised ``"host:port"`` and returns a connected stream socket of any family, which the node then owns. Each
        call runs on its own thread. Datagrams still use UDP unless ``transport="tcp"``.
    send: a custom transport that carries all packets instead of the node's sockets: ``lambda address, packet: ...``. Your code
        passes each packet to `deliver` on the node that advertises `address`, and may lose packets. It runs on its own thread.
    log_level: the most verbose `logging` level to emit on the ``bruit`` logger.
    config_file: a file of ``key = value`` lines, as the CLI and C programs read it. It is read once. The other arguments override
        it: `seeds` and `keys` as a whole, and `meta` key by key.
    peer_store: a `PeerStore` for the addresses of known members, so that a restarted node rejoins without seeds.
    compress_with: your own `Compressor`. Name it in the option ``compressor``, and set ``compress_min``.
    options: any option in `bruit.options`. An unknown name raises `InvalidError` (a `ValueError`), which suggests the closest
        one.

    A running node without handlers is stopped with a `ResourceWarning` when its last reference is dropped. It first hands over
    its writes, as at exit. A node with a handler runs until you stop it.

    All methods are thread-safe. A callback may call any of them except a blocking `stop`. After a fork, every method of a started
    node raises `ForkedError` in the child.
    """

    def start(self) -> Node:
        """Bind the sockets, start the threads, and begin joining the seeds, which the node retries indefinitely.

        Raises `IoError` if the address is unavailable or a thread cannot be started (see its `errno`), or `BusyError` if the
        `data_dir` is in use. In both cases the node remains new, and you can call `start` again. If a signal handler raises, for
        example `KeyboardInterrupt`, the node is stopped.
        """
        starting = self._starting()
        try:
            starting.wait_result()
        except BruitError:
            raise
        except BaseException:
            self._native.stop(0.0)
            raise
        self._started()
        return self

    def join(self, addresses: Union[str, Iterable[str]], timeout: Optional[Duration] = None) -> int:
        """Join the cluster through these addresses, and return the number of members that accepted this node.

        addresses: in the same forms as `seeds`. ``"exec:COMMAND"`` requires the `join_commands` option.
        timeout: None waits for the result, which takes at most `join_timeout`. 0 starts the join and returns 0 immediately; a
            `JoinDone` event follows.

        Raises `TimeoutError` if no member has answered yet; the attempt continues until `join_timeout`. Raises `RefusedError` if
        every member that answered refused this node.
        """
        pending = self._native.join(_convert.addresses(addresses, "addresses"), seconds(timeout, "timeout"))
        return pending.wait_result()

    def settled(self, timeout: Optional[Duration] = None) -> Members:
        """Block until the initial membership view is complete, and return it.

        Use this if your program needs to know all members at startup:

            with bruit.Node(seeds=["10.0.0.1"]) as node:
                workers = node.settled(timeout=10).tagged("role=worker")

        In edition 2 this is the wait of `bruit.join`, and has its errors. In edition 1 the node settles alone if no seed
        answers. Raises:

        - `RefusedError`: the cluster refused this node. The message gives the reason.
        - `TimeoutError`: the view is not complete yet. The node keeps joining.
        - `CanceledError`: the node left or was stopped during the wait.
        """
        self._native.settled(seconds(timeout, "timeout")).wait_result()
        return self.members()

    def keys(self, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """List this node's encryption keys or, with `everywhere`, those of all members, starting with this node."""
        return _keys.answers(_keys.ask(self._native, None, None, everywhere, timeout).wait_result())

    def install_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """Add a key for decryption on this node or, with `everywhere`, on all members. `bruit.generate_key` creates one.

        Key rotation takes three steps:

            node.install_key(new, everywhere=True)
            node.use_key(new, everywhere=True)
            node.remove_key(old, everywhere=True)

        Before each step, check that every member has `answered` the previous one. A member that is offline picks up the keys when
        it returns, provided that the others still accept its old key. A restarted node begins with the `keys` from its
        constructor, so add the new key there too.

        The new key travels encrypted with the current one. If the current key has leaked, give each member the new key with
        `configure` instead.

        Raises `AuthError` if the cluster uses plaintext, over which keys are never sent, or `LimitError` if six keys are already
        installed. Nothing changes in either case.
        """
        return _keys.answers(_keys.ask(self._native, "install", key, everywhere, timeout).wait_result())

    def use_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """Make an installed key the one used for encryption. Raises `NotFoundError` if it is not installed."""
        return _keys.answers(_keys.ask(self._native, "use", key, everywhere, timeout).wait_result())

    def remove_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """Stop accepting packets encrypted with this key.

        Raises `StateError` if the key is in use for encryption, or `NotFoundError` if it is not installed.
        """
        return _keys.answers(_keys.ask(self._native, "remove", key, everywhere, timeout).wait_result())

    def leave(self, timeout: Optional[Duration] = 5.0) -> None:
        """Leave the cluster gracefully, so that other members see LEFT instead of DEAD. Call `stop` afterwards.

        The node first drains: it refuses new requests, delivers the messages and broadcasts that it has accepted, and lets its
        handlers answer the requests that they have received. Its locks stay valid until running handlers and jobs return; then
        `check` raises `LostError` and the locks are released. Shortly before the timeout, the node abandons any remaining work.
        Its locks then become invalid, and other members get them after `quorum_lease`.

        The node also waits until another replica has its writes to collections and logs, and logs a warning if there is none.

        timeout: 0 starts the leave and returns immediately; a `LeaveDone` event follows. Use 0 in a handler or job. A blocking
            leave cannot wait for its own caller, so the locks would be left to expire with their lease.

        Raises `TimeoutError` if messages or writes were abandoned, or too few members confirmed in time. The node has still left.
        """
        patience = seconds(timeout, "timeout")
        self._declare_work(blocks=patience != 0)
        self._native.leave(patience).wait_result()

    def stop(self, timeout: Optional[Duration] = 5.0) -> None:
        """Stop the node without notifying other members, which detect it as a failure. Call `leave` first to avoid that.

        A running node first waits up to 200 ms until another replica has its in-memory writes, and logs a warning if none has.
        When the call returns, no callback is running and none will start. It is idempotent.

        timeout: 0 begins stopping and returns immediately, which is allowed anywhere.

        Raises:

        - `TimeoutError`: a callback did not return in time. Call `stop` again to keep waiting.
        - `DeadlockError`: you called it with a nonzero timeout from one of this node's callbacks.
        - `IoError`: the node has stopped, but the latest changes could not be saved to `data_dir`. This is raised only once.
        """
        patience = seconds(timeout, "timeout")
        self._check_fork()
        self._check_stop(patience)
        self._declare_work()
        began = time.monotonic()
        stopping = self._native.stop(patience)
        self._quiet()
        unflushed = None
        try:
            stopping.wait_result()
        except IoError as error:
            unflushed = error
        self._stopped(patience != 0)
        if self._callbacks is not None and patience != 0:
            left = None if patience is None else max(0.0, patience - (time.monotonic() - began))
            if not self._callbacks.join(left) and unflushed is None:
                raise TimeoutError(f"stop: a callback of {self.name} is still running (timeout={timeout!r}); call stop() again")
        if unflushed is not None:
            raise unflushed

    def wait_for(self, want: Want, timeout: Optional[Duration] = None) -> Members:
        """Block until at least `want` members, counting this node, are alive, or ``want(members)`` is true. Returns the members.

        Raises `TimeoutError` if the condition is not met in time; if the cluster refuses this node, the message gives the reason.
        Raises `StateError` if the node is stopped during the wait, or has left and there is no timeout.
        """
        patience = seconds(timeout, "timeout")
        until = None if patience is None else time.monotonic() + patience
        check_want(want)
        with self.events(buffer=1) as changes:
            while True:
                is_last, members = is_endless(self, until), self.members()
                if is_satisfied(want, members):
                    return members
                if is_last:
                    raise ended(self)
                left = None if until is None else max(0.0, until - time.monotonic())
                if changes.next(left) is None:
                    raise ended(self) if changes.ended else not_in_time(self, want, members, timeout)

    @overload
    def on_event(self, fn: Handler, *, kinds: Kinds = None) -> Subscription: ...
    @overload
    def on_event(self, fn: None = None, *, kinds: Kinds = None) -> Callable[[Handler], Subscription]: ...
    def on_event(
        self, fn: Optional[Handler] = None, *, kinds: Kinds = None
    ) -> Union[Subscription, Callable[[Handler], Subscription]]:
        """Call ``fn(event)`` for each event of the given `kinds`. Also works as a decorator, with or without arguments.

        A node's handlers run on one daemon thread, one at a time, in registration order. A handler registered before `start`
        receives every event. Exceptions from handlers are logged and are never fatal. A handler may call anything except a
        blocking `stop` of the same node.

        A handler keeps a running node alive, even without other references, until the node is stopped or its last handler is
        canceled.
        """
        if fn is None:
            return lambda given: self.on_event(given, kinds=kinds)
        _message.check_handler("on_event", fn)
        return self._subscribed("on_event", fn, kinds=mask(kinds, KIND_BITS))

    @overload
    def group(
        self,
        tags: Tags = (),
        *,
        states: Optional[States] = None,
        joined: Optional[Callable[[Member], None]] = None,
        left: Optional[Callable[[Member], object]] = None,
        updated: Optional[Callable[[Member, Member], object]] = None,
    ) -> Group[Member]: ...
    @overload
    def group(
        self,
        tags: Tags = (),
        *,
        states: Optional[States] = None,
        joined: Callable[[Member], T],
        left: Optional[Callable[[T], object]] = None,
        updated: Optional[Callable[[Member, T], Optional[T]]] = None,
    ) -> Group[T]: ...
    def group(
        self, tags: Tags = (), *, states: Optional[States] = None, joined: Any = None, left: Any = None, updated: Any = None
    ) -> Group[Any]:
        """Track the members that have `tags`, with one object of yours for each, such as a connection. See `Group`.

            pool = node.group("role=db", joined=lambda member: connect(member.address), left=Connection.close)
            pool["db-1"].execute(...)

        tags: as in `ring`.
        states: include members in these states, by default ``["alive", "suspect"]``.
        joined: called once with each `Member` that enters the group. Its result becomes the member's value. If it raises, the
            error is logged and the member is left out.
        left: called once with the value of each member that has entered the group and then leaves it.
        updated: called with the `Member` and its value when its metadata or address changes. A result other than None replaces
            the value.

        For existing members, `joined` runs inside this call. Later calls run on the handler thread, in order with event handlers.
        A restarted member leaves the group and joins it again. This node is included if it matches.

        Handlers are called until `Group.close` or until the node stops. Raises `StateError` before `start`.
        """
        for handler in (joined, left, updated):
            if handler is not None:
                check_is_function("group", handler)
        group: Group[Any] = Group(self, tags, states, joined, left, updated)
        group._begin(lambda update: self._subscribed("group", update, kinds=EVENTS))
        self._groups = [*self._groups, group]
        return group

    def _subscribed(self, call: str, fn: Handler, **wants: Any) -> Subscription:
        check_is_function(call, fn)
        callbacks = self._callbacks_made()
        if self._native.state != 0:
            callbacks.start(self.name)
        subscription = Subscription(callbacks, fn, **wants)
        callbacks.adopt(subscription, self._native)
        if self._native.state != 0:
            callbacks.keep_alive(self, self._native)
        return subscription

    def send(
        self,
        to: str,
        data: Payload,
        *,
        topic: str = "",
        reliable: bool = False,
        receipt: bool = False,
        timeout: Optional[Duration] = None,
    ) -> Optional[int]:
        """Queue a message for a member, which may be this node.

        data: bytes or any other buffer. It is copied.
        topic: up to 64 bytes. The default topic is "".
        reliable: deliver the message exactly once and in order within its topic. It is lost if either node stops or is declared
            dead, which a partition of a few seconds can cause. Without `reliable`, a message that fits in a datagram is sent as
            one, and may be lost or reordered.
        receipt: like `reliable`, and also return an ID. A `Receipt` event with that `id` follows when the remote application has
            the message.
        timeout: how long to wait if the member's queue is full (see `send_queue`). None does not wait.

        Nothing is sent if the call raises:

        - `BusyError`: the queue stayed full. A `Writable` event follows.
        - `NotFoundError`: there is no such member.
        - `UnreachableError`: the member is dead or has left.
        - `TooBigError`: the message exceeds `max_message`.
        """
        return self._native.send(_convert.member_name(to, "to"), data, topic, reliable, receipt, _convert.patience(timeout))

    @overload
    def broadcast(
        self,
        data: Payload,
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        receipt: Literal[False] = False,
        exclude: Iterable[str] = (),
        timeout: Optional[Duration] = None,
    ) -> int: ...
    @overload
    def broadcast(
        self,
        data: Payload,
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        receipt: Literal[True],
        exclude: Iterable[str] = (),
        timeout: Optional[Duration] = None,
    ) -> Reach: ...
    def broadcast(
        self,
        data: Payload,
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        receipt: bool = False,
        exclude: Iterable[str] = (),
        timeout: Optional[Duration] = None,
    ) -> Union[int, Reach]:
        """Broadcast a message to all members, and return its sequence number on this node.

        Each alive member receives it once. A member that missed broadcasts which no member retains any more gets a `Gap` event.

        loopback: also deliver it to this node's handlers.
        ordered: deliver this node's ordered broadcasts in send order (FIFO) per topic. A `Gap` event reports any loss before the
            next one is delivered.
        receipt: block until every member with a handler for the topic has the message or is gone, and return a `Reach` instead.
        exclude: members whose applications should not receive the message. They still forward it, so this provides no secrecy.
            `Reach` does not count them.
        timeout: how long to wait for queue space; None does not wait. With `receipt`, how long to wait for the members; None
            waits forever.

        Raises `BusyError` if earlier broadcasts fill the queues to this node's neighbours; a `Writable` event about this node
        follows. Raises `TooBigError` if the message exceeds `max_broadcast`. Nothing is sent in either case.
        """
        names = _convert.names(exclude, "exclude")
        if receipt:
            patience = seconds(timeout, "timeout")
            return Reach(*self._native.broadcast_wait(data, topic, loopback, ordered, names, patience).wait_result())
        return self._native.broadcast(data, topic, loopback, ordered, names, _convert.patience(timeout))

    def broadcast_many(
        self,
        messages: Iterable[Payload],
        *,
        topic: str = "",
        loopback: bool = False,
        ordered: bool = False,
        timeout: Optional[Duration] = None,
    ) -> list[int]:
        """Broadcast several messages in shared packets, all or none, and return their sequence numbers.

        Receivers get them one by one. Arguments and errors are as for `broadcast`. `TooBigError` also means more than 16,384
        messages, or more bytes than a quarter of `link_queue` or half of `broadcast_window`.
        """
        return self._native.broadcast_many(_message.batch(messages), topic, loopback, ordered, _convert.patience(timeout))

    def ping(self, member: str, *, timeout: Optional[Duration] = 1.0) -> float:
        """Ping a member and return the round-trip time in seconds.

        timeout: how long to wait for the reply. None waits until the member replies, dies or leaves.

        Raises `TimeoutError` if no reply arrives in time, which includes the loss of either datagram. Other errors are as for
        `request`.
        """
        patience = seconds(timeout, "timeout")
        return self._native.ping(_convert.member_name(member, "member"), patience).wait_result()

    def sync(self, member: Optional[str] = None, *, timeout: Optional[Duration] = 10.0) -> Synced:
        """Synchronize membership, metadata and broadcasts with a member now (push-pull anti-entropy). See `Synced`.

        Members also do this periodically.

        member: the peer's name. None picks a random member.

        Errors are as for `request`. `NotFoundError` is also raised if there is no other member.
        """
        name = None if member is None else _convert.member_name(member, "member")
        return Synced(*self._native.sync(name, seconds(timeout, "timeout")).wait_result())

    def request(self, to: str, data: Payload, *, topic: str = "", timeout: Optional[Duration] = 1.0) -> Reply:
        """Send a request to a member and block until it replies: ``node.request("b", b"2+3", topic="sum").data``.

        timeout: how long to wait for the reply. None waits until the member replies, dies or leaves.

        Raises the errors of `send`, and:

        - `TimeoutError`: no reply arrived in time. The member may have acted on the request, or may still do so.
        - `NoHandlerError`: the member has no handler for the topic.
        - `RemoteError`: the member's handler failed. The message has the details.
        - `NoReplyError`: the member's handler did not reply.
        - `UnreachableError`: the member died or left, before the call or before replying.
        - `LimitError`: the `max_requests` limit is reached.
        - `CanceledError`: this node was stopped during the wait.
        - `DeadlockError`: a callback of this node sent a request to the node itself.
        """
        patience = seconds(timeout, "timeout")
        _convert.member_name(to, "to")
        if self._callbacks is not None and self._callbacks.is_current() and to == self.name:
            raise DeadlockError("request() to this node would deadlock in one of its own callbacks; use another thread")
        return Reply(self._native.request(to, data, topic, patience), to, topic)

    @overload
    def on_message(self, what: MessageHandler, *, topic: Optional[str] = None, history: bool = False) -> Subscription: ...
    @overload
    def on_message(self, what: str, fn: MessageHandler, *, history: bool = False) -> Subscription: ...
    @overload
    def on_message(self, what: str, fn: None = None, *, history: bool = False) -> Callable[[MessageHandler], Subscription]: ...
    @overload
    def on_message(
        self, what: None = None, *, topic: Optional[str] = None, history: bool = False
    ) -> Callable[[MessageHandler], Subscription]: ...
    def on_message(self, what: Any = None, fn: Any = None, *, topic: Optional[str] = None, history: bool = False) -> Any:
        """Call ``fn(message)`` for each message on a topic. Also works as a decorator.

            @node.on_message("sum")
            def add(message):
                return str(sum(map(int, message.data.split(b"+")))).encode()

        Without a topic, the handler receives only the default topic ``""``, unlike `messages`. Pass ``"*"`` for all topics,
        or ``"room/*"`` for those with a prefix.

        Every matching handler runs, in registration order. Message and event handlers share one thread and one queue, so a
        member's `MemberJoined` event precedes its first message.

        The first handler that returns bytes answers a request (see `Message.is_request`). A handler can also call `Message.reply`
        or `Message.fail`, immediately or later. If a handler raises, the exception is logged and the requester gets a
        `RemoteError`.

        history: first replay the broadcasts that the cluster still retains on the topic, once each and in order, including those
            from before this node started. On a node that has just joined this takes a moment, and new broadcasts wait.
        """
        topic, handler = _message.topic_and_handler("on_message", what, fn, topic)
        if handler is None:
            return lambda given: self.on_message(given, topic=topic, history=history)
        return self._subscribed("on_message", handler, topic=topic, history=history)

    @overload
    def on_validate(self, what: Validator, *, topic: Optional[str] = None) -> Subscription: ...
    @overload
    def on_validate(self, what: str, fn: Validator) -> Subscription: ...
    @overload
    def on_validate(self, what: str, fn: None = None) -> Callable[[Validator], Subscription]: ...
    @overload
    def on_validate(self, what: None = None, *, topic: Optional[str] = None) -> Callable[[Validator], Subscription]: ...
    def on_validate(self, what: Any = None, fn: Any = None, *, topic: Optional[str] = None) -> Any:
        """Call ``fn(message)`` to validate each broadcast from another member before this node forwards it.

            @node.on_validate("news")
            def is_signed(message):
                return check(message.data)

        The validator covers one topic, or all topics with ``"*"``. If several match, all must accept. It returns:

        - True to accept the broadcast.
        - False to reject it. This node does not deliver, forward or offer it. An exception is logged, and also rejects it.
        - ``"here"`` to deliver it locally, without forwarding it or retaining it for other members.

        Without a verdict within `validation_timeout`, this node announces the broadcast to its neighbours but sends it only on
        request. `Subscription.cancel` accepts any broadcasts that are still pending.
        """
        topic, handler = _message.topic_and_handler("on_validate", what, fn, topic)
        if handler is None:
            return lambda given: self.on_validate(given, topic=topic)
        return self._subscribed("on_validate", handler, validates=topic)

    def on_tick(self, fn: Callable[[], object]) -> Subscription:
        """Call ``fn()`` every `gossip_interval`, also in an idle cluster, unless the node is paused. Also works as a decorator.

        It runs on its own thread. A slow handler skips ticks.
        """
        _message.check_nullary("on_tick", fn)
        check_is_function("on_tick", fn)
        return OwnThread(self._callbacks_made(), lambda _: fn(), Ticks(self, None), "bruit-tick")

    def on_join(self, fn: JoinHandler) -> Subscription:
        """Call ``fn(member)`` to admit or refuse each node that joins through this node. Also works as a decorator.

            @node.on_join
            def admit(member):
                if member.meta.get("env") != "staging":
                    raise bruit.Refuse("staging only")

        Return None or True to accept the joiner, or False to refuse it. Raise `Refuse` to give a reason, which the joiner
        receives in its `RefusedError`. Any other exception is logged, and also refuses it. If there are several handlers, all
        must accept.

        A joiner is a node instance that this node does not list yet. A node admitted by another member is listed here without a
        check, so register the handler on every seed.
        """
        _message.check_handler("on_join", fn)
        return self._subscribed("on_join", fn, joiners=True)

    def open_stream(
        self, member: str, topic: str = "", *, compress: bool = False, timeout: Optional[Duration] = None
    ) -> ByteStream:
        """Open a file-like byte stream to a member, which may be this node. It works as long as both nodes are running.

        compress: compress data with LZ4 in both directions, where that makes it smaller.
        timeout: the timeout of each read and write. None waits forever. See `ByteStream.timeout`.

        The call returns immediately. If the member has no handler for the topic, reads and writes raise `NoHandlerError`.

        Raises:

        - `NotFoundError`: there is no such member.
        - `UnreachableError`: the member is dead or has left.
        - `LimitError`: the `max_streams` or `max_member_streams` limit is reached.
        """
        patience = seconds(timeout, "timeout")
        return ByteStream(self._native.open_stream(_convert.member_name(member, "member"), topic, compress), patience)

    @overload
    def on_stream(self, what: StreamHandler, *, topic: Optional[str] = None) -> Subscription: ...
    @overload
    def on_stream(self, what: str, fn: StreamHandler) -> Subscription: ...
    @overload
    def on_stream(self, what: str, fn: None = None) -> Callable[[StreamHandler], Subscription]: ...
    @overload
    def on_stream(self, what: None = None, *, topic: Optional[str] = None) -> Callable[[StreamHandler], Subscription]: ...
    def on_stream(self, what: Any = None, fn: Any = None, *, topic: Optional[str] = None) -> Any:
        """Call ``fn(stream)`` for each incoming `ByteStream` on a topic, or on any topic (``"*"``). Also works as a decorator.

            @node.on_stream("copy")
            def keep(stream):
                threading.Thread(target=store, args=(stream,)).start()

        The first matching handler gets the stream and owns it. The stream closes when its last reference is dropped. If the
        handler raises, the peer receives the error (see `ByteStream.fail`).

        All of a node's handlers share one thread, so hand long transfers to another thread.
        """
        topic, handler = _message.topic_and_handler("on_stream", what, fn, topic)
        if handler is None:
            return lambda given: self.on_stream(given, topic=topic)
        return self._subscribed("on_stream", handler, streams=topic)

    def cache(
        self,
        name: str,
        *,
        max_bytes: Union[int, str, None] = None,
        copies: Optional[int] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> Cache:
        """Open the partitioned cache with this name. See `Cache`. This node holds a part of it until it is closed.

        max_bytes: the memory for this node's part, such as ``"256MiB"``. By default the option ``cache_bytes``.
        copies: 2 keeps a backup of each entry, so that a crash causes no misses. By default the option ``cache_copies``.
        timeout: for each operation through the returned object.

        Raises `StateError` if the cache is open with another `max_bytes` or `copies`. Other errors are as for `map`.
        """
        return Cache(self._cache(name, max_bytes, copies), timeout)

    def map(self, name: str) -> Map:
        """Open the replicated map with this name. See `Map`.

        The first call creates a local replica, which lasts until the map is closed or the node stops. In edition 2 the call waits
        until the replica has synchronized. In edition 1 it starts empty, and `Map.settled` waits for that.

        Raises:

        - `TimeoutError`: the synchronization has made no progress for `store_timeout`. The message names the cause.
        - `StateError`: the node is not running, or has a different kind of collection open under this name.
        - `InvalidError`: the name is not 1 to 255 bytes long, or contains control characters.
        - `UnsupportedError`: the node has ``membership="partial"``.
        - `LimitError`: 1,024 collections are already open.
        """
        return Map(self._collection(_collections.MAP, name), self)

    @overload
    def set(self, key: str) -> Set: ...
    @overload
    def set(self, key: str, value: OptionValue) -> None: ...
    def set(self, key: str, value: Any = _MISSING) -> Optional[Set]:
        """Open a replicated set, or change an option.

        ``set(name)`` opens the `Set` with this name. Errors are as for `map`.

        ``set(key, value)`` changes an option, with the same values as the constructor. Raises `StateError` if the option cannot
        change at runtime (see `Option.live`).
        """
        if value is _MISSING:
            return Set(self._collection(_collections.SET, key), self)
        self._set_option(key, value)
        return None

    def counter(self, name: str) -> Counter:
        """Open the replicated counter with this name. See `Counter`. Errors are as for `map`."""
        return Counter(self._collection(_collections.COUNTER, name), self)

    def register(self, name: str) -> Register:
        """Open the replicated register with this name. See `Register`. Errors are as for `map`."""
        return Register(self._collection(_collections.MAP, name), self)

    def flag(self, name: str) -> Flag:
        """Open the replicated flag with this name. See `Flag`. Errors are as for `map`."""
        return Flag(self._collection(_collections.SET, name), self)

    def log(
        self,
        name: str,
        *,
        keep_time: Optional[Duration] = None,
        keep_bytes: Union[int, str, None] = None,
        keep_events: Optional[int] = None,
        keep_of_topic: Optional[int] = None,
        keep_of_member: Optional[int] = None,
        keep_unacked: Optional[bool] = None,
        one_order: Optional[bool] = None,
        rules: Optional[LogRules] = None,
        store: Optional[LogStore] = None,
    ) -> EventLog:
        """Open the replicated event log with this name. See `EventLog`.

            orders = node.log("orders")
            orders.append(b"17", topic="paid")
            for event in orders.follow("billing"):
                handle(event)
                event.done()

        The first call opens a local replica, which lasts until the log is closed or the node stops.

        keep_time, keep_bytes, keep_events: retention by age, size or number of events. Without retention, all events are kept.
        keep_of_topic, keep_of_member: compaction: keep only this many of the newest events per topic, or per member.
        keep_unacked: retention waits until every consumer group has finished an event, and a full queue refuses appends.
        one_order: deliver events in a total order, which is the same on all members that set it. This requires a quorum.
        rules: access rules by topic prefix, which must be the same on all members. Each rule lists readers and then writers:
            ``rules={"salary": ("hr-*,boss", "hr-*")}``. A trailing ``*`` matches names by prefix, and topics without a rule are
            open to all. Events that this member may not read arrive without their data, and readers skip them. `EventLog.append`
            raises `RefusedError` for a topic that this member may not write.
        store: a custom `LogStore`, instead of memory or `data_dir`.

        If the log is already open, other options or rules raise `StateError`; edition 1 ignores them. The ``keep_*`` arguments
        and `one_order` default to the node's options of the same names; 0 removes a limit. See docs/reference/replication.md
        for the limits of retention, total order and access rules.

        Raises the errors of `map`, and `IoError` if the store cannot be opened.
        """
        keep = {
            "keep_time": keep_time,
            "keep_bytes": keep_bytes,
            "keep_events": keep_events,
            "keep_of_topic": keep_of_topic,
            "keep_of_member": keep_of_member,
            "keep_unacked": keep_unacked,
        }
        return EventLog(self._event_log(name, {**keep, "one_order": one_order}, rules, store), self)

    @overload
    def map_of(self, name: str, kind: Literal["set"]) -> MapOf[Set]: ...
    @overload
    def map_of(self, name: str, kind: Literal["counter"]) -> MapOf[Counter]: ...
    @overload
    def map_of(self, name: str, kind: Literal["map"]) -> MapOf[Map]: ...
    @overload
    def map_of(self, name: str, kind: Literal["register"]) -> MapOf[Register]: ...
    @overload
    def map_of(self, name: str, kind: Literal["flag"]) -> MapOf[Flag]: ...
    def map_of(self, name: str, kind: str) -> MapOf[Any]:
        """Open a map whose values are collections: ``node.map_of("carts", "set")["ann"].add("apple")``. See `MapOf`.

        kind: ``"set"``, ``"counter"``, ``"map"``, ``"register"`` or ``"flag"``.

        Errors are as for `map`.
        """
        return MapOf(self._collection(_mapof.number_of(kind), name), self, _mapof.INNER[kind])

    def text(self, name: str) -> Text:
        """Open the collaboratively edited text with this name. See `Text`. Errors are as for `map`."""
        return Text(self._collection(_text.TEXT, name), self)

    def set_voters(self, *names: str, timeout: Optional[Duration] = 30.0) -> None:
        """Reconfigure the voters, preserving locks and agreed keys: ``node.set_voters("a", "b", "d")``.

        The call returns once the new voters have caught up and decide without the old ones. Update the `quorum` option too,
        because it applies after all members restart together.

        Nothing changes if the call raises:

        - `NotFoundError`: a new voter is not a live member.
        - `InvalidError`: `names` are not 1 to 9 distinct names.
        - `StateError`: there are no voters yet.

        After `NoQuorumError` or `TimeoutError`, the change may still take effect. `ChangedError` means that the voters lost their
        majority meanwhile, and the change with it.
        """
        self._native.set_voters(list(names), False, seconds(timeout, "timeout")).wait_result()

    def reset_voters(self, *names: str, timeout: Optional[Duration] = 30.0) -> None:
        """Force a new set of voters, including this node, after a majority of the old voters is permanently lost.

        All locks are lost. Agreed keys survive if one of the new voters has them, and are marked with `AgreedEntry.is_old`. This
        also forms the first group of voters if the `quorum` option is empty.

        Shut the old voters down first. If they are merely partitioned from this node, the result is split brain: both groups
        grant locks until they meet, and only fencing tokens protect you.

        Raises `StateError` if the voters still have a majority (use `set_voters`), and `NotFoundError` or `InvalidError` as
        `set_voters` does; nothing changes in these cases. `TimeoutError` means that not all new voters have agreed. They may
        still do so within a minute.
        """
        self._native.set_voters(list(names), True, seconds(timeout, "timeout")).wait_result()

    def lock(
        self, name: str, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0, delay: Duration = 0
    ) -> Lock:
        """Return the distributed lock with this name. See `Lock`.

            with node.lock("nightly", timeout=5) as lock:
                store.write(data, fence=lock.fence)

        timeout: how long ``with`` and ``acquire()`` wait for the lock before raising `TimeoutError`. None waits forever. 0 does
            not wait for other holders.
        permits: the number of concurrent holders, which makes the lock a semaphore. All members must pass the same number.
        priority: the waiter with the highest priority gets the lock next. Ties go to the earliest.
        delay: the lock delay. If this holder dies or its lease expires, nobody gets its permit for this long, so that its
            requests in flight can drain. A release is never delayed.

        Granting the lock takes a majority of the voters named by the `quorum` option. In other languages, the lock is the key ""
        of the agreed keys with the same name.

        Raises `InvalidError` if the name is not 1 to 255 bytes long, or contains control characters.
        """
        return Lock(self, name, delayed(self._agreed_keys(name), delay), timeout, permits, priority=priority)

    def only_one(
        self, name: str, *, timeout: Duration = 0
    ) -> Callable[[Callable[Concatenate[int, _P], T]], Callable[_P, Optional[T]]]:
        """Decorate a function so that it runs under the lock `name`, on only one member at a time.

            @node.only_one("nightly")
            def report(fence):
                store.write(data, fence=fence)

            report()

        The function receives the fencing token as its first argument. The call returns the function's result, or None if another
        caller holds the lock and keeps it beyond `timeout`. A holder that has crashed counts until its lease ends.

        New voters may grant nothing for one `quorum_lease`, and the call waits for them regardless of `timeout`. If they do not
        answer within `timeout` or 5 s, whichever is longer, it raises `NoQuorumError` or `TimeoutError`. Other errors are as for
        `Lock`.

        This gives mutual exclusion, not run-once semantics: a member that calls later runs the function again.
        `AgreedKeys.run_once` records completion.
        """
        return lambda fn: _locks.only_one(lambda: self.lock(name, timeout=timeout), fn)

    def election(
        self,
        name: str,
        *,
        priority: int = 0,
        tags: Tags = (),
        may_lead: Optional[Callable[[Member], bool]] = None,
        delay: Duration = 0,
    ) -> Election:
        """Return the leader election with this name. See `Election`. Errors are as for `lock`.

            with node.election("writer", tags={"role": "db"}) as election:      # every member can run this
                for state in election.watch(): ...

        priority: when there is no leader, the candidate with the highest priority wins. It does not preempt a current leader.
        tags: this member is a candidate only while it has all of these tags, as in `ring`.
        may_lead: a predicate on this `Member` that decides whether it is a candidate. It is called on entering the ``with``
            block, and after each change to the member's metadata.
        delay: if this member dies or its lease expires while it leads, nobody leads for this long, as in `lock`.
        """
        return Election(self, name, delayed(self._agreed_keys(name), delay), priority=priority, tags=tags, may_lead=may_lead)

    def agreed(self, name: str) -> AgreedKeys:
        """Open the consensus-backed key-value store with this name. See `AgreedKeys`. Errors are as for `lock`."""
        return AgreedKeys(self, name, self._agreed_keys(name, keep=True))

    def _collection(self, kind: int, name: str, window: Optional[float] = None) -> _native.Collection:
        opened = super()._collection(kind, name, window)
        if (syncing := opened._first_sync()) is not None:
            self._await_first_sync(syncing, self._opened, (kind, name, window), opened)
        return opened

    def _event_log(
        self, name: str, given: Mapping[str, Optional[OptionValue]], rules: Optional[LogRules], store: Optional[LogStore]
    ) -> _native.EventLog:
        log = super()._event_log(name, given, rules, store)
        if (syncing := log.first_sync()) is not None:
            self._await_first_sync(syncing, self._logs, name, log)
        return log

    def _await_first_sync(self, syncing: _native.Pending[None], table: dict[K, T], key: K, opened: T) -> None:
        """A failed opening leaves nothing open, once no other thread waits for it."""
        try:
            syncing.wait_result()
        except BruitError:
            with self._lock:
                if table.get(key) is opened:
                    del table[key]
            raise

    def __enter__(self: SelfNode) -> SelfNode:
        if self._must_start():
            self.start()
        return self

    def __exit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        if self._is_parents():
            return
        try:
            if self._native.state == 1 and not (kind is not None and issubclass(kind, KeyboardInterrupt)):
                self._native.end_jobs(self._leave_timeout).wait_result()
                if self._callbacks is not None:
                    self._callbacks.finish(self._leave_timeout)
                try:
                    self.leave(self._leave_timeout)
                except BruitError as failed:
                    # Too few members confirmed the leave in time. The node stops regardless.
                    _logging.say(logging.INFO, "%s: %s", self.name, failed)
        finally:
            self._end(error)

    def _end(self, error: Optional[BaseException]) -> None:
        in_callback = self._callbacks is not None and self._callbacks.is_current()
        try:
            self.stop(0 if in_callback else 5.0)
        except (TimeoutError, IoError) as failed:
            if error is None:
                raise
            _logging.say(logging.WARNING, "%s", failed)
