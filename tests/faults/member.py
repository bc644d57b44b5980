"""One run of a member: `python -m faults.member SETTINGS`.

It starts a node and its workloads, and then executes commands: one JSON list per line of standard input, each answered by one
line of standard output. The first line reports that the node has started. The process ends with its standard input.
"""

from __future__ import annotations

import itertools
import json
import logging
import os
import sys
import threading
import time
import traceback
from pathlib import Path
from typing import Any, Callable

import bruit

from .clients import ClientWorkloads
from .history import Recorder
from .workloads import CALL_TIMEOUT, Workloads

# A thread that wakes this late reports a stall. It is the shortest election timeout of the voters.
STALL = 0.5
LEAVE_TIMEOUT, STOP_TIMEOUT = 5.0, 60.0


class Member:
    """The public methods are the commands."""

    def __init__(self, settings: dict[str, Any], record: Recorder) -> None:
        self._settings, self._record, self._restarts = settings, record, itertools.count(1)
        self._ran: set[bytes] = set()
        if settings["role"] in ("diskless", "store"):
            self._node = bruit.Node(settings["member"], **settings["options"]).start()
            if settings["role"] == "store":
                self._in_background(self._watch_for_stalls)
            return
        self._start_node(settings["run"])
        record("opened", entries=self._workloads.opened_with)
        if settings["role"] == "script":
            self.leave()
        self._in_background(self._watch_for_stalls)
        if settings["role"] in ("worker", "client"):
            for loop in self._workloads.all():
                self._in_background(loop)

    def status(self) -> dict[str, object]:
        return {"voters": sorted(self._node.voters), "ready": self._node.is_ready_voter}

    def alive(self) -> list[str]:
        return [member.name for member in self._node.members().alive]

    def contents(self) -> dict[str, object]:
        return {"entries": self._workloads.entries(), "events": self._workloads.events(), **self._workloads.churn.contents()}

    def begin_era(self, era: int) -> None:
        self._workloads.era = era

    def set_voters(self, names: list[str]) -> None:
        self._node.set_voters(*names, timeout=5 * CALL_TIMEOUT)

    def reset_voters(self, names: list[str]) -> None:
        self._node.reset_voters(*names, timeout=5 * CALL_TIMEOUT)

    def forget(self, names: list[str]) -> list[str]:
        """Returns those that this member does not consider dead yet."""
        alive = []
        for name in names:
            try:
                self._node.forget(name)
            except bruit.NotFoundError:
                pass
            except bruit.StateError:
                alive.append(name)
        return alive

    def let_reader_run(self, may_run: bool) -> None:
        gate = self._workloads.reader_may_run
        gate.set() if may_run else gate.clear()

    def flood_feed(self) -> None:
        self._workloads.flood_feed()

    def append_large_batches(self) -> None:
        self._in_background(self._workloads.append_large_batches)

    def add_jobs(self, name: str, count: int, keep_bytes: int) -> None:
        self._node.log(name, keep_bytes=keep_bytes).append_all([("", os.urandom(1000)) for _ in range(count)])

    def wait_for_copy(self, name: str) -> None:
        self._node.log(name).append(b"", "marker").wait(1, timeout=CALL_TIMEOUT)

    def run_jobs(self, name: str) -> int:
        """Returns how many different ones this run has seen."""
        with self._node.log(name).consume("group") as consumer:
            while job := consumer.next(CALL_TIMEOUT):
                self._ran.add(job.data)
                job.ack()
        return len(self._ran - {b""})

    def restart_node(self, times: int) -> None:
        """For an idle member: each node writes once and leaves, and the next one starts in the same process."""
        for _ in range(times):
            self._workloads.write_once()
            self._stop_node()
            self._start_node(f"{self._settings['run']}+{next(self._restarts)}")

    def leave(self) -> None:
        """Exit gracefully, directly after a write that nobody waits for."""
        if self._settings["role"] == "store":
            self._stop_node()
            os._exit(0)
        self._workloads.write_once()
        call, entries = time.monotonic(), self._workloads.entries()
        self._stop_node()
        self._record("stopped", entries=entries, call=call)
        os._exit(0)

    def _start_node(self, name: str) -> None:
        settings = self._settings
        self._node = bruit.Node(settings["member"], **settings["options"]).start()
        kind = ClientWorkloads if settings["role"] == "client" else Workloads
        self._workloads = kind(self._node, self._record, name, settings["seed"], settings["era"], settings["has_transactions"])

    def _stop_node(self) -> None:
        call = time.monotonic()
        self._record("leave_attempt")
        if self._settings["role"] != "store":
            self._workloads.leaving.set()
        try:
            self._node.leave(LEAVE_TIMEOUT)
        except bruit.BruitError as error:
            logging.warning("leave: %r", error)
        else:
            self._record("left", call=call)
        self._node.stop(STOP_TIMEOUT)

    def _in_background(self, loop: Callable[[], None]) -> None:
        threading.Thread(target=self._guarded, args=[loop], daemon=True).start()

    def _guarded(self, loop: Callable[[], None]) -> None:
        try:
            loop()
        except Exception as error:
            is_closed = isinstance(error, (bruit.StateError, bruit.CanceledError)) and self._workloads.leaving.is_set()
            if not is_closed:
                traceback.print_exc()
                self._record("crash", error=f"{loop.__name__}: {error!r}")

    def _watch_for_stalls(self) -> None:
        while True:
            before = time.monotonic()
            time.sleep(STALL / 4)
            if (seconds := time.monotonic() - before) > STALL:
                self._record("stall", seconds=seconds)


class MonotonicFormatter(logging.Formatter):
    """Stamps log lines with the clock of the history."""

    def format(self, record: logging.LogRecord) -> str:
        return f"{record.created - time.time() + time.monotonic():.3f} {record.levelname} {super().format(record)}"


def serve(start: Callable[[dict[str, Any], Recorder], object]) -> None:
    settings = json.loads(sys.argv[1])
    handler = logging.StreamHandler()
    handler.setFormatter(MonotonicFormatter())
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    member = start(settings, Recorder(Path(settings["history"]), settings["member"], settings["run"]))
    print(json.dumps({"result": None}), flush=True)
    for line in sys.stdin:
        command, *arguments = json.loads(line)
        try:
            answer = {"result": getattr(member, command)(*arguments)}
        except bruit.BruitError as error:
            if command == "leave":
                raise
            answer = {"error": repr(error)}
        print(json.dumps(answer), flush=True)
    os._exit(0)


if __name__ == "__main__":
    serve(Member)
