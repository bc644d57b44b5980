"""A trailing `*` subscribes to a prefix of topics."""

from __future__ import annotations

import bruit
import pytest
from conftest import alone


def test_each_matching_handler_runs_once_in_registration_order(node):
    calls = []
    for wanted in ("room/7*", "room/*", "room/7", "rooms*"):
        node.on_message(wanted, lambda _, wanted=wanted: calls.append(wanted))
    last = node.on_message("r*", lambda _: " ".join(calls).encode())
    for topic, expected in [("room/7", b"room/7* room/* room/7"), ("room/*", b"room/*"), ("room", b"")]:
        calls.clear()
        assert node.request("a", b"", topic=topic, timeout=20).data == expected
    last.cancel()
    with pytest.raises(bruit.NoHandlerError):
        node.request("a", b"", topic="room", timeout=20)


def test_histories_validators_and_byte_streams_match_by_prefix(node):
    for topic in ("hall", "room/1"):
        node.broadcast(b"early", topic=topic)
    with alone("b", seeds=node.address) as b:
        rooms = b.messages("room/*", history=True)
        assert rooms.next(20).topic == "room/1"
        b.on_validate("room/*", lambda message: message.data != b"spam")
        for data in (b"spam", b"hello"):
            node.broadcast(data, topic="room/2", ordered=True)
        assert rooms.next(20).data == b"hello"
        assert {message.topic for message in node.kept("room/*")} == {"room/1", "room/2"}
        b.on_stream("file/*", lambda stream: stream.write(b"!"))
        with node.open_stream("b", "file/a", timeout=20) as stream:
            assert stream.read(1) == b"!"
