"""The manual's pages and their code blocks, and the repository's other files."""

from __future__ import annotations

import dataclasses
import functools
import os
import pathlib
import re
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
RESULTS = ROOT / "bench" / "results"
OUTSIDE_DOCS = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "python/README.md"]
OUTSIDE_DOCS += ["examples/README.md", "examples/sim/README.md"]
GENERATED = {"build", "target", "__pycache__", "node_modules"}


class Failure(Exception):
    """A check failed. The message says why."""


class Skip(Exception):
    """A check cannot run here. The message says why."""


@dataclasses.dataclass(frozen=True)
class Block:
    """A fenced code block, with the `<!-- directive: argument -->` comment above it, if any."""

    path: pathlib.Path
    line: int
    language: str
    text: str
    directive: str
    argument: str

    @property
    def where(self) -> str:
        return f"{self.path.relative_to(ROOT)}:{self.line}"


def all_pages() -> list[pathlib.Path]:
    return [*(ROOT / name for name in OUTSIDE_DOCS), *sorted(DOCS.rglob("*.md")), *sorted(RESULTS.rglob("*.md"))]


def blocks(page: pathlib.Path) -> Iterator[Block]:
    lines = enumerate(read(page).splitlines(), start=1)
    directive = ("", "")
    for number, line in lines:
        if fence := re.match(r"(\s*)```(\S*)", line):
            body = []
            for _, code in lines:
                if code.strip() == "```":
                    break
                body.append(code[len(fence[1]) :])
            yield Block(page, number, fence[2], "\n".join(body) + "\n", *directive)
        if comment := re.match(r"\s*<!-- (not run|file|insert): (.*?) -->", line):
            directive = (comment[1], comment[2])
        elif line.strip():
            directive = ("", "")


def prose(page: pathlib.Path) -> str:
    """The page without its code blocks."""
    return re.sub(r"^ *```.*?^ *```$", "", read(page), flags=re.DOTALL | re.MULTILINE)


@functools.cache
def source_files() -> list[pathlib.Path]:
    """Every file except build output. This does not ask git, because a source archive has no repository."""
    found = []
    for directory, subdirectories, names in os.walk(ROOT):
        subdirectories[:] = [name for name in subdirectories if name == ".ci" or not (name in GENERATED or name[0] == ".")]
        found += [pathlib.Path(directory, name) for name in names]
    return sorted(path for path in found if path.is_file())


def read(path: pathlib.Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def fail_if_any(what: str, culprits: list[str]) -> None:
    if culprits:
        raise Failure(f"{what}: {', '.join(dict.fromkeys(culprits))}")
