"""Exits while daemon threads keep calling bruit. The outcome depends on the linker, so every released wheel runs this too."""

import contextlib
import os
import pickle
import sys
import threading

import bruit

node = bruit.Node(bind="127.0.0.1:0", profile="local").start()
table, cache, members = node.map("table"), node.cache("cache"), node.members()
(member,) = members


def endless_counts():
    while True:
        yield "a", 1


CALLS = [
    # These release the GIL.
    lambda: pickle.dumps(members),
    lambda: cache.get("key"),
    # These run Python code above native frames. The first builds an exception once the node has stopped.
    lambda: table.__setitem__("key", b"value"),
    lambda: member.state,
    lambda: bruit.VectorClock(endless_counts()),
]


def repeat(call, started):
    started.set()
    while True:
        with contextlib.suppress(bruit.BruitError):
            call()


class SlowFinalizer:
    """Gives the threads time to ask for the GIL. They can no longer signal anything."""

    def __init__(self):
        self.held = threading.Lock()
        self.held.acquire()

    def __del__(self, write=os.write):
        # On Windows, `time.sleep` fails this late.
        self.held.acquire(timeout=0.2)
        write(1, b"finalizing\n")


sys.slow_finalizer = SlowFinalizer()
for call in CALLS * 2:
    started = threading.Event()
    threading.Thread(target=repeat, args=(call, started), daemon=True).start()
    started.wait()
