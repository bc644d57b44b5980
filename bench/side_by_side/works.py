"""The works to measure, and the tables with their figures."""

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
        "256 bytes that do not compress. First the nodes take turns, with one message at a time, until the last node has it. "
        "Then one node sends as much as it can, with at most 1,000 messages under way. Receivers count messages by their "
        "numbers. A message is lost or late if it has not arrived 2.5 s after the last one that did, or 6 s after the last was "
        "sent. serf's bytes include its RPC.",
        (
            Column(work, "p50_ms", "to all, p50, ms", f"{to}: until all have it"),
            Column(work, "worst_ms", "worst, ms", f"{to}: the slowest"),
            Column(work, "per_second", "a second", f"{to}: messages a second", more_is_better=True),
            Column(work, "lost_percent", "lost or late, %", f"{to}: messages lost or late"),
            Column(work, "cpu_us", "CPU a delivery, µs", f"{to}: CPU a delivery"),
            Column(work, "wire_bytes", "wire bytes a delivery", f"{to}: bytes on the wire a delivery"),
        ),
    )


def death_columns(nodes: int) -> tuple[Column, ...]:
    work = f"detect-{nodes}"
    return (
        Column(work, "first_s", f"first of {nodes}, s", f"a death among {nodes}: until the first member knows"),
        Column(work, "all_s", f"all of {nodes}, s", f"a death among {nodes}: until all members know"),
    )


SEALING = "a packet has 65 or 66 bytes: 28 for IP and UDP, 34 for the header and tag of the encryption, and 3 or 4 for the probe"
PROBES = "one probe a second and its answer; with fewer, a death is found later, or not at all"
PAGES = "among ten, most are pages of the program's file, which processes share, and further nodes add none"
KEPT = (
    "a node has 15 kB of its own, and for each member 160 bytes in the program's view, 115 in the table and 150 for its session; "
    "the allocator keeps what the joins have used"
)


def idle_columns(nodes: int) -> tuple[Column, ...]:
    work, among = f"idle-{nodes}", f"idle among {nodes}"
    return (
        Column(work, "cpu_percent", f"{nodes}: CPU, %", f"{among}: CPU a node"),
        Column(work, "wire_bytes", "bytes/s", f"{among}: bytes a second a node", why=SEALING),
        Column(work, "packets", "packets/s", f"{among}: packets a second a node", why=PROBES),
        Column(work, "resident_kb", "memory, kB", f"{among}: resident memory a node", why=PAGES),
        Column(work, "own_kb", "its own, kB", f"{among}: resident memory a node, without pages of files", why=KEPT),
    )


def direct_columns(name: str, heading: str) -> tuple[Column, ...]:
    work = f"direct-{name}"
    return (
        Column(work, "per_second", f"{heading}, a second", f"messages to one member, {heading}, a second", more_is_better=True),
        Column(work, "cpu_us", "CPU each, µs", f"messages to one member, {heading}: CPU each"),
        Column(work, "lost_percent", "lost, %", f"messages to one member, {heading}: lost"),
    )


WHOLE = "it includes sockets, threads, encryption and compression; foca leaves all of these to its user"

TABLES = (
    Table(
        "Joining",
        "Nodes start at once and know one of them: seconds until each lists all.",
        tuple(
            Column(f"join-{n}", "seconds", f"{n} nodes, s", f"{n} nodes join", waits_for_lists=True) for n in (10, 50, 200)
        )
        + (Column("join-50", "cpu_ms_a_node", "50: CPU a node, ms", "50 nodes join: CPU a node", waits_for_lists=True),),
    ),
    Table(
        "Cold start",
        "A process starts, and another one runs already: milliseconds from the start until the new one lists the other.",
        (Column("start", "first_member_ms", "first member, ms", "cold start to the first member", waits_for_lists=True),),
    ),
    Table(
        "Deaths",
        "A process with one member is killed with SIGKILL, 15 s after all list it. The lists of the others are read every 10 "
        "ms. Each round has two trials (one in a quick run), each in a cluster of its own.",
        death_columns(50) + death_columns(100),
    ),
    Table(
        "Busy machine",
        "Ten processes of each entrant, all entrants at the same time, for a minute in each round (20 s in a quick run). Two "
        "more processes for each entrant never rest: one in the session of its members, like another program of their user, "
        "and one in a session of its own, like another user's. *False deaths* says how often a node stopped listing a member "
        "that was alive, in the mean of the rounds. *Longest stall* describes the conditions: ten threads beside the members "
        "want to run every 10 ms, and this is the longest time that one of them had to wait.",
        (
            Column("busy", "false_deaths", "false deaths, mean", "false deaths on a busy machine", is_rare=True),
            Column("busy", "longest_stall_s", "longest stall, s", "the longest stall", is_circumstance=True),
        ),
    ),
    broadcast_table(3),
    broadcast_table(10),
    broadcast_table(50),
    Table(
        "Messages to one member",
        "Between two nodes, counted at the receiver. Reliable messages have at most 4,000 under way.",
        direct_columns("reliable-256", "reliable 256 B")
        + direct_columns("reliable-16384", "reliable 16 KiB")[:2]
        + direct_columns("best-effort-256", "best effort 256 B"),
    ),
    Table(
        "Requests",
        "One after another to one member, with 256 bytes in each direction.",
        (
            Column("request", "p50_us", "p50, µs", "request and reply"),
            Column("request", "p99_us", "p99, µs", "request and reply: one in a hundred"),
            Column("request", "cpu_us", "CPU each, µs", "request and reply: CPU"),
        ),
    ),
    Table(
        "Shared keys",
        "Ten nodes write 10,000 keys by turns, with values of 100 bytes that do not compress. The time ends when each node has "
        "all of them. In bruit any member may write any key; in chitchat each key belongs to its writer.",
        (
            Column("keys", "ms", "until all have all, ms", "10,000 keys to ten nodes"),
            Column("keys", "cpu_ms", "CPU, ms", "10,000 keys to ten nodes: CPU"),
            Column("keys", "wire_mb", "on the wire, MB", "10,000 keys to ten nodes: bytes on the wire"),
        ),
    ),
    Table(
        "Idle",
        "What one node costs while nothing happens in its cluster. Bytes include IP and UDP or TCP headers. *Memory* is how much "
        "the process has grown since before its first node, divided by the number of nodes. *Its own* is the part of it that is "
        "no page of the program's file.",
        idle_columns(10) + idle_columns(100),
    ),
    Table(
        "Memory after 100,000 broadcasts",
        "Three nodes, messages of 256 bytes, at most 8 s. Only entrants that delivered all of them are compared.",
        (
            Column("bulk", "grown_kb_a_node_after_all", "grown a node, kB", "memory grown by 100,000 broadcasts"),
            Column("bulk", "heard", "delivered", "broadcasts delivered in 8 s", more_is_better=True),
        ),
    ),
    Table(
        "What it brings along",
        "*Program* is this benchmark's program, optimised and stripped; for interpreted languages, what is installed. "
        "*Packages* are crates, or the packages that the installer brings. *Build* is the CPU time to build all of it once, "
        "without downloads.",
        (
            Column(FOOTPRINT, "megabytes", "program, MB", "size of the program", why=WHOLE),
            Column(FOOTPRINT, "packages", "packages", "packages it is made of", why=WHOLE),
            Column(FOOTPRINT, "build_cpu_s", "build, CPU s", "CPU to build it", why=WHOLE),
        ),
    ),
)
