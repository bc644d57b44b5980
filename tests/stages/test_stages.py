"""The stage runner reports every failure and skip, and the stages share one build."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from . import schedule
from .plan import STAGES, Lane, Stage, select
from .report import Tally, summary
from .schedule import Schedule, excerpt

MAKEFILE = """
.PHONY: built broken tested blocked last
built: ; @echo built >>order
broken: ; @echo 'no compiler'; exit 1
tested: built ; @echo tested >>order; echo '3 passed in 0.1s'
blocked: ; @echo blocked >>order
last: ; @echo last >>order
"""

OUTPUT = """
skipped: c::header: clang is not here
skipped: c::header: clang++ is not here
test c::header ... ok
test result: ok. 10 passed; 0 failed; 4 ignored; 0 measured; 7 filtered out; finished in 1.00s
SKIPPED [2] test_page.py:11: no Chromium
1 failed, 20 passed, 2 skipped, 5 deselected, 1 error in 3.00s
README.md:3 lua skipped
    no luajit
test_cmake skipped: no cmake
5 passed, 0 failed, 2 skipped
"""


def test_a_failure_stops_only_the_stages_that_need_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "Makefile").write_text(MAKEFILE)
    monkeypatch.chdir(tmp_path)
    stages = [
        Stage("last", "test", Lane.IDLE),
        Stage("broken", "", Lane.CARGO),
        Stage("built", "", Lane.CARGO),
        Stage("tested", "test", Lane.NODES, ("built",)),
        Stage("blocked", "test", Lane.NODES, ("broken",)),
    ]
    results = Schedule(stages, "make", tmp_path / "logs").run()
    assert (tmp_path / "order").read_text().split() == ["built", "tested", "last"]
    lines = list(summary([stage.target for stage in stages], results, 1))
    assert ["blocked", "not", "run"] in map(str.split, lines)
    assert lines[-2].startswith("FAILED: broken") and lines[-1] == "3 passed, 1 failed, 0 skipped"


@pytest.mark.skipif(not shutil.which("ps"), reason="ps is missing")
def test_a_hung_stage_is_killed_and_the_summary_names_its_test(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lines = ["test slow has been running for long", "test slow ... ok", "test stuck has been running for long"]
    (tmp_path / "output").write_text("\n".join(lines))
    # Backdating the log stands in for the silence.
    (tmp_path / "Makefile").write_text("hung: ; @exec 3>alive; cat output; sleep 1000 & touch -t 200001010000 hung.log; wait")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(schedule, "HEARTBEAT", 0.05)
    os.mkfifo("alive")
    with subprocess.Popen(["cat", "alive"]) as reader:
        results = Schedule([Stage("hung", "test", Lane.NODES)], "make", tmp_path).run()
        assert reader.wait(60) == 0
    assert [line.strip() for line in summary(["hung"], results, 1) if " running " in line] == lines[2:]


def test_the_totals_of_all_test_runners_add_up_and_skips_are_named() -> None:
    tally = Tally.of(OUTPUT, is_ok=False)
    assert (tally.passed, tally.failed, tally.skipped) == (34, 2, 5)
    assert tally.skips[2:] == ["test_page.py:11: no Chromium", "README.md:3 lua: no luajit", "test_cmake: no cmake"]


def test_later_successes_do_not_push_a_failure_out_of_view() -> None:
    assert excerpt("test a ... FAILED\n" + "test b ... ok\nREADME.md links passed\n" * 500) == ["test a ... FAILED"]


def test_every_stage_follows_those_that_it_needs_and_is_run_by_ci() -> None:
    for position, stage in enumerate(STAGES):
        assert set(stage.needs) <= {earlier.target for earlier in STAGES[:position]}
    assert select(STAGES, ["lint", "test", "check"]) == STAGES


@pytest.mark.parametrize("package", ["bruit-c", "bruit-python"])
def test_the_libraries_build_the_core_with_the_features_of_the_tests(package: str) -> None:
    def core(*selection: str) -> set[str]:
        command = ["cargo", "tree", "--prefix=none", "--format={p} [{f}]", *selection]
        lines = subprocess.check_output(command, text=True, cwd=Path(__file__).parents[2]).splitlines()
        return {line.removesuffix(" (*)") for line in lines if line.startswith(("bruit-core ", "bruit-proto ", "bruit-sim "))}

    assert core("--edges=no-dev", f"--package={package}", "--features=bruit-core/dev") == core() != set()
