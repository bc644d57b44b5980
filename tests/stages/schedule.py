"""Runs stages side by side, each with its own log, and shows their progress."""

from __future__ import annotations

import contextlib
import math
import os
import queue
import re
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from .plan import NICENESS, SILENCE, WIDTH, Lane, Stage
from .report import Result, Tally, minutes

# The longest silence, in seconds.
HEARTBEAT = 20

# How many lines of a failed stage's log are printed.
TAIL = 200


class Schedule:
    def __init__(self, stages: Sequence[Stage], make: str, logs: Path) -> None:
        self._make, self._logs = make, logs
        self._waiting = list(stages)
        self._running: dict[Stage, int] = {}
        self._results: dict[str, Result] = {}
        self._finished: queue.Queue[tuple[Stage, Result]] = queue.Queue()
        self._least_nice = min(NICENESS[stage.lane] for stage in stages)
        self._began = time.monotonic()

    def run(self) -> dict[str, Result]:
        """A failure stops only the stages that need the failed one. Those have no result."""
        self._logs.mkdir(parents=True, exist_ok=True)
        while True:
            for stage in sorted(self._waiting, key=lambda stage: stage.lane is Lane.IDLE):
                if self._may_start(stage):
                    self._start(stage)
            if not self._running:
                return self._results
            try:
                self._finish(*self._finished.get(timeout=HEARTBEAT))
            except queue.Empty:
                self._say("running " + ", ".join(stage.target + progress(self._output(stage)) for stage in self._running))
                self._kill_hung_stages()

    def _may_start(self, stage: Stage) -> bool:
        rivals = [other for other in self._running if stage.lane in (other.lane, Lane.IDLE)]
        is_ready = all(need in self._results and self._results[need].is_ok for need in stage.needs)
        return is_ready and len(rivals) < WIDTH[stage.lane]

    def _start(self, stage: Stage) -> None:
        self._waiting.remove(stage)
        self._say(f"started {stage.target}")
        command = ["nice", "-n", str(NICENESS[stage.lane] - self._least_nice), self._make, "--no-print-directory", "--jobs=1"]
        command += [*(f"--assume-old={done}" for done in ("tools", *stage.needs)), stage.target, *stage.variables]
        with self._log(stage).open("wb") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._running[stage] = process.pid
        threading.Thread(target=self._wait, args=(stage, process, time.monotonic()), daemon=True).start()

    def _wait(self, stage: Stage, process: subprocess.Popen[bytes], began: float) -> None:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        self._finished.put((stage, Result(status == 0, time.monotonic() - began, usage.ru_utime + usage.ru_stime)))

    def _kill_hung_stages(self) -> None:
        for stage, pid in self._running.items():
            silence = time.time() - self._log(stage).stat().st_mtime
            if silence > SILENCE.get(stage.lane, math.inf):
                with self._log(stage).open("a") as log:
                    print(f"\nFAILED: no output for {minutes(silence)}. Killed:", *kill_tree(pid), sep="\n", file=log)

    def _finish(self, stage: Stage, result: Result) -> None:
        del self._running[stage]
        self._results[stage.target] = result
        output = self._output(stage)
        result.tally = Tally.of(output, result.is_ok)
        self._say(f"{'passed ' if result.is_ok else 'FAILED '} {stage.target} after {minutes(result.wall)}")
        if not result.is_ok:
            print(*(f"    | {line}" for line in excerpt(output)), sep="\n", flush=True)

    def _log(self, stage: Stage) -> Path:
        return self._logs / f"{stage.target}.log"

    def _output(self, stage: Stage) -> str:
        return re.sub(r"\x1b\[[\d;]*m", "", self._log(stage).read_text(errors="replace"))

    def _say(self, text: str) -> None:
        print(f"[{minutes(time.monotonic() - self._began):>5}] {text}", flush=True)


def kill_tree(root: int) -> list[str]:
    """Kills a process and, where `ps` exists, its descendants. Returns their lines of `ps`."""
    processes = re.findall(r"^ *((\d+) +(\d+) .*)", subprocess.getoutput("ps -A -ww -o pid,ppid,stat,args"), re.MULTILINE)
    tree = [root]
    for pid in tree:
        tree.extend(int(child) for _, child, parent in processes if int(parent) == pid)
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return [line[:200] for line, pid, _ in processes if int(pid) in tree]


def excerpt(output: str) -> list[str]:
    """The end of a log, without the tests that have not failed."""
    return [line for line in output.splitlines() if line and not re.search(r" (\.\.\. (ok|ignored.*)|passed)$", line)][-TAIL:]


def progress(output: str) -> str:
    """How far pytest, a Rust test program or cargo has got."""
    if percentages := re.findall(r"\[ *(\d+)%\]$", output, re.MULTILINE):
        return f" ({percentages[-1]} %)"
    if tests := re.findall(r" (?:\.\.\. ok|passed)$", output, re.MULTILINE):
        return f" ({len(tests)} passed)"
    if crates := re.findall(r"^ +Compiling (\S+)", output, re.MULTILINE):
        return f" (compiling {crates[-1]})"
    return ""
