"""Periodic jobs and their schedules."""

from __future__ import annotations

import asyncio
import contextlib
import json
import queue
import random
import sys
import threading
import time
import zoneinfo
from datetime import datetime

import bruit
import bruit.aio
import cronsim
import pytest
from bruit.aio import testing
from bruit.jobs import _cron_schedule, cron, every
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
    with pytest.raises(bruit.InvalidError, match='"bill" is already registered'):
        cron(voter, "0 0 * * *", name="bill")(print)
    ran = set()
    for tenant in "ab":
        every(node, "50ms")(lambda tenant=tenant: ran.add(tenant))
    until(lambda: len(ran) == 2)
    until(lambda: "already registered" in caplog.text)


@pytest.mark.parametrize("has_voters", [True, False])
def test_a_running_job_can_finish_its_writes_before_the_node_leaves(voter, has_voters):
    began, is_ending, finished = threading.Event(), threading.Event(), []
    with client(voter, leave_timeout=30) if has_voters else alone(leave_timeout=30) as node:

        @every(node, "50ms")
        def job():
            began.set()
            # The end of the block cannot be observed from here, so the job outlasts it by a margin.
            assert is_ending.wait(30) and node.events(kinds=bruit.events.LeaveDone).next(0.5) is None
            finished.append(node.map("results").put("job", b"done"))

        assert began.wait(30)
        is_ending.set()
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
    schedule = _cron_schedule("30 2 * * *", "Europe/Paris")
    times = [int(datetime.fromisoformat(at).timestamp()) for at in expected]
    for due, following in zip(times, times[1:]):
        for now in (*range(due, following, 600), following - 0.5):
            assert schedule.next_after(now) == following


def test_cron_schedules_mean_what_they_did_with_cronsim():
    fields = [
        ["0", "30", "*", "*/20", "5/25", "10-20/5", "0,45"],
        ["2", "0", "*", "*/6", "1-3", "2,14", "1/12", "23"],
        ["*", "*", "*", "1", "*/2", "L", "LW", "25-31", "1,15", "*,3", "3,*"],
        ["*", "*", "mar,OCT", "*/2", "3-11"],
        ["*", "*", "*", "SUN", "7", "0", "MON-FRI", "*/2", "1/2", "5-7", "0L", "7#4", "sun#5"],
    ]
    changes = {
        "UTC": ["2027-02-27"],
        "Europe/Paris": ["2027-03-27", "2027-10-30"],
        "America/New_York": ["2027-03-13", "2027-11-06"],
    }
    rng = random.Random(1)
    for _ in range(2000):
        expression = rng.choice(["", "", "", "0 ", "10,40 ", "*/30 "]) + " ".join(map(rng.choice, fields))
        name = rng.choice(list(changes))
        schedule, zone = _cron_schedule(expression, name), zoneinfo.ZoneInfo(name)
        now = datetime.fromisoformat(rng.choice(changes[name])).replace(tzinfo=zone).timestamp() + rng.randrange(2 * DAY)
        for _ in range(4):
            matches = cronsim.CronSim(expression, datetime.fromtimestamp(now, zone))
            expected = next(at for match in matches if (at := match.timestamp()) > now)
            assert schedule.next_after(now) == expected, (expression, name, now)
            now = expected


def test_a_schedule_may_have_a_name():
    assert _cron_schedule("@daily", "Asia/Kolkata").next_after(DAY) == 2 * DAY - 5.5 * 3600


@pytest.mark.parametrize(("code", "is_logged"), [(0, False), (3, True)])
def test_a_job_that_exits_runs_again(voter, caplog, code, is_logged):
    runs = queue.SimpleQueue()
    with client(voter) as node:
        every(node, "100ms", name=f"exit {code}")(lambda: runs.put(None) or sys.exit(code))
        for _ in range(3):
            runs.get(timeout=30)
        assert ("failed" in caplog.text, node.stats()["periodic_warnings"] > 0) == (is_logged, is_logged)


def test_a_coroutine_that_exits_spares_its_event_loop():
    async def main():
        runs = asyncio.Queue()
        async with bruit.aio.Node("a", bind="127.0.0.1:0") as node:

            @every(node, "50ms")
            async def tidy():
                runs.put_nowait(None)
                sys.exit(1)

            for _ in range(2):
                await asyncio.wait_for(runs.get(), 30)

    asyncio.run(main())


def test_a_job_warns_of_a_record_from_the_future_and_continues(voter, caplog):
    tomorrow, ran = int(time.time()) + DAY, threading.Event()
    voter.agreed("bruit.jobs").write({"ahead": str(tomorrow), "ahead/bruit.times": json.dumps({"done": float(tomorrow)})})
    with client(voter) as node:
        every(node, "1s", name="ahead")(ran.set)
        assert ran.wait(60)
        until(lambda: "job ahead: its last run is recorded" in caplog.text)
    assert json.loads(record(voter, "ahead"))["done"] <= time.time()


def test_a_job_runs_in_virtual_time_on_simulated_nodes():
    async def scenario(cluster):
        runs = []
        for node in cluster.nodes:
            every(node, "10s", name="tidy")(lambda: asyncio.sleep(1, runs.append(None)))
        await asyncio.sleep(100)
        assert len(runs) in (9, 10)

    testing.simulate(scenario, seeds=[1], quorum="n0,n1,n2", quorum_lease="1s")


def test_a_bad_cron_schedule_is_refused(node):
    for expression in ("* * *", "61 * * * *", "0 0 30 2 *"):
        with pytest.raises(bruit.InvalidError, match="cron expression"):
            cron(node, expression)
    with pytest.raises(bruit.InvalidError, match="Mars/Olympus"):
        cron(node, "* * * * *", timezone="Mars/Olympus")
