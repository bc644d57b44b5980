"""Measures a workers' directory of edition 2: `make bench-workers`. It needs Linux, and redis-server or valkey-server in PATH.

huey: three producers enqueue tasks one at a time, and a consumer with two threads runs them and stores their results. CPU time
sums all processes, including the server, which fsyncs every write as bruit does. Two more runs bound what a cheaper result store
could gain: their consumer stores only the result that ends a producer's round, or their workers never open a queue.
move: the longest confirmed append at a client while the worker that runs the store exits, or is killed.
disk: the directory's size after each worker has read a log of 20 MB.
"""

from __future__ import annotations

import argparse
import contextlib
import pathlib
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

TASKS, PRODUCERS, IDLE_SECONDS = 1000, 3, 5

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


def ask(processes: list[Process], line: object = "") -> None:
    for process in processes:
        print(line, file=process.stdin, flush=True)
    for process in processes:
        assert process.stdout and process.stdout.readline(), f"a process has ended with {process.wait()}"


def cpu_seconds(processes: list[Process]) -> float:
    return sum(time.clock_gettime(~process.pid << 3 | 2) for process in processes)  # as clock_getcpuclockid


def huey(server: str | None, kept: str = "results") -> tuple[float, float]:
    """Returns the CPU seconds for the tasks, and the idle share of a core."""
    with tempfile.TemporaryDirectory() as place, contextlib.ExitStack() as stack:
        others = []
        if server:
            with socket.create_server(("127.0.0.1", 0)) as probe:
                port = str(probe.getsockname()[1])
            durable = ("--appendonly", "yes", "--appendfsync", "always", "--dir", place)
            others.append(stack.enter_context(running(server, "--bind", "127.0.0.1", "--port", port, *durable)))
            assert others[0].stdout and any("Ready to accept" in line for line in others[0].stdout)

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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=("huey", "move", "disk"))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--megabytes", type=int, default=1000, help="the log's size when the store moves")
    arguments = parser.parse_args()
    if arguments.only in (None, "huey"):
        server = (
            shutil.which("redis-server") or shutil.which("valkey-server") or sys.exit("install redis-server or valkey-server")
        )
        rounds = [(*huey(None), *huey(server), huey(None, "tasks")[0], huey(None, "nothing")[1]) for _ in range(arguments.rounds)]
        busy, idle, their_busy, their_idle, least_busy, least_idle = map(statistics.median, zip(*rounds))
        print(f"CPU for {TASKS} huey tasks: {busy:.2f} s, with the server {their_busy:.2f} s; ratio {busy / their_busy:.2f}")
        print(f"  without storing results: {least_busy:.2f} s; ratio {least_busy / their_busy:.2f}")
        print(f"idle CPU: {idle:.2%} of a core, with the server {their_idle:.2%}; ratio {idle / their_idle:.1f}")
        print(f"  the workers without huey: {least_idle:.2%}; ratio {least_idle / their_idle:.1f}")
    if arguments.only in (None, "move"):
        with tempfile.TemporaryDirectory() as directory:
            fill(directory, arguments.megabytes)
            for ending in ("an exit", "a kill"):
                pauses = ", ".join(f"{move(directory, ending == 'a kill'):.2f} s" for _ in range(arguments.rounds))
                print(f"the store moves with {arguments.megabytes} MB after {ending}: {pauses}")
    if arguments.only in (None, "disk"):
        print(f"disk with 16 workers and with one: ratio {disk(16) / disk(1):.2f}")


if __name__ == "__main__":
    main()
