"""Maps whose values are themselves collections, such as a set for each user.

Such a map is one collection of the inner kind, and its keys have two parts. So it costs no more than that collection, and
programs in other languages read the same data (docs/guides/crdts.md).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar

from bruit import _collections, _native
from bruit._collections import Counter, Flag, Key, Map, Register, Set, Shared, W, Waits, Write
from bruit.errors import InvalidError

if TYPE_CHECKING:
    from bruit._node import NodeBase

S = TypeVar("S")
Inner = Callable[[_native.Collection, "NodeBase"], S]

# The kind of the collection that holds all values.
NUMBERS = {
    "set": _collections.SET,
    "counter": _collections.COUNTER,
    "map": _collections.MAP,
    "register": _collections.MAP,
    "flag": _collections.SET,
}


def number_of(kind: str) -> int:
    number = NUMBERS.get(kind) if isinstance(kind, str) else None
    if number is None:
        raise InvalidError(f"kind = {kind!r}: expected one of {', '.join(map(repr, NUMBERS))}")
    return number


class MapOfBase(Shared[S, W], Mapping[str, S]):
    """The common part of `bruit.MapOf` and `bruit.aio.MapOf`."""

    def __init__(self, opened: _native.Collection, node: NodeBase, inner: Inner[S]) -> None:
        super().__init__(opened, node)
        self._inner = inner

    def __getitem__(self, key: Key) -> S:
        """What is under a key. If there is nothing yet, it is empty, and the key appears with the first thing that is added."""
        return self._inner(self._opened._inside(key), self._node)

    def __contains__(self, key: object) -> bool:
        return len(self._opened._inside(key)) > 0  # type: ignore[arg-type]

    def __iter__(self) -> Iterator[str]:
        return iter(self._opened._outer_keys())

    def __len__(self) -> int:
        return len(self._opened._outer_keys())

    def __eq__(self, other: object) -> bool:
        return self is other

    __hash__ = object.__hash__

    def delete(self, key: Key) -> W:
        """Delete a key with all that this node sees under it. Returns the write. `KeyError`: there is nothing.

        What another member adds under the key at the same time stays.
        """
        number = self._opened._inside(key)._delete_all()
        if number is None:
            raise KeyError(key)
        return self._wrote(number)

    def __delitem__(self, key: Key) -> None:
        self.delete(key)

    def clear(self) -> Optional[W]:
        """Delete all that this node sees. Returns the write, or None if there is nothing."""
        number = self._opened._delete_all()
        return None if number is None else self._wrote(number)


class MapOf(MapOfBase[S, Write], Waits[Any]):
    """A map whose values are collections that all members share: ``carts = node.map_of("carts", "set")``.

        carts["ann"].add("apple")
        for user, cart in carts.items():
            print(user, sorted(cart))
        del carts["ann"]

    The values are `Set`, `Counter`, `Map`, `Register` or `Flag` objects for what is under a key, with all their methods. Only
    their `close` concerns the whole map.

    Deleting a key deletes what this node sees under it, at once. What another member adds there at the same time stays, and the
    key with it. In a counter that is all that this member has ever added there, because a member's additions are one number.
    """


INNER: dict[str, Inner[Any]] = {"set": Set, "counter": Counter, "map": Map, "register": Register, "flag": Flag}
