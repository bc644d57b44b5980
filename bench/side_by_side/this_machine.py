"""Describes the machine of a run, and checks that it is idle enough to publish results from."""

from __future__ import annotations

import os
import pathlib
import platform
import time
from collections.abc import Container

from samples import Results, Trouble

LOAD = "load average at the start"

# The highest one-minute load average that counts as idle. Chosen, not derived.
IDLE_LOAD = 1.5

# Seconds for the load average to decay after a build or an earlier benchmark.
COOL_DOWN = 240.0

BACKGROUND = "other load between trials, in cores"

# The highest mean of that load that counts as idle. Chosen.
IDLE_BACKGROUND = 0.1

# The load that rules a run out if it lasts for three samples in a row, whatever the mean. Chosen.
BUSY_BACKGROUND = 0.5
DISTURBED = "other programs were busy after"

MIN_ROUNDS = 5

# Sizes do not vary, so these are measured once.
UNTIMED = ("footprint", "bulk")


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


def background_load(seconds: float = 0.3) -> float:
    """The number of busy cores while this process sleeps. Time stolen by the hypervisor counts as busy."""

    def busy_seconds() -> float:
        user, nice, system, _idle, _iowait, *others = map(int, pathlib.Path("/proc/stat").read_text().split()[1:9])
        return (user + nice + system + sum(others)) / os.sysconf("SC_CLK_TCK")

    before = busy_seconds()
    time.sleep(seconds)
    return (busy_seconds() - before) / seconds


def require_publishable(results: Results, may_fail: Container[str] = ()) -> None:
    """Refuses a quick or partial run, one from a busy machine, and one with a failed trial of a system outside `may_fail`."""
    if results.quick or results.rounds < MIN_ROUNDS:
        raise Trouble(f"not published: that needs a full run of at least {MIN_ROUNDS} rounds")
    for workload, failures in results.failures.items():
        for system, errors in failures.items():
            if system not in may_fail:
                raise Trouble(f"not published: {system} failed a trial of {workload}: {errors[0]}")
    for workload, systems in results.samples.items():
        for system, samples in systems.items():
            if len(samples) < results.rounds and system not in may_fail and workload not in UNTIMED:
                raise Trouble(f"not published: {system} has {len(samples)} trials of {workload} in {results.rounds} rounds")
    require_idle(results.machine)
    if float(results.machine[BACKGROUND]) > IDLE_BACKGROUND:
        raise Trouble(f"not published: other programs used {results.machine[BACKGROUND]} cores; measure on an idle machine")
    if turn := results.machine.get(DISTURBED):
        raise Trouble(f"not published: {DISTURBED} {turn}; measure on an idle machine")
