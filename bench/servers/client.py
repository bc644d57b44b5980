"""Builds and runs the measuring program in src/."""

from __future__ import annotations

import pathlib

from packages import ROOT, output
from samples import Figures, Trouble, number, outcome

CLIENT = ROOT / "target" / "release" / "bench-servers"

# Beyond the time of the work itself: starting, the last answers, and giving up.
PATIENCE = 150.0


def build() -> str:
    """Builds the measuring program, which contains bruit. Returns the version of bruit."""
    print("== building the measuring program, with bruit in it (minutes the first time)", flush=True)
    output(["cargo", "build", "--release", "--quiet", "--package", "bench-servers"], limit=3600)
    return with_commit(output(["cargo", "pkgid", "--package", "bruit-core"]).strip().rpartition("@")[2].rpartition("#")[2])


def with_commit(version: str) -> str:
    try:
        return f"{version} ({output(['git', 'rev-parse', '--short', 'HEAD']).strip()})"
    except Trouble:
        return version


def run(arguments: list[str], seconds: float, program: pathlib.Path = CLIENT) -> Figures:
    """Runs a workload that is expected to take `seconds`."""
    return outcome(output([str(program), *arguments], limit=seconds + PATIENCE))


def brief(found: Figures | str) -> str:
    if isinstance(found, str):
        return found
    return ", ".join(f"{name} {number(value)}" for name, value in found.items() if value is not None)
