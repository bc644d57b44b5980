"""Soaks every feature under churn. The exit status is 0 only if resources stay flat and no call fails in a healthy cluster."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import signal
import statistics
import sys
import tempfile
import time
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any

from faults.cluster import Refused
from faults.history import History, Violation
from this_machine import this_machine

from .controller import Soak
from .verdict import Span, healthy_failures, healthy_share, judge, trends
from .workloads import EVERYWHERE, SOMEWHERE

RESULTS = Path(__file__).resolve().parents[1] / "results" / "feature-soak.json"
FULL_MINUTES = 60
MAX_FINDINGS = 30

# By default, glibc counts the free chunks in each thread's cache as in use, and each arena keeps its own high-water mark. With a
# thread per feature, both outlast the warm-up. Set GLIBC_TUNABLES to the empty string to measure those defaults.
TUNABLES = "glibc.malloc.tcache_count=0:glibc.malloc.arena_max=1"


def main() -> None:
    parser = argparse.ArgumentParser(prog="feature_soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=FULL_MINUTES, help="below about 30, the warm-up counts as growth")
    parser.add_argument("--keep", type=Path, metavar="DIRECTORY", help="keep the history, logs and data in this new directory")
    args = parser.parse_args()
    if args.minutes <= 0:
        parser.error("--minutes must be positive")
    os.environ.setdefault("GLIBC_TUNABLES", TUNABLES)
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="bruit-soak-") as scratch:
        results = soak(args.keep or Path(scratch), args.minutes)
    text = json.dumps(results, indent=1, ensure_ascii=False)
    print(text)
    if results["minutes"] >= FULL_MINUTES:
        RESULTS.write_text(text + "\n", encoding="utf-8")
    sys.exit(not results["passed"])


def soak(directory: Path, minutes: float) -> dict[str, Any]:
    machine, findings = this_machine(), []
    with contextlib.closing(Soak(directory)) as cluster:
        cluster.form()
        print(f"soaking for {minutes:g} minutes in {directory}", file=sys.stderr)
        start = time.monotonic()
        try:
            cluster.churn(until=start + 60 * minutes)
        except (Violation, Refused) as error:
            findings.append(f"the run ended early: {error}")
        run, history = Span(start, time.monotonic()), cluster.read_history()
    findings += judge(history, run, EVERYWHERE, SOMEWHERE)
    return {
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
        "machine": machine,
        "glibc_tunables": os.environ["GLIBC_TUNABLES"],
        "minutes": round(run.seconds / 60, 1),
        "cores_used": round(sum(os.times()[:4]) / run.seconds, 2),
        "churn": cluster.steps,
        **figures(history, run),
        "finding_count": len(findings),
        "findings": findings[:MAX_FINDINGS],
        "passed": not findings,
    }


def figures(history: History, run: Span) -> dict[str, object]:
    # By member and resource: the second third and the last. `disk_bytes` is the sum of the files' peaks.
    resources: dict[str, dict[str, tuple[int, int]]] = defaultdict(dict)
    for trend in trends(history, run):
        name = "disk_bytes" if trend.resource.startswith("file ") else trend.resource
        before, after = resources[trend.member].get(name, (0, 0))
        resources[trend.member][name] = before + trend.before, after + trend.after
    progress: Counter[str] = Counter()
    for sample in history["sample"]:
        progress.update(sample["progress"])
    loads = [sample["load"] for sample in history["sample"]] or [os.getloadavg()[0]]
    unexcused = healthy_failures(history)
    return {
        "load_average": {"median": round(statistics.median(loads), 1), "max": round(max(loads), 1)},
        "healthy_share": round(healthy_share(history, run), 2),
        "resources": resources,
        "progress": dict(sorted(progress.items())),
        "excused_failures": Counter(failure["feature"] for failure in history["failure"] if failure not in unexcused),
        "healthy_failures": Counter(failure["feature"] for failure in unexcused),
    }


if __name__ == "__main__":
    main()
