"""Linearizability of agreed keys, decided by Porcupine (see ../linearizable).

Durable voters must never lose a key. With volatile voters, keys may be lost when a majority of the runs ends. The history is
split there: the keys of an era are checked up to the first such loss, and members move on to fresh keys once the voters are back.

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
    losses = [record["t"] for record in history["majority_lost"]]
    ends = {str(era["era"]): min([now, *(t for t in losses if t > era["t"])]) for era in history["era"]}
    stray = history.runs("stray")

    def end(record: Record) -> float:
        return float(ends[record["key"].partition("/")[0]])

    def counts(result: Record) -> bool:
        return result["t"] < end(result) and result["run"] not in stray

    found: defaultdict[str, list[Record]] = defaultdict(list)
    for read in filter(counts, history["key_read"]):
        found[read["key"]].append(operation(read, "read", read["call"], read["t"]))

    seen = {read["value"] for read in history["key_read"]}
    refused = {record["value"] for record in filter(counts, history["key_refused"])}
    written = {record["value"]: record["t"] for record in filter(counts, history["key_written"])}
    for write in history["key_attempt"]:
        value = write["value"]
        if write["t"] < end(write) and value not in refused and (value in written or value in seen):
            found[write["key"]].append(operation(write, "cas" if "expected" in write else "put", write["t"], written.get(value)))
    return found


def operation(record: Record, action: str, call: float, done: float | None) -> Record:
    times = {"call": round(call * 1e9), "done": None if done is None else round(done * 1e9)}
    return {"action": action, "run": record["run"], "value": record["value"], "expected": record.get("expected"), **times}
