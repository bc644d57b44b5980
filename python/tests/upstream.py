"""Runs another project's own tests against a backend. `make test-python-slow` fetches their source distributions."""

from __future__ import annotations

import fnmatch
import os
import pathlib
import subprocess
import sys
import tarfile
from collections.abc import Sequence

import pytest

UPSTREAM = pathlib.Path(sys.prefix) / "upstream"


def extract(project: str, directory: pathlib.Path, *patterns: str) -> None:
    """Extract the files that match any of `patterns`, or skip the test if the project has not been fetched."""
    archives = sorted(UPSTREAM.glob(f"{project}-*.tar.gz"))
    if not archives:
        pytest.skip(f"`make test-python-slow` fetches the tests of {project}")
    with tarfile.open(archives[-1]) as archive:
        for member in archive:
            name = member.name.partition("/")[2]
            if member.isfile() and ".." not in name and any(fnmatch.fnmatch(name, pattern) for pattern in patterns):
                (directory / name).parent.mkdir(parents=True, exist_ok=True)
                (directory / name).write_bytes(archive.extractfile(member).read())


def run(directory: pathlib.Path, file: str, *, excluded: Sequence[str] = (), timed: Sequence[str] = ()) -> None:
    """Run pytest on one file. Both lists hold expressions for `-k`.

    excluded: tests that cannot pass. The manual gives the reasons.
    timed: tests that sleep and need an idle machine. They run only with UPSTREAM_TIMING=1.
    """
    omitted = [*excluded, *(() if os.environ.get("UPSTREAM_TIMING") else timed)]
    selection = " and ".join(f"not ({one})" for one in omitted)
    options = ["-q", "--tb=short", "--disable-warnings", "--assert=plain", "--asyncio-mode=auto", "--runxfail", "-k", selection]
    environment = {**os.environ, "PYTHONPATH": str(UPSTREAM / "packages")}
    subprocess.run([sys.executable, "-m", "pytest", *options, file], cwd=directory, env=environment, timeout=170, check=True)
