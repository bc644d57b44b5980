"""After its faults have ended, a cluster has to work again, and every replica has to converge on all acknowledged writes.

Both are eventual, so both are polled. What is still wrong after the cluster's `patience` is a finding.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import Callable

from .checks import churn, logs, maps, stores
from .checks.durability import Durability
from .cluster import Cluster, Refused
from .history import Finding, Violation

# What each member has to do again, and the kind of record that shows it.
PROGRESS = {
    "held": "been granted a lock",
    "key_written": "written an agreed key",
    "map_acked": "had a map write acknowledged",
    "log_acked": "had a log append acknowledged",
}
PROGRESS_WITH_TRANSACTIONS = {**PROGRESS, "committed": "committed a transaction", "changes_read": "watched a change"}
PROGRESS_OF_CLIENTS = {**{kind: PROGRESS[kind] for kind in ("map_acked", "log_acked")}, "seen": "read what it opened"}

# Seconds for which clients are still killed while the stores recover. Chosen.
AFTERMATH = 4.0


def recover(cluster: Cluster) -> None:
    """End all faults, wait for recovery, and record a checkpoint."""
    cluster.await_timers()
    for member in cluster.members:
        cluster.start(member)
    if cluster.clients:
        cluster.sleep(AFTERMATH)
        # A kill would hide a client that is stuck.
        cluster.kills_clients = False
    for member in cluster.members + cluster.clients:
        cluster.await_start(member)
    healed = time.monotonic()
    eventually(cluster, lambda: list(obstacles(cluster, healed)))
    cluster.voters_are_ready()

    call = time.monotonic()
    eventually(cluster, lambda: losses(cluster, call))
    trusted = [member.name for member in cluster.members if member.is_trusted]
    runs = {opened["member"]: opened["run"] for opened in cluster.history["opened"] if opened["member"] in trusted}
    cluster.record("checkpoint", call=call, members=trusted, runs=runs)


def eventually(cluster: Cluster, check: Callable[[], list[Finding]]) -> None:
    deadline, pause = time.monotonic() + cluster.patience, 0.2
    while True:
        # The last attempt begins after the deadline, in case this process was the slow one.
        is_last = time.monotonic() > deadline
        try:
            findings = check()
        except Refused as error:
            findings = [Finding("no recovery", str(error))]
        if not findings:
            return
        if is_last or cluster.read_history()["crash"]:
            raise Violation(*findings)
        cluster.sleep(pause)
        pause = min(1.2 * pause, 3.0)


def obstacles(cluster: Cluster, healed: float) -> Iterator[Finding]:
    history = cluster.read_history()
    progress = PROGRESS_OF_CLIENTS if cluster.clients else PROGRESS_WITH_TRANSACTIONS if cluster.has_transactions else PROGRESS
    for kind, what in progress.items():
        # A client opens only once.
        active = {record["member"] for record in history[kind] if record["t"] > healed or kind == "seen"}
        if idle := [member.name for member in cluster.clients or cluster.members if member.name not in active]:
            yield Finding("no recovery", f"{', '.join(idle)}: has not {what} since all faults ended at {healed:.3f}")
    for member in cluster.members:
        if ghosts := cluster.ask(member, "forget", cluster.dead):
            yield Finding("no recovery", f"{member.name} still lists {', '.join(ghosts)} as alive")
        status = cluster.ask(member, "status")
        if status["voters"] != sorted(cluster.voters):
            yield Finding("wrong voters", f"{member.name} lists the voters {status['voters']}, not {sorted(cluster.voters)}")
        elif member.name in cluster.voters and not status["ready"]:
            yield Finding("no recovery", f"{member.name} has not become a ready voter")


def losses(cluster: Cluster, call: float) -> list[Finding]:
    """What the replicas lack of the writes that were acknowledged before `call`."""
    replicas = cluster.clients or cluster.members
    contents = {member.name: cluster.ask(member, "contents") for member in replicas if member.is_trusted}
    # Read second, so that it has the attempt behind everything in the contents.
    history = cluster.read_history()
    durability = Durability(history)
    findings = [
        *maps.check_replicas(history, durability, call, {name: copy["entries"] for name, copy in contents.items()}),
        *logs.check_replicas(history, durability, call, {name: copy["events"] for name, copy in contents.items()}),
        *(stores.check_jobs(history, call) if cluster.clients else logs.check_jobs(history, call)),
        *churn.check_counts(history, durability, call, contents),
        *(churn.check_runs(history, contents) if cluster.has_transactions else ()),
    ]
    if findings:
        (cluster.directory / "replicas.json").write_text(json.dumps(contents))
    return findings
