"""The workloads, and the tables that show their figures."""

from __future__ import annotations

from dataclasses import dataclass, replace

from samples import SEALED, Entrant


@dataclass(frozen=True)
class Work:
    """One run of a program, by its command line."""

    name: str
    words: tuple[str, ...]
    # The ability that an entrant needs: a field of Entrant. Empty: none.
    needs: str = ""
    # The work is mostly waiting, so all entrants run at the same time.
    together: bool = False
    # company.py does this work, with several processes.
    company: bool = False
    # The work is part of `--quick` as well.
    quick: bool = True
    # Variants other than the default do this work as well.
    variants: bool = False
    # Variants that seal do this work, also if the others do not.
    sealed: bool = True
    # The work runs once, not in every round.
    once: bool = False
    # How often the work runs in each round. Figures that depend mostly on chance need more trials than there are rounds.
    times: int = 1
    # Seconds after which a program is killed.
    limit: float = 100.0
    # Additional words of the command line in a full run. They override earlier ones.
    full: tuple[str, ...] = ()

    def suits(self, entrant: Entrant, is_default: bool) -> bool:
        # Sealing costs processor time, which does not matter in works that mostly wait.
        is_sealed = self.sealed and entrant.variant == SEALED and not (self.together or self.company)
        return (is_default or self.variants or is_sealed) and (not self.needs or bool(getattr(entrant, self.needs)))

    def nodes(self) -> int:
        """The size of its cluster; 0 if the command line does not say."""
        return next((int(word.removeprefix("nodes=")) for word in self.words if word.startswith("nodes=")), 0)

    def in_full(self) -> Work:
        return replace(self, words=(*self.words, *self.full))

    def in_quick(self) -> Work:
        """Leaves out what takes longest: most variants, sealed broadcasts, which wait for timers, and second trials."""
        return replace(self, variants=self.needs == "keys", sealed=self.needs != "broadcast", times=1)


def joins(nodes: int, quick: bool = True) -> Work:
    return Work(f"join-{nodes}", ("join", f"nodes={nodes}"), quick=quick, variants=nodes == 50)


def broadcasts(nodes: int, quick: bool = True) -> Work:
    words = ("broadcast", f"nodes={nodes}", "bytes=256", "seconds=2", "settle=1")
    return Work(f"broadcast-{nodes}", words, needs="broadcast", quick=quick, variants=nodes == 10)


def directs(size: int, reliable: bool) -> Work:
    how = "reliable" if reliable else "best-effort"
    words = ("direct", f"bytes={size}", f"reliable={str(reliable).lower()}", "seconds=1.5")
    return Work(f"direct-{how}-{size}", words, needs="reliable" if reliable else "best_effort")


def deaths(nodes: int, quick: bool = True) -> Work:
    # Each trial has its own cluster, so that no trial affects the next one.
    words = ("detect", f"nodes={nodes}", "settle=15", "trials=1")
    return Work(f"detect-{nodes}", words, needs="detects", together=True, quick=quick, times=2, limit=200.0)


def idles(nodes: int) -> Work:
    return Work(f"idle-{nodes}", ("idle", f"nodes={nodes}", "settle=8", "seconds=10"), together=True, limit=120.0)


def busy() -> Work:
    # Which process has to wait, and how long, is mostly chance. A minute in each of five rounds says more than five minutes once.
    words, full = ("busy", "nodes=10", "settle=40", "seconds=20", "hogs=1"), ("seconds=60",)
    return Work("busy", words, needs="detects", together=True, company=True, limit=200.0, full=full)


# The works, in the order of each round.
WORKS = (
    joins(10),
    joins(50),
    joins(200, quick=False),
    broadcasts(3, quick=False),
    broadcasts(10),
    broadcasts(50),
    directs(256, reliable=True),
    directs(16_384, reliable=True),
    directs(256, reliable=False),
    Work("request", ("request", "bytes=256", "seconds=1.5"), needs="request"),
    Work("start", ("start",), company=True),
    Work("bulk", ("bulk", "nodes=3", "messages=100000", "seconds=8"), needs="broadcast", once=True),
    Work("keys", ("keys", "nodes=10", "messages=10000", "bytes=100", "settle=0.5"), needs="keys", variants=True),
    deaths(50),
    deaths(100, quick=False),
    idles(10),
    idles(100),
    busy(),
)

MACHINE = Work("machine", ())
FOOTPRINT = "footprint"


@dataclass(frozen=True)
class Column:
    """One figure of a work, and which direction is better."""

    work: str
    figure: str
    heading: str
    # Its name in a sentence.
    what: str
    more_is_better: bool = False
    # Entrants that do not wait for a list of all members are not fully comparable.
    waits_for_lists: bool = False
    # The figure describes the conditions of a run, not the entrant, so no entrant loses by it.
    is_circumstance: bool = False
    # Most rounds have the value 0, so the mean is shown instead of the median.
    is_rare: bool = False
    # The figure counts whole things, so it is shown without decimals.
    is_count: bool = False
    # If bruit loses: the reason, according to a profile.
    why: str = ""


@dataclass(frozen=True)
class Table:
    title: str
    text: str
    columns: tuple[Column, ...]


def broadcast_table(nodes: int) -> Table:
    work, to = f"broadcast-{nodes}", f"broadcast to {nodes}"
    return Table(
        f"Broadcasts to {nodes} nodes",
        "Latency is the time until the last node has a single 256-byte incompressible message. For throughput, one node sends "
        "with at most 1,000 messages in flight. A message is lost or late if it has not arrived 2.5 s after the last delivery, "
        "or 6 s after the last send. serf's bytes include its RPC. Every delivery is verified. The Python drivers do that for "
        "all nodes on one thread, so their rates are below that of `bench/callbacks.py`, which only counts."
        if nodes == 10
        else "The same workload as with 10 nodes.",
        (
            Column(work, "p50_ms", "latency p50, ms", f"{to}: median latency"),
            Column(work, "worst_ms", "max, ms", f"{to}: maximum latency"),
            Column(work, "per_second", "messages/s", f"{to}: throughput", more_is_better=True),
            Column(work, "lost_percent", "lost or late, %", f"{to}: messages lost or late"),
            Column(work, "cpu_us", "CPU/delivery, µs", f"{to}: CPU per delivery"),
            Column(work, "wire_bytes", "bytes/delivery", f"{to}: bytes per delivery"),
        ),
    )


def death_columns(nodes: int) -> tuple[Column, ...]:
    work = f"detect-{nodes}"
    return (
        Column(work, "first_s", f"first of {nodes}, s", f"crash among {nodes}: first detection"),
        Column(work, "all_s", f"all of {nodes}, s", f"crash among {nodes}: detection by all"),
    )


SEALING = "a probe of 3 or 4 bytes carries 34 bytes of encryption overhead and 28 of IP and UDP headers"
PROBES = "one probe and one ACK per second; fewer would delay detection"
PAGES = "file-backed pages of the executable, which processes share and further nodes do not add to"
KEPT = (
    "a node needs 20 kB, plus per member 160 bytes of view, 115 of table and 150 of session; the allocator retains what the "
    "joins used"
)


def idle_columns(nodes: int) -> tuple[Column, ...]:
    work, among = f"idle-{nodes}", f"{nodes} nodes"

    def once(cause: str) -> str:
        return cause if nodes == 10 else ""

    return (
        Column(work, "cpu_percent", f"{nodes} nodes: CPU, %", f"{among}, CPU"),
        Column(work, "wire_bytes", "bytes/s", f"{among}, bytes/s", why=once(SEALING)),
        Column(work, "packets", "packets/s", f"{among}, packets/s", why=once(PROBES)),
        Column(work, "resident_kb", "RSS, kB", f"{among}, RSS", why=once(PAGES)),
        Column(work, "own_kb", "anonymous, kB", f"{among}, anonymous memory", why=once(KEPT)),
    )


def direct_columns(name: str, heading: str) -> tuple[Column, ...]:
    work = f"direct-{name}"
    return (
        Column(work, "per_second", f"{heading}, messages/s", f"{heading}: throughput", more_is_better=True),
        Column(work, "cpu_us", "CPU each, µs", f"{heading}: CPU per message"),
        Column(work, "lost_percent", "lost, %", f"{heading}: lost"),
    )


WHOLE = "bruit includes sockets, threads, encryption and compression; foca leaves them to the application"

TABLES = (
    Table(
        "Join time",
        "All nodes start at once with one seed. The time ends when every node lists all members.",
        tuple(
            Column(f"join-{n}", "seconds", f"{n} nodes, s", f"{n} nodes join", waits_for_lists=True) for n in (10, 50, 200)
        )
        + (Column("join-50", "cpu_ms_a_node", "CPU/node with 50, ms", "50 nodes join: CPU", waits_for_lists=True),),
    ),
    Table(
        "Cold start",
        "Time from launching a process until it lists a member that is already running.",
        (Column("start", "first_member_ms", "first member, ms", "cold start to the first member", waits_for_lists=True),),
    ),
    Table(
        "Failure detection",
        "Time until the first and until all other members report a process that was killed with SIGKILL, 15 s after the cluster "
        "converged. Member lists are polled every 10 ms. Each round has two trials (one in a quick run), each in a new cluster.",
        death_columns(50) + death_columns(100),
    ),
    Table(
        "False deaths on a busy machine",
        "All libraries run ten processes each, concurrently, for 60 s per round (20 s in a quick run). Each library adds two CPU "
        "hogs, one in its members' session and one in another. A false death is a live member dropped from a node's list. The "
        "longest stall describes the conditions: the worst scheduling delay of ten threads that wake every 10 ms.",
        (
            Column("busy", "false_deaths", "false deaths, mean", "false deaths on a busy machine", is_rare=True),
            Column("busy", "longest_stall_s", "longest stall, s", "the longest stall", is_circumstance=True),
        ),
    ),
    broadcast_table(10),
    broadcast_table(50),
    broadcast_table(3),
    Table(
        "Point-to-point messages",
        "Two nodes, counted at the receiver, with at most 4,000 reliable messages in flight.",
        direct_columns("reliable-256", "reliable 256 B")
        + direct_columns("reliable-16384", "reliable 16 KiB")[:2]
        + direct_columns("best-effort-256", "best effort 256 B"),
    ),
    Table(
        "Request latency",
        "Sequential requests to one member, with 256 bytes in each direction.",
        (
            Column("request", "p50_us", "p50, µs", "request and reply"),
            Column("request", "p99_us", "p99, µs", "request and reply: p99"),
            Column("request", "cpu_us", "CPU each, µs", "request and reply: CPU"),
        ),
    ),
    Table(
        "Map replication",
        "Ten nodes take turns writing 10,000 keys with incompressible 100-byte values. In bruit any member may write any key; in "
        "chitchat each key belongs to its writer.",
        (
            Column("keys", "ms", "convergence, ms", "10,000 keys to ten nodes"),
            Column("keys", "cpu_ms", "CPU, ms", "10,000 keys to ten nodes: CPU"),
            Column("keys", "wire_mb", "on the wire, MB", "10,000 keys to ten nodes: bytes on the wire"),
        ),
    ),
    Table(
        "Idle cost",
        "Cost per node in an idle cluster. Bytes include IP and UDP or TCP headers. RSS is the growth of the process's resident "
        "memory, divided by the number of nodes; *anonymous* excludes file-backed pages.",
        idle_columns(10) + idle_columns(100),
    ),
    Table(
        "Memory after 100,000 broadcasts",
        "Three nodes, 256-byte messages, at most 8 s. Growth is shown only for rounds that sent every message.",
        (
            Column("bulk", "grown_kb_a_node_after_all", "growth/node, kB", "memory growth"),
            Column("bulk", "heard", "delivered", "broadcasts delivered in 8 s", more_is_better=True, is_count=True),
        ),
    ),
    Table(
        "Binary size and dependencies",
        "Size is that of the optimised, stripped driver program, or of the installed packages for an interpreted language. Build "
        "time is the CPU time of a clean build, without downloads.",
        (
            Column(FOOTPRINT, "megabytes", "size, MB", "size", why=WHOLE),
            Column(FOOTPRINT, "packages", "packages", "packages", is_count=True),
            Column(FOOTPRINT, "build_cpu_s", "build, CPU s", "build time"),
        ),
    ),
)
