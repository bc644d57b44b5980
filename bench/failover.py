"""Measures lock failover between real processes, with default options: from the holder's failure to the next grant.

failover.py      in a Python environment with an optimised bruit

Three voters and the holder are child processes, and this process waits for the lock. SIGKILL is a failure that a voter on the
same machine can prove. SIGSTOP stands for a silent machine. In further trials, the holder is the Raft leader itself.
"""

from __future__ import annotations

import contextlib
import re
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import bruit

VOTERS = ["a", "b", "c"]
TIMEOUT = 60.0

# Lets the waiter's claim reach the voters.
QUEUEING = 0.3


def node(name: str, seeds: list[str]) -> bruit.Node:
    return bruit.Node(name, bind="127.0.0.1:0", seeds=seeds, quorum=",".join(VOTERS))


def serve(name: str, seeds: list[str]) -> None:
    """A child: prints its address, a holder after taking the lock, and runs until its standard input ends."""

    def lock_if_leader(_: bruit.Message) -> bytes:
        if not re.search("^bruit_quorum_is_leader.* 1$", member.metrics(), re.MULTILINE):
            return b""
        member.lock("lock").acquire(TIMEOUT)
        return b"held"

    with node(name, seeds) as member:
        member.on_message("lock", lock_if_leader)
        if name not in VOTERS:
            member.lock("lock").acquire(TIMEOUT)
        print(member.address, flush=True)
        sys.stdin.read()


@contextlib.contextmanager
def child(name: str, seeds: list[str]) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, __file__, name, *seeds]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            if not process.stdout.readline():
                raise RuntimeError(f"{name} has exited with status {process.wait()}")
            yield process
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


@contextlib.contextmanager
def cluster() -> Iterator[tuple[bruit.Node, dict[str, subprocess.Popen[str]]]]:
    """Yields the waiter and the voters, once they grant locks."""
    with contextlib.ExitStack() as stack:
        waiter = stack.enter_context(node("waiter", []))
        voters = {name: stack.enter_context(child(name, [waiter.address])) for name in VOTERS}
        with waiter.lock("lock", timeout=TIMEOUT):
            pass
        yield waiter, voters


def fail_clients(fault: signal.Signals, trials: int) -> Iterator[float]:
    with cluster() as (waiter, _):
        for trial in range(trials):
            with child(f"holder-{trial}", [waiter.address]) as holder:
                yield failover(waiter, holder, fault)


def fail_leaders(fault: signal.Signals, trials: int) -> Iterator[float]:
    for _ in range(trials):
        with cluster() as (waiter, voters):
            (leader,) = (name for name in VOTERS if waiter.request(name, b"", topic="lock", timeout=TIMEOUT).data)
            yield failover(waiter, voters[leader], fault)


def report(what: str, seconds: Iterator[float]) -> None:
    times = [1000 * one for one in seconds]
    print(f"{what}: median {statistics.median(times):,.1f} ms, longest {max(times):,.1f} ms, {len(times)} trials", flush=True)


def main() -> None:
    report("SIGKILL", fail_clients(signal.SIGKILL, 30))
    report("SIGSTOP", fail_clients(signal.SIGSTOP, 5))
    report("SIGKILL of the leader", fail_leaders(signal.SIGKILL, 10))
    report("SIGSTOP of the leader", fail_leaders(signal.SIGSTOP, 5))


if __name__ == "__main__":
    serve(sys.argv[1], sys.argv[2:]) if sys.argv[1:] else main()
