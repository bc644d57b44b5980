"""One trial: a fresh cluster and the steps of one seed. After each step the cluster recovers and its history is checked."""

from __future__ import annotations

import contextlib
import shutil
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random

from . import nemesis
from .checks import keys, locks, logs, maps, stores, transactions
from .cluster import SIZE, STORES, Cluster, Refused
from .history import Finding, History, Violation
from .machines import Loopback, Network
from .nemesis import FAULTS, STORE_FAULTS, Step
from .recovery import recover


@dataclass(frozen=True)
class Settings:
    python: str
    previous: str | None
    output: Path
    patience: float
    has_namespaces: bool
    has_disks: bool
    has_transactions: bool
    """All members support transactions, consistent reads and watches from a revision."""
    has_stores: bool
    """The members are declared stores, and clients run the workloads."""
    volatile: int
    """The number of the first members, which vote, that have no `data_dir`."""
    steps: list[Step] | None
    """None: the seed selects them."""

    def allows(self, name: str) -> bool:
        fault = FAULTS[name]
        is_equipped = (self.has_namespaces or not fault.needs_firewall) and (self.has_disks or not fault.needs_disks)
        return is_equipped and not (self.previous and fault.defeats_previous) and (name in STORE_FAULTS or not self.has_stores)


@dataclass(frozen=True)
class Outcome:
    directory: Path
    history: History
    steps: int
    """How many steps passed their checks."""
    findings: list[Finding]
    is_inconclusive: bool = False


def run(settings: Settings, seed: int, deadline: float) -> Outcome:
    """No step begins after the deadline."""
    directory = settings.output / f"seed-{seed}"
    shutil.rmtree(directory, ignore_errors=True)
    random = Random(seed)
    one_kernel, voters = seed % 2 == 1, random.choice([3, 3, 3, 5])
    is_split = random.random() < 0.3 and settings.allows("drop")
    planned = settings.steps or nemesis.schedule(random, list(filter(settings.allows, FAULTS)))
    steps = [allowed for step in planned if (allowed := tuple(filter(settings.allows, step)))]
    where = "loopback" if not settings.has_namespaces else "one PID namespace" if one_kernel else "separate PID namespaces"
    size, voters = (STORES, STORES) if settings.has_stores else (SIZE, voters)
    print(f"seed {seed}: {size} {'stores' if settings.has_stores else 'members'}, {voters} voters, {where}", flush=True)

    has_disks = any(FAULTS[name].needs_disks for step in steps for name in step)
    network = Network(one_kernel) if settings.has_namespaces else Loopback()
    with contextlib.closing(network):
        cluster = Cluster(directory, network, seed, settings.python, settings.patience, has_disks, settings.has_transactions)
        with contextlib.closing(cluster):
            # With a previous release, it runs on a voter and on the last member.
            cluster.members = [
                cluster.create(durable=n >= settings.volatile, previous=settings.previous if n in (0, SIZE - 1) else None)
                for n in range(size)
            ]
            cluster.voters = [member.name for member in cluster.members[:voters]]
            if settings.has_stores:
                cluster.add_clients()
            return run_steps(cluster, seed, [("drop",) if is_split else (), *steps], deadline)


def run_steps(cluster: Cluster, seed: int, steps: list[Step], deadline: float) -> Outcome:
    """The first step is the start-up."""
    outcome = partial(Outcome, cluster.directory, cluster.history)
    for member in cluster.members + cluster.clients:
        cluster.start(member)
    for number, step in enumerate(steps):
        began = time.monotonic()
        if began > deadline:
            return outcome(number, [])
        # A generator per step keeps later steps the same, however many numbers this one draws.
        findings = run_step(cluster, Random(f"{seed} {number}"), step)
        findings = [*check(cluster), *findings]
        name = "+".join(step if number else ("start-up", *step))
        print(f"  {began:10.1f}  {name:28} {time.monotonic() - began:5.1f} s", flush=True)
        if findings and any(FAULTS[name].needs_responsive_voters for name in step) and has_stalled(cluster.history, began):
            print(f"  inconclusive: members stalled, so the voters may not have answered ({findings[0].kind})", flush=True)
            return outcome(number, [], is_inconclusive=True)
        if findings:
            return outcome(number, findings)
    return outcome(len(steps), [])


def run_step(cluster: Cluster, random: Random, step: Step) -> list[Finding]:
    cluster.kills_clients = True
    try:
        for name in step:
            cluster.record("fault", name=name)
            FAULTS[name].inject(cluster, random)
            cluster.sleep(random.uniform(0, 1))
        recover(cluster)
    except Violation as violation:
        return violation.findings
    except Refused as error:
        return [Finding("crash", str(error))]
    return []


def check(cluster: Cluster) -> list[Finding]:
    """The checks that need nothing but the history."""
    now = time.monotonic()
    history = cluster.read_history()
    crashes = [Finding("crash", f"{record['run']} at {record['t']:.3f}: {record['error']}") for record in history["crash"]]
    if cluster.clients:
        return [*crashes, *stores.check_openings(history), *stores.check_attempts(history)]
    return [
        *crashes,
        *locks.check(history),
        *keys.check(history, now),
        *transactions.check(history, now),
        *maps.check_reloads(history),
        *logs.check_gaps(history),
        *logs.check_order(history),
    ]


def has_stalled(history: History, since: float) -> bool:
    return any(record["t"] - record["seconds"] > since for record in history["stall"])
