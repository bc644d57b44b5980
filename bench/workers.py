"""Measures a workers' directory of edition 2: `make bench-workers`. It needs Linux, and redis-server or valkey-server in PATH.

huey: three producers enqueue tasks one at a time, and a consumer with two threads runs them and stores their results. CPU time
sums all processes, including the server, which fsyncs every write as bruit does. Two more runs bound what a cheaper result store
could gain: their consumer stores only the result that ends a producer's round, or their workers never open a queue.
django, only with --only: three processes get and set one key at a time. Further backends bound other designs. One skips
Django's keys and pickling. One only sends two thirds of its calls to the server, without a client library. One keeps all that it
has read, like a near cache without invalidation. Another run leaves all entries to a fourth process.
move: the longest confirmed append at a client while the worker that runs the store exits, or is killed.
disk: the directory's size after each worker has read a log of 20 MB.

With BRUIT_UPDATE=1, a complete run rewrites the table in docs/design/performance.md.
"""

from __future__ import annotations

import argparse
import contextlib
import datetime
import os
import pathlib
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import bruit

ROOT = pathlib.Path(__file__).resolve().parent.parent
PAGE = ROOT / "docs/design/performance.md"
TABLE = re.compile(r"(?<=<!-- workers -->\n).*?(?=<!-- end -->)", re.DOTALL)

TASKS, PRODUCERS, IDLE_SECONDS = 1000, 3, 5

DJANGO_ROWS = {
    "bruit": "Django cache, {} per second",
    "standby": "With one idle process as the only owner",
    "native": "Bound: no Python between the caller and the core",
    "bare": "Bound: only unencrypted round trips",
    "near": "Bound: a near cache without invalidation",
}

APPLICATION = """
import sys, huey, huey.consumer, bruit, bruit.huey
role, place, kept = sys.argv[1:]
if place.isdecimal():
    queue = huey.RedisHuey("bench", host="127.0.0.1", port=int(place))
else:
    bruit.worker(place, edition=2, quorum_lease="1s")
    queue = bruit.huey.BruitHuey("bench", directory=place)
add = queue.task()(lambda a, b: a + b if a >= 0 else None)  # huey does not store None.
if kept == "nothing":
    for line in sys.stdin:
        print(flush=True)
if role == "consumer":
    print(input(), flush=True)
    queue.create_consumer(workers=2).run()
for line in sys.stdin:
    for n in range(1, int(line)):
        add(n if kept == "results" else -n, 1)
    assert add(2, 3).get(blocking=True, timeout=120) == 5
    print(flush=True)
"""

CACHE_USER = """
import pickle, socket, sys, time, django.conf
backend, place = sys.argv[1:]
django.conf.settings.configure()
import bruit.django, django_redis.cache

class Near(bruit.django.Cache):
    kept = {}
    def get(self, key):
        made = self.make_and_validate_key(key)
        if made not in self.kept:
            self.kept[made] = pickle.dumps(super().get(key))
        return pickle.loads(self.kept[made])

class Bare(bruit.django.Cache):
    def call(self, key, *words):
        if hash(key) % 3:
            server.send(b"*%d\\r\\n" % len(words) + b"".join([b"$%d\\r\\n%s\\r\\n" % (len(word), word) for word in words]))
            server.recv(1000)
    def get(self, key):
        self.call(key, b"GET", self.make_and_validate_key(key).encode())
        return pickle.loads(pickled)
    def set(self, key, value):
        self.call(key, b"SET", self.make_and_validate_key(key).encode(), pickle.dumps(value))

class Native(bruit.django.Cache):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        client, data = self._cache.blocking()._client, pickle.dumps(value)
        self.get, self.set = client.get, lambda key, _: client.set(key, data, 300.0, None)

keys, value = [f"key-{number}" for number in range(1000)], "x" * 100
if backend == "bare":
    server, pickled, cache = socket.create_connection(("127.0.0.1", int(place))), pickle.dumps(value), Bare("unused", {})
elif backend == "redis":
    cache = django_redis.cache.RedisCache(f"redis://127.0.0.1:{place}", {})
else:
    options = {"edition": 2, "cache_standby": backend == "standby"}
    cache = {"near": Near, "native": Native}.get(backend, bruit.django.Cache)(place, {"OPTIONS": options})
for line in sys.stdin:
    call = cache.get if line == "get\\n" else lambda key: cache.set(key, value)
    count, began = 0, time.perf_counter()
    while time.perf_counter() < began + 1:
        count += len([call(key) for key in keys[count % 1000:][:20]])
    print(count / (time.perf_counter() - began), flush=True)
"""

READER = """
import sys, bruit
with bruit.worker(sys.argv[1], edition=2) as node:
    for line in sys.stdin:
        print(sum(1 for _ in node.log("events").read(timeout=60)) if line.strip() else "", flush=True)
"""

Process = subprocess.Popen[str]


@contextlib.contextmanager
def running(*command: str) -> Iterator[Process]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def serving(server: str, *options: str) -> Iterator[tuple[Process, str]]:
    """Also yields the port."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = str(probe.getsockname()[1])
    with running(server, "--bind", "127.0.0.1", "--port", port, "--save", "", *options) as process:
        assert process.stdout and any("Ready to accept" in line for line in process.stdout)
        yield process, port


def ask(processes: list[Process], line: object = "") -> list[str]:
    for process in processes:
        print(line, file=process.stdin, flush=True)
    answers = [process.stdout.readline() for process in processes if process.stdout]
    assert all(answers), "a process has ended"
    return answers


def cpu_seconds(processes: list[Process]) -> float:
    return sum(time.clock_gettime(~process.pid << 3 | 2) for process in processes)  # as clock_getcpuclockid


def huey(server: str | None, kept: str = "results") -> tuple[float, float]:
    """Returns the CPU seconds for the tasks, and the idle share of a core."""
    with tempfile.TemporaryDirectory() as place, contextlib.ExitStack() as stack:
        others = []
        if server:
            process, port = stack.enter_context(serving(server, "--appendonly", "yes", "--appendfsync", "always", "--dir", place))
            others.append(process)

        def start(role: str) -> Process:
            return stack.enter_context(running(sys.executable, "-c", APPLICATION, role, port if server else place, kept))

        others.append(start("consumer"))
        ask(others[-1:])
        producers = [start("producer") for _ in range(PRODUCERS)]
        ask(producers, 10)
        began = cpu_seconds(others + producers)
        ask(producers, -(-TASKS // PRODUCERS))
        busy = cpu_seconds(others + producers) - began
        time.sleep(IDLE_SECONDS)
        began = cpu_seconds(others + producers)
        time.sleep(IDLE_SECONDS)
        return busy, (cpu_seconds(others + producers) - began) / IDLE_SECONDS


def django(server: str, backend: str) -> tuple[float, float]:
    """Returns the gets and the sets per second."""
    with tempfile.TemporaryDirectory() as directory, serving(server) as (_, port), contextlib.ExitStack() as stack:
        place = port if backend in ("redis", "bare") else directory
        if backend == "standby":
            ask([stack.enter_context(running(sys.executable, "-c", CACHE_USER, "bruit", place))], "set")
        users = [stack.enter_context(running(sys.executable, "-c", CACHE_USER, backend, place)) for _ in range(3)]
        *_, gets, sets = (sum(map(float, ask(users, call))) for call in ("set", "set", "get", "set"))
        return gets, sets


def fill(directory: str, megabytes: int) -> None:
    with bruit.worker(directory, edition=2) as node:
        log = node.log("events")
        for _ in range(megabytes):
            log.append_all([("", b"x" * 1000)] * 1000)


def move(directory: str, is_killed: bool) -> float:
    with running(sys.executable, "-c", READER, directory) as host:
        ask([host])
        with bruit.worker(directory, edition=2) as node:
            log, longest = node.log("events"), 0.0
            log.append(b"before")
            host.send_signal(signal.SIGKILL) if is_killed else host.stdin and host.stdin.close()
            after = 0
            while after < 200:
                began = time.monotonic()
                log.append(b"during")
                longest, after = max(longest, time.monotonic() - began), after + (host.poll() is not None)
            return longest


def disk(workers: int) -> int:
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        fill(directory, 20)
        ask([stack.enter_context(running(sys.executable, "-c", READER, directory)) for _ in range(workers)], "read")
        return sum(path.stat().st_blocks * 512 for path in pathlib.Path(directory).rglob("*"))


def compared(label: str, own: float, other: float, form: str, more_is_better: bool = False) -> str:
    advantage = own / other if more_is_better else other / own
    verdict = f"{advantage:.2f}" if advantage >= 1 else f"**{advantage:.2f}, loses**"
    return f"| {label} | {own:{form}} | {other:{form}} | {verdict} |"


def rows(only: str | None, rounds: int, megabytes: int) -> Iterator[str]:
    server = shutil.which("redis-server") or shutil.which("valkey-server") or sys.exit("install redis-server or valkey-server")
    yield "| Measurement | bruit | Redis | Advantage |\n|---|---:|---:|---:|"
    if only in (None, "huey"):
        runs = [(*huey(None), *huey(server), huey(None, "tasks")[0], huey(None, "nothing")[1]) for _ in range(rounds)]
        busy, idle, their_busy, their_idle, least_busy, least_idle = map(statistics.median, zip(*runs))
        yield compared(f"CPU for {TASKS:,} huey tasks, s", busy, their_busy, ".2f")
        yield compared("Bound: only bruit stores no results", least_busy, their_busy, ".2f")
        yield compared("Idle CPU, share of a core", idle, their_idle, ".2%")
        yield compared("Bound: bruit's workers without huey", least_idle, their_idle, ".2%")
    if only == "django":
        backends = ("redis", *DJANGO_ROWS)
        rates = [{backend: django(server, backend) for backend in backends} for _ in range(rounds)]
        for column, calls in enumerate(("gets", "sets")):
            median = {backend: statistics.median(rate[backend][column] for rate in rates) for backend in backends}
            for backend, label in DJANGO_ROWS.items():
                if (backend, calls) != ("near", "sets"):
                    yield compared(label.format(calls), median[backend], median["redis"], ",.0f", True)
    if only in (None, "move"):
        with tempfile.TemporaryDirectory() as directory:
            fill(directory, megabytes)
            for ending in ("an exit", "a kill"):
                pause = max(move(directory, ending == "a kill") for _ in range(rounds))
                yield f"| Longest append while a store of {megabytes:,} MB moves after {ending}, s | {pause:.2f} | | |"
    if only in (None, "disk"):
        yield f"| Disk use with 16 workers ÷ with one | {disk(16) / disk(1):.2f} | | |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=("huey", "django", "move", "disk"))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--megabytes", type=int, default=1000, help="the log's size when the store moves")
    arguments = parser.parse_args()
    commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], text=True, cwd=ROOT).strip()
    today = datetime.datetime.now(datetime.timezone.utc).date()
    table = f"Measured in {arguments.rounds} rounds on {os.cpu_count()} cores, on {today} at commit {commit}.\n\n"
    for row in rows(arguments.only, arguments.rounds, arguments.megabytes):
        print(row, flush=True)
        table += f"{row}\n"
    if os.environ.get("BRUIT_UPDATE") == "1" and not arguments.only:
        PAGE.write_text(TABLE.sub(lambda _: table, PAGE.read_text(encoding="utf-8"), count=1), encoding="utf-8")


if __name__ == "__main__":
    main()
