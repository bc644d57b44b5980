"""The workloads, and the rows of the report that show their figures."""

from __future__ import annotations

from dataclasses import dataclass

SYSTEMS = {"bruit": "bruit", "redis": "Redis", "etcd": "etcd", "zookeeper": "ZooKeeper", "nats": "NATS"}

# The disk has a work of its own: how often it syncs if nothing else is done.
DISK = "disk"

# The systems that take part in each work.
WORKS = {
    "see": ("bruit", "redis", "etcd", "zookeeper", "nats"),
    "put": ("bruit", "redis", "etcd", "zookeeper", "nats"),
    "add": ("bruit", "redis", "etcd", "zookeeper"),
    "lock": ("bruit", "redis", "etcd", "zookeeper", "nats"),
    "lock-8": ("bruit", "redis", "etcd", "zookeeper", "nats"),
    "next-leader": ("bruit", "redis", "etcd", "zookeeper"),
    "append": ("bruit", "redis"),
    "append-100": ("bruit", "redis"),
    "append-by-three": ("bruit", "etcd", "zookeeper"),
    "append-100-by-three": ("bruit", "etcd", "zookeeper"),
    "sync": (DISK,),
}


@dataclass(frozen=True)
class Row:
    """A figure of a work."""

    work: str
    figure: str
    what: str
    more_is_better: bool = True


ROWS = (
    Row("see", "p50_ms", "key written → seen by two others, p50, ms", more_is_better=False),
    Row("see", "p99_ms", "key written → seen by two others, p99, ms", more_is_better=False),
    Row("put", "per_second", "puts per second, 64 in flight"),
    Row("add", "per_second", "increments per second, one counter, three clients"),
    Row("lock", "p50_ms", "lock and release, p50, ms", more_is_better=False),
    Row("lock-8", "per_second", "one lock and eight clients: locks per second"),
    Row("lock-8", "longest_ms", "one lock and eight clients: longest wait, ms", more_is_better=False),
    Row("next-leader", "p50_ms", "leader failover after SIGKILL, ms", more_is_better=False),
    Row("append", "per_second", "events per second, one by one, fsynced by one member"),
    Row("append-100", "per_second", "events per second, in batches of 100, fsynced by one member"),
    Row("append-by-three", "per_second", "events per second, one by one, fsynced by two of three"),
    Row("append-100-by-three", "per_second", "events per second, in batches of 100, fsynced by two of three"),
)

# Why a system does not take part in a work.
ABSENT = (
    "NATS has no counters, and version 2.9.10 loses updates by compare and set.",
    "NATS has locks, but no leader whose lease is renewed: that would need compare and set as well.",
    "Redis 7.0 cannot say whether a replica has fsynced an event, and NATS cannot sync each event.",
    "etcd and ZooKeeper sync events by a majority of their servers, so there is no figure for one alone.",
)

# The promise of each system when it reports an operation as done.
DONE = (
    (
        "a key is seen",
        "watches at two other members have reported it",
        "SET and PUBLISH: subscribers at both replicas have the message",
        "watches at both other servers have reported it",
        "watches at both other servers have reported a change, and their clients have read the value",
        "watches at both other servers have reported it",
    ),
    (
        "a put",
        "all three members have it in memory",
        "WAIT 2: the primary and both replicas have it in memory",
        "a majority has fsynced it to disk",
        "a majority has fsynced it to disk",
        "a majority has written it, and syncs it within two minutes",
    ),
    (
        "an addition",
        "the member has it in memory; the time ends when all three have the whole sum",
        "the primary has it in memory; the time ends when both replicas have the whole sum",
        "a majority has fsynced it to disk; compare and set, because etcd has no counters",
        "as etcd",
        "",
    ),
    (
        "a lock",
        "a majority of the voters has it in memory; it carries a fencing token",
        "the primary has it in memory; no fencing token, and after a failover two clients may hold it",
        "a majority has fsynced it to disk; its revision is a fencing token",
        "a majority has fsynced it to disk; the number of its node is a fencing token",
        "a majority has written it; its revision is a fencing token, and a dead client keeps it. The usual deletion leaves "
        "a marker, over which two clients can get the lock, so a release removes the whole message",
    ),
    (
        "a waiter for a lock",
        "is served in FIFO order",
        "retries every 10 ms, so some wait much longer than others",
        "is served in FIFO order",
        "is served in FIFO order",
        "retries every 10 ms",
    ),
    (
        "the leader's process is killed",
        "a voter on the same host learns of the exit from the kernel, which is the case measured. Otherwise its lease of 2 s "
        "expires. If it was also the Raft leader, an election of about a second comes first",
        "its lease of 2 s expires",
        "its lease of 2 s expires, the shortest that etcd grants",
        "its session of 2 s expires",
        "",
    ),
    (
        "an event, one member",
        "this member has fsynced it",
        "one server has fsynced it (XADD, `appendfsync always`)",
        "",
        "",
        "",
    ),
    (
        "an event, two of three",
        "a majority has fsynced it",
        "",
        "a majority has fsynced it: a put, or a transaction with 100 of them",
        "a majority has fsynced it: a node with a number, or 100 at a time",
        "",
    ),
)

CONFIGURATION = {
    "bruit": "three members in the process of the client, profile local, encrypted; one member "
    "for the events that one member syncs; for locks `quorum_lease` 2s. The leader that is killed is a fourth member, in a "
    "process of its own",
    "redis": "a primary and two replicas without files; for events one server with `appendonly yes` and `appendfsync always`; "
    "unencrypted",
    "etcd": "three servers with their defaults; gRPC, puts and events to the leader; unencrypted",
    "zookeeper": "three servers with `tickTime` 1000, for sessions of 2 s, and the other values of its example; puts and events "
    "to the leader; unencrypted",
    "nats": "three servers with JetStream and its defaults, a bucket with three replicas; unencrypted",
}
