"""Linearizability of agreed keys within an era, decided by Porcupine (see ../linearizable).

Every write has a unique value. So a write with an unknown outcome that nobody read can be left out, which keeps the search small,
and a read of a refused write has no explanation.
"""

from __future__ import annotations

import json
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from ..history import Finding, History, Record
from .eras import Eras

CHECKER = Path(__file__).resolve().parents[3] / "target/faults/debug/linearizable"


def check(history: History, now: float) -> Iterator[Finding]:
    """`now` is a time before the history was read: it is complete up to there."""
    histories = operations(history, now)
    answer = subprocess.run([CHECKER], input=json.dumps(histories), text=True, stdout=subprocess.PIPE, check=True)
    for key, result in json.loads(answer.stdout).items():
        if result["verdict"] == "illegal":
            stuck = histories[key][result["stuck"]]
            what = f"the {stuck['action']} of {stuck['value']!r} by {stuck['run']} at {stuck['call'] / 1e9:.3f}"
            yield Finding("not linearizable", f"agreed key {key!r}: no order of its operations explains {what}")
        elif result["verdict"] != "linearizable":
            yield Finding("undecided", f"agreed key {key!r}: the search through {len(histories[key])} operations timed out")


def operations(history: History, now: float) -> dict[str, list[Record]]:
    """The input of the checker."""
    eras = Eras(history, now)
    found: defaultdict[str, list[Record]] = defaultdict(list)
    for read in filter(eras.counts, history["key_read"]):
        found[read["key"]].append(operation(read, "read", read["call"], read["t"]))

    seen = {read["value"] for read in history["key_read"]}
    refused = {record["value"] for record in filter(eras.counts, history["key_refused"])}
    written = {record["value"]: record["t"] for record in filter(eras.counts, history["key_written"])}
    for write in history["key_attempt"]:
        value = write["value"]
        if write["t"] < eras.end(write) and value not in refused and (value in written or value in seen):
            found[write["key"]].append(operation(write, "cas" if "expected" in write else "put", write["t"], written.get(value)))
    return found


def operation(record: Record, action: str, call: float, done: float | None) -> Record:
    times = {"call": round(call * 1e9), "done": None if done is None else round(done * 1e9)}
    return {"action": action, "run": record["run"], "value": record["value"], "expected": record.get("expected"), **times}
