"""Consensus-backed keys. `_locks` and `_elections` claim them.

Unlike a collection, which accepts writes on both sides of a partition, these change only with a quorum: a majority of the voters
named by the `quorum` option. That gives mutual exclusion and compare-and-swap. Only their first start needs every voter, if
each has a `data_dir`.

The base class here holds the non-blocking methods, which `bruit.aio` shares.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar, Union, overload

from bruit import _native
from bruit._callbacks import check_is_function, check_is_no_generator, check_outcome
from bruit._claims import Grant, KeyChanges, delayed
from bruit._collections import Key, Value
from bruit._convert import Duration, Tags, seconds
from bruit._elections import Election, ElectionBase, MayLead
from bruit._locks import Lock, LockBase
from bruit._transactions import Comparison, Delete, Operand, Put, as_bytes, as_revision, native_transaction, writes_of
from bruit.errors import LostError

if TYPE_CHECKING:
    from bruit._node_base import NodeBase

T = TypeVar("T")
A = TypeVar("A", bound="Agreed")


@dataclass(frozen=True)
class AgreedEntry:
    """An agreed key, as returned by a read or reported by a watch."""

    key: str
    value: Optional[bytes]
    """None if the key was deleted, or is held as a lock and has no value."""
    version: int
    """The revision of the key's last change. An `AgreedWatch` reports 0 if the key no longer exists."""
    member: Optional[str]
    """The member that wrote the value."""
    holders: Mapping[str, int] = field(default_factory=dict)
    """The members that hold the key as a lock, with their fencing tokens."""
    is_old: bool = False
    """True if the voters have lost their majority since this write, so later writes may have been lost."""


@dataclass(frozen=True)
class AgreedChange(AgreedEntry):
    """A put, deletion or expiry in an `AgreedHistory`. `version` is its revision, and `holders` is empty."""

    ends_transaction: bool = True
    """False if more changes of the same transaction follow."""


def made(raw: tuple[Any, ...]) -> AgreedEntry:
    key, value, version, member, holders, is_old = raw
    return AgreedEntry(key.decode("utf-8", "surrogateescape"), value, version, member, dict(holders), is_old)


def value_or(entry: Optional[AgreedEntry], default: T) -> Union[bytes, T]:
    return default if entry is None or entry.value is None else entry.value


def values_of(raw: Iterable[tuple[Any, ...]]) -> dict[str, bytes]:
    return {entry.key: entry.value for entry in map(made, raw) if entry.value is not None}


class AgreedWatch(KeyChanges[AgreedEntry]):
    """An iterator (``for`` or ``async for``) that yields an `AgreedEntry` for each changed key.

    It yields the existing keys first, then changes. A slow reader may skip intermediate states, but gets the latest state of
    every key. Iteration ends when the watch is closed, the node stops, or `timeout` passes without a change.

    Under edition 2, iteration raises `NoQuorumError` once when no majority of the voters has answered for a lease. Iterate again
    to continue: the watch catches up when contact returns.
    """

    def _made(self, item: Any) -> AgreedEntry:
        return made(item)


class AgreedHistory(KeyChanges[AgreedChange]):
    """An iterator (``for`` or ``async for``) that yields an `AgreedChange` for every put and deletion after a revision, in order.

    To resume in a later watch, on any member, pass the `version` of the last change with `ends_transaction` as `since`.
    Iteration ends, and reports an outage, like that of an `AgreedWatch`. It raises `UnsupportedError` if a voter's release keeps
    no history.

    At a gap, iteration raises `LostError`: the voters have compacted those changes (option `quorum_history`), or lost their
    state. Read the keys again after a `refresh`. If you then iterate again, the watch continues after the revision in the
    error's `position`, and may repeat changes that you have just read.
    """

    def __init__(self, node: NodeBase, name: str, native: _native.Subscription, timeout: Optional[Duration]) -> None:
        self._name = name
        super().__init__(node, native, timeout)

    def _made(self, item: Any) -> AgreedChange:
        if isinstance(item, int):
            error = LostError(
                f"agreed keys {self._name!r}: changes up to revision {item} are missing, because the voters have compacted "
                "(quorum_history) or lost them; refresh and read the keys, then continue this watch"
            )
            error.missing, error.position = -1, item
            raise error
        raw, ends_transaction = item
        return AgreedChange(**vars(made(raw)), ends_transaction=ends_transaction)


class Agreed(Mapping[str, bytes]):
    """The read methods shared by `bruit.AgreedKeys` and `bruit.aio.AgreedKeys`."""

    def __init__(self, node: NodeBase, name: str, keys: _native.Agreed) -> None:
        self._node = node
        self._name = name
        self._native = keys

    def __reduce__(self) -> Any:
        raise TypeError(f"{type(self).__name__} cannot be copied or pickled: it is a handle to cluster state; use snapshot()")

    def __repr__(self) -> str:
        return f"<{type(self).__module__.replace('._agreement', '')}.{type(self).__name__} {self._name!r} of {self._node!r}>"

    @property
    def name(self) -> str:
        """The cluster-wide name of these keys."""
        return self._name

    @property
    def is_stale(self) -> bool:
        """True if the local replica and the watches may be out of date.

        That is so once no majority of the voters has answered for a lease, and until the replica has caught up.
        """
        return self._native.is_stale()

    def close(self) -> None:
        """Drop the local replica and end the watches, for all objects of this name on this node.

        A node keeps replicas under at most 1,024 names. The keys, locks and elections are not affected. Local reads and watches
        raise `StateError` until you open the name again.
        """
        if self._node._agreed.get(self._name) is self._native:
            self._node._agreed.pop(self._name, None)
        self._native.close()

    def __enter__(self: A) -> A:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def entry(self, key: Key) -> Optional[AgreedEntry]:
        """Return a key's value, version, writer and holders, or None if it has neither a value nor a holder."""
        raw = self._native.entry(as_bytes(key, "key"))
        return None if raw is None else made(raw)

    def __getitem__(self, key: Key) -> bytes:
        found = self.entry(key)
        if found is None or found.value is None:
            raise KeyError(key)
        return found.value

    def __iter__(self) -> Iterator[str]:
        return iter(self._all())

    def __len__(self) -> int:
        return len(self._all())

    def snapshot(self, prefix: Key = "") -> dict[str, bytes]:
        """Return the keys that start with `prefix` and their values, in byte order of the keys."""
        return values_of(self._native.entries(as_bytes(prefix, "prefix")))

    def _all(self) -> dict[str, bytes]:
        return self.snapshot()

    def _is_consistent(self, consistent: Optional[bool]) -> bool:
        return self._native.reads_consistently if consistent is None else consistent

    def keys(self) -> KeysView[str]:
        """Return a snapshot of the keys."""
        return self._all().keys()

    def values(self) -> ValuesView[bytes]:
        """Return a snapshot of the values."""
        return self._all().values()

    def items(self) -> ItemsView[str, bytes]:
        """Return a snapshot of the keys and values."""
        return self._all().items()

    def version(self, key: Key) -> Operand[int]:
        """Refer to a key's version in a condition of `transact`. A key with neither a value nor a holder has version 0."""
        return Operand(self._name, key, "version")

    def value(self, key: Key) -> Operand[Optional[Value]]:
        """Refer to a key's value in a condition of `transact`. Values compare bytewise. None means no value, and sorts first."""
        return Operand(self._name, key, "value")

    @overload
    def watch(self, *, since: None = None, prefix: Key = "", timeout: Optional[Duration] = None) -> AgreedWatch: ...
    @overload
    def watch(self, *, since: int, prefix: Key = "", timeout: Optional[Duration] = None) -> AgreedHistory: ...
    def watch(
        self, *, since: Optional[int] = None, prefix: Key = "", timeout: Optional[Duration] = None
    ) -> Union[AgreedWatch, AgreedHistory]:
        """Watch the keys that start with `prefix`.

            for change in keys.watch():
                print(change.key, change.value)        # None: deleted

        since: yield every change after this revision, as `AgreedHistory` describes. 0 is the beginning. With None, yield the
            existing keys and then the latest state of each changed key, as `AgreedWatch` describes.
        timeout: stop iterating after this long without a change. None waits forever.
        """
        start = as_bytes(prefix, "prefix")
        if since is None:
            return AgreedWatch(self._node, self._native.watch(start), timeout)
        return AgreedHistory(self._node, self._name, self._native.watch_since(start, as_revision(since, "since")), timeout)


class AgreedKeys(Agreed):
    """A key-value store replicated by Raft consensus: ``keys = node.agreed("config")``.

        keys.put("limit", "100")
        entry = keys.entry("limit")
        keys.put("limit", "200", if_version=entry.version)      # ChangedError if another write came first

    In edition 2 reads are linearizable: they see every write committed so far. ``consistent=False``, the default in edition 1,
    reads a local replica, which may lag and is empty until you call `refresh`. Keys and values have the types of a `Map`.

    The keys survive a restart of all voters if each has a `data_dir`.
    """

    @overload
    def get(self, key: Key, *, consistent: Optional[bool] = None, timeout: Optional[Duration] = 10.0) -> Optional[bytes]: ...
    @overload
    def get(
        self, key: Key, default: T, *, consistent: Optional[bool] = None, timeout: Optional[Duration] = 10.0
    ) -> Union[bytes, T]: ...
    def get(
        self, key: Key, default: object = None, *, consistent: Optional[bool] = None, timeout: Optional[Duration] = 10.0
    ) -> object:
        """Return a key's value, or `default` if it has none. The other arguments and the errors are as for `entry`."""
        return value_or(self.entry(key, consistent=consistent, timeout=timeout), default)

    def entry(self, key: Key, *, consistent: Optional[bool] = None, timeout: Optional[Duration] = 10.0) -> Optional[AgreedEntry]:
        """Return a key's value, version, writer and holders, or None if it has neither a value nor a holder.

        consistent: ask the voters instead of the local replica, which makes the read linearizable. Raises `NoQuorumError` or
            `TimeoutError` if they do not answer within `timeout`. None means True in edition 2, and False in edition 1.
        """
        if not self._is_consistent(consistent):
            return super().entry(key)
        raw = self._native.consistent_entry(as_bytes(key, "key"), seconds(timeout, "timeout")).wait_result()
        return None if raw is None else made(raw)

    def snapshot(
        self, prefix: Key = "", *, consistent: Optional[bool] = None, timeout: Optional[Duration] = 10.0
    ) -> dict[str, bytes]:
        """Return the keys that start with `prefix` and their values, in byte order of the keys.

        consistent: ask the voters for just these keys, which makes the read linearizable and keeps no local replica. The
            errors are as for `entry`.
        """
        if not self._is_consistent(consistent):
            return super().snapshot(prefix)
        return values_of(self._native.consistent_entries(as_bytes(prefix, "prefix"), seconds(timeout, "timeout")).wait_result())

    def put(
        self,
        key: Key,
        value: Value,
        *,
        if_version: Optional[int] = None,
        ttl: Optional[Duration] = None,
        ephemeral: bool = False,
        while_holding: Union[LockBase, ElectionBase, Grant, None] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """Write a value and return the key's new version.

        if_version: compare-and-swap: write only if the key still has this `AgreedEntry.version`. 0 requires that the key has
            neither a value nor a holder.
        ttl: delete the value after this time, unless it is written again. Time without a Raft leader does not count.
        ephemeral: delete the value when this member leaves, exits or loses its lease, unless it is written again. Under
            edition 2, a member that outlives its lease restores the value, unless it was changed meanwhile.
        while_holding: a lock or an election. The voters apply the write only if its current grant is still valid, so a paused
            holder cannot overwrite its successor's work. A `Grant` ties the write to one fencing token.
        timeout: None waits forever. 0 returns 0 without waiting, and does not report the voters' refusal. This member's writes
            apply in call order.

        Nothing is written if the call raises:

        - `ChangedError`: the key has a different version.
        - `LostError`: the lock in `while_holding` is lost, or this member does not lead that election.
        - `TooBigError`: the key exceeds 1 KiB, or the key and value together exceed `quorum_max_write`.
        - `LimitError`: the voters' store is full.
        - `BusyError`: too many of this member's writes are unacknowledged.
        - `UnsupportedError`: a voter runs a release without `ttl`, `ephemeral` and `while_holding`.
        - `StateError`: the node is not running, the `quorum` option names no voters, or `while_holding` was released or never
          acquired.

        After `NoQuorumError` (too few voters answered in time) or `TimeoutError` (the voters are reachable but have not confirmed
        this write), the write may still commit. Pass `if_version` to make a retry safe.
        """
        writes = writes_of({key: value}, {key: if_version}, ttl, ephemeral)
        return self.transact(then=writes, while_holding=while_holding, timeout=timeout)

    def delete(
        self,
        key: Key,
        *,
        if_version: Optional[int] = None,
        while_holding: Union[LockBase, ElectionBase, Grant, None] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """Delete a key's value, if it has one. Arguments and errors are as for `put`."""
        return self.transact(then=[Delete(key, if_version)], while_holding=while_holding, timeout=timeout)

    def write(
        self,
        changes: Mapping[Any, Optional[Value]],
        *,
        if_versions: Mapping[Any, int] = {},  # noqa: B006 - never mutated
        ttl: Optional[Duration] = None,
        ephemeral: bool = False,
        while_holding: Union[LockBase, ElectionBase, Grant, None] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """Write up to 1,024 keys atomically and return the version of the last. A value of None deletes the key.

            keys.write({"from": "70", "to": "30"}, if_versions={"from": 7, "to": 9})

        No read or `snapshot` sees a partial write. The other arguments and the errors are as for `put`.
        """
        writes = writes_of(changes, if_versions, ttl, ephemeral)
        return self.transact(then=writes, while_holding=while_holding, timeout=timeout)

    def transact(
        self,
        *,
        when: Iterable[Comparison] = (),
        then: Iterable[Union[Put, Delete]],
        while_holding: Union[LockBase, ElectionBase, Grant, None] = None,
        timeout: Optional[Duration] = 10.0,
    ) -> int:
        """Apply the writes in `then` atomically if all conditions in `when` hold, and return the revision of the last.

            keys.transact(
                when=[keys.version("a") == 3, keys.value("state") != "frozen"],
                then=[bruit.Put("a", "x"), bruit.Delete("b")],
            )

        Raises `ChangedError` if a condition is false. The other arguments and errors are as for `put`.
        """
        transaction = native_transaction(self._name, when, then, while_holding)
        return transaction.commit(self._native, seconds(timeout, "timeout")).wait_result()

    def revision(self, timeout: Optional[Duration] = 10.0) -> int:
        """Return the store's current revision, for ``watch(since=…)``. The read is linearizable; errors are as for `entry`.

        Revisions increase with each change under any name, and are not consecutive.
        """
        return self._native.revision(seconds(timeout, "timeout")).wait_result()

    def refresh(self: A, timeout: Optional[Duration] = 10.0) -> A:
        """Wait until the local replica has every write committed before this call, and return `self`.

        Raises `NoQuorumError` if too few voters answer in time, or `TimeoutError` if they answer but the replica has not caught
        up. The replica remains readable.
        """
        self._native.refresh(seconds(timeout, "timeout")).wait_result()
        return self

    def lock(
        self, key: Key, *, timeout: Optional[Duration] = None, permits: int = 1, priority: int = 0, delay: Duration = 0
    ) -> Lock:
        """Return a lock on one key, like `Node.lock`.

        `AgreedEntry.holders` lists the holders. The lock does not prevent writes to the key's value.

        priority: the waiter with the highest priority gets the lock next. Ties go to the earliest.
        """
        name, keys = f"{self._name}/{key!r}", delayed(self._native, delay)
        return Lock(self._node, name, keys, timeout, permits, as_bytes(key, "key"), priority)

    def run_once(self, key: Key, job: Callable[[int], object], *, timeout: Optional[Duration] = None) -> bool:
        """Call ``job(fence)`` under the lock `key`, unless a member has completed it. Returns whether it ran here.

        Success gives the key a value; delete it to run the job again. If the job raises, or its member dies or loses the lock,
        the next caller runs it. `timeout` and errors are as for `lock`. `LostError`, `TimeoutError` and `NoQuorumError` can also
        follow the job, whose completion may then be unrecorded.
        """
        check_is_function("run_once", job)
        check_is_no_generator(job)
        with self.lock(key, timeout=timeout) as lock:
            if self.get(key, consistent=True) is not None:
                return False
            # Voters that cannot record the completion refuse this too.
            self.delete(key, while_holding=lock)
            lock.check()
            check_outcome(job(lock.fence))
            self.put(key, b"done", while_holding=lock)
        return True

    def election(
        self, key: Key, *, priority: int = 0, tags: Tags = (), may_lead: Optional[MayLead] = None, delay: Duration = 0
    ) -> Election:
        """Return a leader election on one key, like `Node.election`."""
        name, keys = f"{self._name}/{key!r}", delayed(self._native, delay)
        return Election(self._node, name, keys, as_bytes(key, "key"), priority=priority, tags=tags, may_lead=may_lead)
