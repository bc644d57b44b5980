"""Tests the logic of `make bench-network`. It needs no namespaces."""

import contextlib
import pathlib
import sys
import time

import pytest

if sys.platform != "linux":
    pytest.skip("the benchmark needs Linux", allow_module_level=True)

BENCH = pathlib.Path(__file__).resolve().parent.parent
sys.path += [str(path) for path in (BENCH / "side_by_side", BENCH / "figures", BENCH / "servers", BENCH, BENCH.parent / "tests")]

from faults.machines import Machine  # noqa: E402
from network import items, report, workloads  # noqa: E402
from network.cluster import Process  # noqa: E402
from network.emulator import DelayLine, Link  # noqa: E402
from samples import Trouble  # noqa: E402
from servers_table import ServerResults  # noqa: E402
from this_machine import LOAD  # noqa: E402


def complete_run() -> ServerResults:
    results = ServerResults("2026-12-20 10:00 UTC", {LOAD: "0.2"}, 3, quick=False)
    for row, workload in workloads.WORKLOADS.items():
        figures = {"items": 7, "latency": 0.2} if row == "lock" else {"items": 640, "seconds": 2, "wire_bytes": 800_000}
        for link, rounds in report.LINKS.items():
            for _ in range(rounds):
                results.add(row, str(link), report.with_rates(figures, workload, link))
    return results


def test_packets_leave_in_order_after_the_delay() -> None:
    line = DelayLine(Link(50, 0), "seed")
    line.push(1.0, b"a")
    line.push(1.01, b"b")
    assert list(line.pop_due(1.049)) == []
    assert line.timeout(1.04) == pytest.approx(0.01)
    assert list(line.pop_due(1.061)) == [b"a", b"b"]


def test_a_limited_rate_spaces_packets_and_drops_the_excess() -> None:
    line = DelayLine(Link(0, 0, kbit=80), "seed")
    for _ in range(10):
        line.push(0, bytes(1000))
    assert [len(list(line.pop_due(now))) for now in (0.09, 0.11, 0.21, 9)] == [0, 1, 1, 1]


@pytest.mark.parametrize("percent", [0, 1])
def test_a_link_loses_its_share_of_packets(percent: int) -> None:
    line = DelayLine(Link(1, percent), "seed")
    for _ in range(50_000):
        line.push(0, b"x")
    assert 50_000 - len(list(line.pop_due(1))) == pytest.approx(500 * percent, rel=0.15)


@pytest.mark.parametrize("received", [[0], [0, 1, 1], [1, 0], [0, 2]])
def test_missing_surplus_reordered_and_wrong_items_fail(received: list[int]) -> None:
    with pytest.raises(Trouble):
        items.verify(received, [0, 1])


def test_damaged_and_repeated_jobs_fail() -> None:
    values = [items.value(number, 100) for number in range(3)]
    assert items.job_numbers(values[::-1], values) == [2, 1, 0]
    with pytest.raises(Trouble, match="never appended"):
        items.job_numbers([values[0][:-1]], values)
    with pytest.raises(Trouble, match="redelivered"):
        items.verify_once([0, 1, 0])


@pytest.mark.parametrize(("seconds", "cause"), [(0, "timed out"), (60, "exited")])
def test_a_late_or_crashed_member_fails_the_trial(seconds: float, cause: str) -> None:
    with contextlib.closing(Process("a", Machine("127.0.0.1", 0), time.monotonic() + seconds)) as member:
        with pytest.raises(Trouble, match=cause):
            member.call("no_such_method")


def test_the_table_shows_shares_of_tcp_and_failures() -> None:
    results = complete_run()
    results.add("map", "50 ms, 1 % loss", "timed out")
    text = "\n".join(report.table(results))
    assert "| 320 (1.00) | failed | 320 (1.00) | 1.25 |" in text
    assert "round trips | | 100 | 2.00 | 2.00 |" in text


def test_only_a_complete_default_run_on_an_idle_machine_is_recorded() -> None:
    good, failed, partial, tuned, busy = (complete_run() for _ in range(5))
    failed.add("map", "1 ms", "timed out")
    partial.samples["map"]["1 ms"].pop()
    tuned.note = "profile=wan"
    busy.machine[LOAD] = "4.0"
    assert report.why_not_recorded(good) is None
    assert all(map(report.why_not_recorded, (failed, partial, tuned, busy)))


def test_recording_generates_the_table(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = tmp_path / "servers.md"
    page.write_bytes(report.SERVERS.read_bytes())
    monkeypatch.setattr(report, "SERVERS", page)
    monkeypatch.setattr(report, "NETWORK", tmp_path / "network.json")
    report.record(complete_run())
    assert "\n".join(report.table(complete_run())) in page.read_text(encoding="utf-8")


def test_the_page_matches_the_recorded_run() -> None:
    assert report.SERVERS.read_text(encoding="utf-8") == report.expected_page()
