"""Periodic jobs and their schedules."""

from __future__ import annotations

import asyncio
import contextlib
import queue
import threading
import time
from datetime import datetime

import bruit
import bruit.aio
import pytest
from bruit._schedules import Cron
from bruit.jobs import cron, every
from conftest import alone, until

DAY = 86400


@pytest.fixture(scope="module")
def voter():
    with alone("voter", quorum="voter", quorum_lease="1s") as node:
        with node.lock("ready", timeout=30):
            pass
        yield node


def client(voter, **options):
    return alone(seeds=voter.address, quorum="voter", quorum_lease="1s", **options)


def record(voter, name):
    return voter.agreed("bruit.jobs").get(f"{name}/bruit.times", consistent=True)


@pytest.mark.timeout(180)
def test_one_of_all_members_runs_a_job_in_each_interval():
    runs: queue.SimpleQueue[str] = queue.SimpleQueue()
    with contextlib.ExitStack() as stack:
        nodes: dict[str, bruit.Node] = {}
        for name in "abc":
            seeds = [nodes["a"].address] if nodes else []
            nodes[name] = stack.enter_context(alone(name, seeds=seeds, quorum="a,b,c", quorum_lease="500ms"))
        began = time.time()
        for name, node in nodes.items():
            every(node, "500ms", name="tidy")(lambda name=name: runs.put(name))
        first = [runs.get(timeout=60) for _ in range(3)]
        # The member that ran it last is gone, and the others go on.
        nodes[first[-1]].stop()
        later: list[str] = []
        while len(later) < 3:
            if (name := runs.get(timeout=60)) != first[-1]:
                later.append(name)
        count = 6 + runs.qsize()
        intervals = time.time() // 0.5 - began // 0.5
    # The one that is gone may have ended before it had noted its last run, and then another one repeats it. A lock that is lost
    # on a busy machine causes a repeat as well, but takes a lease, in which nothing runs.
    assert count <= intervals + 1


def test_without_voters_the_owner_in_the_ring_runs_a_job():
    runs = queue.SimpleQueue()
    with alone("a", meta={"role": "web"}) as a, alone("b", seeds=a.address) as b:
        for node in (a, b):
            node.wait_for(2, timeout=60)
            every(node, "200ms", name="tidy", tags="role=web")(lambda name=node.name: runs.put(name))
        assert [runs.get(timeout=20) for _ in range(3)] == ["a"] * 3


def test_a_job_of_an_asyncio_node_may_be_a_coroutine_and_fail(caplog):
    async def run():
        has_failed, has_run = asyncio.Event(), asyncio.Event()
        async with bruit.aio.Node("a", bind="127.0.0.1:0", profile="local") as node:

            @every(node, "100ms")
            async def tidy():
                if not has_failed.is_set():
                    has_failed.set()
                    raise ValueError("the first time")
                has_run.set()

            await asyncio.wait_for(has_run.wait(), 20)

    asyncio.run(run())
    assert "tidy failed" in caplog.text


def test_a_job_needs_a_running_node_and_an_interval():
    node = alone("a")
    with pytest.raises(bruit.StateError):
        every(node, "1s")
    with node:
        for interval, at in ((0, 0), (None, 0), ("1s", "1s")):
            with pytest.raises(bruit.InvalidError):
                every(node, interval, at=at)

        async def job():
            pass

        with pytest.raises(TypeError, match="coroutine"):
            every(node, "1s")(job)


def test_a_run_that_fell_due_while_no_member_had_the_job_is_made_up_once(voter):
    runs = []
    with client(voter) as node:
        every(node, DAY, at=(time.time() - 60) % DAY, name="report")(lambda: runs.append("new"))
        until(lambda: record(voter, "report"), 30)
    at = time.time() % DAY
    with client(voter) as strict, client(voter) as a, client(voter) as b:
        every(strict, DAY, at=at, name="report", catch_up=False)(lambda: runs.append("strict"))
        for node in (a, b):
            every(node, DAY, at=at, name="report")(lambda: runs.append("late"))
        until(lambda: b"done" in record(voter, "report"), 30)
    assert runs == ["late"]


def test_a_job_continues_from_the_record_of_the_previous_release(voter):
    keys, today, ran = voter.agreed("bruit.jobs"), int(time.time() // DAY), threading.Event()
    keys.put("upgraded", str(today - 3))
    every(voter, DAY, name="upgraded")(ran.set)
    assert ran.wait(30)
    until(lambda: int(keys.get("upgraded", consistent=True)) >= today, 30)


def test_a_job_still_runs_after_its_interval_is_lengthened(voter):
    for interval in ("50ms", "200ms"):
        with client(voter) as node:
            every(node, interval, name="slower")((ran := threading.Event()).set)
            assert ran.wait(30)


def test_a_duplicate_name_is_refused_with_voters_and_a_warning_without(voter, node, caplog):
    every(voter, DAY, name="bill")(print)
    with pytest.raises(bruit.InvalidError, match="'bill' is already registered"):
        cron(voter, "0 0 * * *", name="bill")(print)
    ran = set()
    for tenant in "ab":
        every(node, "50ms")(lambda tenant=tenant: ran.add(tenant))
    until(lambda: len(ran) == 2)
    assert "already registered" in caplog.text


@pytest.mark.parametrize("has_voters", [True, False])
def test_a_running_job_can_finish_its_writes_before_the_node_leaves(voter, has_voters):
    began, finished = threading.Event(), []
    with client(voter, leave_timeout=30) if has_voters else alone(leave_timeout=30) as node:

        @every(node, "50ms")
        def job():
            began.set()
            until(lambda: node._jobs._is_closed, 30)
            finished.append(node.map("results").put("job", b"done"))

        assert began.wait(30)
    assert len(finished) == 1


def test_a_cron_job_runs(voter):
    with client(voter) as node:
        cron(node, "* * * * * *", timezone="Asia/Kolkata", name="each second")((ran := threading.Event()).set)
        assert ran.wait(30)


@pytest.mark.parametrize(
    "expected",
    [
        ["2025-03-29T02:30+01:00", "2025-03-30T03:00+02:00", "2025-03-31T02:30+02:00"],
        ["2025-10-25T02:30+02:00", "2025-10-26T02:30+02:00", "2025-10-27T02:30+01:00"],
    ],
    ids=["skipped", "repeated"],
)
def test_a_daily_job_is_due_once_when_daylight_saving_time_changes(expected):
    schedule, times = Cron("30 2 * * *", "Europe/Paris"), [int(datetime.fromisoformat(at).timestamp()) for at in expected]
    for due, following in zip(times, times[1:]):
        for now in (*range(due, following, 600), following - 0.5):
            run = schedule.latest(now)
            assert (run.due, schedule.after(run)) == (due, following)


def test_a_bad_cron_schedule_is_refused(node):
    for expression in ("* * *", "61 * * * *", "0 0 30 2 *"):
        with pytest.raises(bruit.InvalidError, match="cron expression"):
            cron(node, expression)
    with pytest.raises(bruit.InvalidError, match="Mars/Olympus"):
        cron(node, "* * * * *", timezone="Mars/Olympus")
