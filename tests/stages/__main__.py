"""The command behind `make lint`, `make test` and `make check`."""

from __future__ import annotations

import argparse
import os
import signal
import sys
import time
from pathlib import Path

from .plan import CMAKE, STAGES, select
from .report import Result, Tally, summary
from .schedule import Schedule


def main() -> bool:
    parser = argparse.ArgumentParser(prog="stages")
    parser.add_argument("--make", default="make")
    parser.add_argument("suites", nargs="+", choices=["lint", "test", "check"])
    arguments = parser.parse_args()

    # Ctrl-C reaches the whole process group. A shell's background job ignores it, which tests of signals would inherit.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    # The Makefile sets it for this package alone.
    os.environ.pop("PYTHONPATH", None)

    results: dict[str, Result] = {}
    began = time.monotonic()
    if setup := os.environ.get("BRUIT_SETUP"):
        wall, cpu = map(float, setup.split())
        results["system packages"] = Result(True, wall, cpu)
        began -= wall

    stages = STAGES
    if sys.platform != "linux":
        for stage in (stage for stage in STAGES if stage.needs_linux and stage.suite in arguments.suites):
            results[stage.target] = Result(True, 0, 0, Tally(skipped=1, skips=["it needs Linux"]))
        stages = [*(stage for stage in STAGES if not stage.needs_linux), CMAKE]
    stages = select(stages, arguments.suites)

    print(f"== {len(stages)} stages, with their output in build/logs", flush=True)
    if "test" in arguments.suites and "check" not in arguments.suites:
        print("== left to `make check`: slow tests, earlier releases, the manual, faults, valgrind, installation and papers")
    targets = [*results, *(stage.target for stage in stages)]
    results.update(Schedule(stages, arguments.make, Path("build/logs")).run())
    print("", *summary(targets, results, time.monotonic() - began), sep="\n")
    return all(target in results and results[target].is_ok for target in targets)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
