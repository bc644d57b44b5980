"""Test helpers: clusters of real nodes on the loopback interface, with fast timers and a unique key and cluster name.

    with bruit.testing.cluster(3) as nodes:
        nodes[0].meta["role"] = "db"
        nodes[1].wait_for(lambda members: members.tagged("role=db"), timeout=5)

In pytest, the bundled `bruit_cluster` fixture does the same:

    def test_something(bruit_cluster):
        a, b, c = bruit_cluster(3)

`cut` partitions two nodes from each other, and `heal` reconnects them.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterator, Sequence
from typing import Any, Callable, Optional

from bruit import _native
from bruit._convert import Duration, generate_key
from bruit._greenlet_store import guard
from bruit._logstore import LogStore
from bruit._node import Node
from bruit._node_base import NodeBase
from bruit.errors import InvalidError

__all__ = ["Cluster", "check_log_store", "cluster", "cut", "heal"]


class Cluster(list[Node]):
    """The nodes of a test cluster in start order, named n0, n1, …"""

    def __init__(self, options: dict[str, Any]) -> None:
        super().__init__()
        self._made = 0
        self.options: dict[str, Any] = {
            "bind": "127.0.0.1:0",
            "profile": "local",
            "cluster": f"test-{secrets.token_hex(6)}",
            "keys": [generate_key()],
            **options,
        }
        """The keyword arguments of the nodes. Reuse them to create more nodes, including asyncio nodes or other processes."""

    def seeds(self) -> list[str]:
        """Return the addresses of up to three running nodes."""
        return [node.address for node in self if node.state == "running"][:3]

    def add(self, name: Optional[str] = None, **options: Any) -> Node:
        """Start another node, seeded with this cluster's running nodes. It joins in the background; see `wait`."""
        given = {"seeds": self.seeds(), **self.options, **options}
        node = Node(name or f"n{self._made}", **given)
        self._made += 1
        node.start()
        self.append(node)
        return node

    def wait(self, timeout: Duration = 10.0) -> None:
        """Block until every running node lists exactly the running nodes as alive, or raise `TimeoutError`."""
        running = [node for node in self if node.state == "running"]
        names = sorted(node.name for node in running)
        for node in running:
            node.wait_for(lambda members: [member.name for member in members.alive] == names, timeout)

    def stop(self) -> None:
        """Stop all nodes at once, without a graceful leave."""
        for node in self:
            node.stop(timeout=0)
        for node in self:
            node.stop()


def check_log_store(open: Callable[[], LogStore]) -> None:
    """Check a custom store against the `bruit.LogStore` contract. Raises `InvalidError` naming the rule that it breaks.

        def test_my_store(tmp_path):
            bruit.testing.check_log_store(lambda: MyStore(tmp_path / "events.db"))

    open: opens the store, which must be empty the first time. The check closes and reopens it several times, and expects the data
        to persist. An in-memory store can return the same object each time.

    The check takes a few seconds and fills the store with test records. It cannot test durability across a power loss, or
    `LogStore.mend` on a damaged record.
    """
    _native.check_store(lambda: guard(open()))


def cut(a: NodeBase, b: NodeBase, *, one_way: bool = False) -> None:
    """Partition two running nodes of this process from each other until `heal`. Also works with `bruit.aio` nodes.

    Datagrams and stream data are dropped silently, so a request across the cut raises `TimeoutError`. If both can reach a third
    node, indirect probes keep them alive to each other.

    one_way: drop only what `a` sends. Connections between the two still stall, because TCP needs both directions.

    Raises `StateError` if either node is not running.
    """
    _native.cut(_native_node(a, "a"), _native_node(b, "b"), one_way)


def heal(a: Optional[NodeBase] = None, b: Optional[NodeBase] = None) -> None:
    """Reconnect two nodes in both directions or, without arguments, all nodes of this process.

    It is harmless if there is no cut, or if a node is stopped.
    """
    if a is None and b is None:
        _native.heal(None)
    else:
        _native.heal((_native_node(a, "a"), _native_node(b, "b")))


def _native_node(node: Optional[NodeBase], argument: str) -> _native.Node:
    if not isinstance(node, NodeBase):
        raise InvalidError(f"{argument} = {node!r}: expected a node")
    return node._native


@contextlib.contextmanager
def cluster(n: int, *, names: Sequence[str] = (), timeout: Duration = 10.0, **options: Any) -> Iterator[Cluster]:
    """Start a converged cluster of `n` nodes, and stop it at the end of the ``with`` block.

    names: node names to use instead of n0, n1, …
    timeout: how long to wait for the nodes to find each other before raising `TimeoutError`.
    options: keyword arguments for every `bruit.Node`.
    """
    made = Cluster(options)
    try:
        for number in range(n):
            made.add(names[number] if number < len(names) else None)
        made.wait(timeout)
        yield made
    finally:
        made.stop()
