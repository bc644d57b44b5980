"""Runs the benchmarks of `make bench`, and generates the tables of bench/results, their summary and the README's headline.

run [NAME...]       print the results
record [NAME...]    also store them in bench/results/figures.json and update the pages; needs an idle machine
write               update the pages from the results files
"""

from __future__ import annotations

import argparse
import subprocess
import sys

from catalogue import BENCHMARKS
from measure import execute, measure
from publish import ROOT, load, save, write_pages
from samples import Trouble
from servers_chart import draw


def current_commit() -> str:
    command = ["git", "describe", "--always", "--dirty", "--exclude=*"]
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=("run", "record", "write"))
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"benchmarks to run (default: all): {', '.join(BENCHMARKS)}")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in BENCHMARKS]:
        parser.error(f"unknown benchmark {unknown[0]}; choose from {', '.join(BENCHMARKS)}")
    if options.action == "write":
        write_pages()
        draw()
        return 0
    # Read once, because recording modifies the working tree.
    commit = current_commit() if options.action == "record" else ""
    failures = []
    for name in options.names or BENCHMARKS:
        try:
            if options.action == "run":
                execute(BENCHMARKS[name])
            else:
                save(load() | measure(name, commit))
                write_pages()
        except Trouble as trouble:
            failures.append(name)
            print(f"benchmark {name}: {trouble}", file=sys.stderr)
    if failures:
        print(f"failed: {' '.join(failures)}", file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Trouble as trouble:
        sys.exit(f"figures: {trouble}")
