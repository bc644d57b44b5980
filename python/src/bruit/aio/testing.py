"""Runs one asyncio test on real nodes, or in the simulator under seeded faults.

    async def survives_power_loss(cluster):
        await cluster.nodes[0].agreed("config").put("limit", "100", timeout=30)
        await cluster.power_off(0)
        node = await cluster.restart(0)
        assert await node.agreed("config").get("limit", consistent=True) == b"100"

    bruit.aio.testing.run(survives_power_loss, quorum="n0,n1,n2")
    bruit.aio.testing.simulate(survives_power_loss, seeds=range(100), quorum="n0,n1,n2")

In pytest, the bundled `bruit_run` fixture is each of the two in turn.
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import shutil
import tempfile
from collections.abc import Coroutine, Iterable, Mapping
from typing import Any, Callable, Optional, TypeVar

from bruit import _convert, _logging, _native
from bruit._convert import Duration, seconds
from bruit.aio._cluster import Cluster
from bruit.aio._real_cluster import RealCluster
from bruit.errors import InvalidError
from bruit.sim import SimulationError, Value, World
from bruit.sim._cluster import SimulatedCluster

__all__ = ["Cluster", "run", "simulate"]

T = TypeVar("T")


def _shared(options: Mapping[str, Any], slip: str, remedy: str) -> dict[str, Any]:
    """Return the arguments that all nodes get, whether real or simulated."""
    if slip in options:
        raise TypeError(f"{slip}: {remedy}")
    given = dict(options)
    if given.pop("name", None) is not None:
        _logging.say(logging.WARNING, "name has no effect: the nodes of a test are named n0, n1, …")
    if "keys" in given:
        given["keys"] = _convert.keys(given["keys"])
    return {"profile": _in_file(given).get("profile", "local"), **given}


def _in_file(options: Mapping[str, Any]) -> dict[str, str]:
    path = options.get("config_file")
    return {} if path is None else dict(_native.Node.read_config(path)[0])


def run(
    test: Callable[[Cluster], Coroutine[Any, Any, T]], nodes: int = 3, *, seed: int = 0, limit: Duration = 600.0, **options: Any
) -> T:
    """Run ``test(cluster)`` on a converged cluster of real nodes, and return its result.

    seed: for `Cluster.random` and `Cluster.chaos`.
    limit: raise `TimeoutError` after this time.
    options: the options of every node. The default `profile` is ``"local"``. Each node gets a subdirectory of `data_dir`.

    Raises the first exception of the test, its tasks or its handlers.
    """
    options = _shared(options, "seeds", "run() takes one seed: write seed=…")
    # These could belong to a live cluster.
    for key in sorted(_in_file(options).keys() & {"bind", "cluster", "data_dir", "name"} - options.keys()):
        _logging.say(logging.WARNING, "%s: a test ignores this file's %s, and uses one of its own", options["config_file"], key)
    directory = tempfile.mkdtemp(prefix="bruit-")
    try:
        return asyncio.run(RealCluster(seed, directory, options).run(test, nodes, seconds(limit, "limit")))
    finally:
        # A log's files stay open while the test has a handle, and Windows may refuse to remove their directory until then.
        shutil.rmtree(directory, ignore_errors=True)


def simulate(
    test: Callable[[Cluster], Coroutine[Any, Any, T]],
    nodes: int = 3,
    *,
    seeds: Iterable[int] = range(10),
    limit: Duration = 600.0,
    network: Optional[Mapping[str, Value]] = None,
    **options: Any,
) -> list[T]:
    """Like `run`, on simulated nodes, once for each seed. Returns the results, or raises `bruit.sim.SimulationError`.

    seeds: the environment variable ``BRUIT_SIM_SEED`` replaces them with one seed. The `random` module is seeded during each run.
    limit: the virtual time that one run may take.
    network: the arguments of `bruit.sim.World.network`, such as ``{"loss": 0.05}``.
    """
    replay = os.environ.get("BRUIT_SIM_SEED", "")
    if replay and not replay.isdecimal():
        raise InvalidError(f"BRUIT_SIM_SEED = {replay!r}: expected a seed, 0 or more")
    results, state = [], random.getstate()
    options = _shared(options, "seed", "simulate() takes several seeds: write seeds=[…]")
    try:
        for seed in [int(replay)] if replay else seeds:
            # Not the same sequence as `Cluster.random`.
            random.seed(f"program {seed}")
            with World(seed, disks=True, **options) as world:
                world.network(**(network or {}))
                results.append(world.run(SimulatedCluster(seed, world, nodes)._run(test), limit))
    except SimulationError as failure:
        failure.args = (f"{failure}\nreplay it with BRUIT_SIM_SEED={failure.seed}",)
        raise
    finally:
        random.setstate(state)
    return results
