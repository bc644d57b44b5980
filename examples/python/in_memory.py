"""A custom transport: the program carries its nodes' packets in memory, and can partition and heal the cluster.

python in_memory.py

You can do the same in tests. For a serial line or a message bus, have `send` write the packet there and have the receiver call
`deliver`.
"""

import contextlib

import bruit


class Memory:
    """Connects nodes within this process. Their addresses are only identifiers; nothing listens on them."""

    def __init__(self):
        self.nodes = {}
        self.is_cut = False

    def node(self, name):
        address = f"127.1.0.{len(self.nodes) + 1}:1"

        def send(to, packet):
            receiver = self.nodes.get(to)
            if receiver is not None and not self.is_cut:
                with contextlib.suppress(bruit.StateError):  # The receiver has left, so drop the packet.
                    receiver.deliver(address, packet)

        # Not bruit.join: the node must be in `nodes` before it starts, or it would miss the seed's answer.
        node = bruit.Node(name, edition=2, bind="127.0.0.1:0", advertise=address, seeds="127.1.0.1:1", profile="local", send=send)
        self.nodes[address] = node
        return node


def main():
    memory = Memory()
    a = memory.node("a")
    events = a.events()
    with a, memory.node("b"):
        next(event for event in events if isinstance(event, bruit.MemberJoined))
        print("b has joined")
        memory.is_cut = True
        next(event for event in events if isinstance(event, bruit.MemberDead))
        print("b is out of reach")
        memory.is_cut = False
        next(event for event in events if isinstance(event, bruit.MemberRecovered))
        print("b is back")


if __name__ == "__main__":
    main()
