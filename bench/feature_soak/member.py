"""One process of the soak. It speaks the protocol of `faults.member`, and runs each feature on a thread of its own."""

from __future__ import annotations

import ctypes
import gc
import os
import random
import sys
import threading
import time
import traceback
from collections import Counter
from pathlib import Path
from typing import Any

import bruit
from faults.history import Recorder
from faults.member import serve

from .workloads import ROUNDS, TIMEOUT, Workloads, add_handlers

# The mean pause between two rounds of a feature, in seconds.
PAUSE = 5.0

# These are not judged. They help to attribute growth.
GAUGES = (
    *("collection_keys", "collection_bytes", "event_log_records", "event_log_bytes", "quorum_keys", "quorum_bytes"),
    *("cache_bytes", "broadcast_window_bytes", "broadcast_origins", "sessions", "links", "streams", "replicas_missing"),
)


class Mallinfo2(ctypes.Structure):
    _fields_ = [
        (name, ctypes.c_size_t) for name in "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost".split()
    ]


mallinfo2 = ctypes.CDLL(None).mallinfo2
mallinfo2.restype = Mallinfo2


class Member:
    """The public methods are the commands."""

    def __init__(self, settings: dict[str, Any], record: Recorder) -> None:
        self._record, self._leaving = record, threading.Event()
        self._lock = threading.Lock()
        self._progress: Counter[str] = Counter()
        self._last_calls = dict.fromkeys(ROUNDS, 0.0)
        self._node = bruit.Node(settings["member"], leave_timeout=TIMEOUT, **settings["options"])
        add_handlers(self._node, self._count)
        self._node.start()
        self._workloads = Workloads(self._node, settings["run"], "stays" in self._node.meta, self._count)
        self._threads = [threading.Thread(target=self._repeat, args=[feature]) for feature in ROUNDS]

    def begin(self, members: int) -> None:
        self._node.wait_for(members, TIMEOUT)
        for thread in self._threads:
            thread.start()

    def has_finished_rounds(self, since: float) -> bool:
        """True if every feature has finished a round that it began after `since`, even with an error."""
        return min(self._last_calls.values()) > since

    def sample(self) -> dict[str, object]:
        gc.collect()
        heap, stats = mallinfo2(), self._node.stats()
        status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
        levels = {
            "resident_bytes": 1024 * sum(int(status[field].split()[0]) for field in ("RssAnon", "VmSwap")),
            "heap_bytes": heap.uordblks + heap.hblkhd,
            "python_blocks": sys.getallocatedblocks(),
            "descriptors": len(os.listdir("/proc/self/fd")),
            "threads": int(status["Threads"]),
        }
        with self._lock:
            progress, self._progress = self._progress, Counter()
        return {"levels": levels | {gauge: stats[gauge] for gauge in GAUGES}, "progress": progress}

    def rotate_key(self, old: str, new: str) -> None:
        node = self._node
        for step, key in (node.install_key, new), (node.use_key, new), (node.remove_key, old):
            if silent := [member.name for member in step(key, everywhere=True, timeout=TIMEOUT) if not member.answered]:
                raise bruit.TimeoutError(f"{silent} did not answer {step.__name__}")
        self._count("key_rotation")

    def finish(self) -> None:
        self._leaving.set()
        for thread in self._threads:
            thread.join()

    def leave(self) -> None:
        self.finish()
        call = time.monotonic()
        try:
            self._node.leave(TIMEOUT)
        except bruit.BruitError as error:
            self._record("crash", error=f"leave, after {time.monotonic() - call:.0f} s: {error!r}")
        self._node.stop(TIMEOUT)
        os._exit(0)

    def _repeat(self, feature: str) -> None:
        while not self._leaving.wait(PAUSE * random.uniform(0.5, 1.5)):
            call = time.monotonic()
            try:
                getattr(self._workloads, feature)()
            except bruit.BruitError as error:
                self._record("failure", feature=feature, error=repr(error), call=call)
            except Exception as error:
                traceback.print_exc()
                self._record("crash", error=f"{feature}: {error!r}")
            else:
                self._count(feature)
            self._last_calls[feature] = call

    def _count(self, feature: str) -> None:
        with self._lock:
            self._progress[feature] += 1


if __name__ == "__main__":
    # Keeps the modules out of each sample's garbage collection.
    gc.freeze()
    serve(Member)
