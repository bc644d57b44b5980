"""Runs the rounds of a comparison, and reports its progress."""

from __future__ import annotations

import pathlib
import statistics
import time

from jobs import Entrants, Job, jobs_of, left_of
from peers import machine
from samples import Figures, Results, number
from this_machine import BACKGROUND, background_load
from works import MACHINE, Work

# Seconds between two jobs in which the load of other programs is sampled.
PAUSE = 0.1


class Progress:
    """Reports progress, and estimates the remaining time from the jobs that are done."""

    def __init__(self, total: int) -> None:
        self.total, self.done, self.began = total, 0, time.monotonic()
        # The seconds that finished jobs of each work took.
        self.took: dict[str, list[float]] = {}

    def step(self, job: Job, outcomes: dict[str, Figures | str], seconds: float, rest: list[Job]) -> None:
        self.done += 1
        self.took.setdefault(job.work.name, []).append(seconds)
        left = sum(self.expected(other) for other in rest)
        said = "; ".join(f"{name}: {brief(outcome)}" for name, outcome in outcomes.items()) or "failed before, not tried again"
        print(f"[{self.done:>3}/{self.total}] {clock(left)} left  {job.work.name:<22} {said}", flush=True)

    def expected(self, job: Job) -> float:
        known = self.took.get(job.work.name) or [seconds for all_ in self.took.values() for seconds in all_]
        return sum(known) / len(known)


def clock(seconds: float) -> str:
    return f"{int(seconds) // 60:>3}:{int(seconds) % 60:02}"


def brief(outcome: Figures | str) -> str:
    if isinstance(outcome, str):
        return outcome
    return ", ".join(f"{name} {number(value)}" for name, value in list(outcome.items())[:4] if value is not None)


def measure(results: Results, entrants: Entrants, works: list[Work], rounds: int, path: pathlib.Path, resumes: bool) -> None:
    """Saves the results after each job, so that an interrupted run keeps them and can continue."""
    limits = machine()
    jobs = []
    for round_ in range(rounds):
        jobs += [Job(MACHINE, (MACHINE.name,), (limits,)), *jobs_of(round_, entrants, works)]
    if resumes:
        jobs = left_of(jobs, results)
    progress, began, before = Progress(len(jobs)), time.monotonic(), results.minutes
    for at, job in enumerate(jobs):
        started = time.monotonic()
        spared = {name: why for name, why in results.too_many(job.work.nodes()).items() if name in job.who}
        outcomes = {**spared, **job.without(results.hopeless(job.work.name) | set(spared)).run()}
        for name, outcome in outcomes.items():
            results.add(job.work.name, name, outcome)
        results.add("background", MACHINE.name, {"cores": round(background_load(PAUSE), 2)})
        results.machine[BACKGROUND] = f"{statistics.mean(results.values('background', MACHINE.name, 'cores')):.2f}"
        results.minutes = before + (time.monotonic() - began) / 60
        results.save(path)
        progress.step(job, outcomes, time.monotonic() - started, jobs[at + 1 :])
