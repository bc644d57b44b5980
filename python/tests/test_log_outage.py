"""A log is damaged while its only intact copy is down. It waits for that copy, and so do the members that catch up from it."""

from __future__ import annotations

import json
import os

import bruit
import pytest
from conftest import alone, until

EVENTS = 600
LIMIT = 60
COMPACTED = {"keep_of_topic": 1}

MEMBER = f"""
    import json, sys, time
    import bruit

    name, role, options = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
    one_order = "quorum" in options
    node = bruit.Node(name, bind="127.0.0.1:0", **options).start()
    orders = node.log("orders", one_order=one_order)
    if role == "overwrite":
        for number in range({EVENTS}, {EVENTS} + 100):
            orders.append(b"%d" % number, topic="often")
        while not 0 < node.stats()["event_log_records"] < {EVENTS} * 0.83:
            time.sleep(0.1)
        node.stop()
        sys.exit()
    if role == "fill":
        for first in range(0, {EVENTS}, 20):
            events = [(str(number) if number % 5 else "often", b"%1000d" % number) for number in range(first, first + 20)]
            orders.append_all(events).wait(1, timeout={LIMIT})
        list(orders.read(timeout={LIMIT}))
        node.stop()
        sys.exit()
    print("at", node.address)
    if role == "read":
        while 'check="catch_up_stalled"}} 1' not in node.metrics():
            time.sleep(0.1)
        print("stalled")
        print("read", json.dumps([[int(event.data), event.missing] for event in orders.read(timeout={LIMIT})]))
    time.sleep(3600)
"""


def lose_tail(segments):
    os.truncate(max(path for path in segments if any(path.read_bytes()[1_000:2_000])), 1_000)


def lose_head(segments):
    min(segments).unlink()


@pytest.fixture
def member(script, tmp_path):
    return lambda name, role, **options: script(MEMBER, name, role, json.dumps({"data_dir": str(tmp_path / name), **options}))


def fill_and_stop(member, **options):
    intact = member("a", "serve", **options)
    status, _, errors = member("b", "fill", seeds=[intact.expect("at", LIMIT)], **options).finish(LIMIT)
    assert status == 0, errors
    intact.kill()


@pytest.mark.parametrize(
    ("harm", "options"),
    [(lose_tail, {}), (lose_head, COMPACTED), (lose_tail, {"quorum": "b", "quorum_lease": "2s"})],
    ids=["tail", "compacted", "ordered"],
)
@pytest.mark.slow
def test_a_damaged_copy_and_a_newcomer_wait_for_the_intact_one(member, tmp_path, harm, options):
    fill_and_stop(member, **options)
    harm(tmp_path.glob("b/log-*/segment-*"))
    interrupted = member("b", "read", **options)
    interrupted.expect("stalled", LIMIT)
    interrupted.kill()
    damaged = member("b", "read", **options)
    seeds = [damaged.expect("at", LIMIT)]
    readers = [damaged, member("c", "read", seeds=seeds, **options)]
    for reader in readers:
        reader.expect("stalled", LIMIT)
    member("a", "serve", seeds=seeds, **options)
    expected = [[number, 0] for number in range(EVENTS) if options != COMPACTED or number % 5 or number == EVENTS - 5]
    for reader in readers:
        assert json.loads(reader.expect("read", LIMIT)) == expected


@pytest.mark.slow
def test_events_that_were_compacted_during_the_outage_leave_no_gap(member, tmp_path):
    fill_and_stop(member, **COMPACTED)
    assert member("b", "overwrite", **COMPACTED).finish(LIMIT)[0] == 0
    lose_head(tmp_path.glob("b/log-*/segment-*"))
    damaged = member("b", "read", **COMPACTED)
    seeds = [damaged.expect("at", LIMIT)]
    damaged.expect("stalled", LIMIT)
    member("a", "serve", seeds=seeds, **COMPACTED)
    expected = [[number, 0] for number in range(EVENTS) if number % 5] + [[EVENTS + 99, 0]]
    assert json.loads(damaged.expect("read", LIMIT)) == expected


@pytest.mark.slow
def test_a_stale_member_waits_behind_the_damaged_copy(member, tmp_path):
    with alone("stale", data_dir=tmp_path / "stale") as node:
        node.log("orders").append(b"-1")
    fill_and_stop(member)
    lose_tail(tmp_path.glob("b/log-*/segment-*"))
    damaged = member("b", "read")
    seeds = [damaged.expect("at", LIMIT)]
    damaged.expect("stalled", LIMIT)
    stale = member("stale", "read", seeds=seeds)
    stale.expect("stalled", LIMIT)
    member("a", "serve", seeds=seeds)
    assert json.loads(stale.expect("read", LIMIT)) == [[number, 0] for number in range(-1, EVENTS)]


@pytest.mark.slow
def test_a_forgotten_member_that_returns_fills_the_gap(member, tmp_path):
    def read():
        return [(int(event.data), event.missing) for event in orders.read(timeout=LIMIT)]

    fill_and_stop(member)
    lose_head(tmp_path.glob("b/log-*/segment-*"))
    with alone("b", data_dir=tmp_path / "b") as node:
        orders = node.log("orders")
        until(lambda: 'check="catch_up_stalled"} 1' in node.metrics(), LIMIT)
        node.forget("a")
        first, missing = read()[0]
        assert first == missing > 0
        member("a", "serve", seeds=[node.address])
        until(lambda: read() == [(number, 0) for number in range(EVENTS)], LIMIT)


def test_forgetting_the_intact_copy_ends_the_wait_with_a_gap_and_a_warning(member, tmp_path, caplog):
    fill_and_stop(member)
    lose_tail(tmp_path.glob("b/log-*/segment-*"))
    with alone("b", data_dir=tmp_path / "b") as node:
        orders = node.log("orders")
        until(lambda: 'check="catch_up_stalled"} 1' in node.metrics(), LIMIT)
        with pytest.raises(TimeoutError, match='waits for "a"'):
            list(orders.read(timeout=1))
        node.forget("a")
        with pytest.raises(bruit.LostError):
            list(orders.read(timeout=LIMIT))
        assert node.stats()["catch_ups_incomplete"] == 1
        until(lambda: "a disk has lost the last events" in caplog.text, LIMIT)
        assert orders.consume("workers").next(LIMIT).missing == EVENTS - len(orders)
