"""Counts the false losses of a 1 s lease on a busy machine: `make bench-lease`. A run of 30 minutes or more is published."""

from __future__ import annotations

import argparse
import os
import sys

import client
import clusters
from harness import now
from publish import write_pages
from running import leave_nobody_behind
from samples import Trouble
from servers_table import LEASE_SOAK, ServerResults, lease_soak
from this_machine import this_machine

PUBLISHED_MINUTES = 30


def soak(minutes: float, hogs: int) -> bool:
    """Returns whether the lease was never lost."""
    versions = {"bruit": client.build()}
    results = ServerResults(now(), this_machine(), 1, quick=False, minutes=minutes, versions=versions)
    busy = clusters.Servers("hog", [[sys.executable, "-c", "while True: pass"]] * hogs, [])
    with clusters.empty_data(), busy, clusters.Servers("bruit", *clusters.bruit(clusters.SHORT_LEASE, is_durable=True)) as voters:
        found = client.run("bruit-client", "soak", 60 * minutes, voters.places)
        results.add("soak", "bruit", {**found, "hogs": hogs, "load": os.getloadavg()[2]})
    print(*lease_soak(results), sep="\n")
    if minutes >= PUBLISHED_MINUTES:
        results.save(LEASE_SOAK)
        write_pages()
    return found["losses"] == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=PUBLISHED_MINUTES, help="default: %(default)s")
    parser.add_argument("--hogs", type=int, default=8, help="busy processes (default: %(default)s)")
    options = parser.parse_args()
    if options.minutes <= 0:
        parser.error("--minutes must be positive")
    leave_nobody_behind()
    try:
        return 0 if soak(options.minutes, options.hogs) else 1
    except Trouble as trouble:
        print(f"bench-lease: {trouble}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
