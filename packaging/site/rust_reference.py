"""The Rust reference: rustdoc's pages, and an overview that puts their names into the site's search index."""

from __future__ import annotations

import pathlib
import re
import shutil

ITEM = re.compile(r'<dt><a class="\w+" href="([^"]+)" title="\w+ ([^"]+)">.*?</dt>(?:<dd>(.*?)</dd>)?', re.DOTALL)


def overview(rustdoc: pathlib.Path) -> str:
    """Each item at the top of the crate, with its first paragraph."""
    items = ITEM.findall((rustdoc / "bruit" / "index.html").read_text(encoding="utf-8"))
    assert items, "rustdoc's HTML has changed: update ITEM"
    parts = ["# Rust\n\n[The crate `bruit`](bruit/index.html) documents every method, and has its own search.\n"]
    for page, name, about in sorted(items, key=lambda item: item[1].lower()):
        parts.append(f"## {name}\n\n{re.sub(r'</?a(?: [^>]*)?>', '', about)} [More](bruit/{page})\n")
    return "\n".join(parts)


def copy(rustdoc: pathlib.Path, folder: pathlib.Path) -> None:
    shutil.copytree(rustdoc, folder, ignore=shutil.ignore_patterns(".*"))
    # bruit exports `Duration`, whose links are relative to the standard library's pages.
    for page in folder.rglob("struct.Duration.html"):
        text = page.read_text(encoding="utf-8")
        page.write_text(text.replace('href="../../std/', 'href="https://doc.rust-lang.org/std/'), encoding="utf-8")
