"""What a member that is cut off from the voters is told, what it restores, and how agreed keys are closed."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Iterator

import bruit
import pytest
from bruit.aio.testing import Cluster, simulate
from bruit.testing import cluster, cut, heal
from conftest import until


@pytest.fixture(scope="module")
def voter() -> Iterator[bruit.Node]:
    with bruit.Node("a", bind="127.0.0.1:0", quorum="a", quorum_lease="500ms") as node:
        node.agreed("config").put("k", "v", timeout=20)
        yield node


def test_a_cut_off_member_is_told_and_catches_up_and_its_ephemeral_key_returns() -> None:
    with cluster(2, quorum="n0", quorum_lease="2s", edition=2) as (voter, member):
        theirs, ours = voter.agreed("config"), member.agreed("config")
        revision = ours.put("address", "here", ephemeral=True, timeout=20)
        watches = [ours.watch(prefix="k"), ours.watch(prefix="k", since=revision)]
        assert not ours.refresh().is_stale
        with member.events(kinds=bruit.Warned) as warnings:
            cut(voter, member)
            for watch in watches:
                with pytest.raises(bruit.NoQuorumError, match="may be behind"):
                    watch.next(20)
            assert any("may be stale" in warning.text for warning in iter(lambda: warnings.next(10), None))
        assert ours.is_stale
        assert [watch.next(0) for watch in watches] == [None, None]
        until(lambda: theirs.get("address", consistent=True) is None)
        theirs.put("k", "missed")
        heal()
        assert [getattr(watch.next(20), "value", None) for watch in watches] == [b"missed", b"missed"]
        until(lambda: not ours.is_stale and theirs.get("address", consistent=True) == b"here")


@pytest.mark.parametrize("edition", [1, 2])
def test_only_edition_2_changes_what_watches_and_elections_yield(edition: int) -> None:
    async def scenario(cluster: Cluster) -> None:
        voter, member = cluster.nodes
        keys = member.agreed("config")
        async with voter.election("boss") as leader:
            await asyncio.wait_for(elected(leader, "n0"), 30)
            async with member.election("boss") as observer:
                await asyncio.wait_for(elected(observer, "n0"), 30)
                early = keys.watch()
                for _ in range(2):
                    cluster.partition([0], [1])
                    states = [state.leader async for state in observer.watch(timeout=2.5)]
                    assert states == (["n0", None] if edition == 2 else ["n0"])
                    assert observer.is_stale and keys.is_stale
                    for watch in (early, keys.watch(), keys.watch(since=0)):
                        if edition == 2:
                            with pytest.raises(bruit.NoQuorumError):
                                await watch.anext(1)
                        assert await watch.anext(1) is None
                    cluster.heal()
                    await asyncio.sleep(10)
                    assert observer.state.leader == "n0" and not observer.is_stale and not keys.is_stale

    async def elected(election: bruit.aio.Election, name: str) -> None:
        async for state in election.watch():
            if state.leader == name:
                return

    simulate(scenario, nodes=2, seeds=[1], quorum="n0", quorum_lease="2s", edition=edition)


@pytest.mark.parametrize("at", [0, 1], ids=["voter", "client"])
def test_a_call_that_waits_for_the_first_lease_says_for_how_long(at: int, caplog: pytest.LogCaptureFixture) -> None:
    def seconds_in(text: str) -> float:
        found = re.search(r"have just started.* about ([\d.]+) s", text)
        assert found, text
        return float(found[1])

    caplog.set_level(logging.INFO, "bruit")
    with cluster(2, quorum="n0", quorum_lease="60s", log_level=logging.INFO) as nodes:
        nodes[at].agreed("config").put("k", "v", timeout=20)
        with pytest.raises(bruit.TimeoutError, match='lock "nightly"') as waited:
            nodes[at].lock("nightly").acquire(0.5)
        logged = until(lambda: [message for message in caplog.messages if "first lease" in message])
        with pytest.raises(bruit.TimeoutError, match="nightly") as tried:
            nodes[at].lock("nightly").acquire(0)
    assert all(30 < seconds_in(text) <= 67.5 for text in (str(waited.value), str(tried.value), *logged))
    assert len([message for message in caplog.messages if "first lease" in message]) == 1


def test_closing_agreed_keys_frees_their_name_and_ends_their_watches(voter: bruit.Node) -> None:
    kept = []
    for number in range(1100):
        with voter.agreed(f"tenant-{number}") as keys:
            kept.append((keys, keys.watch(), keys.watch(since=0)))
    assert all(watch.ended and history.ended for _, watch, history in kept)
    with pytest.raises(bruit.StateError, match="closed"):
        keys.watch()
    assert voter.agreed(keys.name).refresh().snapshot() == {}


@pytest.mark.slow
def test_an_election_frees_its_name_when_it_ends_and_outlives_its_keys(voter: bruit.Node) -> None:
    elections = [voter.election(f"shard-{number}") for number in range(1100)]
    for election in elections:
        with election:
            assert isinstance(election.is_stale, bool)
    with voter.agreed("config") as keys:
        election = keys.election("boss")
    with election:
        assert any(state.is_me for state in election.watch(timeout=20))


def test_a_closed_rate_can_be_opened_again(voter: bruit.Node) -> None:
    with voter.rate("api") as rate:
        assert rate.acquire(limit=1)
    with pytest.raises(bruit.StateError, match="closed"):
        rate.add()
    assert voter.rate("api").add() >= 1
