"""A pytest plugin that provides the `bruit_cluster` and `bruit_run` fixtures. pytest loads it when bruit is installed."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Callable

import pytest

from bruit.testing import Cluster, cluster


@pytest.fixture
def bruit_cluster() -> Iterator[Callable[..., Cluster]]:
    """Start clusters like `bruit.testing.cluster`, and stop them after the test: ``a, b, c = bruit_cluster(3)``."""
    with contextlib.ExitStack() as stack:

        def make(n: int, **options: Any) -> Cluster:
            return stack.enter_context(cluster(n, **options))

        yield make


@pytest.fixture(params=["real", "simulated"])
def bruit_run(request: pytest.FixtureRequest) -> Callable[..., object]:
    """Run the test twice: as `bruit.aio.testing.run`, which here ignores `seeds` and `network`, and as `simulate`."""
    from bruit.aio.testing import run, simulate

    if request.param == "simulated":
        return simulate
    return lambda *args, seeds=(), network=None, **options: [run(*args, **options)]
