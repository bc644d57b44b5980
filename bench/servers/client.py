"""Builds and runs the measuring program in src/."""

from __future__ import annotations

from collections.abc import Sequence

from packages import ROOT, output
from samples import Figures, Trouble, number, outcome

MANIFEST = "--manifest-path=bench/servers/Cargo.toml"
TARGET = ROOT / "target" / "servers"
CLIENT = TARGET / "release" / "bench-servers"

# Beyond the time of the work itself: starting, the last answers, and giving up.
PATIENCE = 150.0


def build() -> str:
    """Builds the measuring program, which contains bruit. Returns the version of bruit."""
    print("== building the measuring program, with bruit in it (minutes the first time)", flush=True)
    output(["protoc", "--version"])
    output(["cargo", "build", "--release", "--quiet", MANIFEST, f"--target-dir={TARGET}"], limit=3600)
    return with_commit(output(["cargo", "pkgid", MANIFEST, "bruit-core"]).strip().rpartition("@")[2].rpartition("#")[2])


def with_commit(version: str) -> str:
    try:
        return f"{version} ({output(['git', 'rev-parse', '--short', 'HEAD']).strip()})"
    except Trouble:
        return version


def run(driver: str, workload: str, amount: float, places: Sequence[str], seconds: float | None = None) -> Figures:
    """Runs a workload. If `amount` is not its duration, `seconds` estimates that."""
    limit = (amount if seconds is None else seconds) + PATIENCE
    return outcome(output([str(CLIENT), driver, workload, str(amount), *places], limit))


def brief(found: Figures | str) -> str:
    if isinstance(found, str):
        return found
    return ", ".join(f"{name} {number(value)}" for name, value in found.items() if value is not None)
