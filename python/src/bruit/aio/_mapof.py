"""Nested collections for asyncio. Methods that block in `bruit` are coroutines here."""

from __future__ import annotations

from typing import Any

from bruit._mapof import Inner, MapOfBase, S
from bruit.aio._collections import Counter, Flag, Map, Register, Set, Waits, Write


class MapOf(MapOfBase[S, Write], Waits[Any]):
    """The asyncio version of `bruit.MapOf`. Await only the calls that wait: ``await carts["ann"].add("apple").wait()``."""


INNER: dict[str, Inner[Any]] = {"set": Set, "counter": Counter, "map": Map, "register": Register, "flag": Flag}
