"""Judges the history of a soak. Its records are:

    sample       of, stays, levels, files, progress   one member's resources, and what it has completed since its last sample
    disturbance  since                                a process was stopping, down or starting from `since` until `t`
    failure      feature, error, call                 a round that began at `call` raised an error of the library
    crash        error                                any other exception, which nothing excuses

Flat: the first third of the run is warm-up, and the last third may exceed the second only by a fixed allowance. Levels are
compared by their medians. Files grow and are compacted in turn, so each is compared by its peak.

Healthy: always, except during a disturbance and for `GRACE` after it. bruit's own opinion does not count, so a false death
excuses nothing. A failure is judged by when it ends: a call that hangs past the recovery fails the run, even if it began in a
disturbance.

Progress: every feature completes a round in each of `SLICES` equal parts of the run.
"""

from __future__ import annotations

import statistics
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from faults.history import History, Record

# Chosen, not derived. A steady leak passes if it adds less than three allowances over the whole run.
ALLOWANCES = {"resident_bytes": 1 << 20, "heap_bytes": 256 << 10, "python_blocks": 1000, "descriptors": 1, "threads": 1}
FILE_ALLOWANCE = 256 << 10
GRACE = 5.0
MIN_HEALTHY_SHARE = 0.5
MIN_SAMPLES = 10
MIN_STAYING = 2
SLICES = 12


@dataclass(frozen=True)
class Span:
    start: float
    end: float

    def __contains__(self, time: float) -> bool:
        return self.start <= time < self.end

    @property
    def seconds(self) -> float:
        return self.end - self.start

    def split(self, count: int) -> list[Span]:
        step = self.seconds / count
        return [Span(self.start + index * step, self.start + (index + 1) * step) for index in range(count)]


@dataclass(frozen=True)
class Trend:
    """One resource of one member, in the second and the last third of the run."""

    member: str
    resource: str
    before: int
    after: int
    allowance: int


def judge(history: History, run: Span, everywhere: Iterable[str], somewhere: Iterable[str]) -> list[str]:
    """Returns why the run fails. Features in `everywhere` must progress on each member, and those in `somewhere` on any."""
    return [
        *(f"{crash['run']} crashed: {crash['error']}" for crash in history["crash"]),
        *missing_evidence(history, run),
        *(
            f"{trend.member}: {trend.resource} grew from {trend.before:,} to {trend.after:,} (allowance {trend.allowance:,})"
            for trend in trends(history, run)
            if trend.after - trend.before > trend.allowance
        ),
        *(
            f"{failure['run']}: {failure['feature']} failed at {failure['t'] - run.start:.0f} s while healthy: {failure['error']}"
            for failure in healthy_failures(history)
        ),
        *(stall for name, samples in by_member(history).items() for stall in stalls(name, samples, run, everywhere)),
        *stalls("the cluster", history["sample"], run, somewhere),
    ]


def missing_evidence(history: History, run: Span) -> Iterator[str]:
    if len({sample["of"] for sample in history["sample"] if sample["stays"]}) < MIN_STAYING:
        yield f"fewer than {MIN_STAYING} processes lived for the whole run"
    for name, samples in by_member(history).items():
        if min(map(len, compared_thirds(samples, run))) < MIN_SAMPLES:
            yield f"{name} has fewer than {MIN_SAMPLES} samples in a third of the run"
    if (share := healthy_share(history, run)) < MIN_HEALTHY_SHARE:
        yield f"the cluster was healthy for only {share:.0%} of the run"


def trends(history: History, run: Span) -> Iterator[Trend]:
    """A restart resets a member's levels, but not its files."""
    for name, samples in by_member(history).items():
        thirds = compared_thirds(samples, run)
        if not all(thirds):
            continue
        if samples[0]["stays"]:
            for level, allowance in ALLOWANCES.items():
                before, after = (statistics.median_low(sample["levels"][level] for sample in third) for third in thirds)
                yield Trend(name, level, before, after, allowance)
        for file in sorted({file for sample in samples for file in sample["files"]}):
            before, after = (peak([sample["files"].get(file, 0) for sample in third]) for third in thirds)
            yield Trend(name, f"file {file}", before, after, FILE_ALLOWANCE)
        before, after = (statistics.median_low(len(sample["files"]) for sample in third) for third in thirds)
        yield Trend(name, "data_dir_entries", before, after, 0)


def peak(sizes: list[int]) -> int:
    """The second-largest size, because a sample can catch the temporary file of a compaction."""
    return min(sorted(sizes)[-2:])


def healthy_failures(history: History) -> list[Record]:
    spans = unhealthy_spans(history)
    return [failure for failure in history["failure"] if not any(failure["t"] in span for span in spans)]


def healthy_share(history: History, run: Span) -> float:
    unhealthy, counted_until = 0.0, run.start
    for span in unhealthy_spans(history):
        unhealthy += max(0.0, min(span.end, run.end) - max(span.start, counted_until))
        counted_until = max(counted_until, span.end)
    return 1 - unhealthy / run.seconds


def unhealthy_spans(history: History) -> list[Span]:
    return [Span(disturbance["since"], disturbance["t"] + GRACE) for disturbance in history["disturbance"]]


def stalls(name: str, samples: list[Record], run: Span, features: Iterable[str]) -> Iterator[str]:
    for feature in features:
        times = [sample["t"] for sample in samples if sample["progress"].get(feature)]
        if idle := sum(not any(time in part for time in times) for part in run.split(SLICES)):
            yield f"{name}: {feature} made no progress in {idle} of {SLICES} parts of the run"


def by_member(history: History) -> dict[str, list[Record]]:
    samples = defaultdict(list)
    for sample in history["sample"]:
        samples[sample["of"]].append(sample)
    return samples


def compared_thirds(samples: list[Record], run: Span) -> list[list[Record]]:
    return [[sample for sample in samples if sample["t"] in third] for third in run.split(3)[1:]]
