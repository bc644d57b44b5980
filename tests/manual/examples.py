"""Runs a page's code blocks. tests/docs.py lists the rules."""

from __future__ import annotations

import contextlib
import os
import pathlib
import queue
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import textwrap

from .pages import ROOT, Block, Failure, Skip, read

LIMIT = 240  # seconds after which an example counts as hung; several share the processors
LIBRARY = ROOT / "build" / "debug"
ENVIRONMENT = {**os.environ, "LD_LIBRARY_PATH": str(LIBRARY)}

SEED = """
import sys, bruit
with bruit.Node("docs-seed", bind="127.0.0.1:0") as node:
    print(node.address, flush=True)
    sys.stdin.read()
"""

PYTHON_RUNNER = """
import ast, asyncio, inspect, sys
path, seed = sys.argv[1:]
code = compile(open(path).read(), path, "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
names = {"__name__": "__main__", "seed": seed}
result = eval(code, names)
if inspect.isawaitable(result):
    asyncio.run(result)
"""

C_PRELUDE = """
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
"""

C_MAIN = """
int main(void)
{{
    bruit_config *config = NULL;
    bruit_node *node = NULL;
    int rc = 0;
    (void)rc;
    if (bruit_config_new(&config) < 0 || bruit_config_set(config, "bind", "127.0.0.1:0") < 0
        || bruit_node_new(config, &node) < 0 || bruit_node_start(node) < 0)
        return 1;
    {{
{body}
    }}
    return 0;
}}
"""


class Runners(contextlib.ExitStack):
    """Runs up to `count` blocks at once. Each gets its own directory, and a seed node that no other block is using."""

    def __init__(self, count: int) -> None:
        super().__init__()
        # A seed exits when its standard input closes.
        command = [sys.executable, "-c", SEED]
        seeds = [subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) for _ in range(count)]
        self.idle_seeds: queue.SimpleQueue[str] = queue.SimpleQueue()
        for seed in map(self.enter_context, seeds):
            assert seed.stdout
            self.idle_seeds.put(seed.stdout.readline().strip())

    def check(self, block: Block) -> None:
        seed = self.idle_seeds.get()
        try:
            with tempfile.TemporaryDirectory() as directory:
                Runner(pathlib.Path(directory), seed).check(block)
        finally:
            self.idle_seeds.put(seed)


def needs_no_run(block: Block) -> bool:
    """Text is not code, and `cargo test` runs the Rust blocks of the pages that rust/src/lib.rs includes."""
    is_doctest = f'/{block.path.relative_to(ROOT)}")]' in read(ROOT / "rust" / "src" / "lib.rs")
    return not block.directive and (block.language == "text" or (block.language == "rust" and is_doctest))


class Runner:
    def __init__(self, directory: pathlib.Path, seed: str) -> None:
        self.directory, self.seed = directory, seed

    def check(self, block: Block) -> None:
        if block.language in ("sh", "console"):
            for target in re.findall(r"^\s*\$?\s*(?:sudo )?make ([a-z-]+)", block.text, re.MULTILINE):
                self.run(["make", "--directory", str(ROOT), "--dry-run", target])
        if block.directive == "not run":
            raise Skip(block.argument)
        if block.language == "c":
            self.compile_and_run(block, os.environ.get("CC") or "cc", ["-std=c99", "-D_POSIX_C_SOURCE=200809L"])
        elif block.language == "cpp":
            self.compile_and_run(block, os.environ.get("CXX") or "c++", ["-std=c++17"])
        elif block.language == "python":
            self.run([sys.executable, "-W", "error", "-c", PYTHON_RUNNER, self.save("example.py", block.text), self.seed])
        elif block.language == "lua":
            self.run(["luajit", self.save("example.lua", block.text)])
        elif block.language == "rust":
            raise Failure("rust/src/lib.rs does not include this page, so no test runs the block")
        else:
            raise Failure("no test runs this block: write <!-- not run: reason --> above it")

    def compile_and_run(self, block: Block, compiler: str, flags: list[str]) -> None:
        text = block.text
        has_main = re.search(r"\bmain\s*\(", text)
        if not has_main:
            prelude = C_PRELUDE + ("#include <bruit.h>\n" if block.language == "c" else "#include <bruit.hpp>\n")
            if block.language == "cpp" or re.match(r"\s*(static |typedef |void |struct |#)", text):
                text = prelude + text + "\nint main(void) { return 0; }\n"
                flags = [*flags, "-Wno-unused-function"]
            else:
                text = prelude + C_MAIN.format(body=textwrap.indent(text, "        "))
        source = self.save(f"example.{block.language}", text)
        flags = [*flags, "-Wall", "-Wextra", "-Werror", f"-I{ROOT}/include"]
        self.run([*shlex.split(compiler), *flags, "-o", "example", source, f"-L{LIBRARY}", "-lbruit", "-lpthread"])
        self.run([str(self.directory / "example"), *([self.seed] if has_main and "argv" in text else [])])

    def save(self, name: str, text: str) -> str:
        path = self.directory / name
        path.write_text(text.replace("/usr/include", str(ROOT / "include")), encoding="utf-8")
        return str(path)

    def run(self, command: list[str]) -> None:
        if not shutil.which(command[0]):
            raise Skip(f"no {command[0]}")
        try:
            done = subprocess.run(
                command, cwd=self.directory, env=ENVIRONMENT, input="", capture_output=True, text=True, timeout=LIMIT
            )
        except subprocess.TimeoutExpired:
            raise Failure(f"still running after {LIMIT} s") from None
        if done.returncode != 0:
            raise Failure(f"exit code {done.returncode}\n{done.stdout}{done.stderr}".rstrip())
