"""The faults, and the schedule that a seed selects.

A step is one fault or a pair. The first fault of a pair is one that lasts: it returns at once and ends by a timer, so the
second one happens during it. To add a fault, write a function and give it a row in `FAULTS`.
"""

from __future__ import annotations

import contextlib
import signal
import time
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Callable

from .checks.durability import SAVE_DELAY
from .cluster import LEASE, Cluster, Member, Refused
from .history import Finding, Violation
from .machines import VERDICTS, Cut, Network
from .recovery import recover

STEPS = 8
BACKLOG = 500
RESTARTS, RESTARTS_PER_COMMAND = 2000, 20
Step = tuple[str, ...]


@dataclass(frozen=True)
class Fault:
    inject: Callable[[Cluster, Random], None]
    lasts: bool = False
    """It can be the first of a pair."""
    needs_firewall: bool = False
    needs_disks: bool = False
    needs_responsive_voters: bool = False
    """Its guarantee holds only while a majority answers. It is never paired, and a stall of the machine voids its findings."""
    defeats_previous: bool = False
    """A member of the previous release would break the guarantee for everybody."""
    is_slow: bool = False
    """It takes minutes, so it runs only if `--steps` names it."""


def schedule(random: Random, names: list[str]) -> list[Step]:
    """Half of the steps are pairs. No fault is the main one twice."""
    names = [name for name in names if not FAULTS[name].is_slow]
    lasting = [name for name in names if FAULTS[name].lasts]
    steps: list[Step] = []
    for name in random.sample(names, min(STEPS, len(names))):
        is_pair = random.random() < 0.5 and not FAULTS[name].needs_responsive_voters
        steps.append((random.choice(lasting), name) if is_pair else (name,))
    return steps


# The network


def partition(cluster: Cluster, random: Random, verdict: str) -> None:
    everyone = cluster.members + cluster.clients
    side = {victim(cluster, random), random.choice(everyone)} if random.random() < 0.4 else {victim(cluster, random)}
    isolate(cluster, Cut(tuple(sorted(member.machine.ip for member in side)), verdict), duration(random))


def one_way(cluster: Cluster, random: Random) -> None:
    outbound = random.random() < 0.5
    cut = Cut((victim(cluster, random).machine.ip,), random.choice(list(VERDICTS)), outbound, not outbound)
    isolate(cluster, cut, duration(random))


def start_cut_off(cluster: Cluster, random: Random) -> None:
    """A newcomer without a disk reaches none of its seeds, writes, and is killed. It must not have acknowledged anything."""
    newcomer = cluster.create(durable=False)
    network, cut = firewall(cluster), Cut((newcomer.machine.ip,), random.choice(list(VERDICTS)))
    network.cut(cut)
    cluster.start(newcomer)
    cluster.await_start(newcomer)
    cluster.sleep(random.uniform(3, 8))
    cluster.kill(newcomer)
    network.heal(cut)


def isolate(cluster: Cluster, cut: Cut, seconds: float) -> None:
    network = firewall(cluster)
    network.cut(cut)
    cluster.record("fault", name=repr(cut))
    cluster.later(seconds, partial(network.heal, cut))


def firewall(cluster: Cluster) -> Network:
    assert isinstance(cluster.network, Network), "this fault lacks needs_firewall"
    return cluster.network


# Processes


def pause(cluster: Cluster, random: Random) -> None:
    run = cluster.await_start(victim(cluster, random))
    cluster.record("fault", name=f"SIGSTOP {run.name}")
    run.process.send_signal(signal.SIGSTOP)
    cluster.later(duration(random), partial(run.process.send_signal, signal.SIGCONT))


def end_one(cluster: Cluster, random: Random, gracefully: bool) -> None:
    """The successor starts at once, within the lease, or after it."""
    member = victim(cluster, random)
    cluster.stop(member) if gracefully else cluster.kill(member)
    cluster.later(random.choice([0, LEASE / 2, 2 * LEASE]), partial(cluster.start, member))


def kill_voters(cluster: Cluster, random: Random) -> None:
    """A majority of the voters, or all of them, while other members may still hold leases."""
    names = random.sample(cluster.voters, random.randint(len(cluster.voters) // 2 + 1, len(cluster.voters)))
    kill_and_restart(cluster, random, [member for member in cluster.members if member.name in names], cluster.kill)


def kill_all(cluster: Cluster, random: Random) -> None:
    kill_and_restart(cluster, random, cluster.members, cluster.kill)


def power_cut(cluster: Cluster, random: Random) -> None:
    """All machines lose power, directly after a clean stop or while one of them appends large batches."""
    if random.random() < 0.3:
        cluster.stop(*cluster.members)
    elif not cluster.clients:
        cluster.ask(random.choice(cluster.running()), "append_large_batches")
        cluster.sleep(random.uniform(0.002, 0.05))
    kill_and_restart(cluster, random, cluster.members, cluster.cut_power)


def kill_and_restart(cluster: Cluster, random: Random, members: list[Member], kill: Callable[..., None]) -> None:
    # If all machines are new, even old data is among the last moments that a crash may lose.
    if cluster.dead:
        cluster.sleep(min(member.since for member in cluster.members) + 2 * SAVE_DELAY - time.monotonic())
    kill(*members)
    for member in members:
        cluster.later(random.uniform(0, 1), partial(cluster.start, member))


def restart_all(cluster: Cluster, random: Random) -> None:
    """All stop cleanly, together or one after another, and start in any order."""
    order = random.sample(cluster.members, len(cluster.members))
    for group in [order] if random.random() < 0.5 else [[member] for member in order]:
        cluster.stop(*group)
    for member in order:
        cluster.later(random.uniform(0, 2), partial(cluster.start, member))


def crash_loop(cluster: Cluster, random: Random) -> None:
    """A dozen restarts of one writer. Each run lives for a moment."""
    member = victim(cluster, random)
    for _ in range(12):
        cluster.stop(member) if random.random() < 0.3 else cluster.kill(member)
        cluster.start(member)
        cluster.await_start(member)
        cluster.sleep(random.choice([0, 0.05, 0.3]))


def many_restarts(cluster: Cluster, random: Random) -> None:
    """One writer with a disk restarts its node thousands of times. Then all restart, and a late joiner catches up."""
    writer = cluster.create()
    cluster.start(writer, role="idle")
    for _ in range(RESTARTS // RESTARTS_PER_COMMAND):
        cluster.ask(writer, "restart_node", RESTARTS_PER_COMMAND)
    cluster.retire(writer, gracefully=True)
    recover(cluster)
    restart_all(cluster, random)
    late_joiner(cluster, random)


def kill_in_append(cluster: Cluster, random: Random) -> None:
    """A writer is killed while it appends batches that take several writes to the disk."""
    member = random.choice(cluster.running())
    for _ in range(3):
        cluster.ask(member, "append_large_batches")
        cluster.sleep(random.uniform(0.002, 0.02))
        cluster.kill(member)
        cluster.start(member)


def short_lives(cluster: Cluster, random: Random) -> None:
    """Processes without a disk that write and exit gracefully, or that are killed after 50 ms."""
    visitor = cluster.create(durable=False)
    for _ in range(6):
        is_script = random.random() < 0.7
        cluster.start(visitor, role="script" if is_script else "worker")
        if is_script:
            cluster.stop(visitor)
        else:
            cluster.await_start(visitor)
            cluster.sleep(0.05)
            cluster.kill(visitor)
    cluster.dead.append(visitor.name)


def slow_reader(cluster: Cluster, random: Random) -> None:
    """Retention overtakes a reader."""
    reader, writer = random.choice(cluster.running()), random.choice(cluster.running())
    cluster.ask(reader, "let_reader_run", False)
    cluster.ask(writer, "flood_feed")
    cluster.sleep(2)
    cluster.ask(reader, "let_reader_run", True)


def unusable_directories(cluster: Cluster, random: Random) -> None:
    """Some or all voters run once without their disks, and are repaired one by one."""
    names = random.sample(cluster.voters, random.randint(1, len(cluster.voters)))
    cluster.await_timers()
    broken = [member for member in cluster.members if member.name in names and member.is_durable]
    cluster.stop(*broken)
    for member in broken:
        cluster.start(member, role="diskless")
    for member in broken:
        cluster.sleep(duration(random))
        if cluster.ask(member, "status")["ready"]:
            raise Violation(Finding("empty voter", f"{member.name} votes without its store"))
        cluster.kill(member)
        cluster.start(member)


def restart_only_store(cluster: Cluster, random: Random) -> None:
    """The only store of a backlog restarts, while its worker retains a small part."""
    store, worker = cluster.create(), cluster.create(durable=False)
    name = f"backlog-{store.name}"
    for member, count, keep_bytes in (store, BACKLOG, 0), (worker, 0, 64 << 10):
        cluster.start(member, role="idle")
        cluster.ask(member, "add_jobs", name, count, keep_bytes)
    cluster.wait(partial(succeeds, cluster, store, "wait_for_copy", name), f"{worker.name} did not catch up")
    cluster.stop(store) if random.random() < 0.7 else cluster.kill(store)
    cluster.ask(worker, "run_jobs", name)
    cluster.start(store, role="idle")
    cluster.ask(store, "add_jobs", name, 0, 0)
    cluster.wait(lambda: cluster.ask(worker, "run_jobs", name) == BACKLOG, f"{worker.name} did not run the whole backlog")
    for member in worker, store:
        cluster.retire(member, gracefully=True)


# Membership


def late_joiner(cluster: Cluster, random: Random) -> None:
    """A sixth member has to fetch everything. Then it goes again."""
    newcomer = join(cluster)
    recover(cluster)
    cluster.retire(newcomer, gracefully=random.random() < 0.5)


def replace_all(cluster: Cluster, random: Random) -> None:
    """Every machine is replaced in turn, with its name and its disk. Then the cluster restarts from the new disks."""
    for old in random.sample(cluster.members, len(cluster.members)):
        new = join(cluster, old.is_durable)
        if old.name in cluster.voters:
            set_voters(cluster, new, [new.name if name == old.name else name for name in cluster.voters])
        cluster.await_timers()
        cluster.retire(old, gracefully=random.random() < 0.7)
        recover(cluster)
    restart_all(cluster, random)


def change_voters(cluster: Cluster, random: Random) -> None:
    """The seats move to other members, and their number may change."""
    names = [member.name for member in random.sample(cluster.members, random.choice([3, 3, 5]))]
    set_voters(cluster, random.choice(cluster.running()), names)


def join(cluster: Cluster, durable: bool = True) -> Member:
    newcomer = cluster.create(durable=durable)
    cluster.members.append(newcomer)
    cluster.start(newcomer)
    return newcomer


def succeeds(cluster: Cluster, member: Member, command: str, *arguments: object) -> bool:
    with contextlib.suppress(Refused):
        cluster.ask(member, command, *arguments)
        return True
    return False


def set_voters(cluster: Cluster, caller: Member, names: list[str]) -> None:
    cluster.wait(
        partial(succeeds, cluster, caller, "set_voters", names),
        f"set_voters({', '.join(names)}) did not succeed at {caller.name}",
    )
    cluster.voters = names


def other_quorum(cluster: Cluster, random: Random, cut_off: bool) -> None:
    """A member restarts with itself as the only voter. Cut off, it may found a second group, which has to yield to the first."""
    member = random.choice(cluster.members)
    cluster.stop(member)
    if cut_off:
        isolate(cluster, Cut((member.machine.ip,), random.choice(list(VERDICTS))), random.uniform(6, 10))
    cluster.start(member, quorum=[member.name], stray=cut_off)
    cluster.sleep(2 * LEASE)
    recover(cluster)
    cluster.stop(member)


def reset_voters(cluster: Cluster, random: Random) -> None:
    """`reset_voters` has to refuse while a majority answers, also at a newcomer that has never used a lock."""
    newcomer = cluster.create(durable=False)
    cluster.start(newcomer, role="idle")
    cluster.wait(lambda: set(cluster.ask(newcomer, "alive")) >= set(cluster.voters), f"{newcomer.name} did not join")
    for member in random.choice(cluster.members), newcomer:
        with contextlib.suppress(Refused):
            cluster.ask(member, "reset_voters", [member.name])
            raise Violation(Finding("majority dismissed", f"reset_voters succeeded at {member.name}, beside a live majority"))
    cluster.stop(newcomer)


def victim(cluster: Cluster, random: Random) -> Member:
    """Usually the member that holds the long lock, because its fate matters most."""
    prefers_holder, other = random.random() < 0.7, random.choice(cluster.running())
    holder = next((record["member"] for record in reversed(cluster.read_history()["held"]) if record["lock"] == "long"), None)
    return next((member for member in cluster.running() if prefers_holder and member.name == holder), other)


def duration(random: Random) -> float:
    """From less than a lease to several."""
    return random.uniform(0.5, 3) * LEASE


FAULTS = {
    "drop": Fault(partial(partition, verdict="drop"), lasts=True, needs_firewall=True),
    "reject": Fault(partial(partition, verdict="reject"), lasts=True, needs_firewall=True, defeats_previous=True),
    "reset": Fault(partial(partition, verdict="reset"), lasts=True, needs_firewall=True, defeats_previous=True),
    "one-way": Fault(one_way, lasts=True, needs_firewall=True, defeats_previous=True),
    "start-cut-off": Fault(start_cut_off, needs_firewall=True),
    "pause": Fault(pause, lasts=True),
    "restart-one": Fault(partial(end_one, gracefully=True), lasts=True),
    "kill-one": Fault(partial(end_one, gracefully=False), lasts=True),
    "kill-voters": Fault(kill_voters),
    "restart-all": Fault(restart_all),
    "kill-all": Fault(kill_all),
    "power-cut": Fault(power_cut, needs_disks=True),
    "crash-loop": Fault(crash_loop),
    "many-restarts": Fault(many_restarts, is_slow=True),
    "kill-in-append": Fault(kill_in_append),
    "short-lives": Fault(short_lives),
    "slow-reader": Fault(slow_reader),
    "unusable-dirs": Fault(unusable_directories, defeats_previous=True),
    "only-store": Fault(restart_only_store),
    "late-joiner": Fault(late_joiner),
    "set-voters": Fault(change_voters),
    "replace-all": Fault(replace_all),
    "other-quorum": Fault(partial(other_quorum, cut_off=False), needs_responsive_voters=True, defeats_previous=True),
    "second-group": Fault(
        partial(other_quorum, cut_off=True), needs_firewall=True, needs_responsive_voters=True, defeats_previous=True
    ),
    "reset-voters": Fault(reset_voters, needs_responsive_voters=True, defeats_previous=True),
}

# The others need members that run workloads, or change who the members are.
STORE_FAULTS = [name for name, fault in FAULTS.items() if fault.lasts]
STORE_FAULTS += ["kill-voters", "restart-all", "kill-all", "power-cut", "crash-loop"]
