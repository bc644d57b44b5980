"""`bruit.join`, the entry point with the safe defaults."""

from __future__ import annotations

import contextlib
from typing import Any, Optional

from bruit._convert import Duration, seconds
from bruit._node import Node
from bruit._node_base import Implied
from bruit.errors import BruitError

EDITION = Implied(2)


def join(name: Optional[str] = None, *, timeout: Optional[Duration] = 30.0, **options: Any) -> Node:
    """Start a node of edition 2, and return it once it has joined its cluster.

        with bruit.join(seeds=["10.0.0.1", "10.0.0.2"], keys=[key]) as node:
            print(node.map("prices").get("tea"))

    It takes the arguments of `Node`, and the end of a ``with`` block leaves the cluster. A node without seeds is the first
    member, and so is one among its own seeds that finds no other. Messages wait a second for their handler. To register one
    before the first event, create ``Node(edition=2, ...)`` and call `Node.start` and `Node.settled` yourself.

    timeout: None waits indefinitely for a seed.

    After an error the node has stopped. Besides those of `Node` and `Node.start`, the call raises:

    - `TimeoutError`: no seed has answered. The message says what happened at each.
    - `AuthError`: a seed closes its connections without an answer, as with a wrong key.
    - `RefusedError`: the cluster has rejected this node, for example because its name is in use.
    """
    patience = seconds(timeout, "timeout")
    options.setdefault("edition", EDITION)
    node = Node(name, **options).start()
    try:
        node._native.joined(patience).wait_result()
    except BaseException:
        # The first error is the one to report.
        with contextlib.suppress(BruitError):
            node.stop()
        raise
    return node
