"""What the backends for other libraries share."""

from __future__ import annotations

from typing import Any, Optional, TypeVar, Union

from bruit._node import Node
from bruit._node_base import NodeBase
from bruit._workers.node import worker
from bruit._workers.settings import Directory
from bruit.errors import InvalidError

N = TypeVar("N", bound=NodeBase)

TIMEOUT = 10.0
"""Seconds that a backend waits for queue space or a reply. Not derived."""


def node_for(backend: str, directory: Optional[Directory], node: Optional[N], options: dict[str, Any]) -> Union[N, Node]:
    """Return the application's node, or start a worker in `directory`."""
    if directory is not None and node is None:
        return worker(directory, **options)
    if directory is not None or node is None or options:
        raise InvalidError(f"{backend}: expected either a directory with the options of bruit.worker, or only node=…")
    return node
