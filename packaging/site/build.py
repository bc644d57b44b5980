"""Builds the documentation as a website in build/site: `make -C packaging/site`.

The pages are those of the repository, at the same places, so that their links lead to the same things. A link to a source file or
a folder leads to a page that shows it. The tables in README.md are the table of contents. c_reference.py, python_reference.py
and rust_reference.py write the references. A link that leads nowhere is an error.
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

# The tables of README.md, and their names in the table of contents.
TABLES = {"to use bruit": "Guide", "to tune and to try out": "Tune and try", "to understand and to change bruit": "Inside"}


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
    write(path, "")  # it is there from now on, because pages link to each other
    text = re.sub(r"^<!-- not run:.*?-->\n", "\n", read(path), flags=re.MULTILINE)
    parts = CODE.split(text)
    parts[::2] = [LINK.sub(lambda link: followed(path, link), part) for part in parts[::2]]
    # Code in a list has to be indented by four blanks here.
    parts[1::2] = [re.sub(r"^  ", "    ", part, flags=re.MULTILINE) if part.startswith("  ") else part for part in parts[1::2]]
    write(path, "".join(parts))


def followed(page: pathlib.Path, link: re.Match[str]) -> str:
    """The link as it has to be on the website. What it leads to is added."""
    begin, target, end = link.groups()
    path = pathlib.Path(os.path.relpath((ROOT / page.parent / target).resolve(), ROOT))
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
    """A page with the files of a folder. Pages among them have links of their own elsewhere."""
    files = sorted(one.name for one in (ROOT / path).iterdir() if one.is_file() and one.suffix != ".md" and one.name[0] != ".")
    write(path / "index.md", f"# {path}\n\n" + "".join(f"- [{name}]({name}.md)\n" for name in files))
    for name in files:
        add_source(path / name)


def add_reference() -> list[dict[str, object]]:
    """Returns the pages for the table of contents."""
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
    """Pages for the table of contents, each with its title."""
    titles = [re.search(r"^# (.+)$", (PAGES / page).read_text(encoding="utf-8"), re.MULTILINE) for page in pages]
    return [{title[1].replace("`", ""): page} for title, page in zip(titles, pages)]


def listed_in_readme() -> Iterator[dict[str, object]]:
    """The pages in the tables of README.md, by the name of their table."""
    for about, rows in re.findall(r"^\| (to [^|]+) \| \|\n\|[-|]+\|\n((?:\|.*\n)+)", read("README.md"), re.MULTILINE):
        pages = re.findall(r"^\| \[[^]]+\]\(([^)]+)\)", rows, re.MULTILINE)
        yield {TABLES[about]: entries([page if page.endswith(".md") else f"{page}.md" for page in pages])}


def main() -> None:
    shutil.rmtree(PAGES, ignore_errors=True)
    for path in [ROOT / "README.md", ROOT / "CHANGELOG.md", *sorted((ROOT / "docs").rglob("*.md"))]:
        add(path.relative_to(ROOT))
    languages = add_reference()
    examples = {"Examples": entries(["examples/README.md", "python/README.md"])}
    shutil.copy(HERE / "style.css", PAGES)

    settings = json.loads((HERE / "settings.json").read_text(encoding="utf-8"))
    settings["nav"] = [
        {"Start": "README.md"},
        *listed_in_readme(),
        examples,
        {"Reference": languages},
        {"Changes": "CHANGELOG.md"},
    ]
    # The generator reads YAML, and JSON is YAML as well.
    (BUILD / "site.yml").write_text(json.dumps(settings, indent=1), encoding="utf-8")
    command = [sys.executable, "-m", "zensical", "build", "--clean", "--strict", "--config-file", "site.yml"]
    if subprocess.run(command, cwd=BUILD, check=False).returncode != 0:
        sys.exit("the website is not complete: see above")


if __name__ == "__main__":
    main()
