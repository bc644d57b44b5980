"""Runs a benchmark and reads its figures from the output."""

from __future__ import annotations

import datetime
import subprocess

from catalogue import BENCHMARKS, FIGURES
from publish import ROOT, Measurement, Measurements, Run
from samples import Trouble
from this_machine import LOAD, require_idle, this_machine, wait_until_idle


def execute(command: str) -> str:
    """Runs a shell command, echoes its output, and returns it."""
    print(f"$ {command}", flush=True)
    lines = []
    with subprocess.Popen(command, shell=True, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            lines.append(line)
    if process.returncode:
        raise Trouble(f"`{command}` exited with status {process.returncode}")
    return "".join(lines)


def measure(benchmark: str, commit: str) -> Measurements:
    """Runs a benchmark on an idle machine. Fails unless its output has every figure of the catalogue."""
    wait_until_idle()
    machine = this_machine()
    require_idle(machine)
    hardware = ", ".join(value for key, value in machine.items() if key != LOAD)
    today = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d")
    run = Run(BENCHMARKS[benchmark], today, commit, hardware, machine[LOAD])
    output = execute(run.command)
    measurements = {}
    for figure in (figure for figure in FIGURES if figure.benchmark == benchmark):
        value = figure.parse(output)
        if value is None:
            raise Trouble(f"its output lacks the figure {figure.name}; update the pattern in bench/figures/catalogue.py")
        measurements[figure.name] = Measurement(value, figure.unit, run)
    return measurements
