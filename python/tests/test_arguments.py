"""A wrong argument is refused. The error names it, and says what was expected and what to write instead."""

from __future__ import annotations

import logging

import bruit
import bruit.aio
import pytest
from conftest import alone


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"seeds": None}, ["seeds: expected 'host:port'", "not None", "omit it"]),
        ({"seeds": 18946}, ["seeds: expected 'host:port'", "not int"]),
        ({"seeds": [("10.0.0.1", 18946)]}, ["seeds", "write '10.0.0.1:18946'"]),
        ({"keys": None}, ["keys: expected a list of keys", "omit it"]),
        ({"log_level": "info"}, ["log_level: expected a level", "not 'info'", "write logging.INFO"]),
        ({"log_level": "loud"}, ["log_level: expected a level", "not 'loud'"]),
        ({"meta": "role=db"}, ["meta: expected a dict", "write meta={'role': 'db'}"]),
        ({"meta": {"weight": 5}}, ["meta['weight']: expected str or bytes", "write bruit.to_meta(5)"]),
        ({"meta": [("role", "db")]}, ["meta: expected a dict"]),
        ({"bind": 18946}, ["bind: expected a str", "write bind='127.0.0.1:18946'"]),
        ({"profile": 5}, ["profile: expected 'lan' or 'wan' or 'local'"]),
        ({"indirect_checks": 1.5}, ["indirect_checks: expected an integer"]),
    ],
    ids=lambda value: str(value)[:40] if isinstance(value, dict) else "",
)
def test_a_value_of_the_wrong_type_is_a_type_error_with_a_remedy(given, words):
    for node in (bruit.Node, bruit.aio.Node):
        with pytest.raises(TypeError) as caught:
            node("a", **{"bind": "127.0.0.1:0", **given})
        assert all(word in str(caught.value) for word in words), caught.value


@pytest.mark.parametrize(
    ("wrong", "right"),
    [
        ("port", "write bind="),
        ("host", "write bind="),
        ("key", "write keys="),
        ("seed", "write seeds="),
        ("tags", "write meta="),
        ("seedz", "did you mean 'seeds'"),
        ("profil", "did you mean 'profile'"),
        ("log_levl", "did you mean 'log_level'"),
        ("leave_timout", "did you mean 'leave_timeout'"),
        ("probe_intervall", "did you mean 'probe_interval'"),
    ],
)
def test_a_misspelt_name_or_that_of_another_library_gets_a_suggestion(wrong, right):
    with pytest.raises(bruit.InvalidError, match=f"unknown option '{wrong}'.*{right}"):
        alone(**{wrong: "x"})
    with pytest.raises(bruit.InvalidError, match=right):
        alone().configure(**{wrong: "x"})


CALLS = {
    "wait_for want": (lambda node: node.wait_for("2"), "wait_for: want: expected a number.*write wait_for\\(2\\)"),
    "wait_for timeout": (lambda node: node.wait_for(1, "2"), "timeout = '2'.*write timeout=2, or '2s'"),
    "send data": (lambda node: node.send("a", "text"), "data: expected bytes.*not str; write text.encode\\(\\)"),
    "send number": (lambda node: node.send("a", 5), "data: expected bytes.*not int"),
    "send member": (lambda node: node.send(node.local, b""), "to: expected a member name.*write 'a'"),
    "broadcast": (lambda node: node.broadcast("text"), "data: expected bytes"),
    "request data": (lambda node: node.request("a", "text"), "data: expected bytes"),
    "request to": (lambda node: node.request(node.local, b""), "to: expected a member name"),
    "open_stream": (lambda node: node.open_stream(node.local), "member: expected a member name"),
    "join": (lambda node: node.join(None), "addresses: expected 'host:port'"),
    "query names": (lambda node: node.query(b"", names="db"), "names: expected a list of names.*write names=\\['db'\\]"),
    "query tags": (lambda node: node.query(b"", tags=5), "tags: expected 'key=value'"),
    "send_each to": (lambda node: node.send_each(b"", to="b"), "to: expected several names.*write to=\\['b'\\]"),
    "send_each tag": (lambda node: node.send_each(b"", tag=["b"]), "tag: expected"),
    "events kinds": (lambda node: node.events(kinds="JOIN"), "kinds: expected event classes.*not 'JOIN'"),
    "events kind": (lambda node: node.events(kinds=5), "kinds: expected event classes"),
    "events buffer": (lambda node: node.events(buffer="many"), "buffer: expected a number"),
    "on_event": (lambda node: node.on_event(5), "on_event: expected a callable"),
    "on_message": (lambda node: node.on_message("x", 5), "on_message: expected a callable"),
    "on_validate": (lambda node: node.on_validate("x", 5), "on_validate: expected a callable"),
    "on_stream": (lambda node: node.on_stream("x", 5), "on_stream: expected a callable"),
    "topic": (lambda node: node.on_message(print, topic=5), "topic: expected a str"),
    "set": (lambda node: node.set("probe_interval", None), "probe_interval: expected seconds"),
    "configure": (lambda node: node.configure(meta="role=db"), "meta: expected a dict"),
}


@pytest.mark.parametrize("call", CALLS)
def test_every_call_names_its_argument(node, call):
    function, words = CALLS[call]
    with pytest.raises((TypeError, ValueError), match=words):
        function(node)


def test_a_query_takes_tags_in_every_form(bruit_cluster):
    a, b, c = bruit_cluster(3)
    for node, role in ((b, "db"), (c, "web")):
        node.meta.update(role=role, zone="eu")
        node.on_message("who", lambda message, node=node: node.name.encode())
    a.wait_for(lambda members: len(members.tagged("zone=eu")) == 2, timeout=20)

    def asked(**having):
        return sorted(reply.sender for reply in a.query(b"", topic="who", timeout=10, **having))

    assert asked(tags={"role": "db"}) == asked(tags="role=db") == asked(tags=["role=db", "zone=eu"]) == ["n1"]
    assert asked(tags={"role": None}) == asked(tags="role") == ["n1", "n2"]
    assert asked(names=["n2"]) == ["n2"]


def test_a_log_level_is_a_number():
    alone(log_level=logging.DEBUG)
    alone(log_level=5)
