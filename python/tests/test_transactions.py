"""Conditions, guarded writes, lifetimes, linearizable reads and watches from a revision."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import operator
from collections.abc import Iterator

import bruit
import bruit.aio
import pytest
from bruit import Delete, Put
from bruit.testing import Cluster, cluster
from conftest import alone


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    """Three voters and a client. Each test uses names of its own."""
    with cluster(4, quorum="n0,n1,n2", quorum_lease="2s") as made:
        yield made


@pytest.fixture
def keys(nodes: Cluster, request: pytest.FixtureRequest) -> bruit.AgreedKeys:
    return nodes[3].agreed(request.node.name)


def holds(keys: bruit.AgreedKeys, *when: bruit.Comparison) -> bool:
    try:
        return keys.transact(when=when, then=[Put("witness", "")]) > 0
    except bruit.ChangedError:
        return False


def test_a_consistent_listing_has_the_latest_keys_of_its_prefix(nodes, keys):
    long = "x" * 900
    nodes[0].agreed(keys.name).write({"eu/a": "1", "eu/b": "2", "us/a": "3", long + "a": "4", long + "b": "5"})
    assert keys.snapshot("eu/", consistent=True) == {"eu/a": b"1", "eu/b": b"2"}
    assert keys.snapshot(long + "b", consistent=True) == {long + "b": b"5"}
    nodes[1].agreed(keys.name).delete("eu/a")
    assert keys.snapshot("eu/", consistent=True) == {"eu/b": b"2"}
    assert len(keys.snapshot(consistent=True)) == 4
    # More prefixes than a node can copy at once.
    assert not any(keys.snapshot(f"none/{number}", consistent=True) for number in range(1100))


def test_a_consistent_read_sees_the_latest_write_of_any_member(nodes, keys):
    assert keys.get("k", consistent=True) is keys.entry("k", consistent=True) is None
    assert keys.get("k", 7, consistent=True) == keys.get("k", default=7) == 7
    for writer, reader in itertools.permutations(nodes, 2):
        version = writer.agreed(keys.name).put("k", reader.name)
        assert reader.agreed(keys.name).entry("k", consistent=True) == bruit.AgreedEntry(
            "k", reader.name.encode(), version, writer.name
        )
        assert keys.revision() >= version
    keys.put("k", "")
    assert keys.get("k", 7, consistent=True) == keys.refresh().get("k", 7) == b""


def test_a_consistent_read_needs_a_quorum():
    with alone("a", quorum="a,b,c") as node:
        with pytest.raises(bruit.NoQuorumError):
            node.agreed("config").get("k", consistent=True, timeout=0.05)
        with pytest.raises(bruit.NoQuorumError):
            node.agreed("config").revision(0)


@pytest.mark.parametrize("compare", [operator.eq, operator.ne, operator.lt, operator.le, operator.gt, operator.ge])
def test_the_voters_compare_as_python_does(keys, compare):
    version = keys.put("k", "b")
    for other in (version - 1, version, version + 1):
        assert holds(keys, compare(keys.version("k"), other)) == compare(version, other)
    for other in ("az", "b", "ba"):
        assert holds(keys, compare(other, keys.value("k"))) == compare(other, "b")
    assert holds(keys, compare(keys.version("absent"), 0)) == compare(0, 0)
    assert holds(keys, compare(keys.value("absent"), None)) == compare(0, 0)
    assert holds(keys, compare(keys.value("absent"), "")) == compare(0, 1)


def test_a_transaction_applies_wholly_or_not_at_all(keys):
    version = keys.write({"b": "2", "a": "1"})
    then = [Delete("b"), Put("a", "x")]
    with pytest.raises(bruit.ChangedError):
        keys.transact(when=[keys.version("a") == version, keys.value("b") != "2"], then=then)
    assert keys.refresh().snapshot() == {"a": b"1", "b": b"2"}
    revision = keys.transact(when=[keys.version("a") == version, keys.value("b") == "2"], then=then)
    assert keys.refresh().snapshot() == {"a": b"x"} and keys.entry("a").version == revision


def test_a_mistaken_argument_writes_nothing(nodes, keys):
    for error, text, call in [
        (TypeError, "no truth value", lambda: 1 < keys.version("k") < 5),
        (TypeError, "reads nothing", lambda: bool(keys.value("k"))),
        (TypeError, "expected an int", lambda: keys.version("k") == "3"),
        (TypeError, "expected comparisons", lambda: holds(keys, keys.get("k") is None)),
        (TypeError, "expected bruit.Put", lambda: keys.transact(then={"k": "v"})),
        (TypeError, "a lock or an election", lambda: keys.put("k", "v", while_holding=7)),
        (bruit.InvalidError, "expected a key of", lambda: holds(keys, nodes[3].agreed("other").version("k") == 0)),
        (bruit.InvalidError, "not both", lambda: keys.put("k", "v", ttl=1, ephemeral=True)),
        (bruit.InvalidError, "ttl", lambda: keys.put("k", "v", ttl=0)),
        (bruit.InvalidError, "since", lambda: keys.watch(since=-1)),
        (bruit.InvalidError, "delay", lambda: keys.lock("k", delay=float("inf"))),
    ]:
        with pytest.raises(error, match=text):
            call()
    assert not keys.refresh()


def test_the_largest_numbers_do_not_disturb_the_voters(keys):
    for call in [
        lambda: keys.put("k", "v", ttl=999_999_999),
        lambda: holds(keys, keys.version("k") < 2**64 - 1),
        lambda: keys.watch(since=2**64 - 1).next(0.05),
        lambda: keys.lock("k", delay=999_999_999).acquire(20),
    ]:
        with contextlib.suppress(bruit.InvalidError, bruit.LostError):
            call()
        assert holds(keys)


def test_a_guarded_write_needs_the_lock(nodes, keys):
    for lock in (nodes[3].lock("guard", timeout=20), keys.lock("guard", timeout=20, permits=2)):
        with lock:
            keys.write({"a": "1", "b": "2"}, while_holding=lock)
            keys.delete("b", while_holding=lock)
        with pytest.raises(bruit.StateError, match="not held"):
            keys.delete("a", while_holding=lock)
        assert keys.refresh().snapshot() == {"a": b"1"}


def test_only_the_leader_writes_under_an_election(nodes, keys):
    with nodes[3].election("writer") as first:
        assert any(state.is_me for state in first.watch(timeout=20))
        keys.put("k", "first", while_holding=first)
        with nodes[0].election("writer") as second, pytest.raises(bruit.LostError, match="'writer' is not held"):
            nodes[0].agreed(keys.name).put("k", "second", while_holding=second)
    assert keys.get("k", consistent=True) == b"first"


def test_a_grant_does_not_follow_a_reelection(nodes, keys):
    election, terms = nodes[3].election("terms"), []
    for _ in range(2):
        with election:
            terms.append(election.grant(next(state.fence for state in election.watch(timeout=20) if state.is_me)))
            keys.put("k", "current", while_holding=terms[-1])
            for stale in (*terms[:-1], election.grant(0)):
                with pytest.raises(bruit.LostError):
                    keys.put("k", "stale", while_holding=stale)
    assert keys.get("k", consistent=True) == b"current"


def test_a_negative_version_is_refused(keys):
    with pytest.raises(bruit.InvalidError, match="if_version = -1"):
        keys.put("k", "v", if_version=-1)


def test_a_release_is_not_delayed(keys):
    for _ in range(2):
        with keys.lock("k", timeout=20, delay=60):
            pass


def test_a_value_expires_unless_it_is_written_again(keys):
    keys.put("kept", "1", ttl=0.1)
    with keys.watch(since=keys.put("kept", "2"), timeout=20) as changes:
        keys.put("brief", "1", ttl="200ms")
        assert [(change.key, change.value) for change in itertools.islice(changes, 2)] == [("brief", b"1"), ("brief", None)]
    assert keys.refresh().snapshot() == {"kept": b"2"}


def test_a_watch_replays_every_change_and_resumes_on_another_member(nodes, keys):
    start = keys.put("user/a", "0")
    first = keys.put("user/a", "1")
    keys.write({"user/a": None, "user/b": "2", "other": "3"})
    with keys.watch(since=start, prefix="user/", timeout=20) as changes:
        seen = list(itertools.islice(changes, 3))
        last = keys.put("user/b", "4")
        seen.append(next(changes))
    assert [(change.key, change.value, change.ends_transaction) for change in seen] == [
        ("user/a", b"1", True),
        ("user/a", None, False),
        ("user/b", b"2", True),
        ("user/b", b"4", True),
    ]
    assert (seen[0].version, seen[0].member, seen[3].version) == (first, "n3", last)
    assert list(changes) == []
    with nodes[1].agreed(keys.name).watch(since=first, prefix="user/", timeout=20) as resumed:
        assert list(itertools.islice(resumed, 3)) == seen[1:]


def test_a_watch_of_the_latest_state_takes_a_prefix(keys):
    keys.write({"other": "1", "user/a": "1"})
    with keys.refresh().watch(prefix="user/", timeout=20) as changes:
        keys.write({"other": "2", "user/b": "2"})
        assert [change.key for change in itertools.islice(changes, 2)] == ["user/a", "user/b"]


def test_a_watch_reports_compacted_changes_and_continues():
    with alone("a", quorum="a", quorum_lease="2s", quorum_history="64KiB") as node:
        keys = node.agreed("config")
        versions = [keys.put("k", bytes(10_000)) for _ in range(30)]
        changes = keys.watch(since=versions[0], timeout=20)
        with pytest.raises(bruit.LostError, match=r"'config'.*quorum_history") as gap:
            next(changes)
        versions.append(keys.put("k", "last"))
        rest = [version for version in versions if version > gap.value.position]
        assert rest and [change.version for change in itertools.islice(changes, len(rest))] == rest
    assert list(changes) == [] and changes.ended


def test_asyncio_has_the_same_calls(nodes, keys):
    async def main() -> None:
        async with bruit.aio.Node("loop", seeds=nodes.seeds(), **nodes.options) as node:
            ours = node.agreed(keys.name)
            assert ours.get("a", 7) == await ours.get("a", 7, consistent=True) == 7
            changes = ours.watch(since=await ours.revision())
            first = asyncio.ensure_future(changes.anext(20))
            async with node.lock("loop", timeout=20, delay=1) as lock:
                version = await ours.put("a", "1", ephemeral=True, while_holding=lock)
                with pytest.raises(bruit.ChangedError):
                    await ours.transact(when=[ours.version("a") < version], then=[Delete("a")], while_holding=lock)
                await ours.write({"b": "2"}, ttl=0.05, while_holding=lock)
            assert (await first).version == (await ours.entry("a", consistent=True)).version == version
            assert [(await changes.anext(20)).value for _ in range(2)] == [b"2", None]

    asyncio.run(main())
    assert keys.get("a", consistent=True) is None, "a leave ends the member's ephemeral keys"
