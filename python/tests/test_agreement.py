"""Locks, elections and agreed keys: a majority of the voters decides, and a program learns when it can not."""

from __future__ import annotations

import builtins
import pickle
import signal
import threading
import types
from collections.abc import Iterator, Mapping

import bruit
import pytest
from bruit.testing import Cluster, cluster
from conftest import alone, simulated, until

VOTE = {"quorum": "n0,n1,n2", "quorum_lease": "2s"}
"""Three voters. The lease is short, because a test has to wait for its end, and new voters grant nothing for that long."""


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    """Three nodes that stay. Each test uses names of its own."""
    with cluster(3, **VOTE) as made:
        yield made


@pytest.fixture
def voters() -> Iterator[Cluster]:
    """Three nodes for a test that stops some of them."""
    with cluster(3, **VOTE) as made:
        yield made


class Doing(threading.Thread):
    """A call on a thread of its own, and what became of it."""

    def __init__(self, call):
        super().__init__(daemon=True)
        self.call, self.result = call, None
        self.start()

    def run(self):
        try:
            self.result = self.call()
        except BaseException as error:
            self.result = error

    def end(self):
        self.join(30)
        assert not self.is_alive(), "it still waits"
        return self.result


# Locks.


def has_claimed(lock) -> bool:
    return any(one.claim is not None for one in lock._slots)


def test_one_member_at_a_time_holds_a_lock_and_fences_grow(nodes):
    a, b = nodes[0], nodes[2]
    with a.lock("nightly", timeout=20) as lock:
        assert lock.check() == lock.fence > 0 and lock.is_held
        other = b.lock("nightly")
        waiting = Doing(lambda: other.acquire(timeout=20))
        until(lambda: has_claimed(other))
        assert not other.is_held and waiting.is_alive()
        first = lock.fence
    assert waiting.end() == other.fence > first
    other.release()
    assert not other.is_held and not lock.is_held


def test_a_lock_that_is_not_granted_in_time_is_a_timeout(nodes):
    a, b = nodes[0], nodes[1]
    with a.lock("busy", timeout=20):
        with pytest.raises(builtins.TimeoutError) as late, b.lock("busy", timeout=0.3):
            pytest.fail("two members hold it")
        assert isinstance(late.value, bruit.TimeoutError)
        with pytest.raises(bruit.TimeoutError, match="'busy': others hold the key"):
            b.lock("busy").acquire(timeout=0)
    # Whoever gave up does not get it later.
    with a.lock("busy", timeout=0):
        pass


def test_a_lock_object_has_one_holder(nodes):
    lock = nodes[0].lock("mine", timeout=20)
    with pytest.raises(bruit.StateError, match="'mine' is not held"):
        lock.release()
    with pytest.raises(bruit.StateError, match="'mine' is not held"):
        lock.fence  # noqa: B018
    with lock:
        with pytest.raises(bruit.StateError, match=r"in use; make another one.*node\.lock"):
            lock.acquire()
        assert lock.check()
    with lock:
        assert lock.check()
        lock.release()
    with pytest.raises(TypeError, match="belongs to one node"):
        pickle.dumps(lock)
    with pytest.raises(bruit.InvalidError, match="permits = 0: expected"):
        nodes[0].lock("mine", permits=0)
    assert "'mine'" in repr(lock)


def test_several_members_can_hold_a_lock_with_permits(nodes):
    first, second, third = (node.lock("pool", timeout=20, permits=2) for node in nodes)
    with first, second:
        assert first.fence != second.fence
        with pytest.raises(bruit.TimeoutError):
            third.acquire(timeout=0)
        second.release()
        assert third.acquire(timeout=20)
        third.release()


def test_a_lock_is_handed_to_a_member_that_waits(nodes):
    a, b, c = (nodes[i].lock("given") for i in range(3))
    a.acquire(timeout=20)
    with pytest.raises(bruit.NotFoundError, match="not waiting for the key"):
        a.hand_over("n2")
    assert a.is_held
    waiting = [Doing(lambda: b.acquire(timeout=20))]
    # The later one gets it.
    until(lambda: has_claimed(b))
    waiting.append(Doing(lambda: c.acquire(timeout=20)))

    def is_given() -> bool:
        try:
            a.hand_over("n2")
        except bruit.NotFoundError:
            return False
        return True

    until(is_given)
    waiting[1].end()
    assert c.is_held and not a.is_held and not b.is_held
    with pytest.raises(bruit.StateError, match="not held"):
        a.hand_over("n1")
    c.release()
    waiting[0].end()
    b.release()


def test_the_highest_priority_goes_first(nodes):
    keys = [node.agreed("queue") for node in nodes]
    with keys[0].lock("x", timeout=20):
        locks = [keys[0].lock("x", priority=1), keys[1].lock("x", priority=5), keys[2].lock("x", priority=3)]
        order: list[int] = []

        def take(at: int) -> None:
            locks[at].acquire(timeout=20)
            order.append(at)
            locks[at].release()

        waiting = [Doing(lambda at=at: take(at)) for at in range(3)]
        until(lambda: all(has_claimed(lock) for lock in locks))
        # What a node asks for later is decided later, so its claim waits now.
        for key in keys:
            key.put("y", "")
    assert [one.end() for one in waiting] == [None] * 3
    assert order == [1, 2, 0]
    for wrong in (-1, 1 << 32, True, 1.5):
        with pytest.raises(bruit.InvalidError, match="priority = "):
            keys[0].election("x", priority=wrong)


@simulated(quorum="n0,n1,n2")
async def test_a_holder_without_a_majority_loses_the_lock(cluster):
    node = cluster.nodes[0]
    with pytest.raises(bruit.LostError):
        async with node.lock("nightly", timeout=60) as lock:
            await cluster.kill(1)
            await cluster.kill(2)
            await cluster.until(lambda: not lock.is_held)
            with pytest.raises(LookupError):
                lock.check()
            assert lock.fence > 0, "what was written with it can still be found"
    # Nothing is decided any more, and each call says so.
    keys = node.agreed("config")
    for call in (lambda: node.lock("x").acquire(5), lambda: keys.put("k", b"", timeout=5), lambda: keys.refresh(5)):
        with pytest.raises(bruit.NoQuorumError):
            await call()


def test_an_error_of_the_block_says_more_than_a_lost_lock(voters):
    with pytest.raises(ZeroDivisionError), voters[0].lock("nightly", timeout=20) as lock:
        for node in voters[1:]:
            node.stop(timeout=0)
        until(lambda: not lock.is_held, 20)
        1 / 0  # noqa: B018


def test_a_node_that_stops_while_it_waits_wakes_its_threads(voters):
    holder, waiter, _ = voters
    with holder.lock("nightly", timeout=20):
        lock = waiter.lock("nightly")
        waiting = Doing(lock.acquire)
        watch = waiter.agreed("config").watch()
        changes = Doing(lambda: list(watch))
        until(lambda: has_claimed(lock))
        waiter.stop()
        assert isinstance(waiting.end(), (bruit.CanceledError, bruit.StateError))
        assert changes.end() == []
        with pytest.raises(bruit.StateError):
            waiter.lock("nightly").acquire()


def test_a_member_that_stops_gives_its_locks_back(voters):
    holder, waiter, _ = voters
    lock = holder.lock("nightly", timeout=20)
    fence = lock.acquire()
    waiting = Doing(lambda: waiter.lock("nightly").acquire(timeout=20))
    holder.leave()
    holder.stop()
    assert waiting.end() > fence
    assert not lock.is_held


def test_the_voters_are_changed(voters):
    a, b, c = voters
    until(lambda: all(node.is_ready_voter for node in voters), 20)
    with a.lock("kept", timeout=20) as lock:
        with pytest.raises(bruit.NotFoundError, match="'nobody'|\"nobody\""):
            c.set_voters("n0", "nobody")
        with pytest.raises(bruit.InvalidError, match="expected 1 to 9"):
            c.set_voters()
        with pytest.raises(bruit.StateError, match="set_voters"):
            a.reset_voters("n0")
        c.set_voters("n0", timeout=20)
        assert c.voters == ["n0"]
        b.stop()
        c.stop()
        assert lock.check() == lock.fence
        a.agreed("config").put("alone", "yes")


def test_a_group_begins_where_no_option_names_voters(node):
    with pytest.raises(bruit.StateError):
        node.agreed("config").put("a", "1")
    node.reset_voters(node.name)
    node.agreed("config").put("a", "1", timeout=20)


def test_without_voters_there_is_no_agreement(node):
    with pytest.raises(bruit.StateError, match="quorum"):
        node.lock("x").acquire()
    with pytest.raises(bruit.StateError, match="quorum"):
        node.agreed("x").put("k", b"")
    with pytest.raises(bruit.InvalidError):
        node.agreed("")
    with pytest.raises(TypeError, match="name: expected a str"):
        node.lock(5)


def test_one_voter_decides_alone():
    with alone("a", quorum="a", quorum_lease="200ms") as node:
        assert node.agreed("config").put("k", b"1", timeout=20) > 0
        assert node.agreed("config").refresh()["k"] == b"1"


# Agreed keys.


def test_what_was_agreed_on_is_read_after_a_refresh(nodes):
    a, b = nodes[0].agreed("config"), nodes[2].agreed("config")
    version = a.put("limit", "100", timeout=20)
    assert b.refresh(timeout=20) is b and b["limit"] == b"100"
    entry = b.entry("limit")
    assert (entry.key, entry.value, entry.version, entry.member) == ("limit", b"100", version, "n0")
    assert isinstance(b, Mapping) and dict(b) == {"limit": b"100"} and len(b) == 1 and "limit" in b
    assert b.get("x") is None and b.entry("x") is None and b == {"limit": b"100"}
    with pytest.raises(KeyError):
        b["x"]
    a.delete("limit")
    assert "limit" not in b.refresh() and not b.snapshot()


def test_of_two_writes_that_expect_one_version_one_succeeds(nodes):
    a, b = nodes[0].agreed("cas"), nodes[1].agreed("cas")
    version = a.put("k", b"1", if_version=0, timeout=20)
    with pytest.raises(bruit.ChangedError, match=f"version {version}"):
        b.put("k", b"2", if_version=0)
    assert b.put("k", b"2", if_version=version) > version
    with pytest.raises(bruit.ChangedError):
        a.delete("k", if_version=version)
    assert a.refresh()["k"] == b"2"


def test_several_keys_are_written_or_none(nodes):
    keys = nodes[1].agreed("accounts")
    keys.write({"from": "100", "to": bytearray(b"0"), "old": None}, timeout=20)
    version = keys.refresh().entry("to").version
    with pytest.raises(bruit.ChangedError):
        keys.write({"from": "70", "to": "30"}, if_versions={"to": version + 1000})
    assert keys.refresh() == {"from": b"100", "to": b"0"}
    keys.write({"from": "70", "to": "30"}, if_versions={"to": version})
    assert keys.refresh().snapshot("f") == {"from": b"70"}
    with pytest.raises(bruit.InvalidError, match="'x' is not among the keys"):
        keys.write({"from": "0"}, if_versions={"x": 1})
    with pytest.raises(bruit.TooBigError):
        keys.put("big", bytes(20_000))
    with pytest.raises(TypeError, match="value: expected str or bytes, not int"):
        keys.put("k", 5)


def test_a_watch_tells_what_is_there_and_then_each_change(nodes):
    a, b = nodes[0].agreed("watched"), nodes[1].agreed("watched")
    a.put("there", b"1", timeout=20)
    b.refresh()
    with b.watch(timeout=20) as changes:
        assert next(changes).key == "there"
        a.put("new", b"2")
        change = next(changes)
        assert (change.key, change.value, change.member) == ("new", b"2", "n0")
        a.delete("new")
        change = next(changes)
        assert (change.key, change.value) == ("new", None)
        reading = Doing(lambda: list(changes))
        changes.close()
        assert reading.end() == []


def test_a_key_can_be_locked(nodes):
    keys = nodes[0].agreed("users")
    with keys.lock("ann", timeout=20) as lock, keys.lock("bob", timeout=20):
        assert nodes[1].agreed("users").refresh().entry("ann").holders == {"n0": lock.fence}
        assert "ann" not in keys.refresh(), "it is held, and has no value"


# Elections.


def leads(election) -> bool:
    return election.state.is_me


def test_a_watch_that_begins_during_a_withdrawal_ends(nodes):
    with nodes[0].election("withdrawn") as election:
        view = election._view

        def watch(key):
            election.withdraw()
            return view.watch(key)

        election._view = types.SimpleNamespace(watch=watch, close=view.close)
        assert list(election.watch()) == []


def test_one_candidate_leads_and_the_next_follows(nodes):
    a, b = (node.election("scheduler") for node in nodes[:2])
    with a:
        until(lambda: leads(a), 20)
        with b:
            until(lambda: b.state.leader == "n0", 20)
            assert not b.is_leader and b.state.fence == 0
            with pytest.raises(bruit.BusyError):
                b.check()
            states = b.watch(timeout=20)
            assert next(states) == bruit.Leadership(False, "n0", 0)
            fence = a.check()
            a.withdraw()
            for state in states:
                if state.is_me:
                    break
            assert state.leader == "n1" and state.fence == b.check() > fence
            watching = Doing(lambda: list(b.watch()))
        assert [state.is_me for state in watching.end()] in ([True], [])
    with pytest.raises(bruit.StateError, match="'scheduler'"):
        a.state  # noqa: B018


def test_a_leader_hands_over(nodes):
    a, b, c = (node.election("handed") for node in nodes)
    with a:
        until(lambda: leads(a), 20)
        with b, c:
            with pytest.raises(bruit.NotFoundError):
                a.hand_over("n7")
            until(lambda: b.state.leader == c.state.leader == "n0")

            def handed():
                try:
                    a.hand_over("n2")
                except bruit.NotFoundError:
                    return False  # Its claim is on its way.
                return True

            until(handed)
            until(lambda: leads(c))
            assert not leads(b)


def test_a_member_stands_only_while_its_metadata_says_so(nodes):
    elections = [node.election("databases", tags={"role": "db"}) for node in nodes]
    a, b, c = elections
    with a, b, c:
        states = [next(election.watch()) for election in elections]
        assert states == [bruit.Leadership(False, None, 0)] * 3
        with pytest.raises(bruit.LostError, match="metadata"):
            b.check()
        with pytest.raises(bruit.StateError, match="in use"):
            b.__enter__()
        nodes[1].meta["role"] = "db"
        until(lambda: leads(b), 20)
        until(lambda: a.state.leader == c.state.leader == "n1")
        fence = b.check()
        nodes[1].meta["load"] = "7"
        nodes[2].meta.update(role="db", load="1")
        assert b.check() == fence
        # Nobody has to ask for its state: the lead is given back all the same.
        del nodes[1].meta["role"]
        until(lambda: leads(c), 20)
        assert c.check() > fence and not leads(b)
        with pytest.raises(bruit.LostError):
            b.check()
        # A tag with a life stands for a member that has to prove that it works.
        nodes[1].meta.put("role", "db", ttl=1)
        del nodes[2].meta["role"]
        until(lambda: leads(b), 20)
        until(lambda: not leads(b), 20)
    for node in nodes:
        node.meta.update(role=None, load=None)


def test_a_function_says_whether_its_member_may_lead(nodes, caplog):
    asked = []

    def may_lead(me):
        asked.append(me.name)
        return {"yes": True, "no": False}.get(me.meta.get("fit", "no"), "maybe")

    node = nodes[0]
    with node.election("functions", may_lead=may_lead) as election:
        assert not leads(election) and asked == ["n0"]
        node.meta["fit"] = "yes"
        until(lambda: leads(election), 20)
        assert asked == ["n0"] * 2
        node.meta["fit"] = "?"
        until(lambda: not leads(election), 20)
        until(lambda: "may_lead returned 'maybe'" in caplog.text)
        node.meta["fit"] = "yes"
        until(lambda: leads(election), 20)
    node.meta["fit"] = "no"
    nodes[1].lock("later", timeout=20).acquire()
    assert len(asked) == 4, "after the block nobody asks"
    node.meta["fit"] = "?"
    again = node.election("functions", may_lead=may_lead)
    with pytest.raises(TypeError, match="expected True or False"), again:
        pass
    with pytest.raises(bruit.StateError):
        again.state  # noqa: B018
    del node.meta["fit"]
    with pytest.raises(TypeError, match="may_lead"):
        node.election("functions", may_lead=7)
    with pytest.raises(bruit.InvalidError, match="=db"):
        node.election("functions", tags="=db")


def test_a_leader_without_a_majority_stops(voters):
    with voters[0].election("scheduler") as election:
        for state in election.watch(timeout=20):
            if state.is_me:
                for node in voters[1:]:
                    node.stop(timeout=0)
            elif state.leader is None and voters[1].state == "stopped":
                break
        assert not election.is_leader


# A function that only one member runs.


def test_only_one_member_runs_a_function(nodes):
    a, b = nodes[:2]
    runs, inside, go = [], threading.Event(), threading.Event()

    @a.only_one("job", timeout=20)
    def slow(fence, what, *, how):
        runs.append((fence, what, how))
        inside.set()
        assert go.wait(20)
        return "done"

    @b.only_one("job")
    def skipped(fence):
        runs.append(fence)
        return "done"

    running = Doing(lambda: slow("this", how="so"))
    assert inside.wait(20)
    assert skipped() is None and len(runs) == 1
    go.set()
    assert running.end() == "done" and runs[0][1:] == ("this", "so")
    assert until(skipped) == "done" and runs[1] > runs[0][0]
    assert slow.__name__ == "slow"

    @a.only_one("job", timeout=20)
    def fails(fence):
        raise ZeroDivisionError

    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            fails()


# Forks and signals.


@pytest.mark.unix("fork")
def test_a_forked_child_gets_an_error_and_the_parent_keeps_its_lock(script):
    program = """
    import os
    import bruit

    with bruit.Node("a", bind="127.0.0.1:0", profile="local", quorum="a", quorum_lease="1s") as node:
        keys, lock, election = node.agreed("config"), node.lock("nightly", timeout=20), node.election("scheduler")
        keys.put("k", b"1", timeout=20)
        with lock, election, keys.election("x", tags="role"), keys.watch(timeout=0) as changes:
            if os.fork() == 0:
                calls = [lock.check, lambda: keys["k"], lambda: keys.put("k", b"2"), keys.refresh, keys.watch,
                         lambda: next(changes), lambda: election.state, lambda: node.lock("x"), lambda: node.agreed("x")]
                for number, call in enumerate(calls):
                    try:
                        call()
                    except bruit.ForkedError:
                        continue
                    print("no error from", number)
                # The ends of the blocks do nothing here.
                lock.__exit__(None, None, None)
                election.__exit__(None, None, None)
                del keys, lock, election, changes, calls, call
                os._exit(0)
            assert os.wait()[1] == 0
            assert lock.check() == lock.fence and keys.refresh()["k"] == b"1"
    """
    assert script(program).succeed() == ""


@pytest.mark.unix("signals between processes")
def test_ctrl_c_ends_the_wait_for_a_lock(script):
    waiting = script("""
    import bruit

    with bruit.Node("a", bind="127.0.0.1:0", profile="local", quorum="a", quorum_lease="1s") as node:
        with node.lock("nightly", timeout=20):
            other = node.lock("nightly")
            try:
                print("waits")
                other.acquire()
            except KeyboardInterrupt:
                print("interrupted")
        with node.lock("nightly", timeout=0) as lock:
            print("free", lock.is_held, other.is_held)
    """)
    waiting.expect("waits")
    waiting.until_it_waits()
    waiting.send(signal.SIGINT)
    assert waiting.succeed().split() == ["waits", "interrupted", "free", "True", "False"]
