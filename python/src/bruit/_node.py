"""`bruit.Node`, the handle of one member of a cluster, and `NodeBase`, its common part with `bruit.aio.Node`."""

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
"""What `wait_for` waits for: at least this many alive members, or a function of `Members` that returns true."""

_MISSING: Any = object()

# How many rings a node keeps, for programs that ask again and again.
_RINGS_MAX = 64

# How many seconds the exit of the interpreter may wait for one node, and for one callback that runs.
_EXIT_SECONDS = 2.0


class Meta(MutableMapping[str, str]):
    """The metadata that a node shows to all members: ``node.meta["role"] = "db"``.

    Values are text or bytes. Bytes are read back as text with surrogate escapes, and `Member.meta_bytes` has them unchanged.
    `to_meta` and `from_meta` write and read numbers, times and JSON.
    All keys and values together take at most 64 KiB, and small metadata spreads faster. Each assignment sends one update to all
    members. `update` sends several changes as one update.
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
            raise TypeError(f"meta[{key!r}]: expected str or bytes; use del, or update({key}=None)")
        self.update({key: value})

    def __delitem__(self, key: str) -> None:
        if key not in self._now():
            raise KeyError(key)
        self.update({key: None})

    def put(self, key: str, value: MetaValue, *, ttl: Optional[Duration] = None) -> None:
        """Set a key, as ``meta[key] = value`` does: ``node.meta.put("load", "0.7", ttl=30)``.

        ttl: the key disappears at all members after this time, unless it is set again before. Set it again in good time: an equal
            value sends nothing. None: it stays.

        `StateError`: there is a `ttl`, and the node is not started.
        """
        self._node._put_meta(key, value, lifetime(ttl))

    def update(  # type: ignore[override]
        self,
        changes: Union[Mapping[str, Optional[MetaValue]], Iterable[tuple[str, Optional[MetaValue]]]] = (),
        /,
        **more: Optional[MetaValue],
    ) -> None:
        """Set several keys with one update. None deletes a key. `TooBigError`: it would be too large, and nothing has changed."""
        merged = {**dict(changes), **more}
        if merged:
            self._node._set_meta(
                [(key, None if value is None else _convert.meta_value(key, value)) for key, value in merged.items()]
            )

    def clear(self) -> None:
        """Delete all keys with one update."""
        self.update({key: None for key in self._now()})


class _Made(NamedTuple):
    """The arguments of the native node. They are plain data, so that another native node can be made from them."""

    options: list[tuple[str, str]]
    seeds: list[str]
    keys: list[Key]
    meta: list[tuple[str, bytes]]
    runtime: Optional[_native.Runtime]
    sockets: tuple[Optional[int], Optional[int]]


def _check_options(given: Mapping[str, object]) -> None:
    if "dispatch" in given:
        raise InvalidError("dispatch: not an option here; use events(), aevents() or on_event()")


def _profile_first(given: dict[str, Any]) -> list[tuple[str, Any]]:
    """The options with the profile first, because it sets the defaults of the others."""
    return sorted(given.items(), key=lambda item: item[0] != "profile")


class NodeBase:
    """The common part of `bruit.Node` and `bruit.aio.Node`: all methods that do not wait."""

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
        # The profile first: it sets the defaults of the others.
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
        """The seeds as addresses, or as a function that lists them."""
        if isinstance(seeds, str) or not callable(seeds):
            return _convert.addresses(seeds, "seeds"), None
        self._check_function("seeds", seeds)
        return [], seeds

    def _check_function(self, what: str, fn: Callable[..., object]) -> None:
        """Raises `TypeError` for a function that this node cannot call."""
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
        # They keep the collections open.
        # By kind, name and window.
        self._opened: dict[tuple[int, str, Optional[float]], _native.Collection] = {}
        self._rates: dict[tuple[str, float], Rate] = {}
        self._agreed: dict[str, _native.Agreed] = {}
        # The periodic jobs that run under a lock, by thread.
        self._jobs: dict[int, _native.Work] = {}
        self._logs: dict[str, _native.EventLog] = {}
        self._groups: list[GroupBase[Any]] = []
        # By their tags, each with the view that it was made from.
        self._rings: dict[tuple[str, ...], tuple[int, Ring]] = {}

    def _remake(self) -> None:
        """Before the start: replace the native node by another one with the same subscriptions and streams.

        A forked child needs this too, because it must not share the native node of its parent.
        """
        subscriptions = self._callbacks.subscriptions if self._callbacks else []
        streams = list(self._streams)
        old = self._native
        self._make()
        for stream in streams:
            stream._reattach()
        # The old queues end here, and not earlier: a reader that they wake has to find its stream at the new queue.
        del old
        for subscription in subscriptions:
            self._callbacks_made().adopt(subscription, self._native)

    def _starting(self) -> _native.Pending:
        if self._pid != os.getpid() and self._native.state == 0:
            self._remake()
        _log.start()
        # Before the node runs, so that it is still new if a thread cannot be started.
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

    # The node itself.

    @property
    def name(self) -> str:
        """The name of this node, unique in the cluster.

        Without a given name, bruit generates one from the host, the process id and a random part. It is final after `start`.
        """
        return self._native.name

    @property
    def voters(self) -> list[str]:
        """Who votes about locks, elections and agreed keys: the members that the option `quorum` names, or those that
        `set_voters` has put in their place. `StateError`: the node does not run.
        """
        return self._native.voters

    @property
    def is_ready_voter(self) -> bool:
        """True if this node votes, and has what the others have decided. After a restart that takes a moment: wait for it
        before you restart the next voter. `StateError`: the node does not run.
        """
        return self._native.is_ready_voter

    @property
    def address(self) -> str:
        """The address that the other members use for this node, as ``"host:port"``. `StateError` before `start`.

        The address can change while the node runs, unless ``advertise`` is set. If the peers see the node at another address of
        its machine, the node takes that address. So read the address again each time you pass it on.
        """
        return self._native.address

    def accept(self, connection: socket.socket) -> None:
        """Use a connection that the program has accepted for this node. Another node has made it with its argument `dial`, for
        example. The socket is closed, because the node has a duplicate.

        `InvalidError`: it is no connected stream socket. `StateError`: the node does not run. The socket is as it was then.
        """
        self._native.accept(connection.fileno())
        connection.close()

    def deliver(self, sender: str, packet: Data) -> None:
        """Pass on a packet that the function `send` of another node was given. This node needs such a function as well.

        sender: the address that the other node advertises.

        `BusyError`: too many packets wait for this node, and this one is lost. `StateError`: the node does not run, or has no
        function `send`. A damaged packet is counted, and changes nothing else.
        """
        self._native.deliver(sender, packet)

    @property
    def state(self) -> NodeState:
        """The state of this node. Reading it never fails, except in a forked child (`ForkedError`)."""
        return NODE_STATES[self._native.state]

    def __reduce__(self) -> Any:
        raise TypeError(
            "a node cannot be copied or pickled: it is one member, with its sockets and threads. Share the object itself, "
            "or make another node with a name of its own"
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
        """The current version of the member table. It grows with every change that an event reports."""
        return self._native.view

    def members(self) -> Members:
        """All members in every state, with this node: an immutable snapshot, sorted by name.

        `StateError` before `start`. After `stop` this is the last snapshot.
        """
        return self._native.members()

    def member(self, name: str) -> Member:
        """The member with this name. `NotFoundError` (a `LookupError`): it is not listed.

        `members().get(name)` returns None in that case.
        """
        found = self.members().get(name)
        if found is None:
            raise NotFoundError(f"no member {name!r}")
        return found

    def random_members(self, count: int, tags: Tags = ()) -> list[Member]:
        """Choose different random members, without this node: ``node.random_members(2, tags="role=cache")``.

        The list is shorter if there are fewer. A suspected member comes only if there are too few others.

        tags: only members with all of these tags, as for `ring`. `StateError` before `start`.
        """
        return self._native.random_members(_insight.how_many(count, "count"), _convert.tags(tags, "tags"))

    def about(self, member: str) -> About:
        """When a member was last heard, how reliable it is, and how much was exchanged with it. See `About`.

        `NotFoundError`: no such member is listed. `StateError`: the node does not run.
        """
        return _insight.about(member, self._native.about(_convert.member_name(member, "member")))

    def watch_gossip(self, *, timeout: Optional[Duration] = None) -> GossipWatch:
        """Observe which members this node sends news to, and what it exchanges with whom. See `GossipWatch`.

            for event in node.watch_gossip():          # or: async for
                if isinstance(event, bruit.GossipExchange):
                    print(event.member, event.learned, event.took)

        timeout: the iteration ends after this time without anything. None: never.

        Nodes that nobody observes make nothing for this. While one is observed, each exchange takes up to three pings more.
        """
        return GossipWatch(self, timeout)

    def ring(self, tags: Tags = ()) -> Ring:
        """Say who owns a key: ``node.ring("role=cache").owner("user:42")``. See `Ring`.

        tags: the ring has the members with all of these tags that are alive or suspect: ``"key"``, ``"key=value"``,
            ``"key*=part of the value"``, a list of them, or ``{"key": "value"}``. Without tags: all members.

        The result shows the members of now and never changes, so call this again for the next key. That is cheap: as long as no
        member changes, the call returns the same ring.

        `UnsupportedError`: the node has `membership` = partial, and does not know all members. `StateError` before `start`.
        """
        wanted = tuple(_convert.tags(tags, "tags"))
        members = self.members()
        view, ring = self._rings.get(wanted, (None, None))
        if ring is None or view != members.view:
            if self._native.get("membership") == "partial":
                raise UnsupportedError("ring: this node has membership = partial, so members would not agree who owns a key")
            if len(self._rings) >= _RINGS_MAX:
                self._rings = {}
            ring = Ring(members, wanted)
            self._rings[wanted] = members.view, ring
        return ring

    @property
    def local(self) -> Member:
        """This node, as the other members see it. `StateError` before `start`."""
        return self.members().local

    @property
    def meta(self) -> Meta:
        """The metadata of this node. Every assignment reaches all members."""
        # Made for each call: if the node kept it, the two would refer to each other.
        return Meta(self)

    def meta_age(self, member: str, key: str) -> float:
        """How many seconds ago this node learned of the value that a key of a member's metadata has.

        An equal value that is set again is no change. A node that has just joined learns all values at once. `NotFoundError`: the
        member is not listed, or does not have the key.
        """
        return self._native.meta_age(_convert.member_name(member, "member"), key)

    def watch_meta(self, prefix: str = "", *, timeout: Optional[Duration] = None) -> MetaWatch:
        """Watch the metadata of all live members, of the keys that begin with a prefix. See `MetaWatch`.

            for change in node.watch_meta("service/"):          # or: async for
                print(change.member, change.key, change.value)  # None: the service is gone

        timeout: the iteration ends after this time without a change. None: never.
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
        # Before the lock: in a forked child this raises, and a thread that does not exist there may hold the lock.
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
            # The node is not started: it will announce the metadata when it starts.
            self._made = new
            try:
                self._remake()
            except BruitError:
                self._made = old
                raise

    def _tell_groups(self) -> None:
        """The node's own metadata has changed, which no event reports."""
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
        """The current value of an option, as text that `set` accepts: ``node.get("probe_interval")``.

        You can also read ``"seeds"``, ``"meta"`` (the keys of the metadata) and ``"meta.KEY"``. Cluster keys are never shown.
        `NotFoundError`: there is no such option.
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
        """Change several options at once. The values are those of the constructor. If the call raises, nothing has changed.

            restart = node.configure(probe_interval="2s", probe_timeout="1s", seeds=["10.0.0.1"])

        Returns the names of the options that take effect only after a restart. Options that are not given stay as they are.
        `seeds`, `keys` and `meta` replace all earlier seeds, keys and metadata. A new `websocket_token` or `proxy` password
        also needs a restart, but is not returned.
        """
        given = dict(options)
        _check_options(given)
        is_new = self._native.state == 0
        with self._lock:
            old, old_function = self._made, self._finding.seeds
            listed, function = (old.seeds, old_function) if seeds is None else self._finders(seeds)
            new = old._replace(
                # The last value of an option counts.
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
        """Start nothing by itself until `resume`: no probes, no news about members, no calls to seeds. Nobody is declared dead.

        The node still answers everybody, so the others do not consider it dead. Messages, streams and shared data work as before.
        The list of members may become old meanwhile. `leave` ends the pause. `StateError`: the node does not run.
        """
        self._native.pause()

    def resume(self) -> None:
        """End a pause. The node compares its list with a member at once, and blames nobody for the time of the pause."""
        self._native.resume()

    @property
    def is_paused(self) -> bool:
        """True between `pause` and `resume`."""
        return self._native.is_paused

    def forget(self, name: str) -> None:
        """Remove a member that is dead or has left from the lists of all members now, instead of after `forget_dead`.

        The member also leaves the replica sets of collections and logs: of those open at this node, if it is no longer listed.

        `NotFoundError`: the name is neither listed nor in such a set. `StateError`: the member is alive or suspect.
        """
        self._native.forget(_convert.member_name(name, "name"))

    def stats(self) -> dict[str, int]:
        """All counters by name. `bruit.stats_doc` has their meaning.

        Most counters only grow. Counters of the current state (links, sessions, waiting rumors, health) also go down.
        """
        return self._native.stats()

    def metrics(self) -> str:
        """All counters, and what this node knows of its cluster, as text that Prometheus reads (format 0.0.4).

        Serve it from the program's own web server, or let the node do that with the option `http`.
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
        """A stream of the events from now on. If you make it before `start`, it gets all events.

        timeout: the iteration ends after this time without an event. None: never.
        buffer: how many events may wait, 1 or more. An `EventsLost` counts the events that did not fit.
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
        """The same as `events`, for ``async for``."""
        return self.events(timeout=timeout, buffer=buffer, kinds=kinds)

    # Messages.

    @property
    def neighbours(self) -> list[str]:
        """The names of the members with which this node exchanges broadcasts directly.

        There are none before the first broadcast of the cluster, and with ``broadcast="rumor"``.
        """
        return self._native.neighbours

    @property
    def passive_view(self) -> list[str]:
        """The addresses of the members that this node remembers, to replace a lost neighbour."""
        return self._native.passive_view

    def messages(
        self, topic: str = ALL_TOPICS, *, timeout: Optional[Duration] = None, history: bool = False
    ) -> MessageStream:
        """A stream of the messages that arrive from now on under a topic. Without a topic it has those of all topics (``"*"``).

        `on_message` differs: without a topic it gets only messages of the default topic ``""``.

        timeout: the iteration ends after this time without a message. None: never.
        history: the stream begins with the broadcasts that the cluster still keeps, as for `on_message`.

        `InvalidError`: the topic is malformed.
        """
        return MessageStream(self, topic, timeout, history)

    def kept(self, topic: str = ALL_TOPICS) -> list[Message]:
        """The broadcasts under a topic, or under all, that this node still keeps for others, with its own, in the order of time.

        A node keeps what it has received for `broadcast_keep`, and at most `broadcast_window` bytes of it. One that has just
        joined has nothing from before, unless a handler or stream with ``history=True`` has fetched it.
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
        """Send a request to all other members, or to those that match. Iterate over the answers with ``for`` or ``async for``.

            for reply in node.query(b"load?", tags="role=db"):
                print(reply.sender, reply.data)

        names: ask only these members.
        tags: ask only members with all of these tags: ``"key"``, ``"key=value"``, a list of them, or ``{"key": "value"}``.
        timeout: how long to gather answers. None: the usual time in a cluster of this size (`query_timeout_mult`).
        relay: how many other members pass on a copy of each answer, 0 to 8. It helps if packets get through only one way.
        acks: each member confirms that it has the query, even if it does not answer. `Query.heard` lists them.
        loopback: ask this node as well.

        `LimitError`: the option `max_queries` is reached. `BusyError`: as for `broadcast`. `InvalidError`: a name, a tag or the
        topic is malformed, or `relay` is too large.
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
        """Send a message to several members, or to all other members with a tag. Returns the result for each member.

        to: the names of the members.
        tag: ``"key"`` or ``"key=value"``, instead of `to`.

        The other arguments are those of `send`. The call never waits for room. If the message cannot be sent to one member, it is
        still sent to the others, and `Sent.error` says why.
        """
        if (to is None) == (tag is None):
            raise TypeError("send_each: expected either to or tag; write to=['a', 'b'], or tag='role=db'")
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
        """The same as `messages`, for ``async for``."""
        return self.messages(topic, timeout=timeout, history=history)

    # Collections.

    def _collection(self, kind: int, name: str, window: Optional[float] = None) -> _native.Collection:
        """Open a collection, or find it if it is open. It stays open, so that programs need not keep an object for it."""
        if not isinstance(name, str):
            raise TypeError(f"name: expected a str, not {name!r}")
        self._check_fork()
        with self._lock:
            opened = self._opened.get((kind, name, window))
            if opened is None or opened._is_closed:
                opened = self._opened[kind, name, window] = self._native.collection(kind, name, window)
            return opened

    def rate(self, name: str, window: Duration = 1.0) -> Rate:
        """Count the events of all members in a window of time, for rate limits. See `Rate`; the errors are those of `map`.

            if node.rate("api", window=1.0).add() > 100:
                return "429 Too Many Requests"

        Rates with the same name and different windows count for themselves. Programs in other languages find a rate as a counter
        with the option ``window``.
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
        """Open a log, or find it if it is open. It stays open, so that programs need not keep an object for it."""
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

    # What a majority decides.

    def _agreed_keys(self, name: str, keep: bool = False) -> _native.Agreed:
        """The agreed keys under this name. With `keep` the node keeps them, and so their copy, until it is stopped."""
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

    # Inside.

    def _must_start(self) -> bool:
        """At the beginning of a ``with`` block: is the node to be started? For a stopped node `start` then raises the error."""
        return self._native.state not in (1, 2, 3)

    def _is_parents(self) -> bool:
        """At the end of a ``with`` block: is this a forked child? The node runs in the parent, so there is nothing to end."""
        return self._pid != os.getpid()

    def _callbacks_made(self) -> Callbacks:
        self._check_fork()
        with self._lock:
            if self._callbacks is None:
                self._callbacks = Callbacks(self._native.handler_queue())
            return self._callbacks

    def _check_fork(self) -> None:
        if self._pid != os.getpid() and self._native.state != 0:
            raise ForkedError("this node was started by another process; a forked child can make a node of its own")

    def _check_stop(self, timeout: Optional[float]) -> None:
        if timeout != 0 and self._callbacks is not None and self._callbacks.is_current():
            raise DeadlockError("stop() in a callback of the same node would wait for itself; use stop(timeout=0)")

    def _declare_work(self, blocks: bool = False) -> None:
        """Before a leave or a stop: the node's locks must not be released while its handlers or jobs are running.

        blocks: the caller will wait for a leave, so the leave cannot wait for the caller.
        """
        self._check_fork()
        if blocks and (job := self._jobs.get(_threads.current_id())) is not None:
            job.abandon_claims()
        if self._callbacks is not None:
            self._callbacks.declare_work(self._native, blocks)

    def _quiet(self) -> None:
        """Start no further callback."""
        self._finding.close()
        self._dialing.close()
        self._carrying.close()
        if self._callbacks is not None:
            self._callbacks.close()

    def _stopped(self, has_ended: bool) -> None:
        """`has_ended`: not only begun to stop, so the logs have written everything."""
        with _running_lock:
            _running.discard(self)
        forget_claimants(self)
        for log in list(self._logs.values()) if has_ended else ():
            log.end_store()
        if self._callbacks is not None:
            self._callbacks.let_go()

    def _at_exit(self) -> None:
        """The interpreter ends while the node runs: stop, and let no thread run on that needs the interpreter.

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
    """One member of a cluster.

        with bruit.Node("a", bind="127.0.0.1:0", seeds=["10.0.0.1:18946"], keys=[key]) as node:
            print(node.settled(timeout=10))
            for event in node.events():
                ...

    The ``with`` block starts the node. At its end the node leaves, which takes at most `leave_timeout`, and then stops, also
    after an exception. After a `KeyboardInterrupt` it stops at once. The node binds no socket and starts no thread before
    `start`, so it can be made before a process forks or drops its privileges.

    name: unique in the cluster, 1 to 255 bytes. None: generated from the host, the process id and a random part.
    bind: the address on which the node listens, by UDP and TCP: ``"host:port"``, or ``":port"`` for all IPv4 addresses. Port 0
        takes any free port. Without keys it has to be a loopback address, unless `insecure_plaintext` is set.
    advertise: the address that the other members use, if it is not `bind`.
    seeds: addresses of some members, ``"host:port"``, ``"host"`` or ``":port"`` on this machine. The node never stops
        trying them. Other seeds find addresses: ``"srv+_name._proto.domain"`` by DNS service records, ``"mdns+name"`` on this
        link, ``"file:PATH"`` in a file, ``"exec:COMMAND"`` by a command. Or a function that returns such addresses, for example
        from a registry. The node asks it each time that it contacts seeds. It runs on a thread of its own and may take its
        time. After an exception the node asks again later.
    keys: each 32 bytes, or the same as base64 (`bruit.generate_key`). The node seals packets with the first key, and opens
        packets with any of them.
    cluster: the name of the cluster. Nodes with different names ignore each other.
    profile: the set of defaults: ``"lan"`` (default), ``"wan"`` or ``"local"``.
    meta: the metadata that the node shows to all members; see `meta`.
    leave_timeout: how long the end of the ``with`` block waits until the handlers have handled all messages and answered all
        requests, and then how long it waits until the other members know that this node leaves.
    runtime: a `bruit.Runtime`, whose threads the node shares with other nodes. None: the node has its own threads.
    resolver: a function that returns the IP addresses of a host name: ``lambda host: ["10.0.0.7"]``. It runs on threads of its
        own. After an exception the name does not resolve, and the node asks again later. None: the system resolves names.
    sockets: a UDP and a TCP socket that are bound already, ``(udp, tcp)``, instead of `bind`. Each may be
        a `socket.socket`, a descriptor, or None for one that the node opens on the same port. The program may close its own.
    dial: a function that connects to a member, instead of the node: ``lambda address: socket.create_connection(...)``. It gets
        the address that the member advertises, ``"host:port"``, and returns a connected stream socket of any family, which the
        node then owns. It runs on threads of its own. Datagrams still go by UDP, unless ``transport="tcp"``.
    send: a function that carries all packets of the node, instead of its sockets: ``lambda address, packet: ...``. Somebody
        passes the packet to `deliver` of the node that advertises the address. Packets may be lost. It runs on a thread of its
        own.
    log_level: the most detailed level that the library logs to the logger ``bruit``, a level of `logging`.
    options: every key of `bruit.options`. For an unknown key, `InvalidError` (a `ValueError`) suggests the nearest one.

    If a running node has no handler and nothing refers to it any more, it is stopped with a `ResourceWarning`. A node with a
    handler runs until it is stopped.

    All methods may be called from any thread. In a callback everything is allowed except a `stop` that waits. After a fork every
    method raises `ForkedError` in the child.
    """

    def start(self) -> Node:
        """Bind the sockets, start the threads, and begin to join the seeds. The node never stops trying them.

        `IoError`: the address is not available, or no thread can be started. `errno` says why. The node is still new then, and
        can be started again, as after `BusyError`: another process uses the `data_dir`. If a signal handler raises an
        exception, such as `KeyboardInterrupt`, the node is stopped.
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
        """Ask the members at these addresses to accept this node. Returns how many of them did.

        addresses: written as `seeds`. ``"exec:COMMAND"`` needs the option `join_commands`.
        timeout: None: wait until it is done, which takes at most the option `join_timeout`. 0: begin, and return 0 at once; a
            `JoinDone` event follows.

        `TimeoutError`: no member has answered yet, and the attempt continues until `join_timeout`. `RefusedError`: all members
        that answered refused this node.
        """
        pending = self._native.join(_convert.addresses(addresses, "addresses"), seconds(timeout, "timeout"))
        return pending.wait_result()

    def settled(self, timeout: Optional[Duration] = None) -> Members:
        """Wait until the first view is complete, and return its members.

        Use it in a program that has to know all members at its start:

            with bruit.Node(seeds=["10.0.0.1"]) as node:
                workers = node.settled(timeout=10).tagged("role=worker")

        `RefusedError`: the cluster refuses this node, and the text says why. `TimeoutError`: the view is not complete yet, and
        the node continues to join. `CanceledError`: the node left or was stopped meanwhile. If no seed answers, the node
        settles alone.
        """
        self._native.settled(seconds(timeout, "timeout")).wait_result()
        return self.members()

    def keys(self, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """The keys of this node. With `everywhere`: the keys of all members, this node first."""
        pending, keys = _keys.ask(self._native, None, None, everywhere, timeout)
        pending.wait_result()
        return _keys.answers(keys)

    def install_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """Open packets with one more key from now on. With `everywhere` all members do. `bruit.generate_key` makes a key.

        These three steps replace a key:

            node.install_key(new, everywhere=True)
            node.use_key(new, everywhere=True)
            node.remove_key(old, everywhere=True)

        Before each step, check that all members have `answered` the step before. A member that is away takes the keys when it is
        back, as long as the other members still open packets with its old key. A node that is started again begins with the
        `keys` of its constructor, so add the new key there as well.

        The new key is sent encrypted with the key that is in use. If that one has leaked, give the new key to each member by
        `configure` instead.

        `AuthError`: the members send in clear, and must not send keys like that. `LimitError`: there are already six keys. After
        these errors nothing has changed.
        """
        pending, keys = _keys.ask(self._native, "install", key, everywhere, timeout)
        pending.wait_result()
        return _keys.answers(keys)

    def use_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """Seal packets with an installed key from now on. `NotFoundError`: the key is not installed."""
        pending, keys = _keys.ask(self._native, "use", key, everywhere, timeout)
        pending.wait_result()
        return _keys.answers(keys)

    def remove_key(self, key: Key, *, everywhere: bool = False, timeout: Optional[Duration] = 10.0) -> list[MemberKeys]:
        """Refuse packets of this key from now on. `StateError`: the key is in use. `NotFoundError`: the key is not installed."""
        pending, keys = _keys.ask(self._native, "remove", key, everywhere, timeout)
        pending.wait_result()
        return _keys.answers(keys)

    def leave(self, timeout: Optional[Duration] = 5.0) -> None:
        """Leave gracefully: the other members see LEFT, not DEAD. Stop the node afterwards.

        First the node finishes its work. It delivers messages and broadcasts that it has accepted, and requests that its handlers
        have received get their answers. It refuses new requests at once. Its locks stay valid until the running handlers and jobs
        have returned; then `check` raises `LostError`, and the locks are released. Shortly before the timeout the node gives up
        the work that is left. Its locks are then invalid, and other members get them after `quorum_lease`.

        It also waits until another replica has its writes to collections and logs, and warns if there is none.

        timeout: 0: begin, and return at once; a `LeaveDone` event follows. Use that in a handler or job: with another timeout
            the leave cannot wait for its caller, and the locks are left to their lease.

        `TimeoutError`: messages or writes were given up, or not enough members have confirmed in time. The node has left
        all the same.
        """
        patience = seconds(timeout, "timeout")
        self._declare_work(blocks=patience != 0)
        self._native.leave(patience).wait_result()

    def stop(self, timeout: Optional[Duration] = 5.0) -> None:
        """Stop the node at once. The other members will detect the failure: `leave` is the graceful way. You may call it again.

        When the call returns, no callback runs, and none will start.

        timeout: 0: begin to stop, and return at once, which is allowed anywhere.

        `TimeoutError`: a callback did not end in time; call `stop` again to wait for it. `DeadlockError`: called with a timeout
        in a callback of this node. `IoError`, raised once: the node has stopped, but a file in its `data_dir` lacks the latest
        changes.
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
                raise TimeoutError(f"stop: a callback of {self.name} still runs after {timeout!r}")
        if unflushed is not None:
            raise unflushed

    def wait_for(self, want: Want, timeout: Optional[Duration] = None) -> Members:
        """Wait until at least `want` members are alive, with this node, or until ``want(members)`` is true. Returns the members.

        `TimeoutError`: that did not happen in time. If the cluster refuses this node, the text says why. `StateError`: the node
        was stopped meanwhile.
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
        """Call ``fn(event)`` for every event of these kinds. Can be used as a decorator, with or without arguments.

        Each node has one daemon thread for its handlers. They run there one after another, in the order of registration. A
        handler that is registered before `start` gets all events. Exceptions of handlers are logged, and never fatal. A handler
        may call everything, except a `stop` of the same node that waits.

        A running node with a handler runs until it is stopped or its last handler is canceled, even if nothing refers to it any
        more.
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
        """The members with some tags, with an object of your program for each. See `Group`.

            pool = node.group("role=db", joined=lambda member: connect(member.address), left=Connection.close)
            pool["db-1"].execute(...)

        tags: as for `ring`.
        states: the members in one of these states. None: ``["alive", "suspect"]``.
        joined: called once for each member that joins the group, with the `Member`. What it returns becomes the member's value in
            the group. If it raises, the error is logged, and the group does not have the member.
        left: called once for each member that has joined and is not in the group any more, with its value.
        updated: called with the `Member` and its value after its metadata or address has changed. What it returns replaces the
            value, unless it is None.

        For the members that are there, `joined` runs in this call. Later calls are made where the handlers of events run, in
        their order. A member that is restarted has left, and joins again. This node itself is a member as well.

        The handlers are called until `Group.close`, or until the node has stopped. `StateError` before `start`.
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
        """Send a message to a member, or to this node itself. When the call returns, the message is queued.

        data: bytes, or any object with a buffer. It is copied.
        topic: at most 64 bytes. "" is the default topic.
        reliable: the message is delivered once, and in order with the others of its topic, as long as both nodes run and list
            each other. Otherwise a message that fits into a datagram is sent as one, which may be lost or overtaken.
        receipt: as `reliable`. The call returns a number, and a `Receipt` event with this `id` follows when the other application
            has the message.
        timeout: how long to wait for room if the queue to the member is full (`send_queue`). None: the call does not wait.

        `BusyError`: there was no room in time; a `Writable` event follows. `NotFoundError`: no such member. `UnreachableError`:
        the member is dead or has left. `TooBigError`: the message is larger than `max_message`. After these errors nothing was
        sent.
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
        """Send a message to all members. Each member that is alive receives it once. Returns its sequence number at this node.

        If a member missed broadcasts that no member keeps any more, it gets a `Gap` event.

        loopback: the handlers of this node receive the message as well.
        ordered: delivered in the order in which this node sent its ordered broadcasts, per topic. A `Gap` event reports what was
            lost, before the next one is delivered.
        receipt: wait until every member with a handler for the topic has the message or is gone. The call then returns a `Reach`:
            how many members are listed, and how many of them have the message.
        exclude: names of members whose applications do not get the message. They pass it on all the same, so this keeps nothing
            secret. `Reach` does not count them.
        timeout: how long to wait for room. None: the call does not wait. With `receipt`: how long to wait for the members. None:
            for ever.

        `BusyError`: earlier broadcasts fill the queues to the neighbours; a `Writable` event about this node follows.
        `TooBigError`: the message is larger than `max_broadcast`. After these errors nothing was sent.
        """
        names = _convert.names(exclude, "exclude")
        if receipt:
            patience = seconds(timeout, "timeout")
            return reach(self._native.broadcast_wait(data, topic, loopback, ordered, names, patience).wait_result())
        return self._native.broadcast(data, topic, loopback, ordered, names, _convert.patience(timeout))

    def ping(self, member: str, *, timeout: Optional[Duration] = 1.0) -> float:
        """Ping a member. Returns how many seconds its answer took.

        timeout: how long to wait for the answer. None: until the member answers, is dead or leaves.

        `TimeoutError`: there was no answer in time, or one of the two datagrams was lost. The other errors are those of
        `request`.
        """
        patience = seconds(timeout, "timeout")
        return self._native.ping(_convert.member_name(member, "member"), patience).wait_result() / 1e9

    def sync(self, member: Optional[str] = None, *, timeout: Optional[Duration] = 10.0) -> Synced:
        """Compare members, metadata and broadcasts with a member now, and exchange what differs. See `Synced`.

        Members do this by themselves from time to time. None: a random member. The errors are those of `request`.
        `NotFoundError`: also if there is no other member.
        """
        name = None if member is None else _convert.member_name(member, "member")
        pending, synced = self._native.sync(name, seconds(timeout, "timeout"))
        pending.wait_result()
        return _message.synced(synced)

    def request(self, to: str, data: Data, *, topic: str = "", timeout: Optional[Duration] = 1.0) -> Reply:
        """Send a request to a member, and wait for the answer: ``node.request("b", b"2+3", topic="sum").data``.

        timeout: how long to wait for the answer. None: until the member answers, is dead or leaves.

        Besides the errors of `send`:

        - `TimeoutError`: there was no answer in time. The member may have acted, or may still act.
        - `NoHandlerError`: the member has no handler for the topic.
        - `RemoteError`: the member's handler failed. The text says how.
        - `NoReplyError`: the member's handler did not answer.
        - `UnreachableError`: the member is dead or has left, or died or left before it answered.
        - `LimitError`: the option `max_requests` is reached.
        - `CanceledError`: this node was stopped meanwhile.
        - `DeadlockError`: a request to this node itself, in one of its callbacks.
        """
        patience = seconds(timeout, "timeout")
        _convert.member_name(to, "to")
        if self._callbacks is not None and self._callbacks.is_current() and to == self.name:
            raise DeadlockError("request() to the same node in its callback would wait for itself")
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
        """Call ``fn(message)`` for every message under a topic. Can be used as a decorator.

        Without a topic the handler gets only messages of the default topic ``""``. ``"*"`` stands for all topics. (`messages`
        differs: without a topic it has the messages of all topics.)

            @node.on_message("sum")
            def add(message):
                return str(sum(map(int, message.data.split(b"+")))).encode()

        Every handler that matches runs, in the order of registration. Handlers of messages and of events share one thread and one
        order: the `MemberJoined` event of a member comes before its first message.

        The first handler that returns bytes answers a request (`Message.is_request`). A handler can also call `Message.reply` or
        `Message.fail`, at once or later. If a handler raises, the exception is logged, and the requester gets a `RemoteError`.

        history: before new broadcasts the handler gets those that the cluster still keeps under the topic, also from before this
            node's start: each once, and in order. On a node that has just joined that takes a moment, and new broadcasts wait.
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
        """Validate broadcasts: call ``fn(message)`` for each broadcast of another member before this node passes it on.

        `fn` is called for the broadcasts of one topic, or of all topics (``"*"``).

            @node.on_validate("news")
            def is_signed(message):
                return check(message.data)

        True accepts the broadcast, and False rejects it. An exception rejects it as well, and is logged. ``"here"`` accepts it
        for this node only: it is delivered here, and neither passed on nor kept for other members. This node does not deliver a
        rejected broadcast to its handlers, and does not pass it on or offer it to other members. If several validators match, all
        of them must accept.

        If there is no verdict within `validation_timeout`, this node offers the broadcast to its neighbours, but does not send it
        to them unasked. After `Subscription.cancel`, broadcasts that still wait are accepted.
        """
        topic, handler = _message.topic_and_handler("on_validate", what, fn, topic)
        if handler is None:
            return lambda given: self.on_validate(given, topic=topic)
        return self._subscribed("on_validate", handler, validates=topic)

    def on_join(self, fn: JoinHandler) -> Subscription:
        """Call ``fn(member)`` for each node that wants to join through this node. Can be used as a decorator.

            @node.on_join
            def admit(member):
                if member.meta.get("env") != "staging":
                    raise bruit.Refuse("staging only")

        None and True accept the joiner. False refuses it. `Refuse` refuses it with a reason, which the joiner gets with its
        `RefusedError`. Any other exception refuses it as well, and is logged. If there are several handlers, all of them must
        accept.

        A joiner is a run that this node does not list yet. A node that joined through a member without such a handler is listed
        here as well. So register a handler on each member that is a seed.
        """
        _message.check_handler("on_join", fn)
        return self._subscribed("on_join", fn, joiners=True)

    def open_stream(
        self, member: str, topic: str = "", *, compress: bool = False, timeout: Optional[Duration] = None
    ) -> ByteStream:
        """Open a byte stream to a member, or to this node itself: a file to read and write, as long as both nodes run.

        compress: data is sent as lz4 blocks, in both directions, if that makes it shorter.
        timeout: how long each read and each write may wait. None: for ever. See `ByteStream.timeout`.

        The call returns at once. If the member has no handler for the stream, reading and writing raise `NoHandlerError`.
        `NotFoundError`: no such member. `UnreachableError`: the member is dead or has left. `LimitError`: the option
        `max_streams` or `max_member_streams` is reached.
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
        """Call ``fn(stream)`` for each `ByteStream` that a member opens under a topic, or under any topic (``"*"``).

        Can be used as a decorator:

            @node.on_stream("copy")
            def keep(stream):
                threading.Thread(target=store, args=(stream,)).start()

        If several handlers match, the first one gets the stream. The handler owns the stream and may keep it. The stream closes
        when nothing refers to it any more. If the handler raises, the other side gets the error (`ByteStream.fail`).

        All handlers of a node share one thread. A handler that reads or writes for a long time delays the others, and should pass
        the stream to another thread.
        """
        topic, handler = _message.topic_and_handler("on_stream", what, fn, topic)
        if handler is None:
            return lambda given: self.on_stream(given, topic=topic)
        return self._subscribed("on_stream", handler, streams=topic)

    def map(self, name: str) -> Map:
        """The map with this name: a dict that all members share. See `Map`.

        The first call opens the map at this node, which then has a copy of it until the node is stopped or the map is closed. A
        new copy is empty at first: `Map.settled` waits until it has what the other members have.

        `StateError`: the node does not run, or has a collection of another kind open under this name. `InvalidError`: the name
        does not have 1 to 255 bytes, or has control characters. `UnsupportedError`: the node has `membership` = partial.
        `LimitError`: 1024 collections are open.
        """
        return Map(self._collection(_collections.MAP, name), self)

    @overload
    def set(self, key: str) -> Set: ...
    @overload
    def set(self, key: str, value: OptionValue) -> None: ...
    def set(self, key: str, value: Any = _MISSING) -> Optional[Set]:
        """``set(name)``: the set with this name, which all members share. See `Set`; the errors are those of `map`.

        ``set(key, value)``: change an option. The value is that of the constructor. `StateError`: the option is not live
        (`Option.live`).
        """
        if value is _MISSING:
            return Set(self._collection(_collections.SET, key), self)
        self._set_option(key, value)
        return None

    def counter(self, name: str) -> Counter:
        """The counter, or counters, with this name, which all members share. See `Counter`; the errors are those of `map`."""
        return Counter(self._collection(_collections.COUNTER, name), self)

    def register(self, name: str) -> Register:
        """The register with this name: one value that all members share. See `Register`; the errors are those of `map`."""
        return Register(self._collection(_collections.MAP, name), self)

    def flag(self, name: str) -> Flag:
        """The flag with this name, which all members share. See `Flag`; the errors are those of `map`."""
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
        """The event log with this name: events that all members keep, and that each reader gets once and in order.

            orders = node.log("orders")
            orders.append(b"17", topic="paid")
            for event in orders.follow("billing"):
                handle(event)
                event.done()

        See `EventLog`. The first call opens the log at this node, which then keeps its events until the node is stopped or the
        log is closed. The errors are those of `map`, and `IoError`: the store cannot be opened.

        Which events stay, if not all: those of the last `keep_time`, or so many `keep_bytes` or `keep_events`, or the newest
        `keep_of_topic` of each topic, or `keep_of_member` of each member. `one_order`: readers get all events in one order, which
        is the same at all members that set this; it needs a majority of the members that vote. These arguments count when the log
        is opened. Without any of them the node's options of these names hold; with any of them, none of those is inherited.
        docs/guides/event-log.md has the limits of retention and of `one_order`.

        rules: who may read and write which topics, the same at all members. Each topic stands for all that begin with it, and has
            two lists of names: ``rules={"salary": ("hr-*,boss", "hr-*")}``. A name that ends with ``*`` stands for all that begin
            like it. Topics without a rule are for all members. An event that this member may not read comes without its data, and
            readers pass over it. `EventLog.append` raises `RefusedError` for a topic that this member may not write. docs/guides/event-log.md
            says what rules do not protect from.
        store: keeps the events, instead of memory or `data_dir`. See `LogStore`. If the log is open already, its store stays.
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
        """The map with this name whose values are collections: ``node.map_of("carts", "set")["ann"].add("apple")``. See `MapOf`.

        kind: ``"set"``, ``"counter"``, ``"map"``, ``"register"`` or ``"flag"``. The errors are those of `map`.
        """
        return MapOf(self._collection(_mapof.number_of(kind), name), self, _mapof.INNER[kind])

    def text(self, name: str) -> Text:
        """The text with this name, which all members edit together. See `Text`; the errors are those of `map`."""
        return Text(self._collection(_text.TEXT, name), self)

    def set_voters(self, *names: str, timeout: Optional[Duration] = 30.0) -> None:
        """Change who votes about locks, elections and agreed keys: ``node.set_voters("a", "b", "d")``. Locks and keys stay.

        The call returns when the new voters have what the old ones know, and decide without them. Change the option `quorum` as
        well: it counts if all members restart together.

        `NotFoundError`: a new voter is no live member. `InvalidError`: not 1 to 9 different names. `StateError`: nobody votes
        yet. Nothing has changed then. `NoQuorumError`, `TimeoutError`: it may be done later. `ChangedError`: the voters have lost
        their majority meanwhile, and the change with it.
        """
        self._native.set_voters(list(names), False, seconds(timeout, "timeout")).wait_result()

    def reset_voters(self, *names: str, timeout: Optional[Duration] = 30.0) -> None:
        """Begin anew with these voters, this node among them, because a majority of the old ones is lost for good.

        All locks are lost. Keys stay if one of the new voters has them, and `AgreedEntry.is_old` marks them.

        Switch the old voters off first. If they are only cut off from this node, both groups grant locks until they meet, and
        only fences help. This also begins the first group where the option `quorum` names nobody.

        `StateError`: the voters have a majority, so use `set_voters`. `NotFoundError`, `InvalidError`: as there. Nothing has
        changed then. `TimeoutError`: not all of them have agreed. They may do so within a minute.
        """
        self._native.set_voters(list(names), True, seconds(timeout, "timeout")).wait_result()

    def lock(self, name: str, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0) -> Lock:
        """The lock with this name, which one member of all holds at a time. See `Lock`.

            with node.lock("nightly", timeout=5) as lock:
                store.write(data, fence=lock.fence)

        timeout: how long the ``with`` block waits for the lock before it raises `TimeoutError`. None: for ever. 0: it does not
            wait for other holders.
        permits: how many may hold the lock at a time. All members have to pass the same number.
        priority: of those that wait, the highest gets the lock next, and among equals the one that came first.

        A majority of the members that the option `quorum` names decides. Members in other languages find the lock as the key ""
        of the agreed keys of this name. `InvalidError`: the name does not have 1 to 255 bytes, or has control characters.
        """
        return Lock(self, name, self._agreed_keys(name), timeout, permits, priority=priority)

    def only_one(
        self, name: str, *, timeout: Duration = 0
    ) -> Callable[[Callable[Concatenate[int, _P], T]], Callable[_P, Optional[T]]]:
        """A decorator: of all members, only one runs the function at a time. It holds the lock of this name meanwhile.

            @node.only_one("nightly")
            def report(fence):
                store.write(data, fence=fence)

            report()

        The function gets the fence as its first argument. The call returns what the function returns, or None if the lock was
        not granted within `timeout`: another member holds it, or the voters started less than `quorum_lease` ago. In the second
        case nobody may have run the function. Errors are those of `Lock`.

        A member that calls later runs the function again. ``examples/python/run_once.py`` shows how to remember what is done.
        """
        return lambda fn: _agreement.only_one(lambda: self.lock(name, timeout=timeout), fn)

    def election(
        self, name: str, *, priority: int = 0, tags: Tags = (), may_lead: Optional[Callable[[Member], bool]] = None
    ) -> Election:
        """The election with this name: one of those that take part leads. See `Election`; the errors are those of `lock`.

            with node.election("writer", tags={"role": "db"}) as election:      # all members can say this
                for state in election.watch(): ...

        priority: when the lead is free, the candidate with the highest one gets it. One that leads already keeps the lead.
        tags: this member is a candidate only while its metadata has all of these tags, as for `ring`.
        may_lead: a function that gets this `Member`, and returns whether it is a candidate. It is called at the beginning of the
            ``with`` block, and again after each change of the member's metadata.
        """
        return Election(self, name, self._agreed_keys(name), priority=priority, tags=tags, may_lead=may_lead)

    def agreed(self, name: str) -> AgreedKeys:
        """The agreed keys under this name: small values that a majority decides about. See `AgreedKeys`.

        The errors are those of `lock`.
        """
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
                    # No other member knows, or not enough in time. The node stops all the same.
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
    """The result of the native `broadcast_wait`: how many are listed in its lower half, how many have it in its upper half."""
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
    return TimeoutError(f"wait_for: not {what} within {timeout!r}; seen: {seen}{more}{why}")


_running_lock = _threads.RLock()
_running: weakref.WeakSet[NodeBase] = weakref.WeakSet()
"""All running nodes, to stop them when the interpreter ends."""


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
