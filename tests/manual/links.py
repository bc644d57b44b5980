"""Links and file names must resolve, and the table of contents and the dependency list must be complete."""

from __future__ import annotations

import pathlib
import re

from .pages import DOCS, ROOT, fail_if_any, prose, read, source_files

# Programs of earlier releases never change, so they still name the pages of their time.
FROZEN = re.compile(r"tests/compat/|core/tests/formats/|.*/released_")
# Benchmark peers and the linearizability checker are separate projects that no user builds.
NOT_SHIPPED = re.compile(r"bench/|tests/")


def check_links(page: pathlib.Path) -> None:
    broken = []
    for link, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", prose(page)):
        target = page.parent / link if link else page
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target)):
            broken.append(f"{link}#{anchor}" if anchor else link)
    fail_if_any("no such file or heading", broken)


def anchors(page: pathlib.Path) -> set[str]:
    """The page's headings, as GitHub turns them into anchors."""
    headings = re.findall(r"^#+ (.*)$", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def check_file_names(page: pathlib.Path) -> None:
    """Paths in backticks, such as `core/src/lib.rs`, must exist."""
    named = re.findall(r"`((?:bench|cli|core|demo|examples|ffi|fuzz|include|packaging|python|rust|tests)/[\w./-]+)`", read(page))
    fail_if_any("no such file", [name for name in named if not (ROOT / name).exists()])


def check_pages_named_in_source() -> None:
    missing = []
    for path in source_files():
        name = path.relative_to(ROOT).as_posix()
        if not FROZEN.match(name) and ".md" in read(path):
            pages = re.findall(r"(?<![\w/-])(?:\.\./)*((?:docs|bench/results)/[\w./-]+\.md)\b", read(path))
            missing += [f"{page} ({name})" for page in pages if not (ROOT / page).exists()]
    fail_if_any("no such page", missing)


def check_table_of_contents() -> None:
    contents = DOCS / "README.md"
    listed = {contents, *(DOCS / link for link in re.findall(r"^\| \[[^]]+\]\(([^)]+)\)", read(contents), re.MULTILINE))}
    unlisted = sorted(set(DOCS.rglob("*.md")) - listed)
    fail_if_any("not in docs/README.md", [str(page.relative_to(DOCS)) for page in unlisted])


def check_dependencies() -> None:
    documented = read(DOCS / "design" / "dependencies.md")
    missing = []
    for manifest in (path.relative_to(ROOT) for path in source_files() if path.name == "Cargo.toml"):
        if NOT_SHIPPED.match(manifest.as_posix()):
            continue
        for section in re.findall(r"^\[.*dependencies\]\n((?:(?!\[).*\n)*)", read(ROOT / manifest), re.MULTILINE):
            for crate in re.findall(r"^([\w-]+)(?:\.\w+)?\s*=", section, re.MULTILINE):
                if not crate.startswith("bruit") and not re.search(rf"\b{crate}\b", documented):
                    missing.append(f"{crate} ({manifest})")
    fail_if_any("not in docs/design/dependencies.md", missing)
