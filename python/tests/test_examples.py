"""The programs in examples/python work as they describe."""

from __future__ import annotations

import os
import pathlib
import random
import re
import subprocess
import sys

import pytest
from conftest import WARNINGS, Script

EXAMPLES = pathlib.Path(__file__).parents[2] / "examples" / "python"


class Example(Script):
    """An example in a process of its own, with its input and output."""

    def __init__(self, name: str, *args: str) -> None:
        self.process = subprocess.Popen(
            [sys.executable, *WARNINGS, str(EXAMPLES / name), *args],
            # Without a buffer `print` writes a line in pieces, and lines of two threads get mixed.
            env={**os.environ, "PYTHONUNBUFFERED": ""},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.lines = []

    def type(self, line: str) -> None:
        assert self.process.stdin is not None
        print(line, file=self.process.stdin, flush=True)


@pytest.fixture
def example():
    started = []

    def start(name, *args):
        started.append(Example(name, *args))
        return started[-1]

    yield start
    for one in started:
        one.process.kill()
        one.process.communicate()


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="it needs several loopback addresses")
def test_the_service_of_the_readme_runs_on_three_machines(example, tmp_path):
    service, queue, call = re.findall(r"```python\n(.*?)```", (EXAMPLES.parents[1] / "README.md").read_text("utf-8"), re.DOTALL)
    program = "import os, sys\n" + re.sub(r"bruit\.join\(.*\)", call.strip(), service) + queue
    # Each stays a member, because the others need a majority.
    program += '    print("done", flush=True)\n    sys.stdin.read()\n'
    program = program.replace("10.0.0.", f"127.{random.randrange(2, 255)}.{random.randrange(255)}.")
    program = program.replace('os.environ["SHOP_KEY"]', repr("07" * 32))
    machines = []
    for number, name in enumerate("abc", 1):
        own = re.sub(r'"a", bind="([\d.]+)1"', rf'"{name}", bind="\g<1>{number}"', program)
        (path := tmp_path / f"{name}.py").write_text(own.replace("/var/lib/shop", str(tmp_path / name)))
        machines.append(example(str(path)))
    assert len({machine.expect("fencing token ", 50) for machine in machines}) == 3
    for machine in machines:
        machine.expect("done")
    assert any("b'tea for 4'\n" in machine.lines for machine in machines)


def test_asyncio_chat(example):
    ann = example("asyncio_chat.py", "ann", "127.0.0.1:0")
    address = ann.expect("* ann at")
    bob = example("asyncio_chat.py", "bob", "127.0.0.1:0", address)
    ann.expect("* bob is alive")
    bob.expect("* ann is alive")
    ann.type("hello, grüezi")
    assert bob.expect("ann: ") == "hello, grüezi"
    bob.type("/ping ann")
    assert bob.expect("* ann ").startswith("is here and has received 0 messages")
    bob.type("good morning")
    assert ann.expect("bob: ") == "good morning"
    ann.type("/ping nobody")
    assert "nobody" in ann.expect("* nobody: ")
    # The program ends at the end of its input.
    bob.process.stdin.close()
    bob.process.stdin = None
    ann.expect("* bob is left")
    assert bob.finish()[0] == 0


@pytest.mark.slow
def test_fanout(example):
    first = example("fanout.py", "work", "w1", "127.0.0.1:0")
    address = first.expect("w1 at")
    second = example("fanout.py", "work", "w2", "127.0.0.1:0", address)
    second.expect("w2 at")
    third = example("fanout.py", "work", "w3", "127.0.0.1:0", address)
    third.expect("w3 at")
    # `tell` sends the order as soon as it has joined, and leaves at once. All workers must get it all the same.
    for order in ("pause", "go on", "pause", "go on"):
        tell = example("fanout.py", "tell", address, order)
        assert tell.finish()[0] == 0
        for number, worker in enumerate((first, second, third), 1):
            assert worker.expect(f"w{number} is told to ") == order
    ask = example("fanout.py", "ask", address)
    ask.expect("w1=0")
    assert ask.finish()[0] == 0
    assert first.expect("w1 does ") == "the dishes"


def test_copy_files(example, tmp_path):
    (kept := tmp_path / "kept").mkdir()
    (large := tmp_path / "large").write_bytes(bytes(range(256)) * 20_000)
    (empty := tmp_path / "empty").touch()
    keeper = example("copy_files.py", "keep", str(kept), "127.0.0.1:0")
    send = example("copy_files.py", "send", keeper.expect("keeper at"), str(large), str(empty))
    for file in (large, empty):
        assert send.expect(str(file)) == "kept"
        assert (kept / file.name).read_bytes() == file.read_bytes()
    assert send.finish()[0] == 0
    assert {path.name for path in kept.iterdir()} == {"large", "empty"}


def test_flags(example):
    first = example("flags.py", "127.0.0.1:0")
    address = first.expect("").split()[2].rstrip(",")
    first.type("dark=on")
    assert first.expect("dark is on, says ")
    second = example("flags.py", "127.0.0.1:0", address)
    assert second.expect("").endswith("flags: ['dark']"), "a new worker has the flags before it begins"
    second.expect("dark is on")
    second.type("beta=on 60")
    first.expect("beta is on")
    first.type("dark=")
    second.expect("dark is gone")
    for worker in (second, first):
        worker.process.stdin.close()
        worker.process.stdin = None
        assert worker.finish()[0] == 0


@pytest.mark.slow
def test_run_once(example):
    workers, seeds = [], []
    for name in "abc":
        workers.append(example("run_once.py", name, "127.0.0.1:0", *seeds))
        seeds = [workers[0].expect("a at ")] if not seeds else seeds
    for worker in workers:
        worker.type("2026-01-01")
    # A new group grants nothing for a lease.
    results = [worker.expect("report of 2026-01-01, number ", 50) for worker in workers]
    assert len(set(results)) == 1, "one worker ran it, and the others have its result"
    for worker in workers:
        worker.process.stdin.close()
        worker.process.stdin = None
    for worker in workers:
        assert worker.finish()[0] == 0


def test_sharded_store(example):
    stores, seeds = {}, []
    for name in "abc":
        stores[name] = example("sharded_store.py", name, "127.0.0.1:0", *seeds)
        address = stores[name].expect(f"{name} at ")
        seeds = seeds or [address]
    for store in stores.values():
        while not {"* a joined\n", "* b joined\n", "* c joined\n"} <= set(store.lines):
            store.expect("* ")
    stores["a"].type("color=blue")
    owners = stores["a"].expect("stored at ").split()
    assert len(set(owners)) == 2
    (third,) = set(stores) - set(owners)
    stores[third].type("color")
    assert stores[third].expect("") == "blue"
    # The second owner has it still, and gives it to the one that did not have it.
    stores[owners[0]].process.kill()
    stores[third].expect(f"* {owners[0]} is gone")
    stores[owners[1]].expect(f"* {owners[0]} is gone")
    stores[owners[1]].process.kill()
    stores[third].expect(f"* {owners[1]} is gone")
    stores[third].type("color")
    assert stores[third].expect("") == "blue"


def test_chat_history(example):
    ann = example("chat_history.py", "ann", "127.0.0.1:0")
    address = ann.expect("* ann at ")
    ann.type("hello, grüezi")
    ann.expect("ann: hello, grüezi")
    bob = example("chat_history.py", "bob", "127.0.0.1:0", address)
    bob.expect("ann: hello, grüezi")
    bob.type("good morning")
    ann.expect("bob: good morning")
    for one in (bob, ann):
        one.process.stdin.close()
        one.process.stdin = None
        assert one.finish()[0] == 0


def test_sqlite_log(example, tmp_path):
    for text in ("hello", "again"):
        done = example("sqlite_log.py", str(tmp_path / "events.db"), text)
        assert done.finish()[:2] == (0, f"{text}\n")


def test_event_sourcing(example, tmp_path):
    first = example("event_sourcing.py", "a", "127.0.0.1:0", str(tmp_path / "a.json"))
    address = first.expect("a at ").split(",")[0]
    first.type("ann 50")
    first.expect("balances: {'ann': 50}")
    second = example("event_sourcing.py", "b", "127.0.0.1:0", str(tmp_path / "b.json"), address)
    assert second.expect("b at ").endswith("balances: {'ann': 50}")
    second.type("ann -20")
    second.expect("balances: {'ann': 30}")
    second.process.stdin.close()
    second.process.stdin = None
    assert second.finish()[0] == 0
    first.type("bob 5")
    first.expect("balances: {'ann': 30, 'bob': 5}")
    again = example("event_sourcing.py", "b", "127.0.0.1:0", str(tmp_path / "b.json"), address)
    assert again.expect("b at ").endswith("balances: {'ann': 30, 'bob': 5}"), "no event counts twice"


def test_in_memory(example):
    assert example("in_memory.py").succeed(60).splitlines() == ["b has joined", "b is out of reach", "b is back"]


def test_job_queue(example, tmp_path):
    first = example("job_queue.py", "a", "127.0.0.1:0", str(tmp_path / "a"))
    address = first.expect("* a at")
    first.type("17 250")
    first.expect("* billed 250 for order 17")
    second = example("job_queue.py", "b", "127.0.0.1:0", str(tmp_path / "b"), address)
    second.type("17 250")
    second.expect("* that order is already known")
    second.type("18 much")
    second.expect("* gave up on b'18 much'")
    assert "billed" not in second.succeed()
