"""Consumer groups and idempotent appends, with consumers that exit, die or freeze."""

from __future__ import annotations

import asyncio
import json
import time
from concurrent.futures import ThreadPoolExecutor

import bruit
import bruit.aio
import pytest
from conftest import Script, alone, until

# Takes jobs until the data of one says how to end.
WORKER = """
    import json, os, sys, threading
    import bruit

    with bruit.Node(**json.loads(sys.argv[1])) as node:
        for job in node.log("jobs").consume("workers", **json.loads(sys.argv[2])):
            print("got", job.data.decode(), job.attempt)
            if job.data == b"crash":
                os._exit(0)
            if job.data == b"hang":
                threading.Event().wait()
            job.ack()
            if job.data.startswith(b"exit"):
                break
"""

with_and_without_voters = pytest.mark.parametrize("voters", [{}, {"quorum": "n0", "quorum_lease": "5s"}], ids=["none", "voters"])


@pytest.fixture
def worker(script):
    return lambda nodes, **options: script(WORKER, json.dumps({**nodes.options, "seeds": nodes.seeds()}), json.dumps(options))


def fill(log, *data, topic=""):
    return log.append_all([(topic, str(one).encode()) for one in data])


def lag(log):
    return sum(group.lag for group in log.readers())


def drain(consumer):
    return [job.ack() or int(job.data) for job in consumer]


@with_and_without_voters
@pytest.mark.slow
def test_each_event_goes_to_one_consumer_of_each_group(bruit_cluster, voters):
    logs = [node.log("jobs") for node in bruit_cluster(3, **voters)]
    fill(logs[0], *range(3000)).wait(2, 30)
    consumers = [logs[0].consume("audit"), *(log.consume("billing") for log in logs)]
    with ThreadPoolExecutor(4) as pool:
        results = pool.map(drain, consumers)
        try:
            until(lambda: all([group.lag for group in log.readers()] == [0, 0] for log in logs), 60)
        finally:
            for consumer in consumers:
                consumer.close()
        audited, *billed = results
    assert sorted(audited) == sorted(number for share in billed for number in share) == list(range(3000))


@with_and_without_voters
@pytest.mark.slow
def test_progress_outlives_short_lived_consumers(bruit_cluster, worker, voters):
    nodes = bruit_cluster(1, **voters)
    fill(nodes[0].log("jobs"), *(f"exit{number}" for number in range(4)))
    assert [worker(nodes).succeed(60) for _ in range(4)] == [f"got exit{number} 1\n" for number in range(4)]


@with_and_without_voters
@pytest.mark.parametrize("fate", [Script.kill, Script.pause])
@pytest.mark.slow
def test_the_job_of_a_lost_coordinator_is_redelivered_before_its_timeout(bruit_cluster, worker, voters, fate):
    nodes = bruit_cluster(1, **voters)
    jobs = nodes[0].log("jobs")
    fill(jobs, "first", "hang")
    process = worker(nodes, ack_timeout=3600)
    process.expect("got hang", 60)
    until(lambda: [(group.lag, group.unacked) for group in jobs.readers()] == [(1, 1)])
    fate(process)
    job = jobs.consume("workers").next(60)
    assert (job.data, job.attempt) == (b"hang", 2)


def test_a_job_that_crashes_its_only_member_becomes_a_dead_letter(script, tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        fill(node.log("jobs"), "before", "crash", "exit", topic="t")
    options = json.dumps({"name": "a", "bind": "127.0.0.1:0", "data_dir": str(tmp_path)})
    runs = [script(WORKER, options, '{"max_attempts": 2, "ordered": true}').succeed(60) for _ in range(3)]
    assert runs == ["got before 1\ngot crash 1\n", "got crash 2\n", "got exit 1\n"]
    with alone("a", data_dir=tmp_path) as node:
        assert [letter.data for letter in node.log("jobs").read("dead-letter/workers/t")] == [b"crash"]
        assert list(node.log("jobs").consume("workers", timeout=0)) == []


def test_timeouts_retries_and_the_last_attempt(node):
    jobs = node.log("jobs")
    fill(jobs, 1)
    late = jobs.consume("g", ack_timeout=0.01).next(30)
    consumer = jobs.consume("g", max_attempts=3, dead_letter="dead")
    second = consumer.next(30)
    with pytest.raises(bruit.LostError, match="timed out"):
        late.extend(1)
    began = time.monotonic()
    second.retry(after=0.2)
    third = consumer.next(30)
    assert (third.attempt, third.id) == (3, late.id) and time.monotonic() - began >= 0.2
    third.extend(0)
    assert jobs.consume("undertaker", "dead").next(30).data == b"1"


@pytest.mark.parametrize("limit", [{"max_unacked": 2}, {"concurrency": 2}, {"ordered": True}])
def test_a_limit_holds_back_the_next_job(node, limit):
    jobs = node.log("jobs")
    jobs.append_all([("a", b"1"), ("b", b"2"), ("a", b"3")])
    consumer = jobs.consume("g", **limit)
    first, second = consumer.next(30), consumer.next(30)
    assert (first.data, second.data, consumer.next(0.2)) == (b"1", b"2", None)
    first.reject()
    assert consumer.next(30).data == b"3"


def test_a_consumer_gets_events_that_only_another_replica_retains(bruit_cluster):
    keeper, forgetful = bruit_cluster(2)
    jobs = forgetful.log("jobs", keep_events=10)
    # `wait` would race with retention: a replica that has expired part of a batch does not confirm it.
    fill(keeper.log("jobs"), *range(9000))
    until(lambda: jobs.is_complete and len(jobs) == 10 and forgetful.stats()["event_log_records"] < 5000, 60)
    consumer = jobs.consume("g")
    assert sorted(drain(consumer.next(30) for _ in range(9000))) == list(range(9000))


def test_events_that_nobody_retains_are_a_gap(node, caplog):
    jobs = node.log("jobs", keep_events=10)
    fill(jobs, 0)
    with jobs.consume("g") as consumer:
        consumer.next(30).ack()
    until(lambda: jobs.readers()[0].members == 0)
    fill(jobs, *range(1, 9000))
    until(lambda: node.stats()["event_log_records"] < 1000)
    job = jobs.consume("g").next(30)
    assert job.missing == int(job.data) - 1 > 0
    until(lambda: f"skipped {job.missing} events" in caplog.text)


def test_an_idempotency_key_holds_across_threads_restarts_and_members(tmp_path):
    with alone("a", data_dir=tmp_path) as node, ThreadPoolExecutor(8) as pool:
        jobs = node.log("jobs")
        results = list(pool.map(lambda n: jobs.append(b"", idempotency_key=n // 8), range(80)))
        assert sum(not result.is_duplicate for result in results) == len({result.number for result in results}) == 10
    with alone("a", data_dir=tmp_path) as a:
        assert a.log("jobs").append(b"", idempotency_key="3").is_duplicate
        with alone("b", seeds=[a.address]) as b:
            again = b.log("jobs").append_all([("", b""), ("", b"")], idempotency_key=b"9")
            again.wait(1, 30)
        assert again.is_duplicate and len(list(a.log("jobs").read())) == len(a.log("jobs")) == 10


def test_asyncio():
    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0") as node:
            jobs = node.log("jobs")
            assert [(await jobs.append(b"1", idempotency_key=1)).is_duplicate for _ in range(2)] == [False, True]
            async for job in jobs.consume("g"):
                job.ack()
                break
            assert [job async for job in jobs.consume("g", timeout=0)] == [] and lag(jobs) == 0
            assert await jobs.redrive("g") == 0
            with pytest.raises(bruit.NotFoundError):
                await jobs.delete_group("g", "other")

    asyncio.run(main())


@pytest.mark.parametrize("option", [{"group": ""}, {"ack_timeout": 0}, {"max_attempts": -1}, {"dead_letter": "x" * 65}])
def test_a_bad_option_is_named(node, option):
    with pytest.raises(bruit.InvalidError, match=next(iter(option))):
        node.log("jobs").consume(**{"group": "g", **option})


def test_a_group_cannot_skip_topics_that_its_member_may_not_read(node):
    with pytest.raises(bruit.RefusedError, match="salary"):
        node.log("staff", rules={"salary": ("boss", "*")}).consume("g")


def test_restricted_events_get_no_public_dead_letters_and_no_purge_by_a_reader(node):
    staff = node.log("staff", rules={"salary": ("a", "boss")})
    with pytest.raises(bruit.RefusedError, match="dead_letter"):
        staff.consume("g")
    with pytest.raises(bruit.RefusedError, match="may not write"):
        staff.purge()


@pytest.mark.parametrize("end", [lambda node: node.log("jobs").close(), bruit.Node.leave, bruit.Node.stop])
def test_a_rejection_just_before_the_end_is_stored(tmp_path, end):
    for number in range(8):
        with alone("a", data_dir=tmp_path) as node:
            fill(node.log("jobs"), number)
            job = node.log("jobs").consume("g").next(30)
            assert (int(job.data), len(node.log("jobs"))) == (number, 2 * number + 1)
            job.reject()
            end(node)


def test_a_purge_clears_keys_and_the_jobs_of_a_member_that_returns(node, tmp_path):
    for number in range(5):
        with alone("b", seeds=[node.address], data_dir=tmp_path) as b:
            assert not node.log("jobs").append(b"%d" % number, idempotency_key="same").is_duplicate
            assert int(b.log("jobs").consume("g").next(30).data) == number
        node.log("jobs").purge()


def test_events_that_expire_before_the_first_coordinator_are_a_gap():
    voters = {"quorum": "b", "quorum_lease": "1s"}
    with alone("a", **voters) as a:
        jobs = a.log("jobs", keep_events=10)
        fill(jobs, 0)
        consumer = jobs.consume("g")
        fill(jobs, *range(1, 9000))
        until(lambda: a.stats()["event_log_records"] < 1000)
        with alone("b", seeds=[a.address], **voters):
            job = consumer.next(60)
    assert job.missing == int(job.data) > 0


def test_a_job_that_crashes_a_worker_without_a_disk_runs_out_of_attempts(bruit_cluster, worker):
    nodes = bruit_cluster(1)
    jobs = nodes[0].log("jobs")
    fill(jobs, "crash", "exit")
    runs = [worker(nodes, max_attempts=2, ordered=True).succeed(60) for _ in range(2)]
    assert runs == ["got crash 1\n", "got crash 2\n"]
    assert jobs.consume("workers", max_attempts=2, ordered=True).next(60).data == b"exit"


@pytest.mark.slow
def test_the_progress_over_many_writers_survives_a_crash(script, tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        for number in range(60):
            with node.log("jobs") as jobs:
                fill(jobs, number)
        fill(node.log("jobs"), "crash", "exit")
    options = json.dumps({"name": "a", "bind": "127.0.0.1:0", "data_dir": str(tmp_path)})
    runs = [script(WORKER, options, '{"max_attempts": 1}').succeed(60) for _ in range(2)]
    assert runs[0].endswith("got 59 1\ngot crash 1\n") and runs[1] == "got exit 1\n"


def test_an_ordered_group_runs_the_job_of_a_new_producer_last(node):
    fill(node.log("jobs"), 1, 2)
    time.sleep(0.002)  # Timestamps have a resolution of 1 ms.
    with alone("b", seeds=[node.address]) as producer:
        jobs = producer.log("jobs")
        fill(jobs, 3)
        consumer = jobs.consume("g", ordered=True)
        assert drain(consumer.next(30) for _ in range(3)) == [1, 2, 3]


def test_delayed_retries_do_not_count_towards_max_unacked(node):
    jobs = node.log("jobs")
    fill(jobs, *range(4))
    consumer = jobs.consume("g", max_unacked=2)
    for _ in range(3):
        consumer.next(30).retry(after=3600)
    assert consumer.next(30).data == b"3"


@pytest.mark.slow
def test_the_jobs_behind_a_delayed_one_do_not_crowd_out_other_topics(node):
    jobs = node.log("jobs")
    for number in range(270):
        jobs.append(b"%250000d" % number, "stuck")
    fill(jobs, 270, topic="other")
    consumer = jobs.consume("g", ordered=True)
    while (job := consumer.next(60)).topic == "stuck":
        job.retry(after=0.2)
    job.ack()
    assert drain(consumer.next(60) for _ in range(270)) == list(range(270))


def test_a_full_queue_refuses_appends_until_jobs_are_finished(node):
    jobs = node.log("jobs", keep_events=3, keep_unacked=True)
    fill(jobs, 0, 1)
    jobs.append(b"2", idempotency_key="k")
    with pytest.raises(bruit.LimitError, match="wait for a first group would exceed keep_events = 3"):
        fill(jobs, 3)
    assert jobs.append(b"2", idempotency_key="k").is_duplicate
    consumer = jobs.consume("g")
    consumer.next(30).ack()
    fill(jobs, 3)
    with pytest.raises(bruit.LimitError, match='group "g"'):
        fill(jobs, 4)
    consumer.next(30).reject()
    assert drain(consumer.next(30) for _ in range(2)) == [2, 3]
    with pytest.raises(bruit.InvalidError, match="compaction"):
        node.log("compacted", keep_of_topic=1, keep_unacked=True)


def test_retention_waits_for_unfinished_jobs(node):
    jobs, clock = node.log("jobs", keep_time=0.01, keep_unacked=True), node.log("clock", keep_time=0.01)
    fill(jobs, 1, 2)
    fill(clock, 0)
    until(lambda: len(clock) == 0)
    assert len(list(jobs.read())) == 2
    consumer = jobs.consume("g")
    assert drain(consumer.next(30) for _ in range(2)) == [1, 2]
    until(lambda: len(jobs) == 0)


def test_only_a_new_group_starts_from_a_time_and_a_deleted_one_is_new(bruit_cluster):
    jobs, other = (node.log("jobs") for node in bruit_cluster(2))
    fill(jobs, 0)
    time.sleep(0.002)  # Timestamps have a resolution of 1 ms.
    since = time.time()
    fill(jobs, 1, 2).wait(1, 30)
    for number, start in enumerate([since, since + 3600], 1):
        with jobs.consume("g", since=start) as consumer:
            assert drain([consumer.next(30)]) == [number]
            with pytest.raises(bruit.BusyError, match="has consumers"):
                jobs.delete_group("g")
    until(lambda: [group.members for group in other.readers()] == [0])
    other.delete_group("g")
    until(lambda: jobs.readers() == [])
    with pytest.raises(bruit.NotFoundError, match="no such group"):
        jobs.delete_group("g")
    assert jobs.consume("g").next(30).data == b"0"


def group_metrics(node):
    samples = (line.split() for line in node.metrics().splitlines() if line.startswith("bruit_group_") and 'group="g"' in line)
    return [float(value) for _, value in samples]


def test_metrics_follow_a_job_through_its_dead_letter_and_a_redrive(tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        jobs = node.log("jobs")
        jobs.consume("g").close()
        fill(jobs, 1, 2, topic="mail")
        until(lambda: group_metrics(node)[1] > 0)
        assert group_metrics(node)[::2] == [2, 0]
        consumer = jobs.consume("g", dead_letter="dead")
        consumer.next(30).reject()
        consumer.next(30).ack()
        until(lambda: group_metrics(node) == [0, 0, 1])
    with alone("a", data_dir=tmp_path) as node:
        jobs = node.log("jobs")
        assert group_metrics(node) == [0, 0, 1]
        assert [jobs.redrive("g"), jobs.redrive("g"), group_metrics(node)[::2]] == [1, 0, [1, 0]]
        job = jobs.consume("g").next(30)
        assert (job.topic, job.data, job.attempt) == ("mail", b"1", 1)
        assert drain(jobs.consume("audit", timeout=0)) == [1, 2]
