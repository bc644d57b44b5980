"""Makes docs/design/comparison.md from a result file."""

from __future__ import annotations

from samples import Results, number
from table import LISTS_ALL, filled, markdown, rows
from works import MACHINE, TABLES

LIMITS = (
    ("udp_256_per_second", "datagrams of 256 bytes that one thread receives in a second, sent one by one by another"),
    ("udp_1400_per_second", "the same with 1,400 bytes"),
    ("udp_256_cpu_us", "CPU for each of 256 bytes, both threads, µs"),
    ("udp_round_trip_us", "64 bytes from one thread to another and back, p50, µs"),
    ("tcp_bytes_per_second", "bytes a second over one TCP connection"),
    ("copy_1400_ns", "copying 1,400 bytes, ns"),
    ("seal_and_open_256_ns", "sealing and opening 256 bytes with ChaCha20-Poly1305, ns"),
    ("seal_and_open_1400_ns", "the same with 1,400 bytes, ns"),
)


def page(results: Results, source: str) -> str:
    tables = [markdown(results, table) for table in TABLES if rows(results, table)]
    return "\n".join([*opening(results, source), *entrants(results), *tables, *limits(results)])


def opening(results: Results, source: str) -> list[str]:
    kind = "a quick run" if results.quick else "a full run"
    described = "; ".join(f"{key}: {value}" for key, value in results.machine.items())
    paragraph = (
        "bruit and other systems do the same work, in one run on one machine, with one program for each and the same measuring "
        "loops. Each figure is the median of the rounds, with the least and the most in brackets. **Only ratios carry over to "
        "another machine**, and CPU varies less than time. The text above each table says where bruit loses. This page is "
        f"generated from [{source}](../{source})."
    )
    points = [
        f"When: {results.made}, {kind} of {results.rounds} rounds, {number(results.minutes)} minutes.",
        f"Where: {described}.",
        "How to repeat it: `make bench-peers`, or `make bench-peers ARGS=--quick`; `ARGS=--help` tells the rest.",
        "Rounds are interleaved: all entrants do one work before the next one begins, in the opposite order in every other "
        "round. All of them do works that are mostly waiting (deaths, idling, the busy machine) at the same time.",
        "All nodes of a cluster run in one process, on two threads of the peer's runtime if it has one. They use loopback in a "
        "network namespace of their own. Nodes that are killed, and those on the busy machine, have a process each.",
        "bruit encrypts and checks everything. Peers run with the defaults of their documentation, and variants are named. "
        "Peers that encrypt only on request are also measured with encryption, if that costs something (*sealed*).",
        "`make bench-peers` also measures shared keys, counters, locks and the log. The peers for these are servers, and "
        "[servers.md](servers.md) has the figures.",
        *([results.note] if results.note else []),
    ]
    bullets = [line for point in points for line in filled(f"- {point}", "  ")]
    picture = "![Six figures of each: bars, the best above](../images/peers.png)"
    return ["# bruit and its peers, side by side", "", *filled(paragraph), "", picture, "", *bullets, ""]


def entrants(results: Results) -> list[str]:
    lines = ["## Who was measured", "", "| | version | configuration | traffic | a broadcast is |", "|---|---|---|---|---|"]
    for name, entrant in results.entrants.items():
        sealed, broadcast = entrant.sealed or "in clear", entrant.broadcast or "none"
        lines.append(f"| {name} | {entrant.language}, {entrant.version} | {entrant.configuration} | {sealed} | {broadcast} |")
    lines.append("")
    odd = [f"{name}: {entrant.joined}" for name, entrant in results.entrants.items() if entrant.joined != LISTS_ALL]
    if odd:
        lines += [f"Joined means that each node lists all. Exceptions: {'; '.join(odd)}.", ""]
    if results.absent:
        lines += ["Absent:", "", *(f"- {name}: {reason}" for name, reason in results.absent.items()), ""]
    return lines


def limits(results: Results) -> list[str]:
    lines = ["## The machine itself", "", "Measured in the same run, once in each round.", "", "| | |", "|---|---:|"]
    for figure, text in LIMITS:
        if summary := results.summary(MACHINE.name, MACHINE.name, figure):
            lines.append(f"| {text} | {number(summary.median)} ({number(summary.least)}–{number(summary.most)}) |")
    return [*lines, ""]
