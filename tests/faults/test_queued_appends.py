"""A C program's non-blocking appends and purges survive power cuts in call order."""

from __future__ import annotations

import contextlib
import os
import random
import shlex
import subprocess
from pathlib import Path

import pytest

from .disks import Disk, why_no_disks
from .machines import Namespaces, why_no_namespaces

ROOT = Path(__file__).parents[2]
LIBRARY = ROOT / "build" / "debug"

# As in the program.
IN_FLIGHT, PURGE_EVERY = 200, 500
CUTS = 12


def run_until_killed(command: list[str], confirmations: int) -> dict[str, list[int]]:
    printed: dict[str, list[int]] = {"stored": [], "appended": [], "purged": []}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        for line in process.stdout:
            what, number = line.split()
            printed[what].append(int(number))
            if len(printed["appended"]) == confirmations:
                process.kill()
    assert len(printed["appended"]) >= confirmations
    return printed


def test_a_power_cut_leaves_the_effect_of_the_first_calls_including_all_confirmed_ones(tmp_path: Path) -> None:
    if obstacle := why_no_namespaces() or why_no_disks():
        pytest.skip(obstacle)
    program, source = tmp_path / "program", ROOT / "tests/c/programs/queued_appends.c"
    link = [f"-L{LIBRARY}", "-lbruit", f"-Wl,-rpath,{LIBRARY}"]
    subprocess.run([*shlex.split(os.environ.get("CC", "cc")), f"-I{ROOT}/include", source, *link, "-o", program], check=True)
    rng, runs = random.Random(1), []
    with contextlib.closing(Namespaces()) as namespaces:
        disk = Disk(namespaces, tmp_path / "disk")
        enter = ["nsenter", f"--mount={namespaces.path('mnt')}"]
        for run in range(1, CUTS + 2):
            command = [*enter, str(program), str(tmp_path / "disk" / "data"), str(run * 1000 * PURGE_EVERY)]
            runs.append(run_until_killed(command, rng.randrange(1, 3 * PURGE_EVERY)))
            disk.cut_power()

    for before, after in zip(runs, runs[1:]):
        appended, stored = before["appended"], after["stored"]
        assert appended == list(range(appended[0], appended[-1] + 1))
        if stored:
            assert stored == list(range(stored[0], stored[-1] + 1))
            assert stored[0] % PURGE_EVERY == 0
            assert stored[0] >= before["purged"][-1]
            assert stored[-1] >= appended[-1]
        else:
            # Only the next purge can have removed the last confirmed event.
            assert appended[-1] % PURGE_EVERY >= PURGE_EVERY - IN_FLIGHT
