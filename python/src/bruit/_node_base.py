"""`NodeBase`: the state and the non-blocking methods that `bruit.Node` and `bruit.aio.Node` share."""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
import socket
import sys
import warnings
import weakref
from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Callable, NamedTuple, Optional, Union, cast, final, overload

from bruit import _collections, _convert, _greenlet_store, _insight, _logging, _message, _native, _threads
from bruit._callbacks import Callbacks, check_is_function
from bruit._carrying import Carrier, Carrying
from bruit._claims import forget_claimants
from bruit._convert import Duration, Key, MetaValue, OptionValue, Tags, seconds
from bruit._dialing import Dialer, Dialing
from bruit._finding import Addresses, Finding, Resolver, SeedsFunction
from bruit._groups import GroupBase
from bruit._insight import About, DeltaWatch, GossipWatch
from bruit._iterators import EventStream, MessageStream, Query, Stream
from bruit._logstore import LogRules, LogStore
from bruit._message import ALL_TOPICS, Data, Message, Payload, Sent
from bruit._metadata import Meta, MetaWatch
from bruit._native import Member, Members, Rate, Ring
from bruit._options import AllOptions, Options
from bruit._platform import system
from bruit._plugins import Compressor, PeerStore, Plugins
from bruit._same_machine import SameMachine
from bruit._sockets import Adopted, Sockets
from bruit._states import NODE_STATES, NodeState
from bruit.errors import (
    BruitError,
    DeadlockError,
    ForkedError,
    InvalidError,
    NotFoundError,
    TimeoutError,
    UnsupportedError,
)
from bruit.events import E, Event, Kinds

if TYPE_CHECKING:
    from typing_extensions import Unpack

# The number of rings that a node caches.
_RINGS_MAX = 64

# Seconds that interpreter exit waits for each node, and for each running callback.
_EXIT_SECONDS = 2.0

# The longest leave of a node whose last reference is dropped, in seconds.
_DROP_SECONDS = 5.0


@final
class Implied(int):
    """An option's value that a configuration file overrides."""


class _Made(NamedTuple):
    """The native node's constructor arguments, kept as plain data so that the node can be rebuilt."""

    options: list[tuple[str, str]]
    seeds: list[str]
    keys: list[Key]
    meta: list[tuple[str, bytes]]
    runtime: Optional[_native.Runtime]
    sockets: tuple[Optional[int], Optional[int]]

    def over_file(
        self, path: Union[str, os.PathLike[str]], *, has_seeds: bool, has_keys: bool, implied: Collection[str] = ()
    ) -> _Made:
        """Add a configuration file, which these arguments override unless they are `implied`."""
        options, seeds, keys, meta, warning = _native.Node.read_config(path)
        if warning is not None:
            _logging.say(logging.WARNING, "%s", warning)
        overridden = {key for key, _ in options if key in implied}
        return self._replace(
            options=options + [option for option in self.options if option[0] not in overridden],
            seeds=self.seeds if has_seeds else seeds,
            keys=self.keys if has_keys else [*keys],
            meta=list(dict(meta + self.meta).items()),
        )


def _check_options(given: Mapping[str, object]) -> None:
    if "dispatch" in given:
        raise InvalidError("dispatch: not an option in Python; use events() or on_event()")


_LogArguments = tuple[list[tuple[str, str]], list[tuple[str, str, str]]]


def _log_arguments(given: Mapping[str, Optional[OptionValue]], rules: Optional[LogRules]) -> _LogArguments:
    options = [(key, _convert.option(key, value)) for key, value in given.items() if value is not None]
    return options, [(topic, *of_topic) for topic, of_topic in (rules or {}).items()]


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
        config_file: Union[str, os.PathLike[str], None] = None,
        peer_store: Optional[PeerStore] = None,
        compress_with: Optional[Compressor] = None,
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
        self._plugins = Plugins(compress_with, peer_store)
        self._adopted = Adopted(sockets)
        self._made = _Made(
            [(key, _convert.option(key, value)) for key, value in given.items()],
            listed,
            _convert.keys(keys),
            _convert.meta_items({} if meta is None else meta),
            runtime,
            self._adopted.descriptors,
        )
        if config_file is not None:
            implied = {key for key, value in given.items() if isinstance(value, Implied)}
            self._made = self._made.over_file(config_file, has_seeds=seeds != (), has_keys=keys != (), implied=implied)
        self._log_level = _logging.native_level(_convert.level(log_level))
        self._offers_voter = False
        # Only a worker has this list, and only until it starts. It holds the jobs that were registered before a fork.
        self._deferred: Optional[list[Callable[[], None]]] = None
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

    def _new_native(self) -> _native.Node:
        return _native.Node(*self._made, _logging.ring(), self._log_level)

    def _make_native(self) -> None:
        self._native = self._new_native()
        self._finding.attach(self._native)
        self._dialing.attach(self._native)
        self._carrying.attach(self._native)
        self._plugins.attach(self._native)

    def _make(self) -> None:
        self._make_native()
        self._pid = os.getpid()
        self._lock = _threads.RLock()
        self._callbacks: Optional[Callbacks] = None
        self._streams: weakref.WeakSet[Stream[Any]] = weakref.WeakSet()
        # Keeps collections open, by kind, name and window.
        self._opened: dict[tuple[int, str, Optional[float]], _native.Collection] = {}
        self._rates: dict[tuple[str, float], tuple[_native.Collection, Rate]] = {}
        self._agreed: dict[str, _native.Agreed] = {}
        self._logs: dict[str, _native.EventLog] = {}
        # The last arguments that matched each log.
        self._log_arguments: dict[str, _LogArguments] = {}
        # Each with the arguments that are known to match it.
        self._caches: dict[str, tuple[_native.CacheHandle, set[object]]] = {}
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

    def _starting(self) -> _native.Pending[None]:
        if self._pid != os.getpid() and self._native.state == 0:
            self._remake()
        _logging.start()
        # Start the threads first, so that the node remains new if one of them cannot be started.
        self._finding.start()
        self._dialing.start()
        self._carrying.start()
        self._plugins.start()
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

    def refusal(self) -> Optional[str]:
        """Return why the cluster refuses to admit this node, or None if it does not."""
        return self._native.refusal()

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

    def watch_deltas(self, *, timeout: Optional[Duration] = None) -> DeltaWatch:
        """Observe the digests and deltas of membership and metadata that this node sends and receives. See `DeltaWatch`.

        timeout: stop iterating after this long without activity. None waits forever.
        """
        return DeltaWatch(self, timeout)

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

    def revoke(self, revocation: str) -> None:
        """Store and spread a revocation from `issue_revocation`. All members then exclude that identity permanently.

        Raises `AuthError` if it is not from an `identity_authority` of this node, or is for another cluster. After `IoError` it
        applies and spreads, but this node has not stored it.
        """
        self._native.revoke(revocation)

    def forget(self, name: str) -> None:
        """Remove a dead or departed member from every membership list now, instead of after `forget_dead`.

        This also removes it from the replica sets of collections and logs. If the member is no longer listed, only those open on
        this node are affected.

        Raises `NotFoundError` if the name is neither listed nor in such a replica set, or `StateError` if the member is alive or
        suspect.
        """
        self._native.forget(_convert.member_name(name, "name"))

    def suspect(self, name: str) -> None:
        """Report a member as failed, which starts a suspicion at once. A live member refutes it, and any other is declared dead.

        With ``membership="partial"`` it starts a probe. Raises `NotFoundError` if the member is not listed, `InvalidError` for
        this node, `StateError` while this node is paused, or `BusyError` while flap damping keeps it from accusing others.
        """
        self._native.suspect(_convert.member_name(name, "name"))

    def shuffle(self) -> None:
        """Start a HyParView shuffle now, which refreshes `passive_view`. Raises `StateError` with ``broadcast="rumor"``."""
        self._native.shuffle()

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
    def events(self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: None = None) -> EventStream[Event]: ...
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
    def aevents(self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: None = None) -> EventStream[Event]: ...
    @overload
    def aevents(
        self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: Union[type[E], Iterable[type[E]]]
    ) -> EventStream[E]: ...
    def aevents(self, *, timeout: Optional[Duration] = None, buffer: int = 1024, kinds: Kinds = None) -> EventStream[Any]:
        """An alias of `events`."""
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

    def messages(self, topic: str = ALL_TOPICS, *, timeout: Optional[Duration] = None, history: bool = False) -> MessageStream:
        """Return a stream of the messages that arrive on `topic` from now on. The default, ``"*"``, matches all topics.

        ``"room/*"`` matches a prefix. Note that `on_message` has a different default: the topic ``""`` only.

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
        data: Payload,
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
        tags: query only members with all of these tags, as in `ring`.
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
        data: Payload,
        *,
        to: Optional[Iterable[str]] = None,
        tag: Optional[str] = None,
        topic: str = "",
        reliable: bool = False,
        receipt: bool = False,
    ) -> dict[str, Sent]:
        """Send a message to several members, or to all other members with a tag, and return the result for each.

        to: the members' names.
        tag: ``"key"``, ``"key=value"`` or ``"key*=substring"``, instead of `to`.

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

    def amessages(self, topic: str = ALL_TOPICS, *, timeout: Optional[Duration] = None, history: bool = False) -> MessageStream:
        """An alias of `messages`."""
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

            if not node.rate("api", window=1.0).acquire(limit=100):
                return "429 Too Many Requests"

        Rates with the same name and different windows are independent. In other languages, a rate is a counter with the
        ``window`` option. Errors are as for `map`.
        """
        return self._rate(name, window, Rate)

    def _rate(self, name: str, window: Duration, kind: type[Rate]) -> Rate:
        span = seconds(window, "window")
        if not span:
            raise InvalidError(f"window = {window!r}: expected more than 0")
        opened = self._collection(_collections.COUNTER, name, span)
        found = self._rates.get((name, span))
        if found is None or found[0] is not opened:
            found = self._rates[name, span] = opened, kind(opened)
        return found[1]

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
        if given.get("one_order"):
            self._ensure_voter()
        with self._lock:
            log = self._logs.get(name)
            if log is None or log.is_closed:
                self._log_arguments[name] = arguments = _log_arguments(given, rules)
                log = self._logs[name] = _native.EventLog(self._native, name, *arguments, _greenlet_store.guard(store))
            elif log.checks_options and any(arguments := _log_arguments(given, rules)) and arguments != self._log_arguments[name]:
                # The core compares them.
                _native.EventLog(self._native, name, *arguments, None).close()
                self._log_arguments[name] = arguments
            return log

    def _cache(self, name: str, max_bytes: Union[int, str, None], copies: Optional[int]) -> _native.CacheHandle:
        """Open a cache or return the open one. The node keeps it open, so callers need not hold a reference."""
        if not isinstance(name, str):
            raise TypeError(f"name: expected a str, not {name!r}")
        self._check_fork()
        with self._lock:
            handle, matching = self._caches.get(name) or (None, set())
            if handle is None or handle.is_closed or (max_bytes, copies) not in matching:
                given = {"cache_bytes": max_bytes, "cache_copies": copies}
                options = {key: _convert.option(key, value) for key, value in given.items() if value is not None}
                if handle is None or handle.is_closed:
                    handle, matching = self._caches[name] = self._open_cache(name, options), set()
                else:
                    # The core compares the options.
                    _native.CacheHandle(self._native, name, [*options.items()]).close()
                matching.add((max_bytes, copies))
            return handle

    def _open_cache(self, name: str, options: dict[str, str]) -> _native.CacheHandle:
        return _native.CacheHandle(self._native, name, [*options.items()])

    # Consensus.

    def _ensure_voter(self) -> None:
        """Start a voter for nodes that have only a `SameMachine`, when they first need consensus."""
        seeds = self._finding.seeds
        if isinstance(seeds, SameMachine) and not seeds._others and self.state is NodeState.RUNNING:
            if not (self._offers_voter and self.voters):
                self._native.offer_voter(seeds._folder).wait_result()
                self._offers_voter = True

    def _agreed_keys(self, name: str, keep: bool = False) -> _native.Agreed:
        """Open the agreed keys with this name. With `keep`, the node retains them and their replica until they are closed."""
        if not isinstance(name, str):
            raise TypeError(f"name: expected a str, not {name!r}")
        self._check_fork()
        self._ensure_voter()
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

    def _check_failure(self) -> None:
        """In edition 2, raise `FailedError` if the node has failed, so that a loop does not seem to end normally."""
        if self.state is NodeState.FAILED and self.get("edition") != "1":
            self._native.set_meta([])  # The core's error names the cause.

    def _check_stop(self, timeout: Optional[float]) -> None:
        if timeout != 0 and self._callbacks is not None and self._callbacks.is_current():
            raise DeadlockError("stop() would deadlock in a callback of the same node; use stop(timeout=0)")

    def _declare_work(self, blocks: bool = False) -> None:
        """Before a leave or a stop, keep the node's locks from being released while its handlers or jobs are running.

        blocks: the caller will wait for the leave, so the leave cannot wait for the caller.
        """
        self._check_fork()
        if blocks and self._native.is_in_job:
            self._native.begin_work().abandon_claims()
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

        The node leaves first only if other members could otherwise miss its writes, acknowledgements or copies.
        """
        if self._pid != os.getpid():
            return
        try:
            self._declare_work()
            if self._native.needs_leave():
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
            _logging.say(logging.WARNING, "%r at exit: %s", self, error)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # By then the modules may be gone.
        native = getattr(self, "_native", None)
        if native is None or is_finalizing() or self._pid != os.getpid():
            return
        if NODE_STATES[native.state] in (NodeState.RUNNING, NodeState.LEAVING, NodeState.LEFT):
            # A node that is local to `main` is dropped before the exit handler can see it.
            timeout = _DROP_SECONDS if self._leave_timeout is None else min(self._leave_timeout, _DROP_SECONDS)
            try:
                native.hand_over(timeout, _EXIT_SECONDS)
            except BruitError as error:
                _logging.say(logging.WARNING, "unclosed node %s may have lost writes: %s; use `with`", self.name, str(error))
            warnings.warn(f"unclosed node {self.name}", ResourceWarning, stacklevel=2, source=self)
        native.release()
        self._quiet()


_running_lock = _threads.RLock()
_running: weakref.WeakSet[NodeBase] = weakref.WeakSet()
"""All running nodes, so that they can be stopped at interpreter exit."""


@atexit.register
def _stop_all() -> None:
    for node in list(_running):
        node._at_exit()
    _logging.flush_and_end()


def _after_fork_in_child() -> None:
    global _running_lock, _running
    _running_lock = _threads.RLock()
    _running = weakref.WeakSet()


system.after_fork_in_child(_after_fork_in_child)
