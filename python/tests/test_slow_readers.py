"""A reader that stalls loses its own broadcasts, and nobody else's."""

from __future__ import annotations

import queue
import threading

import bruit
import pytest
from bruit.testing import cluster
from conftest import until

COUNT, SIZE, BUDGET = 400, 10_000, (1024 + 64) * 1024


@pytest.fixture
def pair():
    with cluster(2, inbox_bytes="64KiB", broadcast_window="1MiB") as nodes:
        yield nodes


def number(message):
    return int.from_bytes(message.data, "big")


def flood(sender, topics, *readers):
    for sent in range(COUNT):
        sender.broadcast(sent.to_bytes(SIZE, "big"), topic=topics[sent % len(topics)], ordered=True, timeout=30)
        assert [number(read(timeout=30)) for read in readers] == [sent] * len(readers)


def test_stalled_streams_lose_their_oldest_broadcasts_within_one_budget(pair, caplog):
    a, b = pair
    rooms, handled, gaps = ["red", "green"], queue.Queue(), b.events(kinds=bruit.Gap, timeout=0)
    stalled = [b.messages(room, timeout=0) for room in rooms * 2]
    a.send("n1", b"reliable", topic="red", reliable=True)
    until(lambda: b.stats()["messages_received"])
    b.on_message("*", handled.put)
    flood(a, rooms, b.messages().next, handled.get)
    assert [stream.next().data for stream in stalled[::2]] == [b"reliable"] * 2
    for index, stream in enumerate(stalled):
        assert list(map(number, stream)) == list(range(index % 2, COUNT, 2))[stream.lost :]
    lost = stalled[0].lost + stalled[1].lost
    assert 0.8 * BUDGET < (COUNT - lost) * SIZE < 1.1 * BUDGET
    assert sum(gap.count for gap in gaps) == b.stats()["broadcasts_overrun"] == lost
    until(lambda: "a slow reader of topic" in caplog.text)


def test_a_stalled_handler_gets_its_gaps_in_order_and_stops_no_stream(pair):
    a, b = pair
    may_continue, seen = threading.Event(), []
    b.on_message("room", lambda message: seen.append(may_continue.wait(120) and number(message)))
    b.on_event(lambda gap: seen.extend([None] * gap.count), kinds=bruit.Gap)
    try:
        flood(a, ["room"], b.messages("room").next)
    finally:
        may_continue.set()
    until(lambda: len(seen) == COUNT, 30)
    # Everything before a broadcast was delivered or reported.
    assert None in seen and all(got is None or got <= index for index, got in enumerate(seen))
