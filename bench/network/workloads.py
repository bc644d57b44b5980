"""The workloads. Each sets up a new cluster, times one phase, and then verifies the data."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Callable

from samples import Trouble

from .cluster import Cluster, Process, call_all
from .items import verify_once

# At one job per round trip, the whole backlog would take half an hour.
REMOTE_SECONDS = 8.0


@dataclass(frozen=True)
class Workload:
    label: str
    run: Callable[[Cluster], None]
    count: int
    size: int
    # How many members receive the items. Such a workload is compared with plain TCP, and also runs on slow links.
    receivers: int | None = None
    # False if it writes faster than its servers can cope with on a slow link.
    is_paced: bool = True


def tcp(cluster: Cluster) -> None:
    a, b, _ = cluster.members
    a.call("listen", a.machine.ip)
    with cluster.timed():
        b.call("download", a.machine.ip)
    b.call("verify_download")
    cluster.figures["ping_ms"] = b.call("ping") * 1000


def catch_up(kind: str, cluster: Cluster) -> None:
    a, b, c = cluster.members
    # The others join afterwards. With the default window, they would get all writes as retained broadcasts.
    cluster.start_node(a, broadcast_window="64KiB", max_broadcast="16KiB")
    a.call(f"open_{kind}")
    a.call(f"fill_{kind}")
    cluster.join(a, b, c)
    with cluster.timed():
        c.call(f"await_{kind}")
    c.call(f"verify_{kind}")


def voter_catch_up(cluster: Cluster) -> None:
    leader, follower = cluster.start_voters()
    leader.call("fill_agreed")
    # A write needs only one follower. The other one's entries would count as bytes of the catch-up.
    call_all(cluster.members, "await_agreed")
    follower.close()
    follower.spawn()
    follower.call("prepare", cluster.count, cluster.size)
    with cluster.timed():
        cluster.join(leader, follower)
        follower.call("await_agreed")
    # The leader serves reads, so the follower must lead to show its own copy.
    follower.call("become_only_voter")
    follower.call("verify_agreed")


def replicate(kind: str, cluster: Cluster) -> None:
    writer, *readers = cluster.members
    cluster.start()
    call_all(cluster.members, f"open_{kind}")
    with cluster.timed():
        writer.send(f"fill_{kind}")
        call_all(readers, f"await_{kind}")
    writer.receive()
    call_all(readers, f"verify_{kind}")


def read_server(system: str, cluster: Cluster) -> None:
    host, reader, _ = cluster.members
    cluster.start_servers(system, [host])
    host.call("ask_server", "fill")
    host.call("ask_server", "await_all")
    with cluster.timed():
        reader.call("ask_server", "read", host.machine.ip)
    reader.call("ask_server", "verify")


def replicate_server(system: str, cluster: Cluster) -> None:
    leader = cluster.start_servers(system, cluster.members)
    with cluster.timed():
        leader.send("ask_server", "fill")
        call_all([member for member in cluster.members if member is not leader], "ask_server", "await_all")
    leader.receive()
    leader.call("ask_server", "read", leader.machine.ip)
    leader.call("ask_server", "verify")


def drain(cluster: Cluster) -> None:
    store_backlog(cluster)
    consume(cluster, cluster.members)


def drain_remotely(cluster: Cluster) -> None:
    store_backlog(cluster)
    consume(cluster, cluster.members[1:2], seconds=REMOTE_SECONDS)


def produce_and_consume(cluster: Cluster) -> None:
    *consumers, producer = cluster.members
    start_group(cluster)
    producer.send("fill_log")
    consume(cluster, consumers)
    producer.receive()


def store_backlog(cluster: Cluster) -> None:
    start_group(cluster)
    cluster.members[0].call("fill_log")
    call_all(cluster.members, "await_log")


def start_group(cluster: Cluster) -> None:
    cluster.start()
    call_all(cluster.members, "open_log")
    cluster.members[0].call("coordinate")


def consume(cluster: Cluster, consumers: Sequence[Process], seconds: float = math.inf) -> None:
    with cluster.timed():
        end = time.monotonic() + seconds
        call_all(consumers, "consume")
        while sum(counts := call_all(consumers, "job_count")) < cluster.count and time.monotonic() < end:
            time.sleep(0.01)
    if not any(counts):
        raise Trouble(f"no job was delivered in {seconds} s")
    verify_once([number for numbers in call_all(consumers, "job_numbers") for number in numbers])
    remote = sum(count for member, count in zip(consumers, counts) if member is not cluster.members[0])
    cluster.figures.update(items=sum(counts), remote_items=remote)


def agreed_puts(cluster: Cluster) -> None:
    leader, follower = cluster.start_voters()
    follower.call("barrier")
    with cluster.timed():
        follower.call("put_agreed")
    leader.call("verify_agreed")


def lock(cluster: Cluster) -> None:
    _, follower = cluster.start_voters()
    cluster.figures["latency"] = follower.call("lock", cluster.count)


BULK = 16_000, 1000

WORKLOADS = {
    "tcp": Workload("Plain TCP", tcp, *BULK, 1),
    "map": Workload("Map catch-up", partial(catch_up, "map"), *BULK, 1),
    "log": Workload("Log catch-up", partial(catch_up, "log"), *BULK, 1),
    "voter": Workload("Voter catch-up", voter_catch_up, *BULK, 1),
    "etcd-read": Workload("etcd: range read", partial(read_server, "etcd"), *BULK, 1),
    "nats-read": Workload("JetStream: push consumer", partial(read_server, "nats"), *BULK, 1),
    "map-steady": Workload("Map replication", partial(replicate, "map"), *BULK, 2),
    "log-steady": Workload("Log replication", partial(replicate, "log"), *BULK, 2),
    "etcd": Workload("etcd: replication", partial(replicate_server, "etcd"), *BULK, 2, is_paced=False),
    "nats": Workload("JetStream: replication", partial(replicate_server, "nats"), *BULK, 2, is_paced=False),
    "drain": Workload("Queue drain", drain, 30_000, 100),
    "remote": Workload("Queue drain, one remote consumer", drain_remotely, 16_000, 1000),
    "produce": Workload("Produce and consume", produce_and_consume, 30_000, 100),
    "puts": Workload("Pipelined agreed puts", agreed_puts, 4_000, 100),
    "lock": Workload("Lock acquisition", lock, 7, 100),
}
