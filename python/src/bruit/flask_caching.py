"""A backend for Flask-Caching: ``CACHE_TYPE = "bruit.flask_caching.Cache"``. See docs/guides/cache-backends.md."""

from __future__ import annotations

from typing import Any

from flask_caching.backends.base import BaseCache

import bruit.cachelib
from bruit.errors import InvalidError

__all__ = ["Cache"]


class Cache(bruit.cachelib.Cache, BaseCache):  # type: ignore[misc]
    """A `bruit.cachelib.Cache` in ``CACHE_DIR``. It is named after ``CACHE_KEY_PREFIX``, so `clear` spares other prefixes."""

    @classmethod
    def factory(cls, app: Any, config: dict[str, Any], args: list[Any], kwargs: dict[str, Any]) -> Cache:
        if not config.get("CACHE_DIR"):
            raise InvalidError("bruit.flask_caching.Cache: set CACHE_DIR to the workers' directory, such as '/var/lib/shop'")
        return cls(config["CACHE_DIR"], *args, **{"name": config.get("CACHE_KEY_PREFIX") or "flask", **kwargs})
