"""Measures lock failover between real processes, with default options: from the holder's failure to the next grant.

failover.py      in a Python environment with an optimised bruit

Three voters and the holder are child processes, and this process waits for the lock. SIGKILL is a failure that a voter on the
same machine can prove. SIGSTOP stands for a silent machine.
"""

from __future__ import annotations

import contextlib
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import bruit

VOTERS = ["a", "b", "c"]
TRIALS = {signal.SIGKILL: 30, signal.SIGSTOP: 5}
TIMEOUT = 60.0

# Lets the waiter's claim reach the voters.
QUEUEING = 0.3


def node(name: str, seeds: list[str]) -> bruit.Node:
    return bruit.Node(name, bind="127.0.0.1:0", seeds=seeds, quorum=",".join(VOTERS))


def serve(name: str, seeds: list[str]) -> None:
    """A child: prints its address, a holder after taking the lock, and runs until its standard input ends."""
    with node(name, seeds) as member:
        if name not in VOTERS:
            member.lock("lock").acquire(TIMEOUT)
        print(member.address, flush=True)
        sys.stdin.read()


@contextlib.contextmanager
def child(name: str, seeds: list[str]) -> Iterator[tuple[subprocess.Popen[str], str]]:
    command = [sys.executable, __file__, name, *seeds]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            if not (address := process.stdout.readline().strip()):
                raise RuntimeError(f"{name} has exited with status {process.wait()}")
            yield process, address
        finally:
            process.kill()


def failover(waiter: bruit.Node, holder: subprocess.Popen[str], fault: signal.Signals) -> float:
    def wait_for_grant() -> float:
        with waiter.lock("lock", timeout=TIMEOUT):
            return time.perf_counter()

    with ThreadPoolExecutor() as pool:
        granted = pool.submit(wait_for_grant)
        time.sleep(QUEUEING)
        failed = time.perf_counter()
        holder.send_signal(fault)
        return granted.result() - failed


def main() -> None:
    with contextlib.ExitStack() as stack:
        seeds: list[str] = []
        for name in VOTERS:
            seeds.append(stack.enter_context(child(name, seeds))[1])
        waiter = stack.enter_context(node("waiter", seeds))
        for fault, trials in TRIALS.items():
            times = []
            for trial in range(trials):
                with child(f"{fault.name}-{trial}", seeds) as (holder, _):
                    times.append(1000 * failover(waiter, holder, fault))
            print(f"{fault.name}: median {statistics.median(times):,.1f} ms, longest {max(times):,.1f} ms, {trials} trials")


if __name__ == "__main__":
    serve(sys.argv[1], sys.argv[2:]) if sys.argv[1:] else main()
