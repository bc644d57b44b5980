"""Counts the tests in a stage's output, and formats the summary."""

from __future__ import annotations

import collections
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

# The last line of a Rust test program, of pytest, or of one of our scripts.
TOTALS = re.compile(r"^(?:test result: \w+\. )?(\d+ (?:passed|failed|skipped|errors?)\b.*)", re.MULTILINE)

# Skips that those totals include: pytest's, and those of docs.py and install.py.
COUNTED_SKIP = re.compile(r"^SKIPPED \[\d+\] (.*)|^(\S.*\D) skipped(?::|\n   )( .*)", re.MULTILINE)

# Other skips: "skipped: WHAT: WHY". Rust counts such a test as passed.
SKIP = re.compile(r"^skipped: (.*)|^note: (.*\bskipped\b.*)", re.MULTILINE)

# A line that names a failed test, or a Rust test that has never finished.
FAILURE = re.compile(
    r"^(?:FAILED|ERROR)\b.*|^.* (?:FAILED|failed)$|^test (\S+) has been running (?![\s\S]*^test \1 \.\.\. ).*", re.MULTILINE
)


@dataclass
class Tally:
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    skips: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

    @staticmethod
    def of(output: str, is_ok: bool) -> Tally:
        """A stage that fails outside any test counts as one failure."""
        counts: collections.Counter[str] = collections.Counter()
        for count, word in re.findall(r"(\d+) (passed|failed|skipped|error)", " ".join(TOTALS.findall(output))):
            counts[word] += int(count)
        skips = sorted({"".join(groups) for groups in SKIP.findall(output)})
        names = {skip.partition(": ")[0] for skip in skips}
        return Tally(
            passed=counts["passed"] - sum(f"test {name} ... " in output for name in names),
            failed=max(counts["failed"] + counts["error"], int(not is_ok)),
            skipped=counts["skipped"] + len(names),
            skips=skips + [":".join(filter(None, groups)) for groups in COUNTED_SKIP.findall(output)],
            failures=[match[0] for match in FAILURE.finditer(output)],
        )


@dataclass
class Result:
    is_ok: bool
    wall: float
    cpu: float
    tally: Tally = field(default_factory=Tally)


def summary(targets: Sequence[str], results: Mapping[str, Result], wall: float) -> Iterator[str]:
    for target, result in results.items():
        yield from (f"skipped in {target}: {skip}" for skip in result.tally.skips)
    yield ""
    yield row("stage", "wall", "CPU", "passed", "failed", "skipped")
    for target in targets:
        if done := results.get(target):
            counts = (done.tally.passed, done.tally.failed, done.tally.skipped)
            yield row(target, minutes(done.wall), minutes(done.cpu), *(str(count or "") for count in counts))
        else:
            yield row(target, "not run")
    yield row("total (stages overlap)", minutes(wall), minutes(sum(result.cpu for result in results.values())))
    yield ""
    for target in (target for target, result in results.items() if not result.is_ok):
        yield f"FAILED: {target}. Its output is in build/logs/{target}.log, and `make {target}` repeats it."
        yield from (f"    {failure}" for failure in results[target].tally.failures[:10])
    tallies = [result.tally for result in results.values()]
    yield ", ".join(f"{sum(getattr(tally, word) for tally in tallies)} {word}" for word in ("passed", "failed", "skipped"))


def row(name: str, *cells: str) -> str:
    return (f"{name:<24}" + "".join(f"{cell:>9}" for cell in cells)).rstrip()


def minutes(seconds: float) -> str:
    return "{}:{:02}".format(*divmod(round(seconds), 60))
