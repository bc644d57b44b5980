"""A lock has one holder: when its lease may end early, and what cannot end it."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import logging
import threading
import time
import weakref
from collections.abc import Iterator
from pathlib import Path

import bruit
import bruit.aio
import pytest
from bruit.jobs import every
from conftest import until

LEASE = "4s"

HOLDER = """
    import json, sys, time
    import bruit

    node = bruit.Node("holder", bind="127.0.0.1:0", **json.loads(sys.argv[1])).start()
    node.wait_for(2, timeout=20)
    while not node.voters:
        time.sleep(0.01)
    node.lock(sys.argv[2]).acquire(30)
    print("holds")
    time.sleep(60)
"""

# Takes the lock if it leads the voters.
VOTER = """
    import json, re, sys, time
    import bruit

    node = bruit.Node(sys.argv[1], bind="127.0.0.1:0", **json.loads(sys.argv[2])).start()
    while not re.search("^bruit_quorum_is_leader.* 1$", node.metrics(), re.MULTILINE):
        time.sleep(0.1)
    if not any("holds" in member.meta for member in node.members()):
        node.lock("job").acquire()
        node.meta["holds"] = "yes"
    time.sleep(3600)
"""


def member(name: str, voter: bruit.Node, **options: object) -> bruit.Node:
    options = {"quorum": "voter", "quorum_lease": LEASE, **options}
    return bruit.Node(name, bind="127.0.0.1:0", seeds=[voter.address], **options).start()


def wait_until_seen(node: bruit.Node) -> None:
    """The voter has applied everything that this node has sent before."""
    node.agreed("barrier").put("", "", timeout=20)


@pytest.fixture(scope="module")
def voter() -> Iterator[bruit.Node]:
    with bruit.Node("voter", bind="127.0.0.1:0", quorum="voter", quorum_lease=LEASE) as node:
        with node.lock("first", timeout=30):
            pass
        yield node


def is_free(voter: bruit.Node, name: str) -> bool:
    lock = voter.lock(name)
    try:
        lock.acquire(0)
    except TimeoutError:
        return False
    lock.release()
    return True


@pytest.mark.linux("/proc")
@pytest.mark.parametrize("quorum", ["voter", ""])
def test_the_kernel_reports_the_exit_of_a_holder_on_the_same_machine(voter, script, quorum):
    before, name = voter.stats()["exits_witnessed"], f"killed{quorum}"
    holder = script(HOLDER, json.dumps({"seeds": [voter.address], "quorum": quorum}), name)
    holder.expect("holds", 60)
    # A member without the option publishes its process with its first claim.
    until(lambda: witnesses(holder.process.pid))
    assert not is_free(voter, name)
    holder.process.kill()
    until(lambda: voter.stats()["exits_witnessed"] == before + 1)
    assert is_free(voter, name)


@pytest.mark.parametrize("timeout", [0, 2])
def test_a_timeout_names_the_lock_and_its_holder(voter, timeout):
    with member(f"web-{timeout}", voter) as node, node.lock("invoices", timeout=30):
        wait_until_seen(voter)
        with pytest.raises(TimeoutError, match=f"invoices.*web-{timeout}"):
            voter.lock("invoices").acquire(timeout)


@pytest.mark.linux("/proc")
@pytest.mark.slow
def test_the_exit_of_a_holder_that_leads_the_voters_needs_no_election_timeout(script):
    # An election timeout would end at least four heartbeats after the kill.
    options = {"quorum": "a,b,c", "quorum_heartbeat": "1s"}
    with bruit.Node("waiter", bind="127.0.0.1:0", **options) as waiter:
        voters = {name: script(VOTER, name, json.dumps({"seeds": [waiter.address], **options})) for name in "abc"}
        holder = voters.pop(until(lambda: next((one.name for one in waiter.members() if "holds" in one.meta), None), 120))
        until(lambda: all(witnesses(holder.process.pid, other.process.pid) for other in voters.values()), 30)
        wait_until_seen(waiter)
        assert not is_free(waiter, "job")
        holder.kill()
        with waiter.lock("job", timeout=3.9):
            pass


def witnesses(pid: int, witness: int | str = "self") -> bool:
    """Whether the witness has a pidfd of that process."""
    for info in Path(f"/proc/{witness}/fdinfo").iterdir():
        with contextlib.suppress(OSError):
            if f"\nPid:\t{pid}\n" in info.read_text():
                return True
    return False


def test_garbage_collection_releases_no_lock_and_stops_no_holder(voter):
    node = member("forgetful", voter)
    node.lock("forgotten").acquire(30)
    node.election("forgotten election").__enter__()
    wait_until_seen(node)
    reference = weakref.ref(node)
    del node
    gc.collect()
    node = reference()
    assert node is not None
    wait_until_seen(node)
    assert not is_free(voter, "forgotten") and not is_free(voter, "forgotten election")
    node.leave(), node.stop()
    del node
    gc.collect()
    assert reference() is None
    until(lambda: is_free(voter, "forgotten"))


class Handler:
    """Runs until the test lets it return."""

    def __init__(self) -> None:
        self.runs, self.may_return = threading.Event(), threading.Event()

    def __call__(self, _: object = None) -> None:
        self.runs.set()
        assert self.may_return.wait(60)


@pytest.mark.parametrize("kind", ["message", "log"])
def test_a_leave_releases_locks_when_the_running_handler_has_returned(voter, kind):
    node, handler = member(f"busy-{kind}", voter), Handler()
    lock = node.lock(kind)
    lock.acquire(30)
    if kind == "message":
        node.on_message("work", handler)
        node.send(node.name, b"", topic="work")
    else:
        node.log("work").on_event(handler)
        node.log("work").append(b"")
    assert handler.runs.wait(20)
    leaving = threading.Thread(target=node.leave, args=[60])
    leaving.start()
    until(lambda: node.state == "leaving")
    wait_until_seen(node)
    assert lock.is_held and not is_free(voter, kind)
    handler.may_return.set()
    with voter.lock(kind, timeout=20), pytest.raises(bruit.LostError, match="has left"):
        lock.check()
    leaving.join()
    node.stop()


def test_a_stop_does_not_release_the_lock_of_a_running_handler(voter):
    node, handler = member("stopped", voter), Handler()
    lock = node.lock("stopped")
    lock.acquire(30)
    node.on_message("work", handler)
    node.send(node.name, b"", topic="work")
    assert handler.runs.wait(20)
    with pytest.raises(TimeoutError, match="still"):
        node.stop(0.5)
    assert not lock.is_held and node.stats()["claims_abandoned"] == 1
    handler.may_return.set()
    node.stop()


@pytest.mark.parametrize("where", ["message", "log", "job"])
@pytest.mark.parametrize(("call", "timeout"), [("leave", 0), ("leave", 60), ("stop", 0)])
def test_a_handler_that_ends_its_own_node_releases_no_lock_while_it_runs(voter, where, call, timeout):
    name = f"{where}-{call}-{timeout}"
    node, handler = member(name, voter), Handler()
    lock = node.lock(name)
    lock.acquire(30)

    def end_node(_: object = None) -> None:
        with contextlib.suppress(TimeoutError):
            getattr(node, call)(timeout)
        handler()

    if where == "message":
        node.on_message("quit", end_node)
        node.send(node.name, b"", topic="quit")
    elif where == "log":
        node.log(name).on_event(end_node)
        node.log(name).append(b"")
    else:
        every(node, "1s", name=name)(end_node)
    assert handler.runs.wait(30)
    if (call, timeout) == ("leave", 0):
        assert lock.is_held or node.stats()["claims_abandoned"] == 1
    else:
        until(lambda: node.stats()["claims_abandoned"] == 1)
        assert not lock.is_held
    handler.may_return.set()
    until(lambda: not lock.is_held)
    node.stop()


@pytest.mark.parametrize("where", ["handler", "cancelled job"])
def test_an_asyncio_node_releases_no_lock_while_its_coroutine_runs(voter, where):
    async def main() -> None:
        runs, may_return = asyncio.Event(), asyncio.Event()
        node = bruit.aio.Node(f"aio {where}", bind="127.0.0.1:0", seeds=[voter.address], quorum="voter")

        async def leave(_: bruit.Message) -> None:
            await node.leave(60)
            runs.set()
            await may_return.wait()

        async def job() -> None:
            runs.set()
            try:
                await asyncio.Event().wait()
            finally:
                await may_return.wait()

        await node.start()
        await node.lock(where).acquire(30)
        if where == "handler":
            node.on_message("quit", leave)
            await node.send(node.name, b"", topic="quit")
        else:
            every(node, "1s", name=where)(job)
        await runs.wait()
        await node.stop(1)
        assert node.stats()["claims_abandoned"] == 1
        may_return.set()

    asyncio.run(main())


def test_an_asyncio_leave_waits_for_running_handlers(voter):
    async def main() -> None:
        runs, may_return = asyncio.Event(), asyncio.Event()

        async def handle(_: bruit.Message) -> None:
            runs.set()
            await may_return.wait()

        async with bruit.aio.Node("busy-aio", bind="127.0.0.1:0", seeds=[voter.address], quorum="voter") as node:
            lock = node.lock("aio")
            await lock.acquire(30)
            node.on_message("work", handle)
            await node.send(node.name, b"", topic="work")
            await runs.wait()
            leaving = asyncio.ensure_future(node.leave(60))
            await asyncio.to_thread(until, lambda: node.state == "leaving")
            await node.agreed("barrier").put("", "", timeout=20)
            assert lock.is_held and not await asyncio.to_thread(is_free, voter, "aio")
            may_return.set()
            await leaving
            assert not lock.is_held

    asyncio.run(main())
    until(lambda: is_free(voter, "aio"))


@pytest.mark.parametrize("how", ["leave", "stop"])
def test_a_job_that_outlasts_its_node_keeps_the_lock_taken_for_a_lease(voter, how):
    node, job = member(f"job-{how}", voter), Handler()
    every(node, "1s", name=how)(job)
    assert job.runs.wait(30)
    wait_until_seen(node)
    began = time.monotonic()
    # On a busy machine the rest of the second is too short for the farewell.
    with contextlib.suppress(TimeoutError):
        node.leave(1) if how == "leave" else node.stop()
    assert node.stats()["claims_abandoned"] == 1
    with voter.agreed("bruit.jobs").lock(how, timeout=30):
        assert time.monotonic() - began > 2, "more than half of its lease was left"
    job.may_return.set()
    node.stop()


def test_a_candidate_that_has_left_neither_leads_nor_raises(voter):
    with member("candidate", voter) as node, node.election("left") as election:
        until(lambda: election.is_leader, 30)
        node.leave()
        assert not election.is_leader


def test_a_copy_of_agreed_keys_stays_readable_after_a_leave(voter):
    voter.agreed("read").put("key", "value")
    with member("reader", voter) as node:
        keys = node.agreed("read").refresh(30)
        node.leave()
        assert keys["key"] == b"value"


def test_a_conflicting_option_is_a_warning_and_founds_no_group(voter, caplog):
    caplog.set_level(logging.WARNING, "bruit")
    with voter.lock("taken", timeout=20), member("other", voter, quorum="other") as node:
        until(lambda: node.voters == voter.voters)
        with pytest.raises(TimeoutError):
            node.lock("taken").acquire(0)
        until(lambda: "quorum = other conflicts with the cluster" in caplog.text)


def test_reset_voters_asks_the_voters_first(voter):
    voter.agreed("kept").put("key", "value")
    with member("resetter", voter) as node:
        node.wait_for(2, timeout=20)
        with pytest.raises(bruit.StateError, match="set_voters"):
            node.reset_voters("resetter")
        assert node.agreed("kept").refresh()["key"] == b"value"


def test_a_reset_right_after_the_start_is_refused_too(voter):
    with member("hasty", voter, quorum="") as node:
        with pytest.raises(bruit.StateError, match="set_voters"):
            node.reset_voters("hasty")
        assert node.voters == voter.voters


def test_the_younger_of_two_groups_saves_its_keys_and_gives_way(voter, tmp_path):
    with bruit.Node("lone", bind="127.0.0.1:0", quorum="lone", quorum_lease="200ms", data_dir=tmp_path) as lone:
        lock = lone.lock("lone")
        lock.acquire(30)
        lone.agreed("config").put("limit", b"\xff")
        lone.join(voter.address)
        until(lambda: lone.voters == voter.voters and not lock.is_held)
        saved = until(lambda: list(tmp_path.glob("agreed-keys-*.jsonl")))
        assert json.loads(saved[0].read_text()) == {"name": "config", "key": "limit", "value_hex": "ff"}
        until(lambda: voter.stats()["quorum_conflicts"] == 1)
        with voter.lock("lone", timeout=30) as later:
            assert later.fence > lock.fence
