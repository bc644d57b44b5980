"""The workloads of `make bench-web`. The systems differ only in the library's setting. Each fails if a result is wrong."""

# The libraries are installed only for the benchmark.
# mypy: disable-error-code="import-not-found, import-untyped"

from __future__ import annotations

import asyncio
import collections
import contextlib
import functools
import itertools
import random
import time
from collections.abc import Callable
from typing import Any

import bruit
from samples import Trouble
from web_workers import PATIENCE, WORKERS, Worker, Workload, wait_until

KEYS = [f"key-{number}" for number in range(1000)]
VALUE = "x" * 100

# The part of a round's duration that precedes it, unmeasured.
WARM_UP = 0.2

# A worker sends this many messages before it waits. Two such batches of every worker fit into a channel.
BATCH = 10

CACHES = {
    "bruit": "bruit.django.Cache",
    "valkey": "django.core.cache.backends.redis.RedisCache",
    "valkey-alt": "django_redis.cache.RedisCache",
}
LAYERS = {
    "bruit": "bruit.channels.ChannelLayer",
    "valkey": "channels_redis.core.RedisChannelLayer",
    "valkey-alt": "channels_redis.pubsub.RedisPubSubChannelLayer",
}

# They last until the process exits, because cancelling one makes a layer unsubscribe while others still measure.
RECEIVERS: list[asyncio.Task[None]] = []


def cache_get(worker: Worker) -> float:
    cache = django_cache(worker)
    return rate(worker, lambda key: cache.get(key) == VALUE)


def cache_set(worker: Worker) -> float:
    cache = django_cache(worker)
    return rate(worker, lambda key: cache.set(key, VALUE) is not False)


def django_cache(worker: Worker) -> Any:
    from django.conf import settings
    from django.core.cache import caches

    location = worker.place if worker.system == "bruit" else f"redis://{worker.place}"
    settings.configure(CACHES={"default": {"BACKEND": CACHES[worker.system], "LOCATION": location}})
    join(worker, "django")
    caches["default"].set_many(dict.fromkeys(KEYS, VALUE))
    return caches["default"]


def limit_checks(scheme: str, worker: Worker) -> float:
    import bruit.limits  # noqa: F401 - registers the schemes
    import limits

    join(worker, "limits")
    storage = limits.storage.storage_from_string(f"{scheme if worker.system == 'bruit' else 'redis'}://{worker.place}")
    limiter, limit = limits.strategies.FixedWindowRateLimiter(storage), limits.parse("1000000/minute")
    return rate(worker, functools.partial(limiter.hit, limit))


def join(worker: Worker, cache_name: str) -> None:
    """Waits until every worker owns its share of a cache. Before that, more keys would be local."""
    if worker.system == "bruit":
        wait_until_shared(bruit.worker(worker.place).cache(cache_name), WORKERS)


def wait_until_shared(cache: bruit.Cache, members: int) -> None:
    wait_until(lambda: (stats := cache.stats()).is_settled and stats.members == members, f"{cache} has not settled")


def rate(worker: Worker, operation: Callable[[str], bool]) -> float:
    keys = itertools.cycle(random.Random(worker.number).sample(KEYS, len(KEYS)))
    operation(next(keys))
    for seconds in (worker.seconds * WARM_UP, worker.seconds):
        worker.barrier.wait()
        count, began = 0, time.perf_counter()
        while (elapsed := time.perf_counter() - began) < seconds:
            if not all(map(operation, itertools.islice(keys, 20))):
                raise Trouble("a read missed, or a write or a request was refused")
            count += 20
    return count / elapsed


def fan_out(group_size: int, worker: Worker) -> float:
    import uvloop
    from django.utils.module_loading import import_string

    config = {"directory": worker.place} if worker.system == "bruit" else {"hosts": [f"redis://{worker.place}"]}
    layer = import_string(LAYERS[worker.system])(**config)
    return float(uvloop.new_event_loop().run_until_complete(deliveries(layer, group_size // WORKERS, worker)))


async def deliveries(layer: Any, channels: int, worker: Worker) -> float:
    """All workers send a batch, and wait until their channels have received all of them. Worker 0 marks the last batch."""
    per_batch = channels * WORKERS * BATCH
    counts: collections.Counter[int] = collections.Counter()
    complete: asyncio.Queue[None] = asyncio.Queue()
    batches, last = itertools.count(), set()

    async def receive(channel: str) -> None:
        while True:
            message = await layer.receive(channel)
            if message["is_last"]:
                last.add(message["batch"])
            counts[message["batch"]] += 1
            if counts[message["batch"]] == per_batch:
                complete.put_nowait(None)

    for _ in range(channels):
        await layer.group_add("room", channel := await layer.new_channel())
        RECEIVERS.append(asyncio.create_task(receive(channel)))
    for seconds in (worker.seconds * WARM_UP, worker.seconds):
        await asyncio.to_thread(worker.barrier.wait)
        count, began = 0, time.perf_counter()
        for batch in batches:
            is_last = worker.number == 0 and time.perf_counter() - began > seconds
            for _ in range(BATCH):
                await layer.group_send("room", {"type": "chat", "text": VALUE, "batch": batch, "is_last": is_last})
            await complete.get()
            count += per_batch
            if batch in last:
                break
    return count / (time.perf_counter() - began)


def capacity(members: int, cache_bytes: int) -> int:
    """Overfills a cache, and counts the entries that it still returns."""
    value = bytes(1000)
    keys = [f"{number:08}" for number in range(2 * members * cache_bytes // len(value))]
    with contextlib.ExitStack() as stack:
        nodes: list[bruit.Node] = []
        for _ in range(members):
            nodes.append(bruit.Node(bind="127.0.0.1:0", seeds=[node.address for node in nodes]).start())
            stack.callback(nodes[-1].stop)
        for node in nodes:
            node.wait_for(members, timeout=PATIENCE)
        caches = [node.cache("capacity", max_bytes=cache_bytes, timeout=PATIENCE) for node in nodes]
        for cache in caches:
            wait_until_shared(cache, members)
        caches[0].set_many(dict.fromkeys(keys, value))
        return len(caches[0].get_many(keys))


# Each workload, with the systems that take part.
WORKLOADS: dict[str, tuple[Workload, tuple[str, ...]]] = {
    "get": (cache_get, tuple(CACHES)),
    "set": (cache_set, tuple(CACHES)),
    "fan-out-30": (functools.partial(fan_out, 30), tuple(LAYERS)),
    "fan-out-300": (functools.partial(fan_out, 300), tuple(LAYERS)),
    "exact": (functools.partial(limit_checks, "bruit"), ("bruit", "valkey")),
    "approximate": (functools.partial(limit_checks, "bruit+approximate"), ("bruit", "valkey")),
}
