"""One node of the demo, in Python. It joins, prints a line for each event, and leaves on SIGTERM.

    node.py NAME KEY [SEED | OPTION=VALUE]...

KEY is 64 hexadecimal digits, and SEED the host:port of any running node. Lines of its input make it do more: `Shared` has a
method for each. demo/node.c is the same program in C.
"""

import signal
import sys
import threading

import bruit


def say(*words) -> None:
    """Print a line, whichever thread calls this."""
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def report_members(events, members) -> None:
    """Report the members that were there first, and then each event."""
    for member in members:
        if member.state == "alive" and not member.is_local:
            say("event", "JOIN", member.name, member.address, member.epoch)
    for event in events:
        if isinstance(event, bruit.MemberEvent):
            member = event.member
            say("event", event.kind, member.name, member.address, member.epoch)
        else:
            say("event", event.kind)


class Shared:
    """All members share these: a map of flags, a log of orders, a lock, and an election."""

    def __init__(self, node) -> None:
        self.node = node

    def share(self) -> None:
        """Open everything, and report what the others do."""
        self.flags, self.orders = self.node.map("flags"), self.node.log("orders")
        self.till = self.node.lock("till", timeout=60)
        self.orders.on_event(lambda order: say("order", order.member, order.data.decode()))
        threading.Thread(target=self.watch_flags, daemon=True).start()

    def watch_flags(self) -> None:
        for flag in self.flags.watch():
            say("flag", flag.key, flag.value.decode())

    def flag(self, key, value) -> None:
        self.flags[key] = value

    def order(self, text) -> None:
        self.orders.append(text)

    def stand(self) -> None:
        """Stand for election."""
        threading.Thread(target=self.watch_leader, daemon=True).start()

    def watch_leader(self) -> None:
        with self.node.election("lead") as election:
            for state in election.watch():
                if state.leader:
                    say("leader", state.leader)

    def lock(self) -> None:
        say("locked", self.till.acquire())

    def unlock(self) -> None:
        self.till.release()


def main() -> None:
    name, key, *rest = sys.argv[1:]
    # SystemExit ends the `with` block below, and the end of that block leaves the cluster.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))

    seeds = [word for word in rest if "=" not in word]
    options = dict(word.split("=", 1) for word in rest if "=" in word)
    try:
        with bruit.join(name, bind="127.0.0.1:0", cluster="demo", keys=[key], seeds=seeds, **options) as node:
            say("ready", name, node.address)
            threading.Thread(target=report_members, args=(node.events(), node.members()), daemon=True).start()
            shared = Shared(node)
            for line in sys.stdin:
                what, *words = line.split()
                getattr(shared, what)(*words)
            signal.pause()
    finally:
        say("bye", name)


if __name__ == "__main__":
    main()
