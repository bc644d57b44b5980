"""Follows a tutorial as its reader would, with real processes, and compares their output with the page.

- `<!-- file: NAME -->` above a block saves it as that file.
- `<!-- insert: NAME, above TEXT -->` inserts the block above the one line of that file that contains TEXT.
- A ```console block is a transcript. `$ COMMAND` runs in a shell. If it ends in `NAME ADDRESS`, it starts the shop NAME, and
  `NAME> COMMAND` types at that shop's prompt. The lines below a command are its exact output. Shops on adjacent lines start
  together, as in separate terminals.

Free ports replace those on the page, and any fencing token matches any other. The warnings that the first shop is alone, and
that a lock waits for the first lease, are ignored, because they depend on timing.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import pathlib
import random
import re
import select
import socket
import subprocess
import sys
import tempfile
import time

from .examples import ENVIRONMENT, LIBRARY, LIMIT
from .pages import ROOT, Block, Failure, blocks, read

PORTS = ("7001", "7002", "7003")
# These commands read eventually consistent state. A test types faster than replication, so it retries them.
READS = ("members", "prices", "cat ", "tail ")
# Replaces `make install` and `pip install`.
INSTALLED = {
    **ENVIRONMENT,
    "PATH": f"{pathlib.Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    "CPATH": str(ROOT / "include"),
    "LIBRARY_PATH": str(LIBRARY),
}


def follow(page: pathlib.Path) -> None:
    with tempfile.TemporaryDirectory() as directory, contextlib.closing(Reader(pathlib.Path(directory))) as reader:
        for block in blocks(page):
            try:
                reader.follow(block)
            except Failure as failure:
                raise Failure(f"{block.where}: {failure}") from None
        if reader.shops:
            raise Failure(f"the tutorial leaves shops running: {', '.join(reader.shops)}")


class Reader:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.ports = dict(zip(PORTS, free_ports(len(PORTS))))
        self.shops: dict[str, subprocess.Popen[bytes]] = {}

    def close(self) -> None:
        for shop in self.shops.values():
            shop.kill()
            shop.communicate()

    def follow(self, block: Block) -> None:
        text = re.sub("|".join(PORTS), lambda port: self.ports[port[0]], block.text)
        if block.directive == "file":
            (self.directory / block.argument).write_text(text, encoding="utf-8")
        elif block.directive == "insert":
            name, marker = block.argument.split(", above ")
            self.insert(self.directory / name, marker, text)
        elif block.directive == "not run":
            pass
        elif block.language == "console":
            _, *steps = re.split(r"^(\$|\w+>) (.*)\n", text, flags=re.MULTILINE)
            transcript = zip(steps[::3], steps[1::3], steps[2::3])
            for starts, group in itertools.groupby(transcript, lambda step: bool(shop_of(step[1]))):
                adjacent = list(group)
                for _, command, _ in adjacent if starts else []:
                    self.shops[shop_of(command)] = self.spawn(f"exec {command}")
                for prompt, command, output in adjacent:
                    self.expect(prompt, command, output)
        else:
            raise Failure("the block is neither a file, an insertion nor a transcript")

    def insert(self, path: pathlib.Path, marker: str, text: str) -> None:
        lines = read(path).splitlines(keepends=True)
        places = [index for index, line in enumerate(lines) if marker in line]
        if len(places) != 1:
            raise Failure(f'{len(places)} lines of {path.name} contain "{marker}"')
        lines.insert(places[0], text)
        path.write_text("".join(lines), encoding="utf-8")

    def expect(self, prompt: str, command: str, expected: str) -> None:
        deadline = time.monotonic() + LIMIT
        while True:
            output = self.shell(command) if prompt == "$" else self.type(prompt.removesuffix(">"), command)
            if normalized(output) == normalized(expected):
                return
            if not command.startswith(READS) or time.monotonic() > deadline:
                raise Failure(f"`{prompt} {command}` printed\n{output}\ninstead of\n{expected}")
            time.sleep(0.2)

    def spawn(self, command: str) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            ["sh", "-c", command],
            cwd=self.directory,
            env=INSTALLED,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def shell(self, command: str) -> str:
        if name := shop_of(command):
            return self.read_until_prompt(name)
        process = self.spawn(command)
        output = process.communicate(timeout=LIMIT)[0].decode()
        return output + (f"exit code {process.returncode}" if process.returncode else "")

    def type(self, name: str, command: str) -> str:
        if name not in self.shops:
            raise Failure(f"shop {name} is not running")
        stdin = self.shops[name].stdin
        assert stdin
        os.write(stdin.fileno(), f"{command}\n".encode())
        return self.read_until_prompt(name, may_fail=command == "crash")

    def read_until_prompt(self, name: str, may_fail: bool = False) -> str:
        """What the shop prints before its next prompt, or before it exits."""
        shop, prompt, output = self.shops[name], f"{name}> ", ""
        assert shop.stdout
        while not output.endswith(prompt):
            if not select.select([shop.stdout], [], [], LIMIT)[0]:
                raise Failure(f"shop {name} shows no prompt within {LIMIT} s:\n{output}")
            if not (more := os.read(shop.stdout.fileno(), 4096)):
                self.shops.pop(name).communicate()
                return output + (f"exit code {shop.returncode}" if shop.returncode and not may_fail else "")
            output += more.decode()
        return output.removesuffix(prompt)


def shop_of(command: str) -> str:
    """The name of the shop that the command starts, or an empty string."""
    start = re.search(r" (\w+) [\d.]+:\d+$", command)
    return start[1] if start else ""


def normalized(output: str) -> str:
    output = re.sub(r"(?m)^.*(this node is alone|a lock or an election waits): .*\n?", "", output)
    return re.sub(r"fencing token \d+", "fencing token", output).strip()


def free_ports(count: int) -> list[str]:
    """Ports below the ephemeral range, so that no other socket takes one while its shop restarts."""
    ports = []
    for port in random.sample(range(20000, 30000), 100):
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            ports.append(str(port))
        if len(ports) == count:
            return ports
    raise Failure("no free ports")
