"""Runs a workload of `make bench-web` in three processes at once."""

from __future__ import annotations

import multiprocessing
import multiprocessing.connection
import os
import signal
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass
from multiprocessing.synchronize import Barrier
from typing import Any

from samples import Trouble

WORKERS = 3

# Seconds after which a worker kills itself, or a wait fails.
PATIENCE = 60


@dataclass(frozen=True)
class Worker:
    number: int
    system: str
    # bruit's directory, or Valkey's address.
    place: str
    seconds: float
    barrier: Barrier


# Returns one worker's operations per second.
Workload = Callable[[Worker], float]


def run_workers(workload: Workload, system: str, place: str, seconds: float) -> float:
    """Returns the sum of the workers' rates."""
    if system != "bruit":
        wait_until(lambda: is_listening(place), f"Valkey is not listening; see build/servers/{system}-0.log")
    context = multiprocessing.get_context("spawn")
    barrier, rates = context.Barrier(WORKERS), context.RawArray("d", WORKERS)
    running = {}
    try:
        for number in range(WORKERS):
            process = context.Process(target=work, args=(workload, Worker(number, system, place, seconds, barrier), rates))
            process.start()
            running[process.sentinel] = process
        # A worker exits when all have their rates, or when it fails.
        multiprocessing.connection.wait(running)
    finally:
        for process in running.values():
            process.kill()
        for process in running.values():
            process.join()
    if not all(rates[:]):
        raise Trouble(f"a worker raised the exception above, or took more than {PATIENCE} s")
    return float(sum(rates[:]))


def work(workload: Workload, worker: Worker, rates: Any) -> None:
    signal.alarm(PATIENCE)
    rates[worker.number] = workload(worker)
    worker.barrier.wait()
    os._exit(0)  # The data is disposable, so skip the handover.


def wait_until(condition: Callable[[], bool], error: str) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise Trouble(error)
        time.sleep(0.01)


def is_listening(address: str) -> bool:
    host, _, port = address.partition(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0
