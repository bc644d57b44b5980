"""A sharded key-value store. Consistent hashing assigns each key to two processes.

python sharded_store.py a 127.0.0.1:7001
python sharded_store.py b 127.0.0.1:7002 127.0.0.1:7001
python sharded_store.py c 127.0.0.1:7003 127.0.0.1:7001

Type `color=blue` in one process and `color` in another. Then kill one of the key's owners, and ask again.
"""

import sys

import bruit

COPIES = 2


class Store:
    def __init__(self, node):
        self.node = node
        self.items = {}
        node.on_message("put", self.take)
        node.on_message("move", self.take)
        node.on_message("get", lambda message: self.items.get(message.data, b""))

    def owners(self, key):
        return [member.name for member in self.node.ring("store").owners(key, COPIES)]

    def put(self, key, value):
        owners = self.owners(key)
        for owner in owners:
            self.node.request(owner, key + b"=" + value, topic="put")
        return owners

    def get(self, key):
        for owner in self.owners(key):
            # The first owner may have just joined, and not have the key yet.
            if value := self.node.request(owner, key, topic="get").data:
                return value
        return b"?"

    def take(self, message):
        key, _, value = message.data.partition(b"=")
        if message.topic == "put":
            self.items[key] = value
        else:
            # Do not overwrite a newer value that was written while this one was in transit.
            self.items.setdefault(key, value)
        return b"ok"

    def share(self, member):
        """Rebalance: send each item to its current owners."""
        for key, value in list(self.items.items()):
            owners = self.owners(key)
            for owner in owners:
                if owner != self.node.name:
                    self.node.send(owner, key + b"=" + value, topic="move", reliable=True)
            if self.node.name not in owners:
                del self.items[key]
        print("*", member.name, "joined" if member.state == "alive" else "is gone", flush=True)


def main(name, bind, *seeds):
    # Register the handlers before the start, because the others send a newcomer its keys as soon as they see it.
    node = bruit.Node(name, edition=2, bind=bind, seeds=seeds, profile="local", meta={"store": ""})
    store = Store(node)
    with node:
        node.settled(timeout=10)
        # Rebalance whenever a member joins or leaves.
        node.group("store", joined=store.share, left=store.share)
        print(name, "at", node.address, flush=True)
        for line in sys.stdin:
            key, equals, value = line.strip().encode().partition(b"=")
            try:
                if equals:
                    print("stored at", *store.put(key, value), flush=True)
                else:
                    print(store.get(key).decode(), flush=True)
            except bruit.BruitError as error:
                print("try again:", error, flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
