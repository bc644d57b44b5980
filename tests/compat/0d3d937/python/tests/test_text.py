"""Texts that members edit together: positions are those of a str, and a reader can follow each edit."""

from __future__ import annotations

import asyncio

import bruit
import bruit.aio
import pytest
from conftest import until


def test_members_edit_a_text_together(bruit_cluster):
    a, b = (node.text("notes") for node in bruit_cluster(2))
    a.insert(0, "grün ist 😀").wait(1, timeout=20)
    assert str(b) == "grün ist 😀" and len(b) == 10
    b.delete(0).wait(1, timeout=20)
    a.insert(len(a), "!")
    until(lambda: str(a) == str(b) == "rün ist 😀!")
    assert (a[0], a[-1], a[1:3], a[4:], a[5:2], a[::-1]) == ("r", "!", "ün", "ist 😀!", "", "!😀 tsi nür")
    assert "ist" in a and "war" not in a and 5 not in a
    with pytest.raises(IndexError):
        a[99]


def test_an_edit_outside_of_the_text_changes_nothing(node):
    notes = node.text("notes")
    notes.insert(0, "short")
    for wrong in (
        lambda: notes.insert(6, "x"),
        lambda: notes.insert(-1, "x"),
        lambda: notes.delete(3, 3),
        lambda: notes.delete(0, -1),
        lambda: notes.anchor(6),
    ):
        with pytest.raises(bruit.InvalidError):
            wrong()
    with pytest.raises(TypeError):
        notes.insert(0, b"bytes")
    with pytest.raises(bruit.StateError):
        node.map("notes")
    assert str(notes) == "short"


def test_a_place_is_found_again(bruit_cluster):
    a, b = (node.text("notes") for node in bruit_cluster(2))
    a.insert(0, "one three").wait(1, timeout=20)
    place = b.anchor(4)
    b.insert(4, "two ")
    b.insert(0, "zero ")
    until(lambda: str(a) == "zero one two three")
    assert a.position(place) == b.position(place) == 9
    with pytest.raises(bruit.NotFoundError):
        a.position((1, 2, 3))


def test_a_watch_tells_each_edit_and_a_later_one_goes_on(bruit_cluster):
    a, b = (node.text("notes") for node in bruit_cluster(2))
    a.insert(0, "one").wait(1, timeout=20)
    copy, expected = "", "one"
    with b.watch(timeout=20) as watch:
        for edit in watch:
            copy = edit.apply(copy)
            if copy == "one":
                a.insert(3, " two")
                expected = "one two"
            elif copy == expected:
                break
        position = watch.position
    a.delete(0, 4).wait(1, timeout=20)
    assert next(b.watch(position=position, timeout=20)) == bruit.Edit(0, 4, "")
    with pytest.raises(bruit.LostError):
        b.watch(position=12345)


def test_a_reader_that_is_far_behind_gets_the_same_text(node):
    notes, copy = node.text("notes"), ""
    notes.insert(0, "old")
    with notes.watch(timeout=20) as watch:
        copy = next(watch).apply(copy)
        for _ in range(5_000):
            notes.insert(1, "ab")
        while copy != str(notes):
            copy = next(watch).apply(copy)
    assert len(copy) == 10_003


def test_in_an_event_loop():
    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0") as node:
            notes = node.text("notes")
            await notes.insert(0, "hello").wait(0)
            await notes.settled(20)
            assert isinstance(notes, bruit.aio.Text) and str(notes) == "hello"
            async for edit in notes.watch(timeout=20):
                assert edit == bruit.Edit(0, 0, "hello")
                break

    asyncio.run(main())
