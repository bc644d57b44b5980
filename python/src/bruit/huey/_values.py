"""huey's key-value store. Task results are in a cache, and whatever must not be evicted is in agreed keys.

huey says which is which only when it writes, so a read tries both.
"""

from __future__ import annotations

import logging
from typing import Optional, Union

from bruit import _logging
from bruit._backends import TIMEOUT
from bruit._collections import Key
from bruit._convert import Duration
from bruit._node import Node
from bruit._transactions import as_bytes
from bruit.errors import TooBigError
from bruit.huey._atomic import AtomicKeys

# A cache cannot list its keys, so a log has those of the newest results. Not derived.
LISTED_MAX = 100_000


class Values:
    def __init__(self, node: Node, name: str, result_bytes: Union[int, str, None], result_ttl: Optional[Duration]) -> None:
        self.durable = AtomicKeys(node, name)
        self._results, self._ttl = node.cache(name, max_bytes=result_bytes, copies=2), result_ttl
        self._index = node.log(f"{name}/index", keep_events=LISTED_MAX)

    def put_result(self, key: Key, value: bytes) -> None:
        # huey would silently pass None to a chord's callback in place of an evicted result.
        if as_bytes(key, "key").startswith(b"chord:"):
            try:
                return self.durable.put(key, value)
            except TooBigError as error:
                _logging.say(logging.WARNING, "huey: the result %r is only cached, so its chord may get None: %s", key, error)
        self._index.append(key)
        self._results.set(key, value, self._ttl)

    def get(self, key: Key) -> Optional[bytes]:
        value = self._results.get(key)
        return self.durable.get(key) if value is None else value

    def pop(self, key: Key) -> Optional[bytes]:
        # Clients poll with this call. Unlike `pop`, `get` is retried if the key's owner fails.
        return self.durable.pop(key) if self._results.get(key) is None else self._results.pop(key)

    def items(self) -> dict[str, bytes]:
        keys = {event.data.decode("utf-8", "surrogateescape") for event in self._index.read(timeout=TIMEOUT)}
        return {**self.durable.items(), **self._results.get_many(keys)}

    def clear(self) -> None:
        self._index.purge()
        self._results.clear()
        self.durable.clear()
