"""Storages for the `limits` package, and so for Flask-Limiter and slowapi. See docs/guides/cache-backends.md.

Importing this module registers these URIs, and each of them with the prefix ``async+``:

    bruit:///var/lib/shop                 exact: each check asks the key's owner in a `bruit.Cache`
    bruit+approximate:///var/lib/shop     each check reads this member's replica of a `bruit.Rate`
"""

from bruit.limits._approximate import ApproximateStorage, AsyncApproximateStorage
from bruit.limits._exact import AsyncStorage, Storage

__all__ = ["ApproximateStorage", "AsyncApproximateStorage", "AsyncStorage", "Storage"]
