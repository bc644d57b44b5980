"""The tables of docs/design/performance.md. A comparison shows its main measurements, and every other one that bruit loses."""

from __future__ import annotations

from samples import Results
from servers_catalogue import FAILOVER, Comparison
from servers_table import ServerResults, standing
from standing import Standing
from table import OURS, build_name, formatted, is_ours, summary
from works import FOOTPRINT, TABLES

# The main measurements among the gossip libraries, by workload and figure.
PEERS = {
    ("join-50", "seconds"): "50 nodes join, s",
    ("detect-50", "all_s"): "All of 50 nodes detect a crash, s",
    ("broadcast-10", "p50_ms"): "Broadcast to 10 nodes, p50, ms",
    ("broadcast-10", "per_second"): "Broadcasts to 10 nodes per second",
    ("direct-reliable-256", "per_second"): "Reliable messages per second",
    ("request", "p50_us"): "Request and reply, p50, µs",
    ("keys", "ms"): "10,000 keys reach 10 nodes, ms",
    ("idle-100", "cpu_percent"): "Idle node of 100, CPU, %",
}
# Labels for the others. A loss without a label here gets one from its table in peers.md.
PEERS_IF_LOST = {
    ("join-50", "cpu_ms_a_node"): "50 nodes join, CPU per node, ms",
    ("start", "first_member_ms"): "Process start → first member, ms",
    **{
        (f"idle-{nodes}", figure): f"Idle node of {nodes}, {what}"
        for nodes in (10, 100)
        for figure, what in (
            ("cpu_percent", "CPU, %"),
            ("wire_bytes", "bytes/s"),
            ("packets", "packets/s"),
            ("resident_kb", "RSS, kB"),
            ("own_kb", "anonymous memory, kB"),
        )
    },
    (FOOTPRINT, "megabytes"): "Program size, MB",
    (FOOTPRINT, "packages"): "Dependencies",
    (FOOTPRINT, "build_cpu_s"): "Clean build, CPU s",
}

# The main measurements among the servers: rates, medians, the restart and its memory.
SERVER_FIGURES = {"per_second", "p50_ms", "seconds", "resident_mib", "anonymous_mib"}

# bruit's workloads on slow links, each with a label and the servers' workloads that do the same.
LINK_WORKLOADS = {
    "map": ("Map catch-up", ("etcd-read", "nats-read")),
    "log": ("Log catch-up", ("etcd-read", "nats-read")),
    "voter": ("Voter catch-up", ("etcd-read", "nats-read")),
    "map-steady": ("Map replication", ("etcd", "nats")),
    "log-steady": ("Log replication", ("etcd", "nats")),
}

# The cases of lock failover, with the figures for a holder that is a client and for one that is the Raft leader.
FAILURES = {
    "is killed in the voters' PID namespace": ("failover-kill", "failover-kill-leader"),
    "goes silent": ("failover-stop", "failover-stop-leader"),
}

# The figures of bruit's own benchmarks, by the marker of their table.
OWN = {
    "own": {
        "requests": "Requests, 64 in flight",
        "stream": "Byte stream",
        "callbacks-c-thread": "Callbacks into C",
        "callbacks-python": "Callbacks into Python",
        "map-read-c": "Read a key of a small map from C",
        "map-entry": "Memory of a small map entry",
        "log-catch-up": "An empty member fetches a million events",
    },
    "signing": {
        "sign": "Sign",
        "verify": "Verify",
        "agree": "Derive a pairwise key",
        "puts-unsigned": "Puts in batches, unsigned",
        "puts-signed": "Puts in batches, signed",
    },
    "builds": {"build-demo": "`make demo`", "build-release": "`make release`, the optimised C library"},
}


def own_figures() -> list[str]:
    return [name for names in (*FAILURES.values(), *OWN.values()) for name in names]


def peers_table(results: Results) -> list[str]:
    """bruit's Rust driver beside the best variant of any other library, the losses last."""
    names = [name for name, entrant in results.entrants.items() if name == OURS or not is_ours(entrant)]
    rows = []
    for table in TABLES:
        for column in table.columns:
            key = column.work, column.figure
            found = Standing.among({name: summary(results, column, name) for name in names}, column.more_is_better)
            if found and not column.is_circumstance and (key in PEERS or found.loses):
                label = PEERS.get(key) or PEERS_IF_LOST.get(key) or f"{table.title}: {column.what} ({column.heading})"
                rows.append((found.loses, beside(label, found, found.rival, column.is_count)))
    return [*head("Measurement", OURS, "Best other library", "Advantage"), *losses_last(rows)]


def servers_table(comparison: Comparison, results: ServerResults) -> list[str]:
    """Leaves out failover, which has a section of its own."""
    rows = [
        (found.loses, beside(one.title(results.size), found, comparison.systems[found.rival]))
        for one in comparison.rows
        if one not in FAILOVER and (found := standing(results, one)) and (one.figure in SERVER_FIGURES or found.loses)
    ]
    return [*head("Measurement", OURS, "Best server", "Advantage"), *losses_last(rows)]


def failover_table(figures: dict[str, str]) -> list[str]:
    rows = [row(case, *(figures[name] for name in names)) for case, names in FAILURES.items()]
    return [*head("The holder", "It is not a voter", "It is the Raft leader"), *rows]


def failover_beside_servers(runs: list[tuple[Comparison, ServerResults]]) -> list[str]:
    """Only the ratios, so that the page has one time for each case."""
    runs = [(comparison, results) for comparison, results in runs if FAILOVER[0] in comparison.rows]
    lines = head("The holder", *(comparison.title for comparison, _ in runs))
    for case, one in zip(FAILURES, FAILOVER):
        standings = [(comparison.systems, standing(results, one)) for comparison, results in runs]
        lines.append(row(case, *(f"{found.verdict} ({names[found.rival]})" if found else "" for names, found in standings)))
    return lines


def network_table(results: ServerResults) -> list[str]:
    links = list(results.samples["tcp"])
    lines = head("Advantage at a delay of", *links)
    for workload, (label, rivals) in LINK_WORKLOADS.items():
        cells = []
        for link in links:
            rates = {name: results.summary(name, link, "per_second") for name in rivals}
            found = Standing.among({OURS: results.summary(workload, link, "per_second"), **rates}, more_is_better=True)
            cells.append(found.verdict if found else "")
        lines.append(row(label, *cells))
    return lines


def own_table(labels: dict[str, str], figures: dict[str, str]) -> list[str]:
    return [*head("Measurement", "Result"), *(row(label, figures[name]) for name, label in labels.items())]


def source(title: str, results: Results) -> str:
    version = results.versions[OURS] if isinstance(results, ServerResults) else results.entrants[OURS].version
    return row(title, results.made.split()[0], build_name(version).removeprefix("commit "), results.machine["processor"])


def beside(label: str, found: Standing, rival: str, is_count: bool = False) -> str:
    ours, theirs = (formatted(one.median, is_count) for one in (found.ours, found.theirs))
    return row(label, ours, f"{rival}: {theirs}", found.verdict)


def losses_last(rows: list[tuple[bool, str]]) -> list[str]:
    return [line for _, line in sorted(rows, key=lambda pair: pair[0])]


def head(*titles: str, align: str = "---:") -> list[str]:
    return [row(*titles), "|---|" + f"{align}|" * (len(titles) - 1)]


def row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"
