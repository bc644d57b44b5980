"""The options and results files that `make bench-consensus`, `make bench-queues` and `make bench-web` have in common."""

from __future__ import annotations

import argparse
import datetime
import os
import pathlib
from collections.abc import Sequence

from packages import BUILT, ROOT
from publish import write_pages
from samples import Results


def parse_selection(
    parser: argparse.ArgumentParser, systems: Sequence[str], rows: Sequence[str], has_client: bool = True
) -> argparse.Namespace:
    """Adds --only, --rows and --client, and parses the command line."""
    parser.add_argument("--only", default=",".join(systems), help="comma-separated subset of %(default)s")
    parser.add_argument("--rows", default=",".join(rows), help="comma-separated subset of %(default)s")
    if has_client:
        parser.add_argument("--client", metavar="PROGRAM", type=os.path.abspath, help="this bench-servers, not a release build")
    options = parser.parse_args()
    options.only, options.rows = options.only.split(","), options.rows.split(",")
    for what, chosen, known in ("system", options.only, systems), ("row", options.rows, rows):
        if unknown := [name for name in chosen if name not in known]:
            parser.error(f"unknown {what} {unknown[0]}; choose from {','.join(known)}")
    return options


def now() -> str:
    return datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d %H:%M UTC")


def save(results: Results, published: pathlib.Path, may_publish: bool) -> None:
    path = published if may_publish else BUILT / published.name
    results.save(path)
    if may_publish:
        write_pages()
    print(f"wrote {path.relative_to(ROOT)}" + (" and docs/design/performance.md" if may_publish else "; not published"))
