"""The results of `make bench-web`, and their block in docs/design/performance.md."""

from __future__ import annotations

import pathlib

from servers_table import UNRECORDED, ServerResults, ratio_table

COMPARISON = pathlib.Path(__file__).resolve().parents[1] / "results" / "web.json"

SYSTEMS = {"bruit": "bruit", "valkey": "Valkey", "valkey-alt": "Valkey (alt.)"}

# The workload, its figure and the label.
ROWS = (
    ("get", "per_second", "Django cache, gets per second"),
    ("set", "per_second", "Django cache, sets per second"),
    ("fan-out-30", "per_second", "Channels, a group of 30, deliveries per second"),
    ("fan-out-300", "per_second", "Channels, a group of 300, deliveries per second"),
    ("exact", "per_second", "limits, exact checks per second"),
    ("approximate", "per_second", "limits, approximate checks per second (Valkey's are exact)"),
    ("capacity", "one", "Cache entries on one member"),
    ("capacity", "ten", "Cache entries on ten members"),
    ("capacity", "ratio", "Ten members ÷ one"),
)


def web_blocks() -> dict[str, list[str]]:
    return {"web": comparison(ServerResults.load(COMPARISON)) if COMPARISON.exists() else [UNRECORDED]}


def comparison(results: ServerResults) -> list[str]:
    return ratio_table(results, SYSTEMS, ROWS, ["valkey", "valkey-alt"])
