"""Known members in the application's own storage."""

from __future__ import annotations

import pytest
from conftest import alone, until


class Store:
    def __init__(self):
        self.addresses, self.is_down = [], False

    def load(self):
        if self.is_down:
            raise OSError("database is down")
        return self.addresses

    def save(self, addresses):
        self.load()
        self.addresses = addresses


def test_a_restarted_node_rejoins_without_seeds(node):
    store = Store()
    with alone("b", peer_store=store) as first:
        first.join([node.address], timeout=30)
    assert store.addresses == [node.address]
    with alone("c", peer_store=store) as second:
        second.wait_for(lambda members: members.get(node.name), timeout=30)


def test_failures_are_warnings_and_a_save_is_retried(node, caplog):
    store = Store()
    store.is_down = True
    with alone("b", peer_store=store, seeds=[node.address]):
        until(lambda: "peer store cannot load" in caplog.text and "peer store cannot save" in caplog.text, 30)
        store.is_down = False
        until(lambda: store.addresses, 30)
    with pytest.raises(TypeError, match="load and save"):
        alone(peer_store="peers.txt")
