"""Builds the manual and the API references as a website in build/site. Run it through `make site`.

Pages keep their paths from the repository, so relative links keep working. A link to a source file or a directory gets a page
that shows it. docs/README.md defines the navigation. A broken link is an error.
"""

from __future__ import annotations

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterator

import c_reference
import python_reference
import rust_reference

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
BUILD = ROOT / "build"
PAGES = BUILD / "site-pages"
RUSTDOC = ROOT / "target" / "doc"

PICTURES = {".png", ".svg"}
LANGUAGES = {".rs": "rust", ".c": "c", ".h": "c", ".cpp": "cpp", ".hpp": "cpp", ".py": "python", ".json": "json", ".yml": "yaml"}
LINK = re.compile(r"(\]\()([^)#:\s]+)((?:#[^)]*)?\))")
CODE = re.compile(r"(^ *```.*?^ *```$)", re.DOTALL | re.MULTILINE)


def write(page: pathlib.Path | str, text: str) -> None:
    here = PAGES / page
    here.parent.mkdir(parents=True, exist_ok=True)
    here.write_text(text, encoding="utf-8")


def read(path: pathlib.Path | str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def add(path: pathlib.Path) -> None:
    """Adds a page or a picture, and everything that the page links to."""
    if (PAGES / path).exists():
        return
    if path.suffix in PICTURES:
        (PAGES / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / path, PAGES / path)
        return
    write(path, "")  # marks the page as added, because links form cycles
    text = re.sub(r"^<!-- .*?-->\n", "\n", read(path), flags=re.MULTILINE)
    parts = CODE.split(text)
    parts[::2] = [LINK.sub(lambda link: followed(path, link), part) for part in parts[::2]]
    # The generator needs four spaces before a code block in a list.
    parts[1::2] = [re.sub(r"^  ", "    ", part, flags=re.MULTILINE) if part.startswith("  ") else part for part in parts[1::2]]
    write(path, "".join(parts))


def followed(page: pathlib.Path, link: re.Match[str]) -> str:
    """Adds the link's target, and returns the link as the website needs it."""
    begin, target, end = link.groups()
    path = pathlib.Path(os.path.relpath((ROOT / page.parent / target).resolve(), ROOT))
    if not (ROOT / path).exists():
        return link[0]  # the generator reports it
    if (ROOT / path).is_dir():
        add_folder(path)
        target = f"{target.rstrip('/')}/index.md"
    elif path.suffix == ".md" or path.suffix in PICTURES:
        add(path)
    else:
        add_source(path)
        target += ".md"
    return begin + target + end


def add_source(path: pathlib.Path) -> None:
    code = f"````{LANGUAGES.get(path.suffix, 'text')}\n{read(path)}\n````"
    write(f"{path}.md", f"---\nsearch:\n  exclude: true\n---\n\n# {path}\n\n{code}\n")


def add_folder(path: pathlib.Path) -> None:
    """Adds an index of a directory's source files."""
    files = sorted(one.name for one in (ROOT / path).iterdir() if one.is_file() and one.suffix != ".md" and one.name[0] != ".")
    write(path / "index.md", f"# {path}\n\n" + "".join(f"- [{name}]({name}.md)\n" for name in files))
    for name in files:
        add_source(path / name)


def add_reference() -> list[dict[str, object]]:
    """Writes the API references, and returns their navigation entries."""
    pages = {
        "C": {f"reference/c/{name}": text for name, text in c_reference.c_pages(read("include/bruit.h")).items()},
        "C++": {"reference/cpp.md": c_reference.cpp_page(read("include/bruit.hpp"))},
        "Python": {f"reference/python/{name}": text for name, text in python_reference.pages().items()},
        "Rust": {"reference/rust/index.md": rust_reference.overview(RUSTDOC)},
    }
    rust_reference.copy(RUSTDOC, PAGES / "reference" / "rust")
    for language in pages.values():
        for name, text in language.items():
            write(name, text)
    return [{language: entries(names) if len(names) > 1 else next(iter(names))} for language, names in pages.items()]


def entries(pages: Collection[str]) -> list[dict[str, str]]:
    """Navigation entries for pages, named by their titles."""
    titles = [(PAGES / page).read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ") for page in pages]
    return [{title: page} for title, page in zip(titles, pages)]


def table_of_contents() -> Iterator[dict[str, object]]:
    """Each section of docs/README.md, with the pages in its table."""
    for section in read("docs/README.md").split("\n## ")[1:]:
        rows = re.findall(r"^\| \[([^]]+)\]\(([^)]+)\)", section, re.MULTILINE)
        yield {section.partition("\n")[0]: [{title: os.path.normpath(f"docs/{page}")} for title, page in rows]}


def qualify_methods(path: pathlib.Path) -> None:
    """Adds its class to each Python method in the search index. A bare name is ambiguous, and outranks the guides."""
    index = json.loads(path.read_text(encoding="utf-8"))
    for item in index["items"]:
        page, _, anchor = item["location"].partition("#")
        if page.startswith("reference/python/") and item["level"] == 3 and anchor.endswith(f".{item['title']}"):
            item["title"] = anchor
    path.write_text(json.dumps(index), encoding="utf-8")


def main() -> None:
    shutil.rmtree(PAGES, ignore_errors=True)
    add(pathlib.Path("README.md"))
    languages = add_reference()
    shutil.copy(HERE / "style.css", PAGES)

    settings = json.loads((HERE / "settings.json").read_text(encoding="utf-8"))
    settings["nav"] = [{"Home": "README.md"}, {"Contents": "docs/README.md"}, *table_of_contents(), {"API": languages}]
    # The generator reads YAML, of which JSON is a subset.
    (BUILD / "site.yml").write_text(json.dumps(settings, indent=1), encoding="utf-8")
    command = [sys.executable, "-m", "zensical", "build", "--clean", "--strict", "--config-file", "site.yml"]
    if subprocess.run(command, cwd=BUILD, check=False).returncode != 0:
        sys.exit("the site generator failed: see its output above")
    qualify_methods(BUILD / "site" / "search.json")


if __name__ == "__main__":
    main()
