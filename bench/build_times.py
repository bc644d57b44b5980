"""Times the builds that a new user starts with, each in a clean clone of the last commit."""

from __future__ import annotations

import os
import pathlib
import subprocess
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent


def measure(target: str) -> None:
    # Neither a calling make nor a shared target directory may shorten the build.
    inherited = ("MAKEFLAGS", "MFLAGS", "MAKELEVEL", "CARGO_TARGET_DIR", "TEST_PROFILE")
    environment = {name: value for name, value in os.environ.items() if name not in inherited}
    with tempfile.TemporaryDirectory() as clone:
        subprocess.run(["git", "clone", "--quiet", str(ROOT), clone], check=True)
        before = os.times()
        subprocess.run(["make", target], cwd=clone, env=environment, check=True, stdout=subprocess.DEVNULL)
        after = os.times()
    print(f"make {target}  {after.elapsed - before.elapsed:.0f} s", flush=True)


if __name__ == "__main__":
    measure("demo")
    measure("release")
