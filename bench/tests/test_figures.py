"""Checks that the published figures match the results files, and that `make bench` records what the benchmarks print."""

import os
import pathlib
import sys

import pytest

BENCH = pathlib.Path(__file__).resolve().parent.parent
sys.path[:0] = [str(BENCH / "figures"), str(BENCH / "side_by_side")]

import measure  # noqa: E402
import page  # noqa: E402
import publish  # noqa: E402
import summary  # noqa: E402
import this_machine  # noqa: E402
from catalogue import BENCHMARKS, FIGURES  # noqa: E402
from samples import Results, Trouble  # noqa: E402
from servers_catalogue import MEMORY  # noqa: E402
from servers_table import ServerResults  # noqa: E402

# Excerpts in the format of each benchmark, with rows that a careless pattern would match first.
OUTPUT = """\
SIGKILL of the leader: median 14.0 ms, longest 16.0 ms, 10 trials
SIGSTOP of the leader: median 12,000.0 ms, longest 12,100.0 ms, 5 trials
3 members, kv put m k v: median 2.4 ms, best 2.0 ms, exit {0}, load 0.1
puts, signed 146,000 /s (34%)
SIGKILL: median 4.9 ms, longest 6.2 ms, 30 trials
SIGSTOP: median 10,912.4 ms, longest 10,930.0 ms, 5 trials
the owner of a key in a ring of 1000 members                   1,400 ns
the owner of a key in a ring of 100 members                      200 ns         target 5,000 ns: OK
byte stream of text, compressed: MB a second                   6,702 MB/s
byte stream: MB a second                                       1,179 MB/s
request and reply, manual mode: p50                               20 us
    p99 31 us; 1.95 x and 1.35 x of the kernel's ping-pong, which takes 10 and 23 us in the same run
256 B sealed and opened                                          374 ns         target 680 ns: OK
    0.11 x of what the kernel takes to send and receive it; without AES 0.21 x
identities: a signature                                           23 us
    its check 45 us; the key of a pair 51 us
an empty member catches up, 100 B                                192 MB/s       target 300 MB/s: behind
    1000000 events in 0.52 s
callbacks into Python                                           0.77 million/s  target 0.4 million/s: OK
"""
PARSED = {
    "failover-kill": 4.9,
    "failover-kill-max": 6.2,
    "failover-stop": 10.9124,
    "failover-kill-leader": 14,
    "failover-kill-leader-max": 16,
    "failover-stop-leader": 12,
    "cli-3-kv-put": 2.4,
    "puts-signed": 146_000,
    "ring-100": 0.2,
    "ring-1000": 1.4,
    "stream": 1179,
    "stream-compressed": 6702,
    "request-manual": 1.95,
    "seal": 374,
    "seal-share": 0.11,
    "seal-share-no-aes": 0.21,
    "sign": 23,
    "verify": 45,
    "agree": 51,
    "log-catch-up": 0.52,
    "callbacks-python": 0.77,
}


@pytest.mark.parametrize("path", publish.PAGES, ids=lambda path: path.name)
def test_the_page_matches_the_results_files(path: pathlib.Path) -> None:
    assert path.read_text(encoding="utf-8") == publish.expected(path), "run `make figures`"


def test_the_comparison_matches_its_results_file() -> None:
    source = publish.peers_source()
    generated = page.page(Results.load(publish.ROOT / source), source)
    assert publish.PEERS.read_text(encoding="utf-8") == generated, f"run `make bench-peers ARGS='--page {source}'`"


def test_the_summary_of_the_libraries_has_the_best_rival_and_every_loss() -> None:
    results = Results("", {}, 1, quick=False, entrants=Results.load(publish.ROOT / publish.peers_source()).entrants)
    for name, seconds, cpu in ("bruit", 1.0, 1.0), ("bruit (Python)", 0.5, 0.5), ("foca", 3.0, 2.0), ("serf", 4.0, 2.0):
        results.add("join-50", name, {"seconds": seconds, "cpu_ms_a_node": cpu})
    for name, deaths, stall in ("bruit", 2.0, 9.0), ("foca", 0.0, 1.0):
        results.add("busy", name, {"false_deaths": deaths, "longest_stall_s": stall})
    win, loss = summary.peers_table(results)[2:]
    assert win == "| 50 nodes join, s | 1.00 | foca: 3.00 | 3.00 |"
    assert loss.startswith("| False deaths") and loss.endswith("| 2.00 | foca: 0 | **0, loses** |")


def test_the_summary_of_the_servers_has_a_minor_row_only_if_it_is_lost_and_no_failover_time() -> None:
    results = ServerResults("", {}, 1, quick=False)
    for name, value in ("bruit", 2.0), ("redis", 4.0), ("nats", 8.0):
        results.add("put", name, {"longest_ms": value})
        results.add("see", name, {"p50_ms": value, "p99_ms": 1 / value})
        results.add("killed", name, {"p50_ms": value})
    assert summary.servers_table(MEMORY, results)[2:] == [
        "| Write → seen by two others, p50, ms | 2.00 | Redis: 4.00 | 2.00 |",
        "| Write → seen by two others, p99, ms | 0.500 | NATS: 0.125 | **0.250, loses** |",
    ]
    assert summary.failover_beside_servers([(MEMORY, results)])[2].endswith("| 2.00 (Redis) |")


def test_the_results_file_has_exactly_the_figures_of_the_catalogue() -> None:
    assert sorted((name, one.unit) for name, one in publish.load().items()) == sorted((f.name, f.unit) for f in FIGURES)
    assert {figure.benchmark for figure in FIGURES} <= set(BENCHMARKS)


def test_figures_are_parsed_from_rows_and_their_details() -> None:
    assert {figure.name: value for figure in FIGURES if (value := figure.parse(OUTPUT)) is not None} == PARSED


def test_a_page_without_its_markers_is_an_error() -> None:
    with pytest.raises(ValueError, match="<!-- headline -->"):
        publish.with_blocks("<!-- other -->\n<!-- end -->", {"headline": []})


@pytest.fixture
def fake_benchmarks(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path) -> None:
    (tmp_path / "output").write_text(OUTPUT)
    for name in BENCHMARKS:
        monkeypatch.setitem(BENCHMARKS, name, f"cat {tmp_path / 'output'}")
    monkeypatch.setattr(this_machine, "COOL_DOWN", 0.0)
    monkeypatch.setattr(os, "getloadavg", lambda: (0.3, 0.0, 0.0))


@pytest.mark.usefixtures("fake_benchmarks")
def test_a_measurement_records_its_command_commit_and_load(tmp_path: pathlib.Path) -> None:
    measured = measure.measure("failover", "abc1234")
    run = measured["failover-stop"].run
    assert str(measured["failover-stop"]) == "10.9 s"
    assert (run.command, run.commit, run.load) == (BENCHMARKS["failover"], "abc1234", "0.3")
    publish.save(measured, tmp_path / "figures.json")
    assert publish.load(tmp_path / "figures.json") == measured


@pytest.mark.usefixtures("fake_benchmarks")
def test_a_missing_figure_a_failed_command_and_a_loaded_machine_record_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Trouble, match="lacks the figure freeze"):
        measure.measure("cluster", "abc1234")
    monkeypatch.setitem(BENCHMARKS, "failover", BENCHMARKS["failover"] + "; exit 3")
    with pytest.raises(Trouble, match="status 3"):
        measure.measure("failover", "abc1234")
    monkeypatch.setattr(os, "getloadavg", lambda: (60.0, 0.0, 0.0))
    with pytest.raises(Trouble, match="load average was 60.0"):
        measure.measure("failover", "abc1234")
