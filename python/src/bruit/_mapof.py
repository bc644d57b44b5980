"""Nested collections: maps whose values are collections, such as one set per user.

A nested map is a single collection of the inner kind with two-part keys. It costs no more than that collection, and other
languages can read the same data (include/bruit.h describes the keys).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar

from bruit import _collections, _native
from bruit._collections import Counter, Flag, Key, Map, Register, Set, Shared, W, Waits, Write
from bruit.errors import InvalidError

if TYPE_CHECKING:
    from bruit._node_base import NodeBase

S = TypeVar("S")
Inner = Callable[[_native.Collection, "NodeBase"], S]

# The kind of the underlying collection, by inner kind.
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
    """The base class of `bruit.MapOf` and `bruit.aio.MapOf`."""

    def __init__(self, opened: _native.Collection, node: NodeBase, inner: Inner[S]) -> None:
        super().__init__(opened, node)
        self._inner = inner

    def __getitem__(self, key: Key) -> S:
        """Return the collection under `key`. A missing key gives an empty collection, and appears on the first write."""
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
        """Delete everything that this node has seen under `key`, and return the `Write`.

        Concurrent additions by other members survive. Raises `KeyError` if there is nothing under the key.
        """
        number = self._opened._inside(key)._delete_all()
        if number is None:
            raise KeyError(key)
        return self._wrote(number)

    def __delitem__(self, key: Key) -> None:
        self.delete(key)

    def clear(self) -> Optional[W]:
        """Delete everything that this node has seen, and return the `Write`, or None if the map is empty."""
        number = self._opened._delete_all()
        return None if number is None else self._wrote(number)


class MapOf(MapOfBase[S, Write], Waits[Any]):
    """A replicated map whose values are collections (nested CRDTs): ``carts = node.map_of("carts", "set")``.

        carts["ann"].add("apple")
        for user, cart in carts.items():
            print(user, sorted(cart))
        del carts["ann"]

    Each value is a full `Set`, `Counter`, `Map`, `Register` or `Flag`, scoped to its key. The exception is `close`, which closes
    the whole map.

    Deleting a key removes everything that this node has seen under it, in one write. A concurrent addition by another member
    survives, and so does the key. In a counter, that member's entire contribution survives, because it is stored as one number.
    """


INNER: dict[str, Inner[Any]] = {"set": Set, "counter": Counter, "map": Map, "register": Register, "flag": Flag}
