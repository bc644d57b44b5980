"""Tests the verdict of `make soak-features` on synthetic histories. It starts no node."""

import pathlib
import sys

import pytest

BENCH = pathlib.Path(__file__).resolve().parent.parent
sys.path[:0] = [str(BENCH), str(BENCH.parent / "tests")]

from faults.history import History  # noqa: E402
from feature_soak.verdict import ALLOWANCES, GRACE, Span, healthy_share, judge  # noqa: E402

RUN = Span(0, 3600)


def samples(name, stays=True, levels=lambda t: {}, files=lambda t: {}, progress=lambda t: {"map": 1}, until=3600):
    flat, common = dict.fromkeys(ALLOWANCES, 50), {"kind": "sample", "of": name, "stays": stays}
    return [
        {**common, "t": t, "levels": flat | levels(t), "files": files(t), "progress": progress(t)} for t in range(0, until, 10)
    ]


def findings(*records, **of_c):
    steady = samples("a", progress=lambda t: {"map": 1, "job": 1}) + samples("b")
    return judge(History([*steady, *samples("c", **of_c), *records]), RUN, ["map"], ["job"])


def disturbance(since, until):
    return {"kind": "disturbance", "since": since, "t": until}


def failure(call, end):
    return {"kind": "failure", "run": "a.1", "feature": "map", "error": "TimeoutError", "call": call, "t": end}


def journal(t):
    return t % 470 * 9000


def test_a_steady_run_passes():
    assert findings() == []


@pytest.mark.parametrize("level", ALLOWANCES)
def test_a_leak_in_one_process_fails(level):
    [finding] = findings(levels=lambda t: {level: t * ALLOWANCES[level] // 600})
    assert finding.startswith(f"c: {level} grew")


def test_the_warm_up_and_a_spike_are_not_leaks():
    assert findings(levels=lambda t: {"descriptors": min(t, 1200), "threads": 500 if t > 3500 else 50}) == []


def test_a_compacted_journal_and_its_temporary_file_are_flat():
    assert findings(files=lambda t: {"map": journal(t), **({"map.new": 1 << 20} if t == 3000 else {})}) == []


@pytest.mark.parametrize("stays", [True, False])
def test_neither_compaction_nor_a_shrinking_file_hides_growth(stays):
    [finding] = findings(stays=stays, files=lambda t: {"map": journal(t) + 500 * t, "log": 1000 * (3600 - t)})
    assert finding.startswith("c: file map grew")


def test_small_files_may_not_accumulate():
    [finding] = findings(files=lambda t: {str(number): 1 for number in range(t // 600)})
    assert "data_dir_entries grew" in finding


@pytest.mark.parametrize(
    ("call", "end", "is_excused"),
    [(79, 99, False), (99, 101, True), (105, 105 + GRACE, True), (101, 121, False), (200, 220, False)],
)
def test_a_failure_is_excused_only_if_it_ends_before_the_recovery(call, end, is_excused):
    assert (findings(disturbance(100, 106), failure(call, end)) == []) == is_excused


def test_nothing_excuses_a_crash():
    assert findings(disturbance(100, 106), {"kind": "crash", "t": 101, "run": "a.1", "error": "no"}) == ["a.1 crashed: no"]


def test_a_mostly_unhealthy_run_fails():
    assert findings(disturbance(0, 2700)) == ["the cluster was healthy for only 25% of the run"]


def test_overlapping_disturbances_count_once_and_only_within_the_run():
    assert healthy_share(History([disturbance(-50, 500), disturbance(501, 900 - GRACE)]), RUN) == 0.75


def test_a_feature_that_stalls_on_one_member_fails():
    assert findings(progress=lambda t: {"map": int(t < 3300)}) == ["c: map made no progress in 1 of 12 parts of the run"]


def test_a_feature_that_no_member_runs_fails():
    [finding] = judge(History(samples("a") + samples("b")), RUN, [], ["job"])
    assert finding.startswith("the cluster: job made no progress")


def test_a_run_without_evidence_fails():
    assert judge(History(), RUN, [], [])
    assert judge(History(samples("a") + samples("b", stays=False)), RUN, [], [])
    assert "c has fewer than 10 samples in a third of the run" in findings(until=2000)
