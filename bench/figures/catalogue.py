"""The benchmarks of `make bench`, and the figures that bench/results/bruit.md takes from their output.

A workload that bench/results/peers.md measures has no figure here, so that each figure is stated once.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

CARGO = "cargo bench --quiet --package bruit-core --bench"
PYTHON = "PYTHONPATH=build/bench/python .venv/bin/python"

# Shell commands, run from the repository root.
BENCHMARKS = {
    **{name: f"{CARGO} {name}" for name in ("turn", "cluster", "messages", "state", "log", "store")},
    "scaling": f"{CARGO} state -- scaling",
    "callbacks-c": "build/bench/callbacks",
    "collections-c": "build/bench/collections",
    "callbacks-python": f"{PYTHON} bench/callbacks.py",
    "failover": f"{PYTHON} bench/failover.py",
    "cli": f"{PYTHON} bench/cli.py build/release/bruit",
    "signing": f"{PYTHON} bench/signing.py",
    "builds": ".venv/bin/python bench/build_times.py",
}

NUMBER = r"(\d[\d,]*(?:\.\d+)?)"


@dataclass(frozen=True)
class Figure:
    # Its key in the results file.
    name: str
    label: str
    unit: str
    benchmark: str
    # Matches the benchmark's output. Its only group is the value.
    pattern: str
    # Converts the printed value to `unit`.
    scale: float = 1.0

    def parse(self, output: str) -> float | None:
        found = re.search(self.pattern, output, re.MULTILINE)
        return float(f"{float(found[1].replace(',', '')) * self.scale:.6g}") if found else None


def row(label: str) -> str:
    """Matches the value of the row with this label."""
    return rf"^{re.escape(label)} +{NUMBER}"


def detail(label: str, text: str) -> str:
    """Matches the number at `#` in `text`, in the line below the row with this label."""
    before, after = map(re.escape, text.split("#"))
    return rf"^{re.escape(label)} +\d.*\n.*?{before}{NUMBER}{after}"


def failover(name: str, label: str, signal: str, statistic: str, unit: str) -> Figure:
    pattern = rf"^{signal}:.* {statistic} {NUMBER} ms"
    return Figure(name, label, unit, "failover", pattern, 1e-3 if unit == "s" else 1.0)


def command(members: int, name: str) -> Figure:
    pattern = rf"^{members} members, {name}\b.*: median {NUMBER} ms"
    return Figure(f"cli-{members}-{name.replace(' ', '-')}", f"`bruit {name}`, {members} members", "ms", "cli", pattern)


def request(mode: str) -> Figure:
    pattern = detail(f"request and reply, {mode} mode: p50", "us; # x and")
    return Figure(f"request-{mode}", f"Request latency (p50) in {mode} mode", "× a raw round trip", "messages", pattern)


def update(name: str, label: str, members: int, frame: str) -> Figure:
    pattern = row(f"{members} members: a known {frame} of a full datagram")
    return Figure(name, f"{label}, {members:,} members", "ns", "turn", pattern)


def ring(members: int) -> Figure:
    pattern = row(f"the owner of a key in a ring of {members} members")
    return Figure(f"ring-{members}", f"Find a key's owner in a ring of {members:,} members", "µs", "turn", pattern, 1e-3)


SEALED = "256 B sealed and opened"
SIGNED = "identities: a signature"

# The tables of the page, by the name of their marker.
# fmt: off
TABLES = {
    "locks": (
        failover("failover-kill", "Holder killed on a voter's host (SIGKILL), median", "SIGKILL", "median", "ms"),
        failover("failover-kill-max", "The same, maximum", "SIGKILL", "longest", "ms"),
        failover("failover-stop", "Holder goes silent (SIGSTOP), median", "SIGSTOP", "median", "s"),
        failover("failover-kill-leader", "Holder is the Raft leader, killed, median", "SIGKILL of the leader", "median", "ms"),
        failover("failover-kill-leader-max", "The same, maximum", "SIGKILL of the leader", "longest", "ms"),
        failover("failover-stop-leader", "Holder is the Raft leader, silent, median", "SIGSTOP of the leader", "median", "s"),
    ),
    "cli": (
        *(command(3, name) for name in ("members", "kv put", "kv get")),
        *(command(500, name) for name in ("members", "top", "why", "doctor", "query")),
    ),
    "signing": tuple(
        Figure(f"{items}-{kind}", f"{items.title()}, {kind}", "per second", "signing", row(f"{items}, {kind}"))
        for items in ("broadcasts", "puts", "appends") for kind in ("unsigned", "signed")
    ),
    "membership": (
        Figure("freeze", "One of 50 nodes freezes with its ports open, until all report DEAD", "s", "cluster",
               row("one of 50 freezes, ports open: all DEAD")),
    ),
    "messages": (
        Figure("requests", "Requests, 64 in flight", "per second", "messages", row("request and reply, 64 at once")),
        request("thread"),
        request("manual"),
        Figure("stream", "Byte stream, 64 KiB writes", "MB/s", "messages", row("byte stream: MB a second")),
        Figure("stream-compressed", "The same with compression, highly repetitive text", "MB/s", "messages",
               row("byte stream of text, compressed: MB a second")),
        Figure("callbacks-c-thread", "Callbacks into C, thread mode", "million per second", "callbacks-c",
               row("callbacks into C, thread mode")),
        Figure("callbacks-c-manual", "Callbacks into C, manual mode", "million per second", "callbacks-c",
               row("callbacks into C, manual mode")),
        Figure("callbacks-python", "Callbacks into Python", "million per second", "callbacks-python",
               row("callbacks into Python")),
    ),
    "collections": (
        Figure("map-read-c", "Read a key of a 20-key map from C, CPU time", "ns", "collections-c",
               row("read a key from C, and release the entry")),
        Figure("rate-add", "Add to a rate while three members add", "µs", "state", row("rate, local addition: ns"), 1e-3),
        Figure("rate-read", "Read that rate", "µs", "state", row("rate, local read: ns"), 1e-3),
        *(Figure(f"map-growth-{what.split()[-1]}", f"Time for {what}, a million keys ÷ 100,000", "×", "scaling",
                 row(f"map, growth of {what}"))
          for what in ("puts in order", "random puts", "a prefix scan", "a catch-up", "a restart")),
        Figure("map-entry", "Memory of a small entry", "bytes", "scaling", row("map, memory of a small entry")),
        ring(100),
        ring(1000),
    ),
    "log": (
        Figure("log-disk", "Append with fsync, 64 threads", "events/s", "log", row("on disk, 64 threads, a second")),
        Figure("log-replicate", "Append and replicate to ten members, in memory", "events/s", "log",
               row("in memory, delivered to all of ten, a second")),
        Figure("log-open", "Open a log of a million events on disk", "ms", "log", row("a million events on disk: reopened")),
        Figure("log-catch-up", "An empty member fetches a million events", "s", "log",
               detail("an empty member catches up, 100 B", "events in # s")),
    ),
    "cryptography": (
        Figure("seal", "Encrypt and decrypt 256 bytes", "ns", "messages", row(SEALED)),
        Figure("seal-share", "The same, relative to the kernel's send and receive", "×", "messages",
               detail(SEALED, " # x of what")),
        Figure("seal-share-no-aes", "The same without AES instructions", "×", "messages", detail(SEALED, "without AES # x")),
        Figure("sign", "Identities: sign", "µs", "messages", row(SIGNED)),
        Figure("verify", "Identities: verify", "µs", "messages", detail(SIGNED, "its check # us")),
        Figure("agree", "Identities: derive a pairwise key", "µs", "messages", detail(SIGNED, "of a pair # us")),
    ),
    "engine": (
        Figure("turn", "PING in, ACK out, 1,000 members", "ns", "turn",
               row("one engine turn of 1000 members: PING in, ACK out")),
        Figure("turn-cold", "The same with a cold cache: 200 nodes of 10,000 members each", "ns", "turn",
               row("one turn of each of 200 nodes with 10000 members")),
        update("alive-1000", "Process a known ALIVE update", 1000, "ALIVE"),
        update("alive-10000", "Process a known ALIVE update", 10000, "ALIVE"),
    ),
    "builds": (
        Figure("build-demo", "`make demo`, unoptimised, including its run", "s", "builds", row("make demo")),
        Figure("build-release", "`make release`, the optimised C library", "s", "builds", row("make release")),
    ),
}
# fmt: on

FIGURES = tuple(figure for table in TABLES.values() for figure in table)
