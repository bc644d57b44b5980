"""Typed events, and state that is computed from events, each of which counts exactly once."""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass

import bruit
import bruit.aio
import pytest
from bruit.projections import Projection, TypedLog
from conftest import until


@dataclass
class Paid:
    order: str
    amount: int


@dataclass
class Sent:
    order: str
    carrier: str


# Typed events.


def test_events_are_objects(bruit_cluster):
    ours, theirs = (TypedLog(node.log("orders"), Paid, Sent) for node in bruit_cluster(2))
    ours.append(Paid("17", 20)).wait("all", timeout=20)
    ours.append(Sent("17", "post")).wait("all", timeout=20)
    assert [theirs.value(event) for event in theirs.log.read()] == [Paid("17", 20), Sent("17", "post")]
    (event,) = theirs.log.read("Paid")
    assert json.loads(event.data) == {"version": 1, "value": {"order": "17", "amount": 20}}


def test_a_reader_goes_on_after_classes_and_versions_that_it_does_not_know(node):
    class SentNow:
        def __init__(self, order, carrier, weight):
            self.order, self.carrier, self.weight = order, carrier, weight

    def load(value, version):
        return SentNow(value["order"], value["carrier"], value["weight"] if version >= 2 else 0)

    old, new = TypedLog(node.log("orders"), Sent), TypedLog(node.log("orders"), Paid)
    new.add(SentNow, "Sent", version=2, load=load)
    old.append(Sent("1", "post"))
    new.append(SentNow("2", "ship", 7))
    new.append(Paid("3", 1))
    old.append(Sent("4", "post"))
    assert [old.value(event) for event in old.log.read()] == [Sent("1", "post"), None, None, Sent("4", "post")]
    assert [new.value(event).weight for event in new.log.read("Sent")] == [0, 7, 0]


def test_each_log_has_classes_of_its_own(node):
    orders, other = TypedLog(node.log("orders"), Paid), TypedLog(node.log("orders"))
    other.add(Sent, "Paid")
    with pytest.raises(bruit.InvalidError, match="another name"):
        orders.add(Sent, "Paid")
    with pytest.raises(bruit.InvalidError, match="have the name 'Paid'"):
        orders.add(Paid, "Payed")
    with pytest.raises(bruit.InvalidError, match="1 or more"):
        orders.add(Sent, version=0)
    with pytest.raises(bruit.InvalidError, match="have no name here"):
        orders.append(Sent("1", "post"))
    orders.append(Paid("1", 1))
    (event,) = orders.log.read()
    with pytest.raises(bruit.CorruptError, match="is no Paid"):
        other.value(event)
    orders.log.append(b"{", topic="Paid")
    *_, event = orders.log.read()
    with pytest.raises(bruit.CorruptError, match="is no Paid"):
        orders.value(event)


# Projections.


def count(counts, event):
    counts[event.topic] = counts.get(event.topic, 0) + 1


def test_a_projection_goes_on_from_its_snapshot(node, tmp_path):
    orders, path = node.log("orders"), tmp_path / "counts.json"
    orders.append_all([("paid", b""), ("sent", b""), ("paid", b"")])
    counts = Projection(orders, dict, count, path=path, every=2)
    assert counts.catch_up().state == {"paid": 2, "sent": 1}
    assert counts.catch_up().state == {"paid": 2, "sent": 1}, "nothing is new"
    again = Projection(orders, dict, count, path=path)
    assert again.state == {"paid": 1, "sent": 1}, "the snapshot after two events"
    assert again.catch_up().state == counts.state and again.missing == 0
    again.save()
    assert Projection(orders, dict, count, path=path).state == counts.state
    assert [file.name for file in tmp_path.iterdir()] == ["counts.json"]
    fresh = Projection(orders, dict, count, path=path, version=2)
    assert fresh.state == {} and fresh.position is None, "another version begins anew"
    again.rebuild()
    assert again.state == {} and again.catch_up().state == counts.state

    handler = orders.on_event(again.take, position=again.position)
    orders.append(b"", topic="paid")
    until(lambda: again.state["paid"] == 3)
    handler.cancel()


def test_a_snapshot_fits_the_copy_of_another_member(bruit_cluster):
    nodes = bruit_cluster(2)
    ours, theirs = (node.log("orders") for node in nodes)
    ours.append_all([("paid", b""), ("sent", b"")])
    theirs.append(b"", topic="paid").wait("all", timeout=20)
    here = Projection(ours, dict, count).catch_up(20)
    ours.append(b"", topic="sent").wait("all", timeout=20)
    there = Projection(theirs, dict, count)
    assert there.restore(here.snapshot()) and there.state == {"paid": 2, "sent": 1}
    assert there.catch_up(20).state == {"paid": 2, "sent": 2} and there.missing == 0


def test_no_event_counts_twice_after_a_crash(bruit_cluster, script, tmp_path):
    nodes = bruit_cluster(1)
    orders = nodes[0].log("orders")
    orders.append_all([("", b"%d" % number) for number in range(1, 101)])
    program = """
        import json, os, sys
        import bruit
        from bruit.projections import Projection

        options, path, last = json.loads(sys.argv[1]), sys.argv[2], int(sys.argv[3])

        def add(state, event):
            state["sum"] += int(event.data)
            if event.number == last:
                print("dies", flush=True)
                os._exit(9)

        with bruit.Node(**options) as node:
            total = Projection(node.log("orders"), lambda: {"sum": 0}, add, path=path, every=7)
            print("begins at", total.state["sum"], flush=True)
            total.catch_up()
            total.save()
            print("sum", total.state["sum"], total.missing, flush=True)
    """
    options = json.dumps({**nodes.options, "name": "reader", "seeds": nodes.seeds()})
    sums = []
    for last in (30, 30, 75, 0):
        run = script(program, options, str(tmp_path / "sum.json"), str(last))
        sums.append(int(run.expect("begins at ")))
        if last:
            run.expect("dies")
            run.process.wait(20)
    # Snapshots are after events 28 and 70.
    assert sums == [0, 28 * 29 // 2, 28 * 29 // 2, 70 * 71 // 2]
    assert run.expect("sum ") == "5050 0"


def test_states_that_json_would_change_are_refused(node, tmp_path):
    orders, path = node.log("orders"), tmp_path / "numbers.json"
    orders.append(b"7")

    def add(numbers, event):
        return numbers | {int(event.data)}

    with pytest.raises(TypeError):
        Projection(orders, set, add, path=path).catch_up().save()
    with pytest.raises(TypeError, match="would change it"):
        Projection(orders, lambda: {1: 2}, lambda state, event: None).catch_up().snapshot()
    assert not path.exists()
    numbers = Projection(orders, set, add, path=path, dump=sorted, load=set).catch_up()
    numbers.save()
    assert Projection(orders, set, add, path=path, dump=sorted, load=set).state == {7}
    before = numbers.snapshot()
    for wrong in ("", "{}", "[]", '{"version": 1}', before.replace("[7]", "7")):
        with pytest.raises(bruit.CorruptError, match="no snapshot"):
            numbers.restore(wrong)
    assert numbers.snapshot() == before
    with pytest.raises(bruit.InvalidError, match="1 or more"):
        Projection(orders, set, add, every=0)


def test_an_event_whose_handler_fails_was_not_applied(node):
    orders = node.log("orders")
    orders.append_all([("", b"1"), ("", b"x"), ("", b"3")])
    total = Projection(orders, lambda: 0, lambda state, event: state + int(event.data))
    with pytest.raises(ValueError):
        total.catch_up()
    assert total.state == 1
    assert [event.data for event in orders.read(position=total.position)] == [b"x", b"3"]


def test_coroutines(tmp_path):
    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0", profile="local") as node:
            orders = TypedLog(node.log("orders"), Paid)
            await (await orders.append(Paid("1", 5))).wait("all", timeout=20)
            counts = Projection(orders.log, dict, count)
            assert (await counts.acatch_up()).state == {"Paid": 1}

    asyncio.run(main())
