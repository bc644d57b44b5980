"""Runs node programs as child processes: starts them, reads their lines, and always ends them.

The demo (run.py) and the soak test (bench/soak.py) use it. Standard library only.
"""

import queue
import signal
import subprocess
import sys
import threading
import time


class Seen:
    """What one node reported about one member."""

    def __init__(self, state, epoch, at):
        self.state, self.epoch, self.at = state, epoch, at


# The state in which each event leaves its member.
STATES = {
    "JOIN": "alive",
    "UPDATE": None,
    "ALIVE": "alive",
    "SUSPECT": "suspect",
    "DEAD": "dead",
    "LEFT": "left",
    "FORGOTTEN": "gone",
}


class Child:
    """One run of one node program."""

    def __init__(self, cluster, name, command, nice=0):
        self.name = name
        self.address = None
        self.table = {}  # member name -> Seen
        self.said = []  # the lines that are about something else than members
        self.said_bye = False
        if nice:
            command = ["nice", "-n", str(nice), *command]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stdin=subprocess.PIPE, text=True)
        self.reader = threading.Thread(target=self._read, args=(cluster.lines,), daemon=True)
        self.reader.start()

    def _read(self, lines):
        for line in self.process.stdout:
            lines.put((time.monotonic(), self, line.split()))

    def tell(self, line):
        """Writes a line to the input of the program."""
        print(line, file=self.process.stdin, flush=True)

    def leader(self):
        """The leader that the program has named last."""
        return next((line.split()[1] for line in reversed(self.said) if line.startswith("leader ")), None)

    def lists(self, state="alive"):
        """How many members this node lists in that state, with itself."""
        own = 1 if state == "alive" and self.address else 0
        return own + sum(1 for name, seen in self.table.items() if name != self.name and seen.state == state)


class Failure(Exception):
    """A step did not happen in time. The text names the step."""


class Cluster:
    """Children by name. Use it as a context manager: at its end it kills the children that still run."""

    def __init__(self):
        self.lines = queue.Queue()
        self.children = {}  # name -> the Child that runs now
        self.all = []  # every Child that was started
        self.events = []  # (time, the Child that reported it, kind, member, epoch)

    def __enter__(self):
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: sys.exit(1))
        return self

    def __exit__(self, *_):
        for child in self.all:
            if child.process.poll() is None:
                child.process.kill()
        for child in self.all:
            child.process.wait()
            child.process.stdin.close()

    def start(self, name, command, nice=0):
        child = Child(self, name, command, nice)
        self.children[name] = child
        self.all.append(child)
        return child

    def forget(self, name):
        """The caller has ended this child, or is about to."""
        return self.children.pop(name)

    def pump(self, done, what, seconds):
        """Reads lines until `done()` is true. Raises Failure with `what` after this many seconds."""
        end = time.monotonic() + seconds
        while not done():
            left = end - time.monotonic()
            if left <= 0:
                raise Failure(f"not within {seconds} s: {what}")
            for child in self.children.values():
                if child.process.poll() is not None and not child.said_bye and self.lines.empty():
                    raise Failure(f"{child.name} ended with exit code {child.process.returncode} while waiting: {what}")
            try:
                self._take(*self.lines.get(timeout=min(left, 0.2)))
            except queue.Empty:
                pass

    def watch(self, seconds):
        """Reads lines for this many seconds."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            try:
                self._take(*self.lines.get(timeout=left))
            except queue.Empty:
                pass

    def _take(self, at, child, words):
        word = words[0] if words else ""
        if word == "ready":
            child.address = words[2]
        elif word == "bye":
            child.said_bye = True
        elif word == "event" and len(words) == 5:
            _, kind, member, _address, epoch = words
            epoch = int(epoch)
            self.events.append((at, child, kind, member, epoch))
            state = STATES.get(kind)
            if state:
                child.table[member] = Seen(state, epoch, at)
        elif word != "event":
            child.said.append(" ".join(words))

    def told(self, kind, member, since=0.0):
        """When each running node first reported this about the member: {node: time}."""
        times = {}
        for at, child, event, about, _epoch in self.events:
            if at >= since and event == kind and about == member and self.children.get(child.name) is child:
                times.setdefault(child.name, at)
        return times
