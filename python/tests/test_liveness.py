"""Some member leads or runs the function, also after the voters' start or a lost lease."""

from __future__ import annotations

import asyncio
import contextlib

import bruit
import bruit.aio
import pytest
from bruit.testing import cluster, cut, heal
from conftest import alone, until
from processes import thread_count


@pytest.mark.parametrize("timeout", [0, 0.01])
def test_only_one_waits_for_new_voters(timeout):
    async def work(fence):
        return "done"

    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0", profile="local", quorum="a", quorum_lease="2s") as node:
            assert await node.only_one("migrate", timeout=timeout)(work)() == "done"
            async with node.lock("migrate"):
                assert await node.only_one("migrate", timeout=timeout)(work)() is None

    asyncio.run(main())
    with alone("a", quorum="a", quorum_lease="2s") as node:
        migrate = node.only_one("migrate", timeout=timeout)(lambda fence: "done")
        assert migrate() == "done"
        with node.lock("migrate"):
            assert migrate() is None


def test_a_candidate_stands_again_without_any_call():
    with cluster(2, quorum="n0", quorum_lease="2s") as (voter, node):
        with node.election("silent") as silent, node.election("checked") as checked:
            seats = [voter.lock("silent"), voter.lock("checked")]
            until(lambda: silent.is_leader and checked.is_leader, 30)
            fence = silent.check()
            cut(voter, node)
            until(lambda: not any(seat.locked() for seat in seats), 30)
            with pytest.raises(bruit.LostError):
                checked.check()
            heal(voter, node)
            until(lambda: all(seat.holder() == "n1" for seat in seats), 60)
            node.agreed("barrier").put("", "")
            assert checked.check() > fence
            with pytest.raises(bruit.LostError, match="leads again"):
                silent.check()
            assert silent.check() > fence
        until(lambda: not any(seat.locked() for seat in seats), 30)


@pytest.mark.linux("/proc")
def test_a_thousand_candidates_share_one_thread():
    with alone("a", quorum="a", quorum_lease="3s") as node, contextlib.ExitStack() as elections:
        threads = thread_count()
        for number in range(1000):
            elections.enter_context(node.election(f"shard {number}"))
        until(node.lock("shard 999").locked, 60)
        assert thread_count() < threads + 5
