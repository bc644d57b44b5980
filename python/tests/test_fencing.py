"""The text form of fencing tokens, and the recipes of docs/guides/locks.md on real servers."""

from __future__ import annotations

import contextlib
import pathlib
import re
import socket
import sqlite3
from collections.abc import Callable
from typing import Any

import bruit
import pytest
from conftest import alone
from servers import Server, program, reserved_port, running_postgres

GUIDE = pathlib.Path(__file__).parents[2] / "docs/guides/locks.md"


def recipe(language: str) -> str:
    return GUIDE.read_text(encoding="utf-8").split(f"```{language}\n")[1].split("```")[0]


@pytest.fixture(scope="module")
def tokens() -> list[int]:
    """Those of 100 consecutive grants."""
    granted = []
    with alone("a", quorum="a", quorum_lease="1s") as node:
        while len(granted) < 100:
            with contextlib.suppress(bruit.LostError), node.lock("nightly", timeout=60) as lock:
                granted.append(lock.fence)
    return granted


def rejects_stale_holders(tokens: list[int], write: Callable[[int, str], bool], read: Callable[[], str]) -> None:
    assert write(tokens[0], "first")
    for stale, current in zip(tokens, tokens[1:]):
        assert write(current, "begun") and write(current, f"by {current}")
        assert not write(stale, "stale")
        assert read() == f"by {current}"


def test_the_text_sorts_like_the_tokens_and_parses_back(tokens: list[int]) -> None:
    assert len(set(map(float, tokens))) < len(tokens) and tokens[-1] < 2**63
    numbers = [0, 9, 10, *tokens, 10**18 - 1, 10**18, 2**64 - 1]
    texts = [bruit.fence_text(number) for number in numbers]
    assert texts == sorted(set(texts)) and {len(text) for text in texts} == {20}
    assert [int(text) for text in texts] == numbers


@pytest.mark.parametrize("wrong", [2.0**60, "7", None, True, -1, 2**64])
def test_only_a_token_has_a_text(wrong: Any) -> None:
    with pytest.raises(bruit.InvalidError if type(wrong) is int else TypeError, match="expected a fencing token"):
        bruit.fence_text(wrong)


def check_sql(database: Any, placeholder: str, tokens: list[int]) -> None:
    create, upsert = re.sub(r"\$\d", placeholder, recipe("sql")).split("\n\n")
    database.execute(create)
    for form in (int, bruit.fence_text):
        rejects_stale_holders(
            tokens,
            lambda token, body, form=form: database.execute(upsert, ("daily", form(token), body)).rowcount == 1,
            lambda: database.execute("SELECT body FROM reports").fetchone()[0],
        )
        database.execute("DELETE FROM reports")


def test_sqlite_rejects_stale_holders(tokens: list[int]) -> None:
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        check_sql(database, "?", tokens)


@pytest.mark.slow
def test_postgresql_rejects_stale_holders(tokens: list[int]) -> None:
    with running_postgres() as server, server.connect(autocommit=True) as database:
        check_sql(database, "%s", tokens)


def test_redis_rejects_stale_holders(tokens: list[int], tmp_path: pathlib.Path) -> None:
    with contextlib.ExitStack() as stack:
        port, script = reserved_port(stack), recipe("lua")
        command = [program("redis-server"), "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        stack.enter_context(Server(port, command, cwd=tmp_path))
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
        replies = stack.enter_context(connection.makefile())

        def call(*words: str) -> str:
            connection.sendall((f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode())
            reply = replies.readline()
            return (replies.readline() if reply.startswith("$") else reply).strip()

        rejects_stale_holders(
            tokens,
            lambda token, value: {":1": True, ":0": False}[call("EVAL", script, "1", "daily", bruit.fence_text(token), value)],
            lambda: call("HGET", "daily", "value"),
        )
        # Without its zeros, a stale token would sort after the current one.
        assert "20 digits" in call("EVAL", script, "1", "daily", str(tokens[0]), "stale")
