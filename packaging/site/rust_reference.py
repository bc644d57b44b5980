"""The reference for Rust: the pages of `cargo doc`, and an overview through which the search of the website finds their names."""

from __future__ import annotations

import pathlib
import re
import shutil

ITEM = re.compile(r'<dt><a class="\w+" href="([^"]+)" title="\w+ ([^"]+)">.*?</dt>(?:<dd>(.*?)</dd>)?', re.DOTALL)


def overview(rustdoc: pathlib.Path) -> str:
    """Each item at the top of the crate, with its first paragraph."""
    items = ITEM.findall((rustdoc / "bruit" / "index.html").read_text(encoding="utf-8"))
    assert items, "the pages of rustdoc have changed their form"
    parts = ["# Rust\n\n[The crate `bruit`](bruit/index.html) has all methods, and a search of its own.\n"]
    for page, name, about in sorted(items, key=lambda item: item[1].lower()):
        parts.append(f"## {name}\n\n{re.sub(r'</?a(?: [^>]*)?>', '', about)} [More](bruit/{page})\n")
    return "\n".join(parts)


def copy(rustdoc: pathlib.Path, folder: pathlib.Path) -> None:
    shutil.copytree(rustdoc, folder, ignore=shutil.ignore_patterns(".*"))
    # bruit exports `Duration`, whose text has links that lead somewhere only among the pages of the standard library.
    for page in folder.rglob("struct.Duration.html"):
        text = page.read_text(encoding="utf-8")
        page.write_text(text.replace('href="../../std/', 'href="https://doc.rust-lang.org/std/'), encoding="utf-8")
