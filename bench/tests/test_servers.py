"""Tests how the runner of `make bench-servers` treats figures and processes. It needs no server."""

import os
import pathlib
import subprocess
import sys

import pytest

BENCH = pathlib.Path(__file__).resolve().parent.parent
sys.path[:0] = [str(BENCH / "servers"), str(BENCH / "side_by_side"), str(BENCH / "figures")]

import clusters  # noqa: E402
import comparison  # noqa: E402
import consensus_table  # noqa: E402
import report  # noqa: E402
from samples import Trouble  # noqa: E402
from this_machine import LOAD  # noqa: E402


def results() -> report.ServerResults:
    made = report.ServerResults("2026-12-20 10:00 UTC", {"processor": "two"}, 1, quick=True, versions={"etcd": "3.4"}, seconds=2)
    for system, rate, ms in (("bruit", 900.0, 0.5), ("redis", 1000.0, 0.6), ("etcd", 800.0, 0.4)):
        made.add("put", system, {"per_second": rate})
        made.add("lock", system, {"p50_ms": ms})
    return made


def test_the_page_names_each_row_that_bruit_loses() -> None:
    text = report.page(results(), "bench/results/x.json")
    assert "bruit is behind in 2 of 2 rows:" in text
    assert "- puts per second, 64 in flight: bruit 900, Redis 1,000.\n" in text
    assert "- lock and release, p50, ms: bruit 0.500, etcd 0.400.\n" in text


def test_a_work_that_failed_is_on_the_page_with_its_reason() -> None:
    made = results()
    made.add("add", "etcd", "8 additions were made, and the counter has [7, 7, 7]")
    assert "- etcd, add: 1 of 1 trials failed; 8 additions were made" in report.page(made, "x")


def test_only_results_from_an_idle_machine_are_published(tmp_path: pathlib.Path) -> None:
    made = results()
    made.machine[LOAD] = "60.1"
    with pytest.raises(Trouble, match="load average was 60.1"):
        report.publish(made, tmp_path / "servers.json")
    assert not list(tmp_path.iterdir())
    made.machine[LOAD] = "0.2"
    assert "[servers.json](servers.json)" in report.publish(made, tmp_path / "servers.json").read_text(encoding="utf-8")


def test_each_table_has_a_cell_for_each_system() -> None:
    systems = comparison.SYSTEMS
    assert all(len(row) == 1 + len(systems) for row in comparison.DONE)
    assert list(comparison.CONFIGURATION) == list(systems)
    assert {system for who in comparison.WORKS.values() for system in who} == {*systems, comparison.DISK}


def test_a_file_holds_all_of_a_run(tmp_path: pathlib.Path) -> None:
    made = results()
    made.save(tmp_path / "x.json")
    assert report.ServerResults.load(tmp_path / "x.json") == made


def test_no_server_outlives_its_turn(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path) -> None:
    begun: list[subprocess.Popen[bytes]] = []

    class Popen(subprocess.Popen):  # type: ignore[type-arg]
        def __init__(self, *args: object, **named: object) -> None:
            super().__init__(*args, **named)  # type: ignore[call-overload]
            begun.append(self)

    monkeypatch.setattr(clusters, "BUILT", tmp_path)
    monkeypatch.setattr(clusters, "DATA", tmp_path / "data")
    monkeypatch.setattr(clusters, "redis", lambda: ([["sleep", "60"]] * 3, ["127.0.0.1:1"]))
    monkeypatch.setattr(subprocess, "Popen", Popen)
    with pytest.raises(KeyboardInterrupt), clusters.started("redis"):
        raise KeyboardInterrupt
    assert len(begun) == 3 and all(server.returncode is not None for server in begun)
    assert not (tmp_path / "data").exists()


def test_the_memory_of_a_server_that_has_exited_is_an_error(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path) -> None:
    monkeypatch.setattr(clusters, "BUILT", tmp_path)
    with clusters.Servers("etcd", [["true"]], []) as servers:
        os.waitid(os.P_PID, servers._processes[0].pid, os.WEXITED | os.WNOWAIT)
        with pytest.raises(Trouble, match="etcd-0.log"):
            servers.memory("VmRSS")


def test_the_consensus_table_has_ratios_only_for_workloads_that_never_failed() -> None:
    made = consensus_table.ConsensusResults("2026-12-20 10:00 UTC", {}, 1, quick=True)
    for work in "put", "read":
        made.add(work, "bruit", {"per_second": 900.0})
        made.add(work, "etcd", {"per_second": 300.0})
    made.add("read", "bruit", "key /key0000007 has the wrong value")
    assert consensus_table.comparison(made)[2:5] == [
        "| Puts per second, 64 in flight | 900 | 300 |  | 3.00 |",
        "| Linearizable reads per second, 64 in flight | failed | 300 |  |  |",
        "",
    ]
