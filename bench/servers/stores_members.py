"""The processes of `make bench-stores`. Each holds one object, and runs its methods on request."""

# mypy: disable-error-code="import-not-found"

from __future__ import annotations

import asyncio
import contextlib
import logging
import multiprocessing
import os
import pathlib
import random
import re
import statistics
import time
from multiprocessing.connection import Connection
from typing import Any

import bruit.aio
import nats
from packages import BUILT
from samples import Trouble

# As in src/queues.rs and src/workloads.rs.
BATCH, SIZE = 1000, 100

WARNINGS = BUILT / "stores-warnings.log"


class Process:
    """Is killed at the end of a `with` block."""

    def __init__(self, kind: type[Queue]) -> None:
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload([__name__, "clusters"])
        self._pipe, theirs = context.Pipe()
        self._process = context.Process(target=serve, args=(kind, theirs), daemon=True)
        self._process.start()
        self._method = ""

    def __enter__(self) -> Process:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.join()

    def begin(self, method: str, *arguments: object) -> Process:
        self._method = method
        self._pipe.send((method, arguments))
        return self

    def result(self) -> Any:
        try:
            result = self._pipe.recv()
        except EOFError:
            raise Trouble(f"{self._method}: the process has died") from None
        except Trouble as timeout:
            raise Trouble(f"{self._method}: {timeout}") from None
        if isinstance(result, Trouble):
            raise result
        return result

    def call(self, method: str, *arguments: object) -> Any:
        return self.begin(method, *arguments).result()


def serve(kind: type[Queue], pipe: Connection) -> None:
    async def main() -> None:
        queue, requested = kind(), asyncio.Event()
        # The loop keeps running between calls, so that connections stay alive.
        asyncio.get_running_loop().add_reader(pipe, requested.set)
        while True:
            while not pipe.poll():
                requested.clear()
                await requested.wait()
            try:
                method, arguments = pipe.recv()
            except EOFError:
                os._exit(1)
            try:
                pipe.send(await getattr(queue, method)(*arguments))
            except Exception as error:
                pipe.send(Trouble(f"{kind.__name__}.{method}: {error!r}"))

    logging.basicConfig(filename=WARNINGS, format="%(asctime)s %(process)d %(message)s")
    asyncio.run(main())


class Queue:
    """The workloads that both systems run."""

    async def append(self, data: bytes) -> None:
        raise NotImplementedError

    async def pipeline(self, jobs: list[bytes]) -> None:
        raise NotImplementedError

    async def append_all(self, jobs: list[bytes]) -> None:
        await self.pipeline(jobs)

    async def produce(self, count: int, how: str = "append_all", size: int = SIZE) -> None:
        for first in range(0, count, BATCH):
            await getattr(self, how)([random.randbytes(size) for _ in range(min(BATCH, count - first))])

    async def latency(self, count: int) -> float:
        """Appends jobs one at a time, and returns the median in milliseconds."""
        times = []
        for _ in range(count):
            data, began = random.randbytes(SIZE), time.monotonic()
            await self.append(data)
            times.append(time.monotonic() - began)
        return statistics.median(times) * 1e3

    async def memory(self, field: str) -> float:
        """A field of /proc/self/status, in MiB."""
        return int(re.findall(rf"{field}:\s+(\d+)", pathlib.Path("/proc/self/status").read_text())[0]) / 1024


class Bruit(Queue):
    """A store or a client."""

    jobs: Any = None

    async def start(self, options: dict[str, Any]) -> None:
        self.node = bruit.aio.Node(**options)
        await self.node.start()

    async def open(self) -> None:
        self.log = self.node.log("jobs")

    async def stop(self) -> float:
        began = time.monotonic()
        await self.node.leave()
        await self.node.stop()
        return time.monotonic() - began

    async def sees(self, count: int) -> None:
        """Also waits until the failure detector has stopped probing the members that were killed."""
        refused = -1
        while len(self.node.members().alive) != count or refused < (refused := self.node.stats()["unreachable"]) - 1:
            await asyncio.sleep(5)

    async def append(self, data: bytes) -> None:
        await self.log.append(data)

    async def pipeline(self, jobs: list[bytes]) -> None:
        await asyncio.gather(*map(self.log.append, jobs))

    async def append_all(self, jobs: list[bytes]) -> None:
        await self.log.append_all([("", job) for job in jobs])

    async def take(self, count: int) -> None:
        self.jobs = self.jobs or self.log.consume("workers")
        for _ in range(count):
            (await self.jobs.__anext__()).ack()

    async def consume(self, count: int) -> None:
        """Returns when the stores have the acknowledgements."""
        await self.take(count)
        while any(group.lag for group in self.log.readers()):
            await asyncio.sleep(0.005)

    async def read(self, count: int) -> None:
        found = 0
        async for _ in self.log.read():
            found += 1
        if found != count:
            raise Trouble(f"read {found} of {count} events")

    async def visit(self, options: dict[str, Any], method: str) -> tuple[float, int]:
        """Starts a client and handles one job. Returns the milliseconds and the bytes received until then."""
        began = time.monotonic()
        await self.start(options)
        await self.open()
        await getattr(self, method)(1)
        return (time.monotonic() - began) * 1e3, self.traffic("in")

    async def usage(self) -> tuple[float, int]:
        """CPU seconds, and bytes sent."""
        return time.process_time(), self.traffic("out")

    def traffic(self, way: str) -> int:
        stats = self.node.stats()
        return stats[f"datagram_bytes_{way}"] + stats[f"record_bytes_{way}"]


class JetStream(Queue):
    """Configured as in src/nats.rs. A producer connects to the stream's leader, and a consumer to the group's."""

    async def start(self, places: list[str], is_consumer: bool) -> None:
        while True:
            # The servers are starting, or have no leader yet.
            with contextlib.suppress(OSError, asyncio.TimeoutError, nats.errors.Error):
                first = await nats.connect(places[0], allow_reconnect=False, reconnect_time_wait=0.1)
                context = first.jetstream(timeout=1)
                stream = await context.add_stream(name="jobs", num_replicas=3)
                group = await context.add_consumer("jobs", durable_name="workers", max_ack_pending=-1)
                if leader := (group if is_consumer else stream).cluster.leader:
                    break
            await asyncio.sleep(0.1)
        await first.close()
        self.context = (await nats.connect(places[int(leader[1:])])).jetstream(timeout=60)
        self.jobs = await self.context.pull_subscribe_bind("workers", "jobs")

    async def append(self, data: bytes) -> None:
        await self.context.publish("jobs", data)

    async def pipeline(self, jobs: list[bytes]) -> None:
        for confirmation in [await self.context.publish_async("jobs", job) for job in jobs]:
            await confirmation

    async def consume(self, count: int) -> None:
        while count > 0:
            with contextlib.suppress(asyncio.TimeoutError):
                for job in await self.jobs.fetch(min(BATCH, count)):
                    await job.ack()
                    count -= 1
        while (group := await self.jobs.consumer_info()).num_pending or group.num_ack_pending:
            await asyncio.sleep(0.005)
