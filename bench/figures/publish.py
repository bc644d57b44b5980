"""The results file, and the generated blocks of the pages in bench/results, docs/design/performance.md and README.md."""

from __future__ import annotations

import json
import pathlib
import re
from dataclasses import asdict, dataclass

import summary
from catalogue import FIGURES, TABLES
from samples import Results, Summary
from servers_table import LEASE_SOAK, NETWORK, ServerResults, lease_soak, recorded, server_blocks

ROOT = pathlib.Path(__file__).resolve().parents[2]
RESULTS = ROOT / "bench" / "results" / "figures.json"
PERFORMANCE = ROOT / "docs" / "design" / "performance.md"
PEERS = RESULTS.with_name("peers.md")
SERVERS = RESULTS.with_name("servers.md")
BENCHMARKS = RESULTS.with_name("bruit.md")
README = ROOT / "README.md"

# The pages with generated blocks. bench/side_by_side generates all of PEERS.
PAGES = (README, PERFORMANCE, SERVERS, BENCHMARKS)


@dataclass(frozen=True, order=True)
class Run:
    """One execution of a benchmark."""

    command: str
    date: str
    commit: str
    hardware: str
    # The one-minute load average before the command started.
    load: str


@dataclass(frozen=True)
class Measurement:
    value: float
    unit: str
    run: Run

    def __str__(self) -> str:
        return f"{rounded(self.value)} {self.unit}"


Measurements = dict[str, Measurement]


def load(path: pathlib.Path = RESULTS) -> Measurements:
    entries = json.loads(path.read_text(encoding="utf-8"))
    return {name: Measurement(entry.pop("value"), entry.pop("unit"), Run(**entry)) for name, entry in entries.items()}


def save(measurements: Measurements, path: pathlib.Path = RESULTS) -> None:
    entries = {name: {"value": one.value, "unit": one.unit, **asdict(one.run)} for name, one in sorted(measurements.items())}
    path.write_text(json.dumps(entries, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")


def rounded(value: float, digits: int = 3) -> str:
    """Formats a value with at most `digits` significant digits."""
    return f"{float(f'{value:.{digits}g}'):,.12g}"


def benchmark_blocks(measurements: Measurements) -> dict[str, list[str]]:
    runs = sorted({measurements[figure.name].run for figure in FIGURES if figure.name in measurements})
    blocks = {}
    for marker, figures in TABLES.items():
        blocks[marker] = ["| Measurement | Result | [Run](#runs) |", "|---|---:|---:|"]
        for figure in figures:
            if one := measurements.get(figure.name):
                blocks[marker].append(f"| {figure.label} | {one} | {runs.index(one.run) + 1} |")
    blocks["runs"] = ["| Run | Command | Date | Commit | Hardware | Load average |", "|---:|---|---|---|---|---|"]
    for number, run in enumerate(runs, 1):
        blocks["runs"].append(f"| {number} | `{run.command}` | {run.date} | {run.commit} | {run.hardware} | {run.load} |")
    return blocks


def peers_source() -> str:
    """The results file that peers.md was generated from, relative to the repository root."""
    found = re.search(r"\[(bench/results/[^\]]+\.json)\]", PEERS.read_text(encoding="utf-8"))
    if found is None:
        raise ValueError(f"{PEERS} does not link to its results file; regenerate it with `make bench-peers`")
    return found[1]


def headline(measurements: Measurements, peers: Results) -> list[str]:
    def summarize(workload: str, figure: str) -> Summary:
        found = peers.summary(workload, "bruit", figure)
        if found is None:
            raise ValueError(f"the comparison has no {workload} result for bruit; run `make bench-peers` with that workload")
        return found

    detection, rate = summarize("detect-50", "all_s"), summarize("broadcast-10", "per_second")
    killed, leader, silent = (measurements[f"failover-{name}"] for name in ("kill", "kill-leader", "stop"))
    return [
        f"- **Failure detection:** in a cluster of 50, the last member detects a killed process after "
        f"{rounded(detection.median, 2)} s (median of {detection.rounds} trials; slowest {rounded(detection.most, 2)} s).",
        f"- **Broadcast:** one Rust sender delivers {rounded(rate.median)} encrypted 256-byte messages per second to a 10-node "
        f"cluster (median of {rate.rounds} rounds).",
        f"- **Lock failover:** {killed} when the holder is killed in the voters' PID namespace, or {leader} if it led them; "
        f"{silent} with a 10 s lease when it goes silent (medians).",
    ]


def performance_blocks(measurements: Measurements, peers: Results) -> dict[str, list[str]]:
    servers, network = recorded(), ServerResults.load(NETWORK)
    texts = {name: str(one) for name, one in measurements.items()}
    runs = {"Gossip libraries": peers, **{comparison.title: results for comparison, results in servers}, "Slow links": network}
    sources = [summary.source(title, results) for title, results in runs.items()]
    own = [measurements[name].run for name in summary.own_figures()]
    processors = [run.hardware.partition(",")[0] for run in own]
    sources.append(summary.row("bruit alone", *map(listed, ([run.date for run in own], [run.commit for run in own], processors))))
    return {
        "peers": summary.peers_table(peers),
        **{comparison.name: summary.servers_table(comparison, results) for comparison, results in servers},
        "failover": summary.failover_table(texts),
        "failover-servers": summary.failover_beside_servers(servers),
        "network": summary.network_table(network),
        **{marker: summary.own_table(labels, texts) for marker, labels in summary.OWN.items()},
        "sources": [*summary.head("Results", "Date", "Commit", "Processor", align="---"), *sources],
    }


def listed(values: list[str]) -> str:
    return ", ".join(sorted(set(values)))


def with_blocks(text: str, blocks: dict[str, list[str]]) -> str:
    """Replaces the lines between each `<!-- marker -->` and the next `<!-- end -->`."""
    for marker, lines in blocks.items():
        before, begin, rest = text.partition(f"<!-- {marker} -->\n")
        _, end, after = rest.partition("<!-- end -->")
        if not end:
            raise ValueError(f"the page has no block from <!-- {marker} --> to <!-- end -->")
        text = before + begin + "".join(f"{line}\n" for line in lines) + end + after
    return text


def expected(page: pathlib.Path) -> str:
    """The text of one of PAGES, with its blocks generated from the results files."""
    if page == SERVERS:
        blocks = server_blocks()
    elif page == BENCHMARKS:
        blocks = benchmark_blocks(load()) | {"lease-soak": lease_soak(ServerResults.load(LEASE_SOAK))}
    else:
        peers = Results.load(ROOT / peers_source())
        blocks = {"headline": headline(load(), peers)} if page == README else performance_blocks(load(), peers)
    return with_blocks(page.read_text(encoding="utf-8"), blocks)


def write_pages() -> None:
    for page in PAGES:
        page.write_text(expected(page), encoding="utf-8")
