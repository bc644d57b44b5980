"""Throughput with `authorship = require`, relative to `off`: `python bench/signing.py [--rounds 5]`.

Two certified members run in this process. One sends batches of 500 items of 100 bytes, and the clock stops when the other
has all. Rounds with and without signatures alternate, and the output shows medians.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
import time
from pathlib import Path
from typing import Callable

import bruit

BATCH, BATCHES, TIMEOUT = 500, 400, 60
Workload = Callable[[bruit.Node, bruit.Node, bytes], None]


def broadcasts(a: bruit.Node, b: bruit.Node, data: bytes) -> None:
    for _ in range(BATCHES):
        a.broadcast_many([data] * BATCH, timeout=TIMEOUT)
    deadline = time.monotonic() + TIMEOUT
    while b.stats()["broadcasts_in"] < BATCH * BATCHES:
        assert time.monotonic() < deadline, "broadcasts were lost"
        time.sleep(0.001)


def puts(a: bruit.Node, _b: bruit.Node, data: bytes) -> None:
    shared = a.map("m")
    for first in range(0, BATCH * BATCHES, BATCH):
        shared.update({f"{key:08}": data for key in range(first, first + BATCH)})
    shared.put("last", data).wait(1, TIMEOUT)


def appends(a: bruit.Node, _b: bruit.Node, data: bytes) -> None:
    log = a.log("l")
    [log.append_all([("", data)] * BATCH) for _ in range(BATCHES)][-1].wait(1, TIMEOUT)


def items_per_second(workload: Workload, authorship: str) -> float:
    with tempfile.TemporaryDirectory() as directory:
        home, key = Path(directory), bruit.generate_key()

        def node(name: str, *seeds: str) -> bruit.Node:
            bruit.certify(home / "authority", home / name, name=name)
            return bruit.Node(
                name,
                bind="127.0.0.1:0",
                seeds=list(seeds),
                keys=[key],
                identity=home / name,
                authorship=authorship,
                identity_authority=bruit.identity(home / "authority"),
                data_dir=home / f"{name}.data",
                open="map:m,log:l",
            )

        with node("a") as a, node("b", a.address) as b:
            a.map("m").put("first", b"").wait(1, TIMEOUT)
            a.log("l").append(b"").wait(1, TIMEOUT)
            began = time.perf_counter()
            workload(a, b, bytes(100))
            return BATCH * BATCHES / (time.perf_counter() - began)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = range(parser.parse_args().rounds)
    workloads: list[Workload] = [broadcasts, puts, appends]
    for workload in workloads:
        results = [[items_per_second(workload, authorship) for authorship in ("off", "require")] for _ in rounds]
        unsigned, signed = map(statistics.median, zip(*results))
        print(f"{workload.__name__}, unsigned {unsigned:,.0f} /s")
        print(f"{workload.__name__}, signed {signed:,.0f} /s ({signed / unsigned:.0%})", flush=True)


if __name__ == "__main__":
    main()
