"""One round of each feature.

The live data is bounded, so any growth is the library's. Keys that are deleted or expire are unique, which exposes state that
outlives its key. Writes are padded so that every journal fills its 4 MiB of slack, and is compacted, in each third of an hour.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterator
from typing import Callable, Protocol

import bruit
from bruit.jobs import every

# Twice the default lease, and well above the longest downtime plus the verdict's grace period.
TIMEOUT = 20.0
TTL = 10.0
VALUE = bytes(6000)
KEY_PADDING = "." * 4000
# A collection remembers the keys of its last 4,096 changes. This many more writes per round fill that history in the warm-up.
BURST = 8

# The methods of `Workloads` that run a round.
ROUNDS = (
    *("metadata", "messages", "requests", "broadcasts", "queries", "streams"),
    *("map", "register", "set", "flag", "counter", "map_of", "text", "rate"),
    *("log", "one_order", "consumer_group", "lock", "semaphore", "election", "agreed", "cache"),
)
# What every member must complete, including what it must receive.
EVERYWHERE = (
    *ROUNDS,
    *("metadata_watch", "message_received", "broadcast_received", "map_watch", "set_watch", "counter_watch", "text_watch"),
    *("log_read", "one_order_read", "agreed_watch", "cache_hit", "rate_admitted"),
)
# What any one member may do for all.
SOMEWHERE = ("job_acknowledged", "periodic_job", "key_rotation")


class Watch(Protocol):
    def next(self, timeout: float, /) -> object: ...


class Workloads:
    def __init__(self, node: bruit.Node, run: str, stays: bool, count: Callable[[str], None]) -> None:
        self._node, self._stays, self._count = node, stays, count
        self._keys: Iterator[str] = map(f"{run}/{{:08}}".format, itertools.count())
        # The voters remember 65,536 deletions, which would take hours to reach, so agreed keys and locks reuse their names.
        owner = node.name if "role" in node.meta else "visitor"
        self._reused_keys = itertools.cycle([f"{owner}/{number}" for number in range(16)])
        self._map, self._set, self._counter = node.map("map"), node.set("set"), node.counter("counter")
        # A flag's writes cannot be padded, so it shares the set's journal.
        self._register, self._flag = node.register("register"), node.flag("set")
        self._nested, self._text = node.map_of("nested", "map"), node.text("text")
        self._rate = node.rate("rate", window=TTL)
        # `keep_bytes` caps the segment size here. Without it, preallocation moves a log's peak by megabytes in either direction.
        self._log = node.log("log", keep_time=60, keep_bytes=2 << 20)
        self._ordered = node.log("ordered", one_order=True, keep_events=200, keep_bytes=2 << 20)
        self._queue = node.log("queue", keep_bytes=512 << 10)
        self._consumer = self._queue.consume("workers", ack_timeout=TTL)
        self._agreed = node.agreed("agreed")
        self._cache = node.cache("cache", max_bytes="256KiB", copies=2, timeout=TIMEOUT)
        self._readers = {"log_read": self._log.follow("reader"), "one_order_read": self._ordered.follow("reader")}
        self._watches: dict[str, Watch] = {
            "metadata_watch": node.watch_meta(),
            "map_watch": self._map.watch(),
            "set_watch": self._set.watch(),
            "counter_watch": self._counter.watch(),
            "text_watch": self._text.watch(),
            "agreed_watch": self._agreed.watch(),
        }
        every(node, "2s", name="job")(lambda: count("periodic_job"))

    def metadata(self) -> None:
        self._node.meta.put(next(self._keys), "value", ttl=TTL)
        self._drain("metadata_watch")

    def messages(self) -> None:
        self._node.send(self._peer(), b"best effort", topic="message", timeout=TIMEOUT)
        self._node.send(self._peer(), VALUE, topic="message", receipt=True, timeout=TIMEOUT)

    def requests(self) -> None:
        assert self._node.request(self._peer(), VALUE, topic="echo", timeout=TIMEOUT).data == VALUE

    def broadcasts(self) -> None:
        self._node.broadcast(b"ordered", topic="broadcast", ordered=True, timeout=TIMEOUT)
        call = time.monotonic()
        reach = self._node.broadcast(b"confirmed", topic="broadcast", receipt=True, timeout=TIMEOUT)
        if time.monotonic() - call >= TIMEOUT:
            raise bruit.TimeoutError(f"a broadcast's receipts timed out: {reach}")

    def queries(self) -> None:
        with self._node.query(b"query", topic="echo", tags=["role=worker"], timeout=TIMEOUT) as query:
            answers = [answer.sender for answer in query]
            if not (answers and query.gathered and query.gathered.in_time):
                raise bruit.TimeoutError(f"only {answers} answered a query: {query.gathered}")

    def streams(self) -> None:
        with self._node.open_stream(self._peer(), "echo", compress=random.random() < 0.5, timeout=TIMEOUT) as stream:
            stream.write_message(VALUE)
            assert stream.read_message() == VALUE

    def map(self) -> None:
        key = next(self._keys)
        self._map.put(next(self._keys), VALUE, ttl=TTL)
        self._map.put(f"online/{self._node.name}", key, ephemeral=True)
        # The TTL removes the key if this process is killed before it can.
        self._map.put(key, VALUE, ttl=TTL).wait("all", TIMEOUT)
        with contextlib.suppress(KeyError):
            self._map.delete(key).wait(1, TIMEOUT, durable=True)
        self._drain("map_watch")

    def register(self) -> None:
        self._register.delete()
        self._register.put(2 * VALUE).wait("majority", TIMEOUT)

    def set(self) -> None:
        element = next(self._keys)
        self._set.add(next(self._keys) + KEY_PADDING, ttl=TTL)
        for key in self._burst():
            self._set.add(key, ttl=TTL)
        self._set.add(element, ephemeral=True).wait("all", TIMEOUT)
        self._set.discard(element)
        self._drain("set_watch")

    def flag(self) -> None:
        self._flag.disable()
        self._flag.enable(ttl=TTL).wait("majority", TIMEOUT)

    def counter(self) -> None:
        added, cleared = (f"{number}{KEY_PADDING}" for number in random.sample(range(8), 2))
        for number in range(BURST):
            self._counter.add(key=str(number))
        self._counter.clear(cleared)
        self._counter.add(key=added).wait("all", TIMEOUT)
        self._drain("counter_watch")

    def map_of(self) -> None:
        added, deleted = random.sample("abcd", 2)
        with contextlib.suppress(KeyError):
            self._nested.delete(deleted)
        for key in self._burst():
            self._nested[added].put(key, b"")
        self._nested[added].put(next(self._keys), 2 * VALUE).wait("majority", TIMEOUT)

    def text(self) -> None:
        """A text keeps the peak size of each writer's entries by design, so short-lived processes only read it."""
        self._text.settled(TIMEOUT)
        if self._stays:
            with self._node.lock("text", timeout=TIMEOUT):
                self._text.delete(0, len(self._text))
                self._text.insert(0, next(self._keys) + 3 * KEY_PADDING).wait("all", TIMEOUT)
        self._drain("text_watch")

    def rate(self) -> None:
        self._rate.add(key=next(self._keys) + KEY_PADDING)
        for key in self._burst():
            self._rate.add(key=key)
        if self._rate.acquire(key="shared", limit=20).allowed:
            self._count("rate_admitted")

    def log(self) -> None:
        self._log.append_all([("small", b"event"), ("large", VALUE)]).wait("all", TIMEOUT)
        self._read("log_read")

    def one_order(self) -> None:
        self._ordered.append(VALUE).wait("majority", TIMEOUT)
        # `read` waits until this member's events have their positions.
        with self._ordered.read(last=1, timeout=TIMEOUT) as events:
            list(events)
        self._read("one_order_read")

    def consumer_group(self) -> None:
        self._queue.append(VALUE, idempotency_key=next(self._keys)).wait("majority", TIMEOUT)
        while job := self._consumer.next(0.2):
            if job.attempt == 1 and random.random() < 0.1:
                job.retry(after=1)
            else:
                job.ack()
                self._count("job_acknowledged")

    def lock(self) -> None:
        with self._node.lock("lock", timeout=TIMEOUT) as lock, self._node.lock(next(self._reused_keys), timeout=TIMEOUT):
            self._agreed.put("guarded", VALUE, while_holding=lock, timeout=TIMEOUT)

    def semaphore(self) -> None:
        with self._node.lock("semaphore", permits=2, timeout=TIMEOUT) as permit:
            time.sleep(0.5)
            permit.check()

    def election(self) -> None:
        with self._node.election("election") as election:
            if not any(state.is_me for state in election.watch(timeout=TIMEOUT)):
                raise bruit.TimeoutError(f"this candidate was not elected: {election.state}")
            time.sleep(0.2)
            election.check()

    def agreed(self) -> None:
        keys, key = self._agreed, next(self._reused_keys)
        version = keys.put(key, b"value", ephemeral=True, timeout=TIMEOUT)
        assert keys.get(key, consistent=True, timeout=TIMEOUT) == b"value"
        expiring = bruit.Put(f"{key}/expiring", VALUE, ttl=TTL)
        keys.transact(when=[keys.version(key) == version], then=[bruit.Delete(key), expiring], timeout=TIMEOUT)
        self._drain("agreed_watch")

    def cache(self) -> None:
        key = next(self._keys)
        self._cache.set(key, VALUE, ttl=random.choice([None, TTL]))
        if self._cache.get(key) == VALUE:
            self._count("cache_hit")
        self._cache.incr("count")
        self._cache.acquire("limit", limit=20, window=TTL)

    def _burst(self) -> Iterator[str]:
        return itertools.islice(self._keys, BURST)

    def _peer(self) -> str:
        """Never a visitor, which may leave at any time."""
        return self._node.random_members(1, tags=["role=worker"])[0].name

    def _drain(self, watch: str) -> None:
        while self._watches[watch].next(0) is not None:
            self._count(watch)

    def _read(self, reader: str) -> None:
        while event := self._readers[reader].next(0):
            event.done()
            if not event.is_own:
                self._count(reader)


def add_handlers(node: bruit.Node, count: Callable[[str], None]) -> None:
    """Call it before the node starts, so that no request finds it without a handler."""
    node.on_message("message", lambda _: count("message_received"))
    node.on_message("broadcast", lambda _: count("broadcast_received"))
    node.on_message("echo", lambda message: message.data)
    node.on_stream("echo", lambda stream: threading.Thread(target=echo, args=[stream]).start())


def echo(stream: bruit.ByteStream) -> None:
    # The opener reports failures.
    with contextlib.suppress(bruit.BruitError), stream:
        stream.timeout = TIMEOUT
        stream.write_message(stream.read_message() or b"")
