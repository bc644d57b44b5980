"""What restarts of a writer leave behind: `python bench/churn.py [--restarts 10000] [--kills 1000]`.

One member with a `data_dir` stays. Each run of the writer adds to 50 keys of a counter and to a rate, and overwrites a map key.
The table shows the staying member after 10 runs and after all of them.
"""

from __future__ import annotations

import argparse
import random
import statistics
import subprocess
import sys
import tempfile
import time
import timeit
from pathlib import Path
from typing import Any, Callable

import bruit

TIMEOUT = 30


def node(name: str, bind: str = "127.0.0.1:0", **options: Any) -> bruit.Node:
    return bruit.Node(name, bind=bind, open="counter:hits,map:last,rate:1h:api", **options)


def write(writer: bruit.Node) -> list[bruit.Write]:
    writer.rate("api", window=3600).add()
    added = [writer.counter("hits").add(key=str(key)) for key in range(50)]
    return [added[-1], writer.map("last").put("run", bytes(100))]


def restart(seed: str, _directory: str) -> None:
    with node("writer", seeds=[seed]) as writer:
        write(writer)


def kill(seed: str, directory: str) -> None:
    with subprocess.Popen([sys.executable, __file__, "--victim", seed, directory], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline(), "the writer has failed"
        time.sleep(random.uniform(0, 0.02))
        process.kill()


def be_victim(seed: str, directory: str) -> None:
    """Writes every 10 ms, so that some kills interrupt a write."""
    # On a new address, each run would wait until its predecessor is declared dead.
    with node("writer", seed.replace("127.0.0.1", "127.0.0.2"), seeds=[seed], data_dir=directory) as writer:
        for written in write(writer):
            written.wait(1, TIMEOUT)
        print(flush=True)
        for _ in range(100 * TIMEOUT):
            time.sleep(0.01)
            write(writer)


def catch_up(seed: str) -> float:
    with bruit.Node("new", bind="127.0.0.1:0", seeds=[seed]) as new:
        new.settled(TIMEOUT)
        return timeit.timeit(lambda: new.counter("hits").settled(TIMEOUT), number=1)


def measure(run: Callable[[str, str], None], count: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        with node("server", data_dir=f"{directory}/server") as server:
            hits = server.counter("hits").settled(TIMEOUT)
            for _ in range(count):
                run(server.address, f"{directory}/writer")
            joining = statistics.median(catch_up(server.address) for _ in range(5))
            read = min(timeit.repeat(lambda: hits["7"], number=100_000)) / 100_000
            memory = server.stats()["collection_bytes"]
        # A running member's files have up to 4 MiB of slack, which the next start removes.
        with node("server", data_dir=f"{directory}/server"):
            pass
        files = sum(path.stat().st_size for path in Path(directory, "server").glob("*.bruit"))
    print(f"| {count:,} {run.__name__}s | {memory:,} | {read * 1e9:.0f} | {files:,} | {joining * 1e3:.2f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--restarts", type=int, default=10_000)
    parser.add_argument("--kills", type=int, default=1000)
    parser.add_argument("--victim", nargs=2, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.victim:
        return be_victim(*args.victim)
    print("| After | `collection_bytes` | Read, ns | Files, bytes | Catch-up, ms |\n|---|---:|---:|---:|---:|")
    for count in 10, args.restarts:
        measure(restart, count)
    for count in 10, args.kills:
        measure(kill, count)


if __name__ == "__main__":
    main()
