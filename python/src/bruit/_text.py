"""Collaboratively edited text."""

from __future__ import annotations

import operator
from dataclasses import dataclass
from typing import Any, Generic, Optional, SupportsIndex, Union

from bruit import _native
from bruit._collections import Others, Shared, W, Waits, Watch, Write
from bruit._convert import Duration
from bruit.errors import InvalidError, NotFoundError

TEXT = 6
"""The collection kind, numbered as in the C API."""

Anchor = tuple[int, int, int]
"""A stable position in a text. It is plain data that you can store or send to other members."""


@dataclass(frozen=True)
class Edit:
    """A change to a text: `deleted` characters starting at index `at` were replaced by `inserted`."""

    at: int
    deleted: int
    inserted: str

    def apply(self, text: str) -> str:
        """Return `text` with this edit applied."""
        return text[: self.at] + self.inserted + text[self.at + self.deleted :]


class TextWatch(Watch[Any]):
    """An iterator (``for`` or ``async for``) that yields each `Edit` of a text, in order.

    The first edit inserts the current text. A reader that falls thousands of edits behind gets one edit that deletes everything,
    then one that inserts the current text. Applying every edit to an empty string therefore always reproduces the text.
    """

    def _made(self, item: Any) -> Any:
        inserted, at, deleted, _ = item
        return Edit(at, deleted, inserted)


def number(given: SupportsIndex, what: str) -> int:
    found = operator.index(given)
    if found < 0:
        raise InvalidError(f"{what} = {found}: expected 0 or more; nothing changed")
    return found


@dataclass(frozen=True)
class Insertion(Generic[W]):
    """The result of `Text.insert_at`."""

    write: W
    anchor: Anchor
    """The anchor at the end of the inserted text."""

    def wait(self, others: Others = "majority", timeout: Optional[Duration] = None, *, durable: bool = False) -> Any:
        """See `Write.wait`. With `bruit.aio`, await the result."""
        write: Any = self.write
        return write.wait(others, timeout, durable=durable)


class TextBase(_native.Text, Shared[str, W]):
    """The base class of `bruit.Text` and `bruit.aio.Text`."""

    def __str__(self) -> str:
        return self._read(0, len(self))

    def __getitem__(self, key: Union[int, slice]) -> str:
        """Return a character or a slice, like a `str`."""
        if isinstance(key, slice) and key.step in (None, 1):
            start, end, _ = key.indices(len(self))
            return self._read(start, max(start, end))
        return str(self)[key]

    def __contains__(self, text: object) -> bool:
        return isinstance(text, str) and text in str(self)

    def insert(self, at: SupportsIndex, text: str) -> W:
        """Insert `text` at index `at`, and return a `Write` that can `wait` for acknowledgements.

        Nothing changes if the call raises:

        - `InvalidError`: `at` is out of range.
        - `LimitError`: the `collection_bytes` limit is reached.
        - `StateError`: the node or the text is closed.
        """
        return self._wrote(self._insert_at(number(at, "at"), text))

    def delete(self, at: SupportsIndex, count: SupportsIndex = 1) -> W:
        """Delete `count` characters starting at index `at`, and return the `Write`.

        Concurrent insertions within the range survive. Errors are as for `insert`.
        """
        return self._wrote(self._delete_at(number(at, "at"), number(count, "count")))

    def insert_at(self, anchor: Anchor, text: str) -> Insertion[W]:
        """Insert `text` at an anchor, so that a remote edit cannot move the target. Errors are as for `insert` and `position`."""
        write, end = self._insert_after(anchor, text)
        return Insertion(self._wrote(write), end)

    def delete_at(self, anchor: Anchor, count: SupportsIndex = 1) -> W:
        """Delete the `count` characters before an anchor, like the backspace key, and return the `Write`.

        If the anchored character is already deleted, nothing changes, and a `count` above 1 raises `ChangedError`. Other errors
        are as for `insert_at`.
        """
        return self._wrote(self._delete_before(anchor, number(count, "count")))

    def anchor(self, at: SupportsIndex) -> Anchor:
        """Return a stable reference to index `at`, for example for a cursor. `position` resolves it after later edits."""
        return self._anchor(number(at, "at"))

    def position(self, anchor: Anchor) -> int:
        """Return the current index of `anchor`, which may come from another member.

        Raises `NotFoundError` if the edit that it refers to has not reached this node yet.
        """
        found = self._position(anchor)
        if found is None:
            raise NotFoundError("the anchor refers to an edit that has not reached this node yet")
        return found

    def watch(self, *, position: Optional[int] = None, timeout: Optional[Duration] = None) -> TextWatch:
        """Watch the text for edits.

            copy = ""
            for edit in notes.watch():
                copy = edit.apply(copy)

        position: the `Watch.position` of an earlier watch on this text. Only later edits are reported.
        timeout: stop iterating after this long without an edit. None waits forever.

        Raises `LostError` if the edits since `position` are no longer available. In that case start from an empty string, and
        watch without a position.
        """
        return TextWatch(self._node, self, "", position, timeout)


class Text(TextBase[Write], Waits[str]):
    """A collaboratively edited text (a sequence CRDT): ``notes = node.text("notes")``.

        notes.insert(0, "hello")
        notes.delete(0, 1)
        print(notes, len(notes), notes[1:3])

    Indexes count characters, as in a `str`. Members may edit concurrently, even during a partition. Concurrent insertions at the
    same position do not interleave, and a deletion removes only the characters that its member has seen.
    """
