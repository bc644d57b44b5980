"""`bruit.Node`, a cluster member, and `NodeBase`, the base class that it shares with `bruit.aio.Node`."""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
import socket
import sys
import time
import warnings
import weakref
from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, Callable, Literal, NamedTuple, Optional, TypeVar, Union, cast, overload

from bruit import _agreement, _collections, _convert, _insight, _keys, _log, _mapof, _message, _native, _text, _threads
from bruit._agreement import AgreedKeys, Election, Lock, forget_claimants
from bruit._bytestream import ByteStream
from bruit._callbacks import Callbacks, Handler, Subscription, check_is_function
from bruit._carrying import Carrier, Carrying
from bruit._collections import Counter, Flag, Map, Register, Set, lifetime
from bruit._convert import Duration, Key, MetaValue, OptionValue, Tags, seconds
from bruit._dialing import Dialer, Dialing
from bruit._eventlog import EventLog
from bruit._finding import Addresses, Finding, Resolver, SeedsFunction
from bruit._groups import EVENTS, Group, GroupBase, States
from bruit._insight import About, GossipWatch
from bruit._iterators import KIND_BITS, EventStream, MessageStream, Query, Stream
from bruit._keys import MemberKeys
from bruit._logstore import LogRules, LogStore
from bruit._mapof import MapOf
from bruit._message import ALL_TOPICS, Data, Message, Reach, Reply, Sent, Synced
from bruit._metadata import MetaWatch
from bruit._native import Member, Members, Rate, Ring
from bruit._options import AllOptions, Options
from bruit._sockets import Adopted, Sockets
from bruit._states import NODE_STATES, NodeState
from bruit._text import Text
from bruit.errors import (
    BruitError,
    DeadlockError,
    ForkedError,
    InvalidError,
    IoError,
    NotFoundError,
    StateError,
    TimeoutError,
    UnsupportedError,
)
from bruit.events import E, Event, Kinds, mask

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec, Unpack

    _P = ParamSpec("_P")

__all__ = ["Meta", "Node"]

SelfNode = TypeVar("SelfNode", bound="Node")
T = TypeVar("T")
Validator = Callable[[Message], _message.Verdict]
MessageHandler = Callable[[Message], object]
StreamHandler = Callable[[ByteStream], object]
JoinHandler = Callable[[Member], Optional[bool]]

Want = Union[int, Callable[[Members], object]]
"""A `wait_for` condition: a minimum number of alive members, or a predicate on `Members`."""

_MISSING: Any = object()

# The number of rings that a node caches.
_RINGS_MAX = 64

# Seconds that interpreter exit waits for each node, and for each running callback.
_EXIT_SECONDS = 2.0


class Meta(MutableMapping[str, str]):
    """The metadata that a node publishes to all members: ``node.meta["role"] = "db"``.

    Values are str or bytes. Bytes are read back as str with surrogate escapes; `Member.meta_bytes` has them unchanged. Use
    `to_meta` and `from_meta` for numbers, times and JSON.

    Keys and values are limited to 64 KiB in total, and small metadata propagates faster. Each assignment gossips one update, so
    use `update` to batch several changes.
    """

    def __init__(self, node: NodeBase) -> None:
        self._node = node

    def _now(self) -> Mapping[str, str]:
        return self._node.local.meta if self._node.state is not NodeState.NEW else self._node._early_meta()

    def __getitem__(self, key: str) -> str:
        return self._now()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._now())

    def __len__(self) -> int:
        return len(self._now())

    def __repr__(self) -> str:
        return f"Meta({dict(self._now())!r})"

    def __setitem__(self, key: str, value: MetaValue) -> None:
        if value is None:
            raise TypeError(f"meta[{key!r}]: expected str or bytes; to delete the key, use del or update({key}=None)")
        self.update({key: value})

    def __delitem__(self, key: str) -> None:
        if key not in self._now():
            raise KeyError(key)
        self.update({key: None})

    def put(self, key: str, value: MetaValue, *, ttl: Optional[Duration] = None) -> None:
        """Set a key, like ``meta[key] = value``, with an optional TTL: ``node.meta.put("load", "0.7", ttl=30)``.

        ttl: the key expires on all members unless you set it again within this time. Renewing with an equal value sends nothing.
            None never expires.

        Raises `StateError` if you pass `ttl` before the node has started.
        """
        self._node._put_meta(key, value, lifetime(ttl))

    def update(  # type: ignore[override]
        self,
        changes: Union[Mapping[str, Optional[MetaValue]], Iterable[tuple[str, Optional[MetaValue]]]] = (),
        /,
        **more: Optional[MetaValue],
    ) -> None:
        """Set several keys in one update. A value of None deletes the key.

        Raises `TooBigError`, changing nothing, if the metadata would exceed its limit.
        """
        merged = {**dict(changes), **more}
        if merged:
            self._node._set_meta(
                [(key, None if value is None else _convert.meta_value(key, value)) for key, value in merged.items()]
            )

    def clear(self) -> None:
        """Delete all keys in one update."""
        self.update({key: None for key in self._now()})


class _Made(NamedTuple):
    """The native node's constructor arguments, kept as plain data so that the node can be rebuilt."""

    options: list[tuple[str, str]]
    seeds: list[str]
    keys: list[Key]
    meta: list[tuple[str, bytes]]
    runtime: Optional[_native.Runtime]
    sockets: tuple[Optional[int], Optional[int]]


def _check_options(given: Mapping[str, object]) -> None:
    if "dispatch" in given:
        raise InvalidError("dispatch: not an option in Python; use events(), aevents() or on_event()")


def _profile_first(given: dict[str, Any]) -> list[tuple[str, Any]]:
    """Sort the profile first, because it sets the defaults of the other options."""
    return sorted(given.items(), key=lambda item: item[0] != "profile")


class NodeBase:
    """The non-blocking methods shared by `bruit.Node` and `bruit.aio.Node`."""

    def __init__(
        self,
        name: Optional[str] = None,
        *,
        bind: Optional[str] = None,
        advertise: Optional[str] = None,
        seeds: Union[Addresses, SeedsFunction] = (),
        keys: Union[Key, Iterable[Key]] = (),
        cluster: Optional[str] = None,
        profile: Optional[str] = None,
        meta: Optional[Mapping[str, MetaValue]] = None,
        leave_timeout: Duration = 5.0,
        runtime: Optional[_native.Runtime] = None,
        resolver: Optional[Resolver] = None,
        sockets: Optional[Sockets] = None,
        dial: Optional[Dialer] = None,
        send: Optional[Carrier] = None,
        log_level: int = logging.INFO,
        **options: Unpack[Options],
    ) -> None:
        plain = {"name": name, "bind": bind, "advertise": advertise, "cluster": cluster}
        # The profile goes first, because it sets the defaults of the other options.
        given: dict[str, OptionValue] = {} if profile is None else {"profile": profile}
        given.update({key: value for key, value in plain.items() if value is not None})
        given.update(cast(Mapping[str, OptionValue], options))
        _check_options(given)
        self._leave_timeout = seconds(leave_timeout, "leave_timeout")
        listed, function = self._finders(seeds)
        if resolver is not None:
            _message.check_handler("resolver", resolver)
            self._check_function("resolver", resolver)
        if dial is not None:
            _message.check_handler("dial", dial)
            self._check_function("dial", dial)
        self._finding = Finding(function, resolver)
        self._dialing = Dialing(dial, self._finding)
        if send is not None:
            _message.check_handler("send", send)
            check_is_function("send", send)
        self._carrying = Carrying(send)
        self._adopted = Adopted(sockets)
        self._made = _Made(
            [(key, _convert.option(key, value)) for key, value in given.items()],
            listed,
            _convert.keys(keys),
            _convert.meta_items({} if meta is None else meta),
            runtime,
            self._adopted.descriptors,
        )
        self._log_level = _log.native_level(_convert.level(log_level))
        self._make()

    def _finders(self, seeds: Union[Addresses, SeedsFunction]) -> tuple[list[str], Optional[SeedsFunction]]:
        """Split the `seeds` argument into a list of addresses and an optional callback."""
        if isinstance(seeds, str) or not callable(seeds):
            return _convert.addresses(seeds, "seeds"), None
        self._check_function("seeds", seeds)
        return [], seeds

    def _check_function(self, what: str, fn: Callable[..., object]) -> None:
        """Raise `TypeError` for a function that this node cannot call."""
        check_is_function(what, fn)

    def _make(self) -> None:
        self._native = _native.Node(*self._made, _log.ring(), self._log_level)
        self._finding.attach(self._native)
        self._dialing.attach(self._native)
        self._carrying.attach(self._native)
        self._pid = os.getpid()
        self._lock = _threads.RLock()
        self._callbacks: Optional[Callbacks] = None
        self._streams: weakref.WeakSet[Stream[Any]] = weakref.WeakSet()
        # Keeps collections open, by kind, name and window.
        self._opened: dict[tuple[int, str, Optional[float]], _native.Collection] = {}
        self._rates: dict[tuple[str, float], Rate] = {}
        self._agreed: dict[str, _native.Agreed] = {}
        # Periodic jobs that are running under a lock, by thread ID.
        self._jobs: dict[int, _native.Work] = {}
        self._logs: dict[str, _native.EventLog] = {}
        self._groups: list[GroupBase[Any]] = []
        # Cached rings by tags, each with the view that it was built from.
        self._rings: dict[tuple[str, ...], tuple[int, Ring]] = {}

    def _remake(self) -> None:
        """Rebuild the native node before it starts, keeping its subscriptions and streams.

        A forked child also needs this, because it must not share its parent's native node.
        """
        subscriptions = self._callbacks.subscriptions if self._callbacks else []
        streams = list(self._streams)
        old = self._native
        self._make()
        for stream in streams:
            stream._reattach()
        # Close the old queues only now, so that any reader they wake finds its stream attached to the new queue.
        del old
        for subscription in subscriptions:
            self._callbacks_made().adopt(subscription, self._native)

    def _starting(self) -> _native.Pending:
        if self._pid != os.getpid() and self._native.state == 0:
            self._remake()
        _log.start()
        # Start the threads first, so that the node remains new if one of them cannot be started.
        self._finding.start()
        self._dialing.start()
        self._carrying.start()
        if self._callbacks is not None:
            self._callbacks.start(self.name)
        return self._native.start()

    def _started(self) -> None:
        self._adopted.close()
        self._finding.started(self.address)
        with _running_lock:
            _running.add(self)
        if self._callbacks is not None:
            # A generated name is final only now.
            self._callbacks.start(self.name)
            self._callbacks.keep_alive(self, self._native)

    # Identity and state.

    @property
    def name(self) -> str:
        """This node's name, which is unique in the cluster.

        If you gave none, bruit generates it from the host name, the process ID and a random suffix. It is final after `start`.
        """
        return self._native.name

    @property
    def voters(self) -> list[str]:
        """The members that vote on locks, elections and agreed keys, as named by the `quorum` option or by `set_voters`.

        Raises `StateError` if the node is not running.
        """
        return self._native.voters

    @property
    def is_ready_voter(self) -> bool:
        """True if this node is a voter and has caught up with the other voters.

        In a rolling restart, wait for this before you restart the next voter. Raises `StateError` if the node is not running.
        """
        return self._native.is_ready_voter

    @property
    def address(self) -> str:
        """The address that other members use to reach this node, as ``"host:port"``. Raises `StateError` before `start`.

        Unless ``advertise`` is set, the address can change at runtime: if peers see the node at another of its machine's
        addresses, it adopts that one. Read the property each time instead of caching it.
        """
        return self._native.address

    def accept(self, connection: socket.socket) -> None:
        """Hand the node a connection that your application accepted, such as one opened by another node's `dial` callback.

        The node duplicates the socket and closes `connection`.

        Raises `InvalidError` if it is not a connected stream socket, or `StateError` if the node is not running. The socket is
        left untouched in both cases.
        """
        self._native.accept(connection.fileno())
        connection.close()

    def deliver(self, sender: str, packet: Data) -> None:
        """Deliver a packet from another node's `send` callback. This node must have a `send` callback too.

        sender: the address that the other node advertises.

        A corrupt packet is counted and otherwise ignored. Raises `BusyError` if the receive queue is full, in which case the
        packet is lost, or `StateError` if the node is not running or has no `send` callback.
        """
        self._native.deliver(sender, packet)

    @property
    def state(self) -> NodeState:
        """The node's lifecycle state. Reading it raises only in a forked child (`ForkedError`)."""
        return NODE_STATES[self._native.state]

    def __reduce__(self) -> Any:
        raise TypeError(
            "a node cannot be copied or pickled: it owns sockets and threads. Share the object itself, "
            "or create another node with a different name"
        )

    def __repr__(self) -> str:
        cls = f"{type(self).__module__}.{type(self).__qualname__}".replace("._node.", ".")
        if not hasattr(self, "_native") or self._pid != os.getpid():
            return f"<{cls}>"
        state = self.state
        address = f" {self.address}" if state is NodeState.RUNNING else ""
        return f"<{cls} {self.name}{address} {state}>"

    # Members.

    @property
    def view(self) -> int:
        """The current version of the membership list. It increases with every change that an event reports."""
        return self._native.view

    def members(self) -> Members:
        """Return an immutable snapshot of all members in every state, including this node, sorted by name.

        Raises `StateError` before `start`. After `stop`, returns the last snapshot.
        """
        return self._native.members()

    def member(self, name: str) -> Member:
        """Return the member with this name, or raise `NotFoundError` (a `LookupError`) if it is not listed.

        `members().get(name)` returns None instead of raising.
        """
        found = self.members().get(name)
        if found is None:
            raise NotFoundError(f"no member {name!r}")
        return found

    def random_members(self, count: int, tags: Tags = ()) -> list[Member]:
        """Return up to `count` distinct random members, excluding this node: ``node.random_members(2, tags="role=cache")``.

        Suspect members are included only if there are too few others.

        tags: only members with all of these tags, as in `ring`.

        Raises `StateError` before `start`.
        """
        return self._native.random_members(_insight.how_many(count, "count"), _convert.tags(tags, "tags"))

    def about(self, member: str) -> About:
        """Return statistics about a member: last contact, reliability and traffic. See `About`.

        Raises `NotFoundError` if the member is not listed, or `StateError` if the node is not running.
        """
        return _insight.about(member, self._native.about(_convert.member_name(member, "member")))

    def watch_gossip(self, *, timeout: Optional[Duration] = None) -> GossipWatch:
        """Observe this node's gossip rounds and anti-entropy exchanges. See `GossipWatch`.

            for event in node.watch_gossip():          # or: async for
                if isinstance(event, bruit.GossipExchange):
                    print(event.member, event.learned, event.took)

        timeout: stop iterating after this long without activity. None waits forever.

        This costs nothing while no watch is open. While one is, each exchange takes up to three extra pings.
        """
        return GossipWatch(self, timeout)

    def ring(self, tags: Tags = ()) -> Ring:
        """Return a consistent-hashing ring that maps keys to members: ``node.ring("role=cache").owner("user:42")``.

        tags: include only members with all of these tags: ``"key"``, ``"key=value"``, ``"key*=substring"``, a list of these, or
            ``{"key": "value"}``.

        A `Ring` is an immutable snapshot of the matching members that are alive or suspect, so call this method for each lookup.
        That is cheap, because the ring is cached until the membership changes.

        Raises `UnsupportedError` with ``membership="partial"``, where the node does not know all members, or `StateError` before
        `start`.
        """
        wanted = tuple(_convert.tags(tags, "tags"))
        members = self.members()
        view, ring = self._rings.get(wanted, (None, None))
        if ring is None or view != members.view:
            if self._native.get("membership") == "partial":
                raise UnsupportedError("ring: requires membership = full; with partial views, members would disagree on owners")
            if len(self._rings) >= _RINGS_MAX:
                self._rings = {}
            ring = Ring(members, wanted)
            self._rings[wanted] = members.view, ring
        return ring

    @property
    def local(self) -> Member:
        """This node as other members see it. Raises `StateError` before `start`."""
        return self.members().local

    @property
    def meta(self) -> Meta:
        """This node's metadata, as a mutable mapping. Every assignment propagates to all members."""
        # Created on each access, because caching it would form a reference cycle.
        return Meta(self)

    def meta_age(self, member: str, key: str) -> float:
        """Return the seconds since this node learned the current value of a member's metadata key.

        Setting an equal value does not reset the age, and a node that has just joined learns all values at once. Raises
        `NotFoundError` if the member is not listed or does not have the key.
        """
        return self._native.meta_age(_convert.member_name(member, "member"), key)

    def watch_meta(self, prefix: str = "", *, timeout: Optional[Duration] = None) -> MetaWatch:
        """Watch the metadata keys that start with `prefix`, across all live members. See `MetaWatch`.

            for change in node.watch_meta("service/"):          # or: async for
                print(change.member, change.key, change.value)  # None: the service is gone

        timeout: stop iterating after this long without a change. None waits forever.
        """
        return MetaWatch(self, prefix, timeout)

    def _put_meta(self, key: str, value: MetaValue, ttl: Optional[float]) -> None:
        if ttl is None:
            return self._set_meta([(key, _convert.meta_value(key, value))])
        with self._lock:
            self._native.set_meta([(key, _convert.meta_value(key, value))], ttl)
            # A later `configure` must not bring the key back.
            self._made = self._made._replace(meta=[one for one in self._made.meta if one[0] != key])
            self._tell_groups()

    def _set_meta(self, changes: list[tuple[str, Optional[bytes]]]) -> None:
        # Before taking the lock: in a forked child this raises, whereas the lock may be held by a thread that no longer exists.
        is_new = self._native.state == 0
        with self._lock:
            old = self._made
            merged: dict[str, Optional[bytes]] = {**dict(old.meta), **dict(changes)}
            new = old._replace(meta=[(key, value) for key, value in merged.items() if value is not None])
            if not is_new:
                self._native.set_meta(changes)
                self._made = new
                self._tell_groups()
                return
            # The node has not started, so it will announce the metadata when it does.
            self._made = new
            try:
                self._remake()
            except BruitError:
                self._made = old
                raise

    def _tell_groups(self) -> None:
        """Notify groups of a change to the node's own metadata, which no event reports."""
        for group in self._groups:
            group._look_again()

    def _early_meta(self) -> Mapping[str, str]:
        return {key: value.decode("utf-8", "surrogateescape") for key, value in self._made.meta}

    # Options and operation.

    def _set_option(self, key: str, value: OptionValue) -> None:
        text = _convert.option(key, value)
        self._native.set(key, text)
        self._made.options.append((key, text))

    def get(self, key: str) -> str:
        """Return an option's current value, as a string that `set` accepts: ``node.get("probe_interval")``.

        You can also read ``"seeds"``, ``"meta"`` (the metadata keys) and ``"meta.KEY"``. Cluster keys are never revealed. Raises
        `NotFoundError` for an unknown option.
        """
        return self._native.get(key)

    def configure(
        self,
        *,
        seeds: Union[Addresses, SeedsFunction, None] = None,
        keys: Union[Key, Iterable[Key], None] = None,
        meta: Optional[Mapping[str, MetaValue]] = None,
        **options: Unpack[AllOptions],
    ) -> list[str]:
        """Change several options atomically, with the same values as the constructor. If the call raises, nothing changes.

            restart = node.configure(probe_interval="2s", probe_timeout="1s", seeds=["10.0.0.1"])

        Returns the names of the options that take effect only after a restart. A new `websocket_token` or `proxy` password also
        needs a restart, but is not listed.

        Omitted options keep their values. `seeds`, `keys` and `meta` replace the previous ones entirely.
        """
        given = dict(options)
        _check_options(given)
        is_new = self._native.state == 0
        with self._lock:
            old, old_function = self._made, self._finding.seeds
            listed, function = (old.seeds, old_function) if seeds is None else self._finders(seeds)
            new = old._replace(
                # The last value of an option wins.
                options=[*old.options, *((key, _convert.option(key, value)) for key, value in _profile_first(given))],
                seeds=listed,
                keys=old.keys if keys is None else _convert.keys(keys),
                meta=old.meta if meta is None else _convert.meta_items(meta),
            )
            if not is_new:
                restart = self._native.configure(new.options, new.seeds, new.keys, new.meta)
                self._made = new
                if function is not old_function:
                    self._finding.seeds = function
                    self._finding.attach(self._native)
                    self._finding.start()
                    self._finding.started(self.address)
                self._tell_groups()
                return restart
            self._made, self._finding.seeds = new, function
            try:
                self._remake()
            except BaseException:
                self._made, self._finding.seeds = old, old_function
                raise
            return []

    def pause(self) -> None:
        """Suspend probing, membership gossip and contact with seeds until `resume`. The node declares no member dead meanwhile.

        The node still responds to others, so they do not declare it dead, but its membership list may become stale. Messages,
        streams and replicated data keep working. `leave` ends the pause. Raises `StateError` if the node is not running.
        """
        self._native.pause()

    def resume(self) -> None:
        """End a pause. The node synchronizes with a member immediately, and suspects no one for silence during the pause."""
        self._native.resume()

    @property
    def is_paused(self) -> bool:
        """True between `pause` and `resume`."""
        return self._native.is_paused

    def forget(self, name: str) -> None:
        """Remove a dead or departed member from every membership list now, instead of after `forget_dead`.

        This also removes it from the replica sets of collections and logs. If the member is no longer listed, only those open on
        this node are affected.

        Raises `NotFoundError` if the name is neither listed nor in such a replica set, or `StateError` if the member is alive or
        suspect.
        """
        self._native.forget(_convert.member_name(name, "name"))

    def stats(self) -> dict[str, int]:
        """Return all counters by name. `bruit.stats_doc` describes them.

        Most only increase. Gauges, such as links, sessions, queued rumors and health, can also decrease.
        """
        return self._native.stats()

    def metrics(self) -> str:
        """Return all counters and this node's view of the cluster, in the Prometheus text format (0.0.4).

        Serve it from your own web server, or set the `http` option to have the node serve it.
        """
        return self._native.metrics()

    # Events.

    @overload
    def events(
        self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: None = None
    ) -> EventStream[Event]: ...
    @overload
    def events(
        self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: Union[type[E], Iterable[type[E]]]
    ) -> EventStream[E]: ...
    def events(self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: Kinds = None) -> EventStream[Any]:
        """Return a stream of events from now on. Create it before `start` to receive every event.

        timeout: stop iterating after this long without an event. None waits forever.
        buffer: the maximum number of queued events, at least 1. An `EventsLost` reports any overflow.
        kinds: only events of these classes.
        """
        if not isinstance(buffer, int):
            raise TypeError(f"buffer: expected a number of events, not {buffer!r}")
        if buffer < 1:
            raise InvalidError(f"buffer = {buffer!r}: expected 1 or more")
        return EventStream(self, kinds, timeout, buffer)

    @overload
    def aevents(
        self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: None = None
    ) -> EventStream[Event]: ...
    @overload
    def aevents(
        self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: Union[type[E], Iterable[type[E]]]
    ) -> EventStream[E]: ...
    def aevents(self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: Kinds = None) -> EventStream[Any]:
        """An alias of `events`, for ``async for``."""
        return self.events(timeout=timeout, buffer=buffer, kinds=kinds)

    # Messages.

    @property
    def neighbours(self) -> list[str]:
        """The names of this node's direct peers in the broadcast overlay.

        The list is empty before the cluster's first broadcast, and with ``broadcast="rumor"``.
        """
        return self._native.neighbours

    @property
    def passive_view(self) -> list[str]:
        """The addresses of the backup peers that this node keeps to replace a lost neighbour."""
        return self._native.passive_view

    def messages(
        self, topic: str = ALL_TOPICS, *, timeout: Optional[Duration] = None, history: bool = False
    ) -> MessageStream:
        """Return a stream of the messages that arrive on `topic` from now on. The default, ``"*"``, matches all topics.

        Note that `on_message` has a different default: the topic ``""`` only.

        timeout: stop iterating after this long without a message. None waits forever.
        history: first replay the broadcasts that the cluster still retains, as in `on_message`.

        Raises `InvalidError` if the topic is malformed.
        """
        return MessageStream(self, topic, timeout, history)

    def kept(self, topic: str = ALL_TOPICS) -> list[Message]:
        """Return the broadcasts that this node retains on `topic` or on all topics, including its own, oldest first.

        A node retains broadcasts for `broadcast_keep`, up to `broadcast_window` bytes. It has none from before it joined, unless
        a handler or stream with ``history=True`` has fetched them.
        """
        return self._native.kept(topic)

    def query(
        self,
        data: Data,
        *,
        topic: str = "",
        names: Iterable[str] = (),
        tags: Tags = (),
        timeout: Optional[Duration] = None,
        relay: int = 0,
        acks: bool = False,
        loopback: bool = False,
    ) -> Query:
        """Send a request to all other members or to matching ones, and return an iterator over the replies.

            for reply in node.query(b"load?", tags="role=db"):
                print(reply.sender, reply.data)

        names: query only these members.
        tags: query only members with all of these tags: ``"key"``, ``"key=value"``, a list of these, or ``{"key": "value"}``.
        timeout: how long to collect replies. None scales with the cluster size (see `query_timeout_mult`).
        relay: the number of other members, 0 to 8, that relay a copy of each reply. This helps with one-way connectivity.
        acks: have each member acknowledge the query even if it does not reply. `Query.heard` lists them.
        loopback: query this node too.

        Raises:

        - `LimitError`: the `max_queries` limit is reached.
        - `BusyError`: the broadcast queues are full, as in `broadcast`.
        - `InvalidError`: a name, a tag or the topic is malformed, or `relay` is too large.
        """
        only, having = _convert.names(names, "names"), _convert.tags(tags, "tags")
        asked = self._native.query(data, topic, only, having, seconds(timeout, "timeout"), relay, acks, loopback)
        return Query(self, topic, asked)

    def send_each(
        self,
        data: Data,
        *,
        to: Optional[Iterable[str]] = None,
        tag: Optional[str] = None,
        topic: str = "",
        reliable: bool = False,
        receipt: bool = False,
    ) -> dict[str, Sent]:
        """Send a message to several members, or to all other members with a tag, and return the result for each.

        to: the members' names.
        tag: ``"key"`` or ``"key=value"``, instead of `to`.

        Other arguments are as for `send`. The call never waits for queue space. A failure for one member is reported in its
        `Sent.error` and does not affect the others.
        """
        if (to is None) == (tag is None):
            raise TypeError("send_each: expected either to or tag; write to=['a', 'b'] or tag='role=db'")
        if isinstance(to, str):
            raise TypeError(f"to: expected several names, not {to!r}; write to=[{to!r}], or send({to!r}, data)")
        if tag is not None and not isinstance(tag, str):
            raise TypeError(f"tag: expected 'key' or 'key=value', not {tag!r}")
        names = None if to is None else _convert.names(to, "to")
        if names == []:
            return {}
        sent = self._native.send_each(names, tag, data, topic, reliable, receipt)
        return {member: Sent(number, error) for member, number, error in sent}  # type: ignore[arg-type]

    def amessages(
        self, topic: str = ALL_TOPICS, *, timeout: Optional[Duration] = None, history: bool = False
    ) -> MessageStream:
        """An alias of `messages`, for ``async for``."""
        return self.messages(topic, timeout=timeout, history=history)

    # Collections.

    def _collection(self, kind: int, name: str, window: Optional[float] = None) -> _native.Collection:
        """Open a collection or return the open one. The node keeps it open, so callers need not hold a reference."""
        if not isinstance(name, str):
            raise TypeError(f"name: expected a str, not {name!r}")
        self._check_fork()
        with self._lock:
            opened = self._opened.get((kind, name, window))
            if opened is None or opened._is_closed:
                opened = self._opened[kind, name, window] = self._native.collection(kind, name, window)
            return opened

    def rate(self, name: str, window: Duration = 1.0) -> Rate:
        """Return a cluster-wide counter over a time window, for rate limiting. See `Rate`.

            if node.rate("api", window=1.0).add() > 100:
                return "429 Too Many Requests"

        Rates with the same name and different windows are independent. In other languages, a rate is a counter with the
        ``window`` option. Errors are as for `map`.
        """
        span = seconds(window, "window")
        if not span:
            raise InvalidError(f"window = {window!r}: expected more than 0")
        opened = self._collection(_collections.COUNTER, name, span)
        return self._rates.get((name, span)) or self._rates.setdefault((name, span), Rate(opened))

    def _event_log(
        self,
        name: str,
        given: Mapping[str, Optional[OptionValue]],
        rules: Optional[LogRules],
        store: Optional[LogStore],
    ) -> _native.EventLog:
        """Open a log or return the open one. The node keeps it open, so callers need not hold a reference."""
        if not isinstance(name, str):
            raise TypeError(f"name: expected a str, not {name!r}")
        self._check_fork()
        with self._lock:
            log = self._logs.get(name)
            if log is None or log.is_closed:
                options = [(key, _convert.option(key, value)) for key, value in given.items() if value is not None]
                table = [(topic, *of_topic) for topic, of_topic in (rules or {}).items()]
                log = self._logs[name] = _native.EventLog(self._native, name, options, table, store)
            return log

    # Consensus.

    def _agreed_keys(self, name: str, keep: bool = False) -> _native.Agreed:
        """Open the agreed keys with this name. With `keep`, the node retains them and their replica until it stops."""
        if not isinstance(name, str):
            raise TypeError(f"name: expected a str, not {name!r}")
        self._check_fork()
        if not keep:
            return self._native.agreed(name)
        with self._lock:
            found = self._agreed.get(name)
            if found is None:
                found = self._agreed[name] = self._native.agreed(name)
            return found

    # Internals.

    def _must_start(self) -> bool:
        """Return True if entering a ``with`` block should call `start`, which raises for a stopped node."""
        return self._native.state not in (1, 2, 3)

    def _is_parents(self) -> bool:
        """Return True in a forked child, where the node belongs to the parent and leaving a ``with`` block must not stop it."""
        return self._pid != os.getpid()

    def _callbacks_made(self) -> Callbacks:
        self._check_fork()
        with self._lock:
            if self._callbacks is None:
                self._callbacks = Callbacks(self._native.handler_queue())
            return self._callbacks

    def _check_fork(self) -> None:
        if self._pid != os.getpid() and self._native.state != 0:
            raise ForkedError("this node was started by another process; create a new node after forking")

    def _check_stop(self, timeout: Optional[float]) -> None:
        if timeout != 0 and self._callbacks is not None and self._callbacks.is_current():
            raise DeadlockError("stop() would deadlock in a callback of the same node; use stop(timeout=0)")

    def _declare_work(self, blocks: bool = False) -> None:
        """Before a leave or a stop, keep the node's locks from being released while its handlers or jobs are running.

        blocks: the caller will wait for the leave, so the leave cannot wait for the caller.
        """
        self._check_fork()
        if blocks and (job := self._jobs.get(_threads.current_id())) is not None:
            job.abandon_claims()
        if self._callbacks is not None:
            self._callbacks.declare_work(self._native, blocks)

    def _quiet(self) -> None:
        """Stop starting callbacks."""
        self._finding.close()
        self._dialing.close()
        self._carrying.close()
        if self._callbacks is not None:
            self._callbacks.close()

    def _stopped(self, has_ended: bool) -> None:
        """Clean up after a stop. `has_ended` means that the stop has completed, so the logs are fully written."""
        with _running_lock:
            _running.discard(self)
        forget_claimants(self)
        for log in list(self._logs.values()) if has_ended else ():
            log.end_store()
        if self._callbacks is not None:
            self._callbacks.let_go()

    def _at_exit(self) -> None:
        """Stop a node that is still running at interpreter exit, along with every thread that needs the interpreter.

        The node leaves first only if its writes would otherwise be lost.
        """
        if self._pid != os.getpid():
            return
        try:
            self._declare_work()
            if self._native.has_volatile_writes():
                # The library logs what it could not hand over.
                with contextlib.suppress(BruitError, KeyboardInterrupt):
                    self._native.leave(self._leave_timeout).wait_result()
            stopping = self._native.stop(_EXIT_SECONDS)
            self._quiet()
            has_stopped = stopping.wait(_EXIT_SECONDS)
            if self._callbacks is not None:
                self._callbacks.join(_EXIT_SECONDS)
            if has_stopped:
                with contextlib.suppress(TimeoutError):
                    stopping.result()
        except BruitError as error:
            _log.say(logging.WARNING, "%r at exit: %s", self, error)

    def __del__(self) -> None:
        native = getattr(self, "_native", None)
        if native is None or self._pid != os.getpid() or sys.is_finalizing():
            return
        if NODE_STATES[native.state] in (NodeState.RUNNING, NodeState.LEAVING, NodeState.LEFT):
            warnings.warn(f"unclosed node {self.name}", ResourceWarning, stacklevel=2, source=self)
        native.release()
        self._quiet()


class Node(NodeBase):
    """A member of a cluster.

        with bruit.Node("a", bind="127.0.0.1:0", seeds=["10.0.0.1:18946"], keys=[key]) as node:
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
        machine. For discovery, use ``"srv+_name._proto.domain"`` (DNS SRV), ``"mdns+name"`` (mDNS on the local link),
        ``"file:PATH"`` or ``"exec:COMMAND"``. You can also pass a function that returns addresses, for example from a service
        registry. It is called on its own thread each time the node contacts its seeds, may block, and is retried later if it
        raises.
    keys: encryption keys, each 32 bytes or their base64 encoding (see `bruit.generate_key`). The node encrypts with the first key
        and decrypts with any of them.
    cluster: the cluster's name. Nodes with different cluster names ignore each other.
    profile: the set of defaults: ``"lan"`` (the default), ``"wan"`` or ``"local"``.
    meta: the initial metadata; see `meta`.
    leave_timeout: how long the end of the ``with`` block waits for handlers to finish pending messages and requests, and then
        again for other members to confirm the leave.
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
    options: any option in `bruit.options`. An unknown name raises `InvalidError` (a `ValueError`), which suggests the closest
        one.

    A running node without handlers is stopped with a `ResourceWarning` when its last reference is dropped. A node with a handler
    runs until you stop it.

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

        If no seed answers, the node settles alone. Raises:

        - `RefusedError`: the cluster refused this node. The message gives the reason.
        - `TimeoutError`: the view is not complete yet. The node keeps joining.
        - `CanceledError`: the node left or was stopped during the wait.
        """
        self._native.settled(seconds(timeout, "timeout")).wait_result()
        return self.members()

    def keys(self, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """List this node's encryption keys or, with `everywhere`, those of all members, starting with this node."""
        pending, keys = _keys.ask(self._native, None, None, everywhere, timeout)
        pending.wait_result()
        return _keys.answers(keys)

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
        pending, keys = _keys.ask(self._native, "install", key, everywhere, timeout)
        pending.wait_result()
        return _keys.answers(keys)

    def use_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """Make an installed key the one used for encryption. Raises `NotFoundError` if it is not installed."""
        pending, keys = _keys.ask(self._native, "use", key, everywhere, timeout)
        pending.wait_result()
        return _keys.answers(keys)

    def remove_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """Stop accepting packets encrypted with this key.

        Raises `StateError` if the key is in use for encryption, or `NotFoundError` if it is not installed.
        """
        pending, keys = _keys.ask(self._native, "remove", key, everywhere, timeout)
        pending.wait_result()
        return _keys.answers(keys)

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
        Raises `StateError` if the node is stopped during the wait.
        """
        patience = seconds(timeout, "timeout")
        until = None if patience is None else time.monotonic() + patience
        check_want(want)
        with self.events(buffer=1) as changes:
            while True:
                members = self.members()
                if is_satisfied(want, members):
                    return members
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
        data: Data,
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
        data: Data,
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
        data: Data,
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
        data: Data,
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
            return reach(self._native.broadcast_wait(data, topic, loopback, ordered, names, patience).wait_result())
        return self._native.broadcast(data, topic, loopback, ordered, names, _convert.patience(timeout))

    def ping(self, member: str, *, timeout: Optional[Duration] = 1.0) -> float:
        """Ping a member and return the round-trip time in seconds.

        timeout: how long to wait for the reply. None waits until the member replies, dies or leaves.

        Raises `TimeoutError` if no reply arrives in time, which includes the loss of either datagram. Other errors are as for
        `request`.
        """
        patience = seconds(timeout, "timeout")
        return self._native.ping(_convert.member_name(member, "member"), patience).wait_result() / 1e9

    def sync(self, member: Optional[str] = None, *, timeout: Optional[Duration] = 10.0) -> Synced:
        """Synchronize membership, metadata and broadcasts with a member now (push-pull anti-entropy). See `Synced`.

        Members also do this periodically.

        member: the peer's name. None picks a random member.

        Errors are as for `request`. `NotFoundError` is also raised if there is no other member.
        """
        name = None if member is None else _convert.member_name(member, "member")
        pending, synced = self._native.sync(name, seconds(timeout, "timeout"))
        pending.wait_result()
        return _message.synced(synced)

    def request(self, to: str, data: Data, *, topic: str = "", timeout: Optional[Duration] = 1.0) -> Reply:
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
    def on_message(
        self, what: MessageHandler, *, topic: Optional[str] = None, history: bool = False
    ) -> Subscription: ...
    @overload
    def on_message(self, what: str, fn: MessageHandler, *, history: bool = False) -> Subscription: ...
    @overload
    def on_message(
        self, what: str, fn: None = None, *, history: bool = False
    ) -> Callable[[MessageHandler], Subscription]: ...
    @overload
    def on_message(
        self, what: None = None, *, topic: Optional[str] = None, history: bool = False
    ) -> Callable[[MessageHandler], Subscription]: ...
    def on_message(self, what: Any = None, fn: Any = None, *, topic: Optional[str] = None, history: bool = False) -> Any:
        """Call ``fn(message)`` for each message on a topic. Also works as a decorator.

            @node.on_message("sum")
            def add(message):
                return str(sum(map(int, message.data.split(b"+")))).encode()

        Without a topic, the handler receives only the default topic ``""``, unlike `messages`. Pass ``"*"`` for all topics.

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

    def map(self, name: str) -> Map:
        """Open the replicated map with this name. See `Map`.

        The first call creates a local replica, which lasts until the map is closed or the node stops. A new replica starts empty;
        `Map.settled` waits until it has caught up.

        Raises:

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
        one_order: deliver events in a total order, which is the same on all members that set it. This requires a quorum.
        rules: access rules by topic prefix, which must be the same on all members. Each rule lists readers and then writers:
            ``rules={"salary": ("hr-*,boss", "hr-*")}``. A trailing ``*`` matches names by prefix, and topics without a rule are
            open to all. Events that this member may not read arrive without their data, and readers skip them. `EventLog.append`
            raises `RefusedError` for a topic that this member may not write.
        store: a custom `LogStore`, instead of memory or `data_dir`.

        If the log is already open, all of these are silently ignored. If you pass neither a ``keep_*`` argument nor `one_order`,
        the node's options of the same names apply; if you pass any, none is inherited. See docs/guides/event-log.md for the
        limits of retention, total order and access rules.

        Raises the errors of `map`, and `IoError` if the store cannot be opened.
        """
        keep = {
            "keep_time": keep_time,
            "keep_bytes": keep_bytes,
            "keep_events": keep_events,
            "keep_of_topic": keep_of_topic,
            "keep_of_member": keep_of_member,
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

    def lock(self, name: str, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0) -> Lock:
        """Return the distributed lock with this name. See `Lock`.

            with node.lock("nightly", timeout=5) as lock:
                store.write(data, fence=lock.fence)

        timeout: how long ``with`` waits for the lock before raising `TimeoutError`. None waits forever. 0 does not wait for other
            holders.
        permits: the number of concurrent holders, which makes the lock a semaphore. All members must pass the same number.
        priority: the waiter with the highest priority gets the lock next. Ties go to the earliest.

        Granting the lock takes a majority of the voters named by the `quorum` option. In other languages, the lock is the key ""
        of the agreed keys with the same name.

        Raises `InvalidError` if the name is not 1 to 255 bytes long, or contains control characters.
        """
        return Lock(self, name, self._agreed_keys(name), timeout, permits, priority=priority)

    def only_one(
        self, name: str, *, timeout: Duration = 0
    ) -> Callable[[Callable[Concatenate[int, _P], T]], Callable[_P, Optional[T]]]:
        """Decorate a function so that it runs under the lock `name`, on only one member at a time.

            @node.only_one("nightly")
            def report(fence):
                store.write(data, fence=fence)

            report()

        The function receives the fencing token as its first argument. The call returns the function's result, or None if the lock
        was not granted within `timeout`: either another member holds it, or the voters started less than `quorum_lease` ago. In
        the second case, possibly no member has run the function. Errors are as for `Lock`.

        This gives mutual exclusion, not run-once semantics: a member that calls later runs the function again.
        ``examples/python/run_once.py`` shows how to record completion.
        """
        return lambda fn: _agreement.only_one(lambda: self.lock(name, timeout=timeout), fn)

    def election(
        self, name: str, *, priority: int = 0, tags: Tags = (), may_lead: Optional[Callable[[Member], bool]] = None
    ) -> Election:
        """Return the leader election with this name. See `Election`. Errors are as for `lock`.

            with node.election("writer", tags={"role": "db"}) as election:      # every member can run this
                for state in election.watch(): ...

        priority: when there is no leader, the candidate with the highest priority wins. It does not preempt a current leader.
        tags: this member is a candidate only while it has all of these tags, as in `ring`.
        may_lead: a predicate on this `Member` that decides whether it is a candidate. It is called on entering the ``with``
            block, and after each change to the member's metadata.
        """
        return Election(self, name, self._agreed_keys(name), priority=priority, tags=tags, may_lead=may_lead)

    def agreed(self, name: str) -> AgreedKeys:
        """Open the consensus-backed key-value store with this name. See `AgreedKeys`. Errors are as for `lock`."""
        return AgreedKeys(self, name, self._agreed_keys(name, keep=True))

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
                if self._callbacks is not None:
                    self._callbacks.finish(self._leave_timeout)
                try:
                    self.leave(self._leave_timeout)
                except BruitError as failed:
                    # Too few members confirmed the leave in time. The node stops regardless.
                    _log.say(logging.INFO, "%s: %s", self.name, failed)
        finally:
            self._end(error)

    def _end(self, error: Optional[BaseException]) -> None:
        in_callback = self._callbacks is not None and self._callbacks.is_current()
        try:
            self.stop(0 if in_callback else 5.0)
        except (TimeoutError, IoError) as failed:
            if error is None:
                raise
            _log.say(logging.WARNING, "%s", failed)


def reach(packed: int) -> Reach:
    """Unpack the result of the native `broadcast_wait`: members listed in the low half, members reached in the high half."""
    return Reach(listed=packed & 0xFFFF_FFFF, reached=packed >> 32)


def check_want(want: Want) -> None:
    if not callable(want) and not isinstance(want, int):
        hint = f"; write wait_for({want})" if isinstance(want, str) and want.isdigit() else ""
        raise TypeError(f"wait_for: want: expected a number of members or a function of Members, not {want!r}{hint}")


def is_satisfied(want: Want, members: Members) -> bool:
    if callable(want):
        return bool(want(members))
    return len(members.alive) >= want


def ended(node: NodeBase) -> BruitError:
    return StateError(f"wait_for: {node.name} has stopped")


def not_in_time(node: NodeBase, want: Want, members: Members, timeout: object) -> TimeoutError:
    what = "the condition" if callable(want) else f"{want} alive members"
    seen = ", ".join(f"{member.name} {member.state}" for member in members[:20])
    more = ", …" if len(members) > 20 else ""
    refusal = node._native.refusal()
    why = "" if refusal is None else f"; the cluster refuses this node: {refusal}"
    return TimeoutError(f"wait_for: timed out waiting for {what} (timeout={timeout!r}); members: {seen}{more}{why}")


_running_lock = _threads.RLock()
_running: weakref.WeakSet[NodeBase] = weakref.WeakSet()
"""All running nodes, so that they can be stopped at interpreter exit."""


@atexit.register
def _stop_all() -> None:
    for node in list(_running):
        node._at_exit()
    _log.flush_and_end()


def _after_fork_in_child() -> None:
    global _running_lock, _running
    _running_lock = _threads.RLock()
    _running = weakref.WeakSet()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
