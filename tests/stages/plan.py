"""The stages of each suite. A stage is a target of tests.mk or lint.mk. Ready stages start in the order of the list."""

from __future__ import annotations

import enum
from collections.abc import Collection, Sequence
from dataclasses import dataclass


class Lane(enum.Enum):
    """Stages in different lanes overlap, so that compilers use the time in which nodes wait."""

    # Frozen tests cannot be made more patient, so they get the highest priority.
    FROZEN = enum.auto()
    # Tests with real nodes, which watch the clock.
    NODES = enum.auto()
    # Cargo locks the directory of the tests' profile.
    CARGO = enum.auto()
    COMPUTE = enum.auto()
    # These get the CPU time that the others leave.
    BACKGROUND = enum.auto()
    # Runs when nothing else does.
    IDLE = enum.auto()


# How many stages of a lane run at once, and their niceness relative to the other lanes. Chosen for two cores.
WIDTH = {Lane.FROZEN: 1, Lane.NODES: 2, Lane.CARGO: 1, Lane.COMPUTE: 2, Lane.BACKGROUND: 2, Lane.IDLE: 1}
NICENESS = {Lane.FROZEN: 0, Lane.NODES: 4, Lane.CARGO: 9, Lane.COMPUTE: 9, Lane.BACKGROUND: 19, Lane.IDLE: 0}

# After so many seconds without output, a stage counts as hung and is killed. The other lanes may wait longer for a core.
SILENCE = {Lane.FROZEN: 600.0, Lane.NODES: 600.0, Lane.IDLE: 600.0}


@dataclass(frozen=True)
class Stage:
    target: str
    # Empty for a stage that runs only because another needs it.
    suite: str
    lane: Lane
    needs: tuple[str, ...] = ()
    needs_linux: bool = False
    variables: tuple[str, ...] = ()


PYTHON = ("build-wheel", "test-tools")
RUST = ("build-rust",)
CHECKED = ("build-check",)

STAGES = [
    Stage("test-tools", "", Lane.COMPUTE),
    Stage("build-library", "", Lane.CARGO),
    Stage("build-wheel", "", Lane.CARGO, ("test-tools",)),
    Stage("build-rust", "", Lane.CARGO, ("build-library",)),
    Stage("build-check", "", Lane.CARGO, RUST),
    Stage("release", "", Lane.BACKGROUND),
    Stage("test-python", "test", Lane.NODES, PYTHON),
    # It calls cargo, which would wait silently for the lock of build-rust.
    Stage("demo", "test", Lane.NODES, ("build-library", "build-wheel", *RUST)),
    Stage("test-harness", "test", Lane.NODES, PYTHON),
    Stage("test-core", "test", Lane.NODES, RUST),
    Stage("test-c", "test", Lane.NODES, RUST),
    Stage("test-simulated", "test", Lane.COMPUTE, RUST),
    Stage("test-rustdoc", "test", Lane.CARGO, RUST),
    Stage("test-upstream", "", Lane.COMPUTE, PYTHON),
    Stage("linearizable", "", Lane.COMPUTE, ("build-wheel",)),
    Stage("build-portable", "", Lane.CARGO),
    Stage("test-compat-loaded", "check", Lane.FROZEN, PYTHON, needs_linux=True),
    Stage("test-frozen", "check", Lane.FROZEN, CHECKED),
    Stage("test-faults", "check", Lane.FROZEN, (*PYTHON, "linearizable"), needs_linux=True),
    Stage("test-python-slow", "check", Lane.NODES, (*PYTHON, *RUST, "test-upstream")),
    Stage("test-docs", "check", Lane.NODES, (*PYTHON, "build-library"), needs_linux=True),
    Stage("test-valgrind", "check", Lane.NODES, CHECKED, needs_linux=True),
    Stage("test-rust-slow", "check", Lane.NODES, CHECKED),
    Stage("test-portable", "check", Lane.NODES, ("build-portable",), needs_linux=True),
    Stage("test-install", "check", Lane.NODES, ("release",), needs_linux=True),
    Stage("test-nginx", "check", Lane.NODES, ("build-library",), needs_linux=True),
    Stage("test-simulated-slow", "check", Lane.BACKGROUND, CHECKED),
    Stage("test-papers", "check", Lane.BACKGROUND, CHECKED),
    Stage("test-counts", "check", Lane.COMPUTE, CHECKED, needs_linux=True),
    Stage("test-size", "check", Lane.COMPUTE, ("release",), needs_linux=True),
    Stage("test-cross", "check", Lane.BACKGROUND, needs_linux=True),
    Stage("test-compat-idle", "check", Lane.IDLE, PYTHON, needs_linux=True),
    Stage("lint-rust", "lint", Lane.CARGO),
    Stage("lint-python", "lint", Lane.COMPUTE, PYTHON),
    Stage("lint-crates", "lint", Lane.COMPUTE, ("test-tools",)),
    Stage("lint-workspaces", "lint", Lane.BACKGROUND),
]

# Outside Linux, CMake builds and runs the C tests.
CMAKE = Stage("test-cmake", "test", Lane.NODES, variables=("PROFILE=plain",))


def select(stages: Sequence[Stage], suites: Collection[str]) -> list[Stage]:
    """The stages of these suites, and all that they need."""
    wanted = {stage.target for stage in stages if stage.suite in suites}
    for stage in reversed(stages):
        if stage.target in wanted:
            wanted.update(stage.needs)
    return [stage for stage in stages if stage.target in wanted]
