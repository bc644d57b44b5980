"""Mutual exclusion, and fencing tokens that grow.

A call of check() took effect at some instant between its `call` and its `t`. So a grant was certainly valid by the end of its
first successful check, and still valid at the start of its last one. A paused process only shortens that interval, and never
causes a finding.

Both properties hold across a loss of the voters' majority, because a new generation waits for a lease and takes its tokens from
the clock. They do not hold for a member that may have founded a second group.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass

from ..history import Finding, History


@dataclass
class Grant:
    lock: str
    run: str
    token: int
    valid_by: float
    valid_at: float

    def __str__(self) -> str:
        return f"{self.run} (token {self.token}, checked from {self.valid_by:.3f} to {self.valid_at:.3f})"


def check(history: History) -> Iterator[Finding]:
    # By falling token, each grant has to end before the earliest of those with higher tokens begins.
    earliest: dict[str, Grant] = {}
    tokens: dict[tuple[str, int], Grant] = {}
    for grant in sorted(grants(history), key=lambda grant: -grant.token):
        higher = earliest.setdefault(grant.lock, grant)
        if (twin := tokens.setdefault((grant.lock, grant.token), grant)) is not grant:
            yield Finding("fencing token", f"lock {grant.lock!r}: {twin} and {grant} have the same token")
        elif higher is not grant and grant.valid_at > higher.valid_by:
            if grant.valid_by < higher.valid_by:
                seconds = grant.valid_at - higher.valid_by
                yield Finding("two holders", f"lock {grant.lock!r}: {grant} held it {seconds:.3f} s after the grant to {higher}")
            else:
                yield Finding("fencing token", f"lock {grant.lock!r}: {grant} came after {higher} with a lower token")
        if grant.valid_by < higher.valid_by:
            earliest[grant.lock] = grant


def grants(history: History) -> list[Grant]:
    stray, trusted = history.runs("stray"), history.runs("trusted")
    # The previous release does not invalidate claims when it leaves.
    unchecked_from = {record["run"]: record["t"] for record in history["leave_attempt"] if record["run"] not in trusted}
    found: dict[str, Grant] = {}
    for record in history["held"]:
        run = record["run"]
        if run not in stray and record["t"] < unchecked_from.get(run, math.inf):
            first = Grant(record["lock"], run, record["token"], record["t"], record["call"])
            found.setdefault(record["grant"], first).valid_at = record["call"]
    return list(found.values())
