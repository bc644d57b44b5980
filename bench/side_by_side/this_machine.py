"""Describes the machine of a run, and checks that it is idle enough to publish results from."""

from __future__ import annotations

import os
import pathlib
import platform
import time

from samples import Trouble

LOAD = "load average at the start"

# The highest one-minute load average that counts as idle. Chosen, not derived.
IDLE_LOAD = 1.5

# Seconds for the load average to decay after a build or an earlier benchmark.
COOL_DOWN = 240.0


def this_machine() -> dict[str, str]:
    processor = platform.machine()
    for line in pathlib.Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            processor = line.split(":", 1)[1].strip()
            break
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return {
        "processor": f"{os.cpu_count()} × {processor}",
        "memory": f"{memory:.0f} GiB",
        "system": f"{platform.system()} {platform.release().split('-')[0]}",
        LOAD: f"{os.getloadavg()[0]:.1f}",
    }


def wait_until_idle() -> None:
    """Returns when the machine is idle, or after COOL_DOWN seconds."""
    deadline = time.monotonic() + COOL_DOWN
    if os.getloadavg()[0] > IDLE_LOAD:
        print(f"waiting up to {COOL_DOWN:.0f} s for the load average to fall to {IDLE_LOAD}", flush=True)
    while os.getloadavg()[0] > IDLE_LOAD and time.monotonic() < deadline:
        time.sleep(1)


def is_idle(machine: dict[str, str]) -> bool:
    return float(machine[LOAD]) <= IDLE_LOAD


def require_idle(machine: dict[str, str]) -> None:
    if not is_idle(machine):
        raise Trouble(f"not published: the load average was {machine[LOAD]}, above {IDLE_LOAD}; measure on an idle machine")
