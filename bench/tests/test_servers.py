"""Tests how the comparisons with servers treat figures and processes. They need no server."""

import os
import pathlib
import subprocess
import sys

import pytest

BENCH = pathlib.Path(__file__).resolve().parent.parent
sys.path[:0] = [str(BENCH / "servers"), str(BENCH / "side_by_side"), str(BENCH / "figures")]

import clusters  # noqa: E402
import harness  # noqa: E402
import servers_catalogue  # noqa: E402
from samples import Trouble  # noqa: E402
from servers_catalogue import MEMORY  # noqa: E402
from servers_table import ServerResults, recorded, table  # noqa: E402
from this_machine import BACKGROUND, LOAD  # noqa: E402


@pytest.fixture
def sandbox(monkeypatch, tmp_path):
    """An idle machine without servers, whose results and logs go to a temporary directory."""
    monkeypatch.setattr(servers_catalogue, "RESULTS", tmp_path / "results")
    monkeypatch.setattr(clusters, "BUILT", tmp_path)
    monkeypatch.setattr(clusters, "DATA", tmp_path / "data")
    monkeypatch.setattr(harness, "BUILT", tmp_path)
    monkeypatch.setattr(harness.client, "run", lambda *_: {"p50_ms": 0.1})
    monkeypatch.setattr(harness, "fetch", lambda _: "1.0.0")
    monkeypatch.setattr(harness, "this_machine", lambda: {LOAD: "0.1"})
    for name in "background_load", "draw", "leave_nobody_behind", "wait_until_idle", "write_pages":
        monkeypatch.setattr(harness, name, lambda: 0)

    def run(*arguments, trial=lambda *_: {"per_second": 1.0}, commands=()):
        monkeypatch.setattr(sys, "argv", ["bench", *arguments])
        return harness.Benchmark(MEMORY, lambda turn: turn.measure(["put"], lambda: (commands, []), trial), prepare=dict).main()

    return run


def test_a_full_run_interleaves_the_systems_and_is_published(sandbox, capsys):
    assert sandbox() == 0
    turns = [line.split()[0] for line in capsys.readouterr().out.splitlines()[:6]]
    assert turns == ["bruit", "redis", "nats", "redis", "nats", "bruit"]
    published = ServerResults.load(MEMORY.path)
    assert published.trials("put", "nats") == 5 and published.machine[BACKGROUND] == "0.00"


@pytest.mark.parametrize("arguments", ["--quick --rounds=5", "--rounds=4", "--only=bruit,redis", "--rows=put"])
def test_a_quick_or_partial_run_is_not_published(sandbox, tmp_path, arguments):
    sandbox(*arguments.split())
    assert (tmp_path / "memory.json").exists() and not MEMORY.path.exists()


@pytest.mark.parametrize(("probe", "found"), [("this_machine", {LOAD: "60.1"}), ("background_load", 0.9)])
def test_a_run_on_a_busy_machine_is_not_published(sandbox, monkeypatch, capsys, probe, found):
    monkeypatch.setattr(harness, probe, lambda: found)
    assert sandbox() == 1 and not MEMORY.path.exists()
    assert "measure on an idle machine" in capsys.readouterr().err


def test_a_run_with_one_failed_trial_is_not_published(sandbox, capsys):
    errors = [Trouble("a key is missing")]

    def trial(*_):
        if errors:
            raise errors.pop()
        return {"per_second": 1.0}

    assert sandbox(trial=trial) == 1 and not MEMORY.path.exists()
    printed = capsys.readouterr()
    assert "bruit failed a trial of put: a key is missing" in printed.err
    assert "| failed |" in printed.out


def test_one_busy_turn_prevents_publishing(sandbox, monkeypatch, capsys):
    loads = [1.0] * 3
    monkeypatch.setattr(harness, "background_load", lambda: loads.pop() if loads else 0)
    assert sandbox() == 1 and not MEMORY.path.exists()
    assert "busy after bruit in round 1" in capsys.readouterr().err


def test_a_results_file_that_lacks_a_trial_is_refused(sandbox):
    assert sandbox() == 0
    ((_, results),) = recorded()
    results.samples["put"]["redis"].pop()
    results.save(MEMORY.path)
    with pytest.raises(Trouble, match="memory.json.*redis has 4 trials of put in 5 rounds"):
        recorded()


def test_every_recorded_maximum_has_a_row():
    for comparison, results in recorded():
        measured = {workload for workload in comparison.workloads if results.values(workload, "bruit", "longest_ms")}
        assert measured == {row.workload for row in comparison.rows if row.figure == "longest_ms"}


def test_a_lead_within_the_spread_of_the_rounds_is_marked():
    results = ServerResults("2026-12-20 10:00 UTC", {}, 2, quick=True)
    for system, rate in ("bruit", 200.0), ("bruit", 400.0), ("redis", 100.0), ("redis", 300.0):
        results.add("put", system, {"per_second": rate})
    assert table(MEMORY, results)[2].endswith("| 1.50, overlaps |")


def test_a_development_build_is_named_by_its_commit():
    results = ServerResults("today", {}, 1, quick=True, versions={"bruit": "0.1.0 (abc1234)", "redis": "8.8.0"})
    assert "with bruit commit abc1234, Redis 8.8.0" in " ".join(table(MEMORY, results))


def test_the_table_compares_with_the_best_server_and_marks_losses():
    results = ServerResults("2026-12-20 10:00 UTC", {}, 1, quick=True)
    for system, rate, ms in ("bruit", 900.0, 0.5), ("redis", 300.0, 0.6), ("nats", 100.0, 0.4):
        results.add("put", system, {"per_second": rate})
        results.add("lock", system, {"p50_ms": ms})
    results.add("lock", "floor", {"p50_ms": 0.1})
    assert table(MEMORY, results)[2:5] == [
        "| Replicated puts per second, 64 in flight † | 900 | 300 | 100 | 3.00 |  |",
        "| Lock and release, p50, ms | 0.500 | 0.600 | 0.400 | **0.800, loses** | 0.100 |",
        "",
    ]


def test_no_server_outlives_an_interrupted_run(sandbox, tmp_path):
    started: list[subprocess.Popen] = []

    def trial(_, servers):
        started.extend(servers._processes)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        sandbox(trial=trial, commands=[["sleep", "60"]] * 3)
    assert len(started) == 3 and all(server.returncode is not None for server in started)
    assert not (tmp_path / "data").exists()


@pytest.mark.usefixtures("sandbox")
def test_the_memory_of_a_server_that_has_exited_is_an_error():
    with clusters.Servers("etcd", [["true"]], []) as servers:
        os.waitid(os.P_PID, servers._processes[0].pid, os.WEXITED | os.WNOWAIT)
        with pytest.raises(Trouble, match="etcd-0.log"):
            servers.memory("VmRSS")
