"""Injects faults into clusters of real processes and checks their histories. See docs/design/testing.md."""

from __future__ import annotations

import argparse
import math
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from . import trial
from .checks import coverage
from .checks.keys import CHECKER
from .disks import why_no_disks
from .machines import why_no_namespaces
from .nemesis import FAULTS, STORE_FAULTS, Step

FINDINGS_SHOWN = 3


def main() -> int:
    arguments = parse()
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, interrupt)
    settings = settle(arguments)
    deadline = time.monotonic() + 60 * arguments.minutes
    totals: Counter[str] = Counter()
    seed = arguments.seed
    while True:
        # The first trial always runs to its end, so that a seed can be repeated.
        outcome = trial.run(settings, seed, math.inf if seed == arguments.seed else deadline)
        if outcome.findings:
            report(arguments, seed, outcome)
            return 1
        totals.update(coverage.count(outcome.history), steps=outcome.steps, inconclusive=int(outcome.is_inconclusive))
        if not arguments.keep and not outcome.is_inconclusive:
            shutil.rmtree(outcome.directory)
        if time.monotonic() >= deadline:
            break
        seed += 1
    print(f"seeds {arguments.seed} to {seed}: " + ", ".join(f"{number} {what}" for what, number in totals.items() if number))
    findings = coverage.check(totals, settings.has_transactions, settings.has_stores)
    print("\n".join(f"FAILED, {finding.kind}: {finding.detail}" for finding in findings) or "no findings")
    return 1 if findings else 0


def interrupt(*_: object) -> None:
    """Unwind, so that the members are killed. A second signal must not interrupt that: their namespaces wait for them."""
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="faults", description=__doc__, epilog=f"faults: {', '.join(FAULTS)}")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the first trial; later trials count up")
    parser.add_argument("--minutes", type=float, default=0, help="how long to run; 0: one trial")
    parser.add_argument("--steps", type=steps, help="these steps instead of the seed's, such as kill-one,drop+restart-all")
    parser.add_argument("--python", type=interpreter, help="the interpreter whose bruit is tested (default: this one)")
    parser.add_argument("--previous", type=interpreter, help="an interpreter with an earlier release, for two of the members")
    parser.add_argument("--volatile", type=int, default=0, help="the number of members without a data_dir, voters first")
    parser.add_argument("--stores", action="store_true", help="three declared stores, and clients that are killed at any moment")
    parser.add_argument("--loopback", action="store_true", help="use no namespaces, as without root")
    parser.add_argument("--patience", type=float, default=90, help="the seconds that recovery may take")
    parser.add_argument("--output", type=Path, default=Path("build/faults"), help="where histories, logs and data are written")
    parser.add_argument("--keep", action="store_true", help="keep the output of trials that pass")
    arguments = parser.parse_args()
    if arguments.stores and (arguments.previous or arguments.volatile):
        parser.error("--stores excludes --previous and --volatile")
    if arguments.stores and (others := [name for step in arguments.steps or () for name in step if name not in STORE_FAULTS]):
        parser.error(f"--stores has no fault {others[0]!r}; it has {', '.join(STORE_FAULTS)}")
    return arguments


def steps(text: str) -> list[Step]:
    parsed = [tuple(step.split("+")) for step in text.split(",")]
    for step in parsed:
        if unknown := [name for name in step if name not in FAULTS]:
            raise argparse.ArgumentTypeError(f"there is no fault {unknown[0]!r}; --help lists them")
        if len(step) > 2 or len(step) == 2 and (not FAULTS[step[0]].lasts or FAULTS[step[1]].needs_responsive_voters):
            raise argparse.ArgumentTypeError(f"{'+'.join(step)} is not a valid pair: see docs/design/testing.md")
    return parsed


def interpreter(name: str) -> str:
    if (path := shutil.which(name)) is None:
        raise argparse.ArgumentTypeError(f"{name} is not an executable")
    # Resolving symbolic links would leave the virtual environment.
    return os.path.abspath(path)


def settle(arguments: argparse.Namespace) -> trial.Settings:
    """Find out what this machine can run, and say what is skipped."""
    if not arguments.stores and not CHECKER.exists():
        sys.exit(f"the linearizability checker {CHECKER} is missing; `make faults` builds it")
    obstacle = "--loopback was given" if arguments.loopback else why_no_namespaces()
    disk_obstacle = obstacle or why_no_disks()
    is_current = not arguments.previous and (not arguments.python or has_transactions(arguments.python))
    settings = trial.Settings(
        python=arguments.python or sys.executable,
        previous=arguments.previous,
        output=arguments.output.absolute(),
        patience=arguments.patience,
        has_namespaces=obstacle is None,
        has_disks=disk_obstacle is None,
        has_transactions=is_current and not arguments.stores,
        has_stores=arguments.stores,
        volatile=arguments.volatile,
        steps=arguments.steps,
    )
    if obstacle:
        skipped = ", ".join(name for name, fault in FAULTS.items() if fault.needs_firewall or fault.needs_disks)
        print(f"note: {obstacle}. Members run on 127.0.0.1, and these faults are skipped: {skipped}")
    elif disk_obstacle:
        skipped = ", ".join(name for name, fault in FAULTS.items() if fault.needs_disks)
        print(f"note: {disk_obstacle}. These faults are skipped: {skipped}")
    if settings.previous:
        skipped = ", ".join(name for name, fault in FAULTS.items() if fault.defeats_previous)
        print(f"note: the previous release does not withstand these faults, so they are skipped: {skipped}")
    if not is_current:
        print("note: members run an earlier release, so transactions, consistent reads and watches are not checked")
    return settings


def has_transactions(python: str) -> bool:
    probe = "import bruit; print(hasattr(bruit.AgreedKeys, 'transact'))"
    return subprocess.check_output([python, "-c", probe], text=True).strip() == "True"


def report(arguments: argparse.Namespace, seed: int, outcome: trial.Outcome) -> None:
    print(f"\nFAILED with seed {seed}")
    for kind in dict.fromkeys(finding.kind for finding in outcome.findings):
        details = [finding.detail for finding in outcome.findings if finding.kind == kind]
        for detail in details[:FINDINGS_SHOWN]:
            print(f"  {kind}: {detail}")
        if len(details) > FINDINGS_SHOWN:
            print(f"  {kind}: and {len(details) - FINDINGS_SHOWN} more")
    options = [f"--{name}" for name in ("stores", "loopback") if getattr(arguments, name)]
    for name in "python", "previous", "volatile":
        options += [f"--{name}", str(getattr(arguments, name))] if getattr(arguments, name) else []
    if arguments.steps:
        options += ["--steps", ",".join("+".join(step) for step in arguments.steps)]
    print(f"repeat: make faults SEED={seed} MINUTES=0" + (f" ARGS={shlex.quote(shlex.join(options))}" if options else ""))
    print(f"history, logs and data: {outcome.directory}")


if __name__ == "__main__":
    sys.exit(main())
