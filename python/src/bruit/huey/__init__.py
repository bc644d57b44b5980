"""A storage for the task queue huey: ``huey = BruitHuey("shop", directory="/var/lib/shop")``. See docs/guides/huey.md."""

from __future__ import annotations

from huey import Huey

from bruit.huey._storage import BruitStorage

__all__ = ["BruitHuey", "BruitStorage"]


class BruitHuey(Huey):  # type: ignore[misc]
    """A `Huey` that passes its further keyword arguments to `BruitStorage`."""

    storage_class = BruitStorage
