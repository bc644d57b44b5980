"""Event logs: all members keep the events, and each reader gets them once and in order."""

from __future__ import annotations

import copy
import os
import sys
import threading
import time
from datetime import timedelta

import bruit
import pytest
from conftest import alone, until


def test_every_member_gets_every_event_once_and_late_ones_get_what_is_kept(bruit_cluster):
    nodes = bruit_cluster(2)
    ours, theirs = (node.log("orders") for node in nodes)
    before = time.time()
    first = ours.append(b"1", topic="paid")
    assert ours.append_all([("sent", b"2"), ("paid", memoryview(b"3"))]).number == first.number + 2 == 3
    ours.append(b"4").wait("all", timeout=20)
    events = list(theirs.read(timeout=20))
    assert [(event.topic, event.data) for event in events] == [("paid", b"1"), ("sent", b"2"), ("paid", b"3"), ("", b"4")]
    assert [event.number for event in events] == [1, 2, 3, 4] and len({event.writer for event in events}) == 1
    assert {(event.member, event.is_own, event.missing) for event in events} == {("n0", False, 0)}
    assert before - 1 < events[0].created < time.time() + 1
    assert "n0 1 'paid' b'1'" in repr(events[0])

    assert theirs.append(b"5", topic="paid").number == 1
    late = nodes.add().log("orders")
    assert [event.data for event in late.read("paid", timeout=20)] == [b"1", b"3", b"5"]
    assert late.is_complete and len(late) == 5
    until(lambda: len(ours) == 5)
    assert [event.data for event in ours.read(own=False)] == [b"5"]
    assert [event.data for event in ours.read("paid", own=True)] == [b"1", b"3"]


def test_a_named_reader_goes_on_after_what_it_has_done(node):
    orders = node.log("orders")
    orders.append_all([("", b"%d" % number) for number in range(4)])
    with orders.follow("billing") as reader:
        assert [next(reader).data for _ in range(3)] == [b"0", b"1", b"2"]
        orders.follow("billing").close()
    for event in orders.follow("billing"):
        event.done()
        if event.data == b"1":
            break
    assert orders.follow("billing").next().data == b"2"
    assert orders.follow("other").next().data == b"0", "each name has its own place"
    assert [event.data for event in orders.read(position=event.position)] == [b"2", b"3"]
    with pytest.raises(bruit.InvalidError, match="has no name"):
        next(orders.follow()).done()
    with pytest.raises(bruit.InvalidError, match="not both"):
        orders.follow("billing", position=event.position)
    with pytest.raises(bruit.InvalidError, match="1 to 255 bytes"):
        orders.follow("")


def test_events_tell_which_came_first(bruit_cluster):
    ours, theirs = (node.log("chat") for node in bruit_cluster(2))
    ours.append(b"question").wait("all", timeout=20)
    theirs.append(b"answer").wait("all", timeout=20)
    question, answer = ours.read()
    assert (ours.compare(question, answer), ours.compare(answer, question)) == ("before", "after")
    assert theirs.compare(question, question) == "equal"
    strange = next(ours.read())
    strange.number = 7
    with pytest.raises(bruit.NotFoundError):
        ours.compare(strange, answer)


def test_a_gap_is_told_with_the_next_event(node):
    orders = node.log("orders")
    orders.append_all([("", b"1"), ("", b"2")])
    strange = next(orders.follow()).position + (1 << 40)
    assert [(event.data, event.missing) for event in orders.read(position=strange)] == [(b"1", -1), (b"2", 0)]


def test_a_reader_waits_for_events_to_come(bruit_cluster):
    ours, theirs = (node.log("chat") for node in bruit_cluster(2))
    got = []

    def read():
        for event in theirs.follow(timeout=20):
            got.append(event.data)
            if event.data == b"end":
                return

    thread = threading.Thread(target=read)
    thread.start()
    for number in range(500):
        ours.append(b"%d" % number)
    ours.append(b"end")
    thread.join(20)
    assert got == [*(b"%d" % number for number in range(500)), b"end"]
    with theirs.follow(timeout=0.01) as reader:
        assert len(list(reader)) == 501, "the iteration ends after the timeout"
        ours.append(b"more")
        assert reader.next(20).data == b"more"


def test_a_log_keeps_what_the_options_say():
    with alone("a", keep_events=1000, keep_time=timedelta(days=7)) as node:
        check_news(node.log("news"))
    with alone("a") as node:
        check_state(node.log("state", keep_of_topic=1))
        news = node.log("members", keep_of_member=10)
        news.append_all([("", b"%d" % number) for number in range(50)])
        until(lambda: [event.data for event in news.read()][-10:] == [b"%d" % number for number in range(40, 50)])
        until(lambda: len(news) == 10)
        with pytest.raises(bruit.InvalidError):
            node.log("other", keep_bytes="a lot")


def test_all_members_get_the_events_in_one_order(bruit_cluster):
    nodes = bruit_cluster(2, quorum="n1", quorum_lease="200ms")
    logs = [node.log("orders", one_order=True) for node in nodes]
    for number in range(50):
        logs[number % 2].append(b"%d" % number)
    first, second = ([(event.data, event.position) for event in take(log.follow(timeout=20), 50)] for log in logs)
    assert first == second and {data for data, _ in first} == {b"%d" % number for number in range(50)}


def take(events, count):
    return [next(events) for _ in range(count)]


def check_news(news):
    news.append(b"")
    (first,) = news.read()
    for _ in range(20):
        news.append_all([("", b"%d" % number) for number in range(1000)])
    until(lambda: len(news) < 10_000, 20)
    late = next(news.follow(position=first.position))
    assert late.missing == late.number - 2 > 0
    assert len(list(news.read())) == 1000


def check_state(state):
    state.append_all([(topic, b"%d" % number) for number in range(100) for topic in "ab"])
    until(lambda: len(list(state.read())) < 10, 20)
    assert {event.topic: event.data for event in state.read()} == {"a": b"99", "b": b"99"}


def test_closing_ends_readers_and_the_log_can_be_opened_again(node):
    orders = node.log("orders")
    assert node.log("orders").name == "orders" and "EventLog 'orders'" in repr(orders)
    reader = orders.follow()
    threading.Timer(0.05, orders.close).start()
    assert list(reader) == [] and reader.ended
    for call in (lambda: orders.append(b""), orders.read, lambda: len(orders)):
        with pytest.raises(bruit.StateError, match="is closed"):
            call()
    orders.close()
    with node.log("orders") as again:
        again.append(b"1").wait("all", timeout=20)
    stopped = node.log("orders")
    waiting = stopped.follow()
    node.stop()
    assert waiting.next(20) is None
    with pytest.raises(bruit.StateError):
        stopped.append(b"")
    with pytest.raises(bruit.StateError):
        node.log("other")


def test_bad_input_adds_nothing(node):
    orders = node.log("orders")
    with pytest.raises(bruit.InvalidError, match="topic"):
        orders.append(b"", topic="a\n")
    with pytest.raises(bruit.TooBigError):
        orders.append_all([("", b"1"), ("", bytes((256 << 10) + 1))])
    with pytest.raises(TypeError, match="not int"):
        orders.append(5)
    with pytest.raises(TypeError, match="expected a str"):
        node.log(7)
    with pytest.raises(bruit.InvalidError, match="log name"):
        node.log("")
    with pytest.raises(TypeError, match="cannot be copied"):
        copy.copy(orders)
    with pytest.raises(bruit.InvalidError, match="there is no event 7"):
        bruit.Appended(orders._log, 7).wait()
    with pytest.raises(bruit.TimeoutError):
        orders.append(b"1").wait(3, timeout=0.01)
    assert [event.data for event in orders.read()] == [b"1"]


def test_handlers_have_threads_of_their_own(node, caplog):
    orders = node.log("orders")
    got, release = [], threading.Event()

    @orders.on_event(reader="slow", topic="paid")
    def slow(event):
        release.wait(20)
        got.append(event.data)
        event.done()

    fast = []
    handler = orders.on_event(fast.append)
    orders.append_all([("paid", b"1"), ("sent", b"2"), ("paid", b"3")])
    until(lambda: len(fast) == 3)
    assert got == []
    release.set()
    until(lambda: got == [b"1", b"3"])
    slow.cancel()
    handler.cancel()
    assert not slow.active
    orders.append(b"4", topic="paid")
    assert orders.follow("slow").next().data == b"4"

    failing = orders.on_event(lambda event: 1 / 0, topic="sent")
    until(lambda: "ZeroDivisionError" in caplog.text)
    assert failing.active, "an exception does not end it"
    orders.close()
    until(lambda: not failing.active)
    with pytest.raises(TypeError, match="coroutine"):

        async def handler(event): ...

        node.log("orders").on_event(handler)
    node.log("orders").on_event(lambda event: handler(event))
    node.log("orders").append(b"")
    until(lambda: "returned a coroutine" in caplog.text)
    assert len(got) == 2 and len(fast) == 3


def test_stopping_the_node_waits_for_a_handler_that_runs(node):
    orders = node.log("orders")
    begun, may_return, got = threading.Event(), threading.Event(), []

    @orders.on_event
    def slow(event):
        begun.set()
        assert may_return.wait(20)
        got.append(event.data)

    orders.append(b"1")
    assert begun.wait(20)
    with pytest.raises(bruit.TimeoutError, match="is still (running|stopping)"):
        node.stop(0.01)
    may_return.set()
    node.stop()
    assert got == [b"1"] and not slow.active


def test_a_program_that_ends_with_readers_and_handlers_ends_well(script):
    program = """
        import threading
        import bruit

        node = bruit.Node("a", bind="127.0.0.1:0", profile="local", log_level=0).start()
        orders = node.log("orders")
        seen = threading.Event()
        orders.on_event(lambda event: seen.set())
        threading.Thread(target=list, args=[orders.follow()], daemon=True).start()
        orders.append(b"1")
        print(seen.wait(20))
    """
    assert script(program).succeed() == "True\n"


def test_events_and_places_are_on_disk(tmp_path, script):
    program = """
        import os, sys
        import bruit

        with bruit.Node("a", bind="127.0.0.1:0", profile="local", data_dir=sys.argv[1], log_level=0) as node:
            orders = node.log("orders")
            if len(orders) == 0:
                orders.append_all([("", b"%d" % number) for number in range(5)])
                for event, _ in zip(orders.follow("billing"), range(2)):
                    event.done()
            elif len(orders) == 5:
                event = next(orders.follow("billing"))
                print(event.data, event.is_own, event.missing)
                orders.append(b"5")
                os.kill(os.getpid(), 9)
            else:
                print([event.data for event in orders.read()], next(orders.follow("billing")).data)
    """
    script(program, str(tmp_path)).succeed()
    killed = script(program, str(tmp_path))
    assert killed.finish()[:2] == (9 if sys.platform == "win32" else -9, "b'2' False 0\n")
    data = [b"%d" % number for number in range(6)]
    assert script(program, str(tmp_path)).succeed() == f"{data} b'2'\n", "what was appended is there after a kill"


def test_threads_append_at_the_same_time(bruit_cluster):
    logs = [node.log("busy") for node in bruit_cluster(3)]

    def write(log):
        for _ in range(200):
            log.append(b"x")

    threads = [threading.Thread(target=write, args=(log,)) for log in logs * 2]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for log in logs:
        names = [(event.writer, event.number) for _, event in zip(range(1200), log.follow(timeout=20))]
        assert len(set(names)) == 1200
        for writer in {writer for writer, _ in names}:
            assert [number for other, number in names if other == writer] == list(range(1, 401)), "in order"


@pytest.mark.unix("fork")
def test_a_forked_child_cannot_use_the_log():
    with alone("a") as node:
        orders = node.log("orders")
        orders.append(b"1")
        reader = orders.follow()
        child = os.fork()
        if child == 0:
            code = 1
            try:
                orders.append(b"2")
            except bruit.ForkedError:
                try:
                    reader.next(0)
                except bruit.ForkedError:
                    code = 0
            finally:
                os._exit(code)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        assert reader.next(20).data == b"1" and reader.next(0) is None


def test_a_follower_gets_no_event_after_its_log_is_closed():
    with alone() as node:
        orders = node.log("orders")
        orders.append_all([("paid", b"17")] * 100)
        follower = orders.follow("billing")
        next(follower).done()
        orders.close()
        assert list(follower) == []
