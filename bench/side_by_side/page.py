"""Generates bench/results/peers.md from a results file."""

from __future__ import annotations

from samples import Results, number
from table import LISTS_ALL, build_name, filled, markdown, rows
from works import MACHINE, TABLES

LIMITS = (
    ("udp_256_per_second", "256-byte UDP datagrams per second, between two threads"),
    ("udp_1400_per_second", "The same with 1,400 bytes"),
    ("udp_256_cpu_us", "CPU per 256-byte datagram, both threads, µs"),
    ("udp_round_trip_us", "64-byte UDP round trip, p50, µs"),
    ("tcp_bytes_per_second", "Bytes per second over one TCP connection"),
    ("copy_1400_ns", "Copy 1,400 bytes, ns"),
    ("seal_and_open_256_ns", "Encrypt and decrypt 256 bytes with ChaCha20-Poly1305, ns"),
    ("seal_and_open_1400_ns", "The same with 1,400 bytes, ns"),
)


def page(results: Results, source: str) -> str:
    tables = [markdown(results, table) for table in TABLES if rows(results, table)]
    return "\n".join([*opening(results, source), *tables, *method(results), *entrants(results), *limits(results)])


def opening(results: Results, source: str) -> list[str]:
    paragraph = (
        "bruit and other gossip libraries run the same workloads on one machine. Each cell is the median of the rounds, with the "
        "range in brackets. Any result that beats bruit's by more than 1 % is listed above its table. **Only ratios carry over "
        "to other machines.** [Performance](../../docs/design/performance.md) summarizes these results."
    )
    picture = "![Bar charts of six results, best first](../../docs/images/peers.png)"
    command = "make bench-peers ARGS=--quick" if results.quick else "make bench-peers"
    machine = "; ".join(f"{key}: {value}" for key, value in results.machine.items())
    points = [
        f"Command: `{command}`, {results.rounds} rounds, {number(results.minutes)} minutes, on {results.made}.",
        f"Machine: {machine}.",
        f"This page is generated from [{source}](../../{source}).",
        *([results.note] if results.note else []),
    ]
    return ["# Comparison with other gossip libraries", "", *filled(paragraph), "", picture, "", *bullets(points), ""]


def bullets(points: list[str]) -> list[str]:
    return [line for point in points for line in filled(f"- {point}", "  ")]


def method(results: Results) -> list[str]:
    points = [
        "Each library has one driver program, and all use the same measuring loops. Every library finishes a workload before the "
        "next begins, in reverse order on alternate rounds. Failure detection, idle and busy-machine workloads run concurrently.",
        "A cluster runs in one process, on two runtime threads if the library has a runtime, over loopback in its own network "
        "namespace. Killed nodes and those on the busy machine have a process each.",
        "bruit always encrypts. The others use their documented defaults, except in named variants; *sealed* turns on their "
        "encryption.",
    ]
    if results.quick:
        points.append("A quick run omits some cluster sizes and most variants. A full run takes over two hours.")
    return ["## Method", "", *bullets(points), ""]


def entrants(results: Results) -> list[str]:
    lines = ["## Libraries and versions", "", "| | version | configuration | encryption | broadcast |", "|---|---|---|---|---|"]
    for name, entrant in results.entrants.items():
        if not any(results.trials(work, name) for work in (*results.samples, *results.failures)):
            continue
        sealed, broadcast = entrant.sealed or "none", entrant.broadcast or "none"
        version = build_name(entrant.version)
        lines.append(f"| {name} | {entrant.language}, {version} | {entrant.configuration} | {sealed} | {broadcast} |")
    lines.append("")
    odd = [f"{name}: {entrant.joined}" for name, entrant in results.entrants.items() if entrant.joined != LISTS_ALL]
    if odd:
        lines += [f"A cluster has converged when every node lists all members. Exceptions: {'; '.join(odd)}.", ""]
    if results.absent:
        lines += ["Not measured:", "", *(f"- {name}: {reason}" for name, reason in results.absent.items()), ""]
    return lines


def limits(results: Results) -> list[str]:
    lines = ["## Machine baseline", "", "Measured once per round.", "", "| | |", "|---|---:|"]
    for figure, text in LIMITS:
        if summary := results.summary(MACHINE.name, MACHINE.name, figure):
            lines.append(f"| {text} | {number(summary.median)} ({number(summary.least)}–{number(summary.most)}) |")
    return [*lines, ""]
