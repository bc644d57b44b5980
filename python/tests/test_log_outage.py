"""A log is damaged while its only intact copy is down. It waits for that copy, and so do the members that catch up from it."""

from __future__ import annotations

import json
import os

import bruit
import pytest
from conftest import alone, until

EVENTS = 600
LIMIT = 60

MEMBER = f"""
    import json, sys, time
    import bruit

    name, role, options = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
    node = bruit.Node(name, bind="127.0.0.1:0", **options).start()
    orders = node.log("orders")
    if role == "fill":
        for first in range(0, {EVENTS}, 20):
            events = [(str(number) if number % 5 else "often", b"%1000d" % number) for number in range(first, first + 20)]
            orders.append_all(events).wait(1, timeout={LIMIT})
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


@pytest.mark.parametrize(("harm", "options"), [(lose_tail, {}), (lose_head, {"keep_of_topic": 1})], ids=["tail", "compacted"])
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
    expected = [[number, 0] for number in range(EVENTS) if not options or number % 5 or number == EVENTS - 5]
    for reader in readers:
        assert json.loads(reader.expect("read", LIMIT)) == expected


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
