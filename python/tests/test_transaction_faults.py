"""Ephemeral keys, TTLs, lock delays, guarded writes and watches, when processes are killed or paused."""

from __future__ import annotations

import itertools
import json
import time
from collections.abc import Iterator
from typing import Callable

import bruit
import pytest
from bruit.testing import Cluster, cluster
from conftest import Script, alone, until

FAULTS = pytest.mark.parametrize("fault", [Script.kill, Script.pause], ids=["killed", "paused"])

MEMBER = """
    import json, os, signal, sys, time
    import bruit

    node = bruit.Node(**json.loads(sys.argv[1])).start()
    keys = node.agreed(node.name)
"""

OWNER = """
    keys.write({"address": "here", "adopted": "mine"}, ephemeral=True, timeout=20)
    keys.put("plain", "stays")
    print("ready")
    time.sleep(3600)
"""

DELAYING_HOLDER = """
    keys.lock("plain").acquire(20)
    keys.lock("delayed", delay=60).acquire(20)
    node.lock(node.name, delay=1).acquire(20)
    with keys.election("leader", delay=60) as election:
        assert any(state.is_me for state in election.watch(timeout=20))
        print("ready")
        time.sleep(3600)
"""

PAUSED_HOLDER = """
    lock = node.lock(node.name)
    lock.acquire(20)
    keys.put("k", "first", while_holding=lock)

    def check_and_pause(check=lock.check):
        fence = check()
        print("ready")
        os.kill(os.getpid(), signal.SIGSTOP)
        # A write that is in flight when the node notices the end of its lease has an unknown outcome.
        while node.stats()["claims_lost"] == 0:
            os.sched_yield()
        return fence

    # After the local check, only the voters can stop the write.
    lock.check = check_and_pause
    try:
        print("outcome", keys.put("k", "stale", while_holding=lock, timeout=20))
    except bruit.BruitError as error:
        print("outcome", type(error).__name__)
"""

VOTER = """
    time.sleep(3600)
"""


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    with cluster(3, quorum="n0,n1,n2", quorum_lease="2s") as made:
        yield made


@pytest.fixture
def keys(nodes: Cluster, request: pytest.FixtureRequest) -> bruit.AgreedKeys:
    return nodes[0].agreed(request.node.name)


@pytest.fixture
def member(nodes: Cluster, keys: bruit.AgreedKeys, script: Callable[..., Script]) -> Callable[[str], Script]:
    """Runs code in a client process that is named after `keys`, and waits until it is ready."""

    def start(code: str) -> Script:
        process = script(MEMBER + code, json.dumps({**nodes.options, "seeds": nodes.seeds(), "name": keys.name}))
        process.expect("ready", 60)
        return process

    return start


@FAULTS
def test_an_ephemeral_key_ends_with_its_owner(keys, member, fault):
    owner = member(OWNER)
    with keys.watch(since=keys.put("adopted", "ours"), timeout=20) as changes:
        assert keys.get("address", consistent=True) == b"here"
        fault(owner)
        change = next(changes)
    assert (change.key, change.value) == ("address", None)
    assert keys.refresh().snapshot() == {"adopted": b"ours", "plain": b"stays"}


@FAULTS
@pytest.mark.slow
def test_a_lock_delay_outlasts_the_holder(nodes, keys, member, fault):
    holder = member(DELAYING_HOLDER)
    before = time.monotonic()
    fault(holder)
    with keys.lock("plain", timeout=20), nodes[1].lock(keys.name, timeout=20):
        assert time.monotonic() - before >= 1
    for key in ("delayed", "leader"):
        assert keys.lock(key).holder() is None
        with pytest.raises(bruit.TimeoutError):
            keys.lock(key).acquire(0)


@pytest.mark.unix("SIGSTOP")
def test_the_voters_refuse_a_paused_holders_write(nodes, keys, member):
    holder = member(PAUSED_HOLDER)
    with nodes[0].lock(keys.name, timeout=20) as lock:
        keys.put("k", "second", while_holding=lock)
        holder.resume()
        assert holder.expect("outcome", 60) == "LostError"
    assert keys.get("k", consistent=True) == b"second"


@pytest.mark.slow
def test_lifetimes_and_history_survive_a_kill_of_all_durable_voters(tmp_path, script):
    options = {"bind": "127.0.0.1:0", "profile": "local", "quorum": "a,b,c", "quorum_lease": "2s", "quorum_recovery": "manual"}

    def start_voters(seed: bruit.Node) -> list[Script]:
        each = ({**options, "name": name, "seeds": [seed.address], "data_dir": str(tmp_path / name)} for name in "abc")
        return [script(MEMBER + VOTER, json.dumps(given)) for given in each]

    with alone("client", **options) as client:
        voters, keys = start_voters(client), client.agreed("config")
        start = keys.put("k", "1", timeout=60)
        running = keys.watch(since=start, timeout=60)
        keys.put("k", "2")
        keys.transact(then=[bruit.Put("long", "3", ttl=3600), bruit.Put("brief", "4", ttl=1)])
        for voter in voters:
            voter.process.kill()
            voter.process.wait()
        start_voters(client)
        until(lambda: keys.get("brief", consistent=True, timeout=60) is None, 60)
        for changes in (running, keys.watch(since=start, timeout=60)):
            seen = [(change.key, change.value) for change in itertools.islice(changes, 4)]
            assert seen == [("k", b"2"), ("long", b"3"), ("brief", b"4"), ("brief", None)]
        assert keys.refresh().snapshot() == {"k": b"2", "long": b"3"}
