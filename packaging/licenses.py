"""Prints the licence texts of everything that is linked into one of bruit's Cargo packages.

`cargo tree` selects the crates, and the texts are the crates' own files. A crate without a licence file is an error.
"""

from __future__ import annotations

import argparse
import html
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT_LICENSE = Path("LICENSE-MIT")
LICENSE_FILE = re.compile(r"((un)?licen[cs]e|copying|copyright)(?!.*\.(rs|py|sh|toml)$)", re.IGNORECASE)
NOTICE_FILE = re.compile(r"notice(\.txt|\.md)?$", re.IGNORECASE)
BACKTRACE_CRATES = ("addr2line", "adler2", "memchr", "miniz_oxide", "object")

PREFACE = """\
Third-party software in bruit

bruit's binaries contain the software below; some of it is used only on some platforms. Where a licence expression offers a
choice, this file has every text that the authors ship. A text that occurs several times is printed once."""


class Component(NamedTuple):
    name: str
    license: str
    files: dict[str, Path]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other arguments, such as --features, go to `cargo tree`.")
    parser.add_argument("--package", required=True)
    parser.add_argument("--target", action="append", required=True)
    parser.add_argument("--also", action="append", nargs=2, default=[], metavar=("NAME", "FILE"), help="code that is not a crate")
    options, features = parser.parse_known_args()

    components = crates(options.package, options.target, features)
    components += [Component(name, "see below", {Path(file).name: Path(file)}) for name, file in options.also]
    texts = Texts()
    sections = [PREFACE, *(section(component, texts) for component in components), standard_library(texts)]
    sys.stdout.buffer.write(("\n\n".join(sections) + "\n").encode())


def crates(package: str, targets: list[str], features: list[str]) -> list[Component]:
    """Omits bruit's own crates, and those that only run during the build."""
    cargo = os.environ.get("CARGO", "cargo")
    selection = [f"--package={package}", *(f"--target={target}" for target in targets), *features]
    tree = output(cargo, "tree", "--quiet", "--color=never", "--edges=normal,no-proc-macro", "--prefix=none", *selection)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))

    platforms = [f"--filter-platform={target}" for target in targets]
    metadata = json.loads(output(cargo, "metadata", "--quiet", "--format-version=1", "--all-features", *platforms))
    known = {(crate["name"], crate["version"]): crate for crate in metadata["packages"]}

    components = []
    for name, version in sorted(linked):
        crate = known[name, version]
        if crate["id"] in metadata["workspace_members"]:
            continue
        directory = Path(crate["manifest_path"]).parent
        # Subdirectories count: ring keeps the licences of the code that it includes there.
        files = [path for path in directory.rglob("*") if path.is_file() and path.stat().st_size > 0]
        licenses = [path for path in files if LICENSE_FILE.match(path.name) or path.parent.name == "LICENSES"]
        licenses += [directory / crate["license_file"]] if crate["license_file"] else []
        if not licenses:
            sys.exit(f"{name} {version} has no licence file in {directory}: use a version that has one, or another crate")
        notices = [path for path in files if NOTICE_FILE.match(path.name)]
        named = {Path(os.path.relpath(path, directory)).as_posix(): path for path in licenses + notices}
        components.append(Component(f"{name} {version}", crate["license"] or "see below", named))
    return components


def section(component: Component, texts: Texts) -> str:
    parts = [heading(component.name, component.license)]
    for name, path in sorted(component.files.items()):
        parts.append(f"--- {name}\n\n{texts.once(read(path), f'{component.name}, {name}')}")
    return "\n\n".join(parts)


def standard_library(texts: Texts) -> str:
    """The toolchain's notices cover the standard library and the crates inside it."""
    title = heading("The Rust standard library", "MIT OR Apache-2.0")
    documents = Path(output(os.environ.get("RUSTC", "rustc"), "--print=sysroot").strip(), "share/doc/rust")
    notices = documents / "COPYRIGHT-library.html"
    if not notices.exists():
        # Distributions move or omit the file, and their toolchains must still build bruit.
        print(f"note: {notices} is missing, so the standard library gets only its MIT licence", file=sys.stderr)
        return f"{title}\n\n" + re.sub(r"Copyright \(c\).*", "Copyright (c) The Rust Project Developers", read(ROOT_LICENSE))

    parts, subject = [title], ""
    for number, piece in enumerate(re.split(r"</?pre>", read(notices).partition("<body>")[2] + backtrace_notices(documents))):
        text = html.unescape(re.sub(r"<[^>]*>", "", piece))
        if number % 2:
            parts.append(texts.once(text, f"the standard library's {subject}"))
        else:
            subject = [subject, *re.findall(r"<h3>\W*(.*?)</h3>", piece)][-1]
            parts.append(re.sub(r"\s*\n\s*", "\n", text).strip())
    # The notices name these two licences without quoting them.
    for path in sorted(documents.glob("licenses/*.txt")):
        if path.stem in ("BSD-2-Clause", "Unicode-3.0"):
            parts.append(f"--- {path.stem}\n\n{read(path)}")
    return "\n\n".join(parts)


def backtrace_notices(documents: Path) -> str:
    """The library's notices omit the crates of its backtraces. Those of the whole toolchain have them, in ascending versions."""
    notices = documents / "COPYRIGHT.html"
    sections = re.split(r"(?=<h3>)", read(notices)) if notices.exists() else []
    found = []
    for name in BACKTRACE_CRATES:
        versions = [text for text in sections if re.match(rf"<h3>\W*{name}-\d", text)]
        if not versions:
            print(f"note: {notices} has no licence text for {name}, which the standard library links", file=sys.stderr)
        found += versions[-1:]
    return re.sub(r"<p><b>In libstd:.*?</p>", "", "".join(found), flags=re.DOTALL)


class Texts:
    """The texts that were printed so far, and where."""

    def __init__(self) -> None:
        self._places: dict[str, str] = {}

    def once(self, text: str, place: str) -> str:
        words = " ".join(text.split())
        if words in self._places:
            return f"The same text as in {self._places[words]}."
        self._places[words] = place
        return text.strip("\n").rstrip()


def heading(name: str, expression: str) -> str:
    return f"{'=' * 80}\n{name}\nLicence: {expression}"


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").rstrip()


def output(*command: str) -> str:
    done = subprocess.run(command, check=False, stdout=subprocess.PIPE, encoding="utf-8")
    if done.returncode != 0:
        sys.exit(f"`{' '.join(command)}` failed with exit code {done.returncode}")
    return done.stdout


if __name__ == "__main__":
    main()
