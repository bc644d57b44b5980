"""The main demo: five programs, three in C and two in Python, are a cluster without a server.

    run.py NODE-PROGRAM        the compiled demo/node.c; node.py runs in the Python that runs this file

Each step waits until all nodes have seen it, and prints one line. The exit code is 0 if every step has succeeded. Standard
library only.
"""

import pathlib
import secrets
import signal
import sys
import time

from cluster import Cluster, Failure

HERE = pathlib.Path(__file__).resolve().parent
NAMES = "abcde"
PYTHON_NODES = "bd"
# These three vote about the lock and the leader. Voters that have just begun grant nothing for one lease, so the lease is short.
OPTIONS = ["quorum=a,b,c", "quorum_lease=1s"]
PATIENCE = 40  # seconds for one step; all steps together take about ten
WIDTH = 72  # columns before the time of a step, so that all fits into 80


class Demo:
    """The steps of the story. Each one returns when all nodes that run have seen it."""

    def __init__(self, program, cluster):
        self.program, self.cluster, self.key = program, cluster, secrets.token_hex(32)
        self.nodes = cluster.children  # those that run now, by name
        self.since = time.monotonic()  # from when the time of the step counts

    def start(self, name, *seeds):
        command = [sys.executable, str(HERE / "node.py")] if name in PYTHON_NODES else [self.program]
        return self.cluster.start(name, [*command, name, self.key, *seeds, *OPTIONS])

    def until(self, what, done):
        self.cluster.pump(done, what, PATIENCE)

    def until_all_say(self, line):
        self.until(f"every node says {line!r}", lambda: all(line in node.said for node in self.nodes.values()))

    def until_locked(self, name):
        self.until(f"{name} has the lock", lambda: any(line.startswith("locked") for line in self.nodes[name].said))

    def until_others_report(self, kind, member):
        others = self.nodes.keys() - {member}
        told = self.cluster.told
        self.until(f"{kind} {member}, {len(others)} times", lambda: others <= told(kind, member, self.since).keys())

    def members(self):
        first = self.start("a")
        self.until("a is ready", lambda: first.address)
        for name in NAMES[1:]:
            self.start(name, first.address)
        self.until("each node lists five", lambda: all(node.lists() == len(NAMES) for node in self.nodes.values()))

    def prepare(self):
        """Open what all share. Then a has the lock, d waits for it, and b leads."""
        for node in self.nodes.values():
            node.tell("share")
        self.nodes["a"].tell("lock")
        self.nodes["b"].tell("stand")
        self.until_locked("a")
        self.until("b leads", lambda: self.nodes["b"].leader() == "b")
        self.nodes["d"].tell("lock")
        for name in "acde":
            self.nodes[name].tell("stand")

    def flag(self):
        self.nodes["c"].tell("flag sale on")
        self.until_all_say("flag sale on")

    def lock(self):
        self.nodes["a"].tell("unlock")
        self.until_locked("d")

    def log(self):
        self.nodes["b"].tell("order tea")
        self.until_all_say("order b tea")

    def leader(self):
        self.until("all follow b", lambda: all(node.leader() == "b" for node in self.nodes.values()))
        self.since = self.killed = time.monotonic()
        self.cluster.forget("b").process.kill()
        leaders = {"b"}

        def all_follow_another():
            leaders.clear()
            leaders.update(node.leader() for node in self.nodes.values())
            return len(leaders) == 1 and "b" not in leaders

        self.until("all follow another leader", all_follow_another)
        return leaders.pop()

    def death(self):
        self.since = self.killed
        self.until_others_report("DEAD", "b")

    def comeback(self):
        self.start("b", self.nodes["a"].address).tell("share")
        self.until_all_say("flag sale on")
        self.until_all_say("order b tea")
        self.until_others_report("ALIVE", "b")
        self.returned = time.monotonic()

    def end(self):
        # The voters leave last, because the others need a majority of them to give back what they hold.
        for name in "deacb":
            leaver = self.cluster.forget(name)
            leaver.process.send_signal(signal.SIGTERM)
            if code := leaver.process.wait(PATIENCE):
                raise Failure(f"{name} ended with exit code {code}")
            self.until_others_report("LEFT", name)
        # A SUSPECT is not a failure. On a busy machine running nodes are suspected, and refute it.
        wrong = [f"{member} by {child.name}" for at, child, kind, member, _ in self.cluster.events
                 if kind == "DEAD" and not (member == "b" and self.killed <= at <= self.returned)]
        if wrong:
            raise Failure(f"reported as dead although they ran: {', '.join(wrong)}")


STORY = [
    (Demo.members, "b, c, d and e know only the address of a:", "all list all five"),
    (Demo.flag, "c sets sale = on in a map that all share:", "all see it"),
    (Demo.lock, "a releases the lock of the till:", "d, which waited, has it"),
    (Demo.log, "b adds an order of tea to the log:", "all have it"),
    (Demo.leader, "b leads, and is killed with kill -9:", "the others follow {} now"),
    (Demo.death, "b does not answer any more:", "the others list it as dead"),
    (Demo.comeback, "b starts anew:", "the others give it the flag and its own order"),
    (Demo.end, "all leave:", "nobody takes them for dead"),
]


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    began = time.monotonic()
    print("Five programs on this machine, without a server: a, c and e in C, b and d in")
    print("Python. What happens, what all see then, and how long it took:\n")
    with Cluster() as cluster:
        demo = Demo(sys.argv[1], cluster)
        for step, happens, seen in STORY:
            line = f"{step.__name__:<10}{happens} "
            print(line, end="", flush=True)
            demo.since = time.monotonic()
            try:
                seen = seen.format(step(demo))
                took = time.monotonic() - demo.since
                if step is Demo.members:
                    demo.prepare()
            except Failure as failure:
                sys.exit(f"\nFAILED: {failure}")
            print(f"{seen:<{WIDTH - len(line)}}{took:6.3f} s", flush=True)
    print(f"\nEvery step was seen by every node, in {time.monotonic() - began:.1f} s.")


if __name__ == "__main__":
    main()
