"""Checks the manual against the code: runs its examples, and resolves its links, file names and API names.

    docs.py [PAGE...]      run it in a Python that has bruit installed; needs build/debug/libbruit.so

Code blocks follow these rules:

- ```c with a `main` is a program, and must exit with 0. If it reads `argv`, it gets the address of a running node. Without
  `main`, declarations are only compiled, and statements run after a prelude that defines `config` and a running `node`.
- ```cpp is a C++17 program, or declarations that are only compiled.
- ```python is a script. It may use top-level `await`, and `seed`, the address of a running node.
- ```lua is a LuaJIT program.
- ```rust is a doctest of the crate `bruit`: rust/src/lib.rs must include the page, and `cargo test` runs it.
- ```text is output or a diagram.
- `<!-- not run: reason -->` above a block skips it. Blocks in any other language need this comment.
- The `make` targets in ```sh and ```console blocks must exist.
- include/ replaces /usr/include, and build/debug provides libbruit.so.0.

A page in docs/tutorial runs as a whole: see manual/tutorial.py. Without arguments, the repository-wide checks run too.
"""

from __future__ import annotations

import collections
import concurrent.futures
import functools
import pathlib
import sys
import textwrap
from collections.abc import Callable, Iterator

from manual import examples, links, names, tutorial
from manual.pages import DOCS, ROOT, Failure, Skip, all_pages, blocks

# Checks that run at once. Most examples spend more time waiting than computing.
WORKERS = 6

PAGE_CHECKS = {"links": links.check_links, "file names": links.check_file_names, "API names": names.check_names}


def checks(chosen: list[pathlib.Path], runners: examples.Runners) -> Iterator[tuple[str, Callable[[], None]]]:
    """Each check with its title, the fast ones first."""
    pages = chosen or all_pages()
    if not chosen:
        yield "the table of contents", links.check_table_of_contents
        yield "pages named in the source", links.check_pages_named_in_source
    if not chosen or DOCS / "design" / "dependencies.md" in chosen:
        yield "the list of dependencies", links.check_dependencies
    if not chosen or DOCS / "reference" / "errors.md" in chosen:
        yield "the table of error codes", names.check_error_codes
    for page in pages:
        for what, check in PAGE_CHECKS.items():
            yield f"{page.relative_to(ROOT)} {what}", functools.partial(check, page)
    for page in pages:
        if page.parent == DOCS / "tutorial":
            yield f"{page.relative_to(ROOT)} from start to end", functools.partial(tutorial.follow, page)
            continue
        for block in blocks(page):
            if not examples.needs_no_run(block):
                yield f"{block.where} {block.language}", functools.partial(runners.check, block)


def outcome(check: Callable[[], None]) -> tuple[str, str]:
    """The result of a check, and the reason for it."""
    try:
        check()
        return "passed", ""
    except Skip as skip:
        return "skipped", f"\n{skip}"
    except Failure as failure:
        return "failed", f"\n{failure}"


def main() -> None:
    counts: collections.Counter[str] = collections.Counter()
    chosen = [pathlib.Path(name).resolve() for name in sys.argv[1:]]
    with examples.Runners(WORKERS) as runners, concurrent.futures.ThreadPoolExecutor(WORKERS) as pool:
        for title, future in [(title, pool.submit(outcome, check)) for title, check in checks(chosen, runners)]:
            result, detail = future.result()
            counts[result] += 1
            print(f"{title} {result}{textwrap.indent(detail, '    ')}", flush=True)
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
    sys.exit(counts["failed"] > 0)


if __name__ == "__main__":
    main()
