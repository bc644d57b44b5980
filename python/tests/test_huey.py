"""The huey storage: huey's own tests, and real consumers with separate producers."""

from __future__ import annotations

import ast
import datetime
import runpy
from concurrent.futures import ThreadPoolExecutor

import bruit
import huey
import pytest
import upstream
from bruit.huey import BruitHuey, BruitStorage
from conftest import until
from web_server import Server

ADAPTER = """
import datetime, time, unittest, uuid
import bruit, bruit.huey
from base import BaseTestCase, slow_test
from huey.api import chord
from huey.constants import EmptyData

{}

class TestBruit(StorageTests, BaseTestCase):
    def get_huey(self):
        huey = bruit.huey.BruitHuey(self.id(), utc=False, directory="state", quorum_lease="1s")
        if "queue_methods" in self.id() or "consumer" in self.id():
            huey.storage.enqueue(b"waits for the group's coordinator")
            while not huey.storage.dequeue():
                pass
        return huey
"""

TASKS = """
import os, pathlib, signal
from bruit.huey import BruitHuey

huey = BruitHuey(directory=pathlib.Path(__file__).parent / "state", quorum_lease="1s", read_timeout=0.1)

@huey.task()
def total(numbers):
    return sum(numbers)

@huey.task()
def crash_once():
    if huey.put_if_empty("crashed", os.getpid()):
        os.kill(os.getpid(), 9)
    return os.getpid()
"""


@pytest.mark.slow
def test_the_tests_of_huey_pass(tmp_path, monkeypatch):
    upstream.extract("huey", tmp_path / "source", "huey/tests/base.py", "huey/tests/test_storage.py")
    tests = tmp_path / "source/huey/tests"
    # Importing the whole module would connect to the default ports of Redis and other servers.
    module = ast.parse((tests / "test_storage.py").read_bytes())
    (generic,) = (one for one in module.body if getattr(one, "name", "") == "StorageTests")
    (tests / "test_bruit.py").write_text(ADAPTER.format(ast.unparse(generic)))
    monkeypatch.setenv("HUEY_SLOW_TESTS", "1")
    upstream.run(tests, "test_bruit.py", timed=["put_if_empty_ttl", "consumer_integration"])


@pytest.mark.unix("huey's process workers")
@pytest.mark.slow
def test_a_consumer_runs_the_tasks_of_other_processes_despite_a_crash(tmp_path, script):
    producer = """
    import sys
    sys.path.append(sys.argv[1])
    from tasks import total
    revoked = total([0])
    revoked.revoke(revoke_once=False)
    print(revoked.id, total([1, 2]).id)
    """
    (tmp_path / "tasks.py").write_text(TASKS)
    revoked, early = script(producer, str(tmp_path)).succeed(90).split()

    tasks = runpy.run_path(str(tmp_path / "tasks.py"), run_name="tasks")
    queue, total, wait = tasks["huey"], tasks["total"], {"blocking": True, "timeout": 60, "max_delay": 0.05}
    with queue.storage.node:
        assert [task.id for task in queue.pending()] == [revoked, early]
        command = "huey.bin.huey_consumer tasks.huey --workers 2 --worker-type process --graceful-signal TERM"
        with Server(tmp_path, *command.split()):
            assert queue.result(early, preserve=True, **wait) == 3
            delayed = total.schedule(([4, 5],), delay=0.5)
            assert queue.enqueue(huey.chord([total.s([n]) for n in range(5)], total)).get(**wait) == 10
            assert delayed.get(**wait) == 9
            assert tasks["crash_once"]().get(**wait) != queue.get("crashed")
            until(lambda: queue.pending_count() == queue.scheduled_count() == 0, 60)
        assert early in queue.all_results() and revoked not in queue.all_results()


def test_each_due_task_lock_and_count_goes_to_one_member(tmp_path):
    now, tasks = datetime.datetime(2030, 1, 1), [b"%d" % number for number in range(10)]
    with bruit.worker(tmp_path, quorum_lease="1s") as a, bruit.worker(tmp_path, quorum_lease="1s") as b:
        storages = [BruitStorage(node=node) for node in (a, b)]
        for task in tasks:
            storages[0].add_to_schedule(task, now)
        until(lambda: storages[1].schedule_size() == len(tasks), 60)
        with ThreadPoolExecutor(4) as pool:
            assert sorted(sum(pool.map(lambda one: one.read_schedule(now), storages), [])) == tasks
            assert sorted(pool.map(lambda one: one.put_if_empty("lock", b""), storages)) == [False, True]
            assert sorted(pool.map(lambda one: one.incr("count"), storages * 5)) == list(range(1, 11))


def test_only_results_are_evicted(tmp_path, caplog):
    queue = BruitHuey(directory=tmp_path, result_bytes="1MiB", quorum_lease="1s")
    with queue.storage.node, queue.lock_task("report") as lock:
        queue.put_result("chord:1:0", "small")
        queue.put_result("chord:1:1", bytes(100_000))
        assert "'chord:1:1' is only cached" in caplog.text
        for number in range(20):
            queue.put_result(str(number), bytes(100_000))
        assert (queue.get("0"), queue.get("chord:1:0"), lock.is_locked()) == (None, "small", True)
        with pytest.raises(NotImplementedError, match="priorities"):
            queue.storage.enqueue(b"urgent", priority=1)


def test_a_task_that_is_never_acknowledged_becomes_a_dead_letter(node, caplog):
    storage = BruitStorage(node=node, max_attempts=2)
    storage.enqueue(b"task")
    for _ in range(2):
        receipt = until(lambda: storage.reserve()[1], 60)
        assert storage.touch(receipt, 0.01)
    assert "this is attempt 2" in caplog.text
    assert node.log("huey/huey").follow(topic="dead-letter").next(60).data == b"task"
    assert not storage.touch(receipt)
    until(lambda: storage.queue_size() == 0, 60)
