"""Shared code of the tests: scripts in processes of their own, and waiting for conditions instead of a fixed time."""

from __future__ import annotations

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Callable, Optional

import bruit
import pytest
from bruit.testing import Cluster
from processes import main_thread_asleep, pause, resume

# A shell starts background jobs with SIGINT ignored. Every program that a test starts would inherit that, and could not
# be interrupted.
signal.signal(signal.SIGINT, signal.default_int_handler)

# Python 3.12 and later warn if a process with threads forks. These tests do that on purpose.
WARNINGS = ["-W", "error", "-W", "ignore:This process:DeprecationWarning"]

# With the profile `local`, a member that gets no CPU for half a second is declared dead, and a script may rightly warn.
NO_FALSE_DEATHS = {"suspicion_mult": 100}

# Ends a process that hangs. On Unix, faulthandler then prints its stacks.
ABORT = signal.SIGTERM if sys.platform == "win32" else signal.SIGABRT

WINE = sys.platform == "win32" and hasattr(ctypes.windll.ntdll, "wine_get_version")


def until(condition: Callable[[], Any], timeout: float = 10.0) -> Any:
    """Wait until `condition()` is true and return its value."""
    end = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < end, "the condition did not come true in time"
        time.sleep(0.005)
    return value


@contextlib.contextmanager
def flocked(path: Path) -> Iterator[None]:
    """Hold a file's lock as a node would. Raises `BlockingIOError` if it is taken."""
    import fcntl

    with path.open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield


def pytest_runtest_setup(item: pytest.Item) -> None:
    for name, is_met in (("unix", os.name == "posix"), ("linux", sys.platform == "linux"), ("native", not WINE)):
        if not is_met and (mark := item.get_closest_marker(name)):
            pytest.skip(f"needs {mark.args[0]}")


class Script:
    """A Python program in a process of its own. The test reads its standard output line by line."""

    def __init__(self, code: str, *args: str, check_output: bool = True) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-u", *WARNINGS, "-c", textwrap.dedent(code), *args],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env={**os.environ, "PYTHONFAULTHANDLER": "1"},
        )
        self.lines: list[str] = []

    def expect(self, wanted: str, timeout: float = 20.0) -> str:
        """Read until a line begins with `wanted`, and return the rest of that line."""
        assert self.process.stdout is not None
        watchdog = threading.Timer(timeout, self.process.send_signal, [ABORT])
        watchdog.start()
        try:
            for line in self.process.stdout:
                self.lines.append(line)
                if line.startswith(wanted):
                    return line[len(wanted) :].strip()
        finally:
            watchdog.cancel()
        _, errors = self.process.communicate(timeout=10)
        raise AssertionError(f"no {wanted!r} in {self.lines!r}; errors: {errors}")

    def threads(self) -> list[str]:
        """The names of the threads of the process."""
        found = []
        for thread in os.listdir(f"/proc/{self.process.pid}/task"):
            with contextlib.suppress(OSError), open(f"/proc/{self.process.pid}/task/{thread}/comm") as name:
                found.append(name.read().strip())
        return found

    def until_it_waits(self) -> None:
        """Wait until the main thread sleeps: it then waits for what follows its last line of output."""
        until(lambda: main_thread_asleep(self.process.pid), 20)

    def send(self, number: int) -> None:
        self.process.send_signal(number)

    def kill(self) -> None:
        """Kill it with SIGKILL, so it cannot leave."""
        self.process.kill()
        self.process.wait()

    def pause(self) -> None:
        pause(self.process.pid)

    def resume(self) -> None:
        resume(self.process.pid)

    def finish(self, timeout: float = 20.0) -> tuple[int, str, str]:
        """Its exit code, output and errors. If the process hangs, it shows where (faulthandler), and the test fails."""
        try:
            out, errors = self.process.communicate(timeout=timeout)
        except subprocess.TimeoutExpired:
            self.process.send_signal(ABORT)
            out, errors = self.process.communicate(timeout=10)
            raise AssertionError(f"hangs after {''.join(self.lines)}{out}\n{errors}") from None
        return self.process.returncode, "".join(self.lines) + out, errors

    def succeed(self, timeout: float = 20.0) -> str:
        """Its output. The process must have succeeded, without any output on standard error."""
        code, out, errors = self.finish(timeout)
        assert (code, errors) == (0, ""), f"exit code {code}, errors {errors!r}\n{out}\n{errors}"
        return out


@pytest.fixture
def script() -> Iterator[Callable[..., Script]]:
    """Starts scripts, and ends those that still run after the test."""
    started: list[Script] = []

    def start(code: str, *args: str) -> Script:
        started.append(Script(code, *args))
        return started[-1]

    yield start
    for one in started:
        with contextlib.suppress(ProcessLookupError):
            one.process.kill()
        one.process.communicate()


@pytest.fixture
def preload(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Compiles C source into a library that is preloaded into the programs that start afterwards."""
    compiler = os.environ.get("CC", "cc").split()
    if shutil.which(compiler[0]) is None:
        pytest.skip("no C compiler")

    def build(source: str) -> None:
        library = tmp_path / "preloaded.so"
        command = [*compiler, "-shared", "-fPIC", "-o", str(library), "-xc", "-"]
        subprocess.run(command, input=source, text=True, check=True, timeout=50)
        monkeypatch.setenv("LD_PRELOAD", str(library))

    return build


# A node in a process of its own. The argument of the program has its options.
MEMBER = """
    import json, sys
    import bruit

    options = json.loads(sys.argv[1])
    with bruit.Node(**options) as node:
        node.wait_for(2, timeout=15)
        print("up", node.local.epoch)
        sys.stdin.read()
    print("gone")
"""


class Outsider(Script):
    """A member in a process of its own, which can be killed or asked to leave."""

    def __init__(self, nodes: Cluster, name: str, **options: Any) -> None:
        import json

        given = {**nodes.options, "seeds": nodes.seeds(), "name": name, **options}
        self.process = subprocess.Popen(
            [sys.executable, "-u", *WARNINGS, "-c", textwrap.dedent(MEMBER), json.dumps(given)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.lines = []
        self.epoch = int(self.expect("up"))

        def is_known(members: bruit.Members) -> bool:
            member = members.get(name)
            return member is not None and (member.epoch, member.state) == (self.epoch, "alive")

        for node in nodes:
            node.wait_for(is_known, timeout=20)

    def leave(self) -> None:
        """Let it leave and end."""
        assert self.process.stdin is not None
        self.process.stdin.close()
        self.process.stdin = None
        self.expect("gone")
        self.process.wait(10)


@pytest.fixture
def outsider() -> Iterator[Callable[..., Outsider]]:
    """Starts members in processes of their own."""
    started: list[Outsider] = []

    def start(nodes: Cluster, name: str, **options: Any) -> Outsider:
        started.append(Outsider(nodes, name, **options))
        return started[-1]

    yield start
    for one in started:
        one.process.kill()
        one.process.communicate()


@pytest.fixture
def node() -> Iterator[bruit.Node]:
    """One running node, alone."""
    with alone("a") as running:
        yield running


def alone(name: Optional[str] = None, **options: Any) -> bruit.Node:
    """A node without seeds on the loopback interface."""
    return bruit.Node(name, **{"bind": "127.0.0.1:0", "profile": "local", **options})


@pytest.fixture
def fleet(tmp_path):
    from agents import Fleet

    with Fleet(tmp_path) as fleet:
        yield fleet


def simulated(nodes=3, **options):
    """Turn a coroutine function into a test that runs it on simulated nodes, in virtual time."""

    def decorate(scenario):
        def test():
            from bruit.aio.testing import simulate

            simulate(scenario, nodes, seeds=range(3), **options)

        return test

    return decorate
