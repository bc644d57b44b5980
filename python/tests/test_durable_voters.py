"""Voters with a `data_dir`, on real files: restarts, kills, damage, and the limits of the store."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import bruit
import pytest
from conftest import until

WRITER = """
    import itertools, sys
    import bruit

    node = bruit.Node("a", bind="127.0.0.1:0", quorum="a", quorum_lease="2s", quorum_history="1KiB", data_dir=sys.argv[1])
    keys = node.start().agreed("config")
    for number in itertools.count():
        # The filler makes the store compact its file.
        keys.write({str(number): "", "filler": bytes(15_000)}, timeout=30)
        print("wrote", number)
"""

READER = """
import sys, bruit
with bruit.Node("a", bind="127.0.0.1:0", quorum="a", quorum_heartbeat="20ms", data_dir=sys.argv[1]) as node:
    node.agreed("config").get("k", consistent=True, timeout=2)
"""


@contextlib.contextmanager
def voters(root: Path, names: str, **options: Any) -> Iterator[list[bruit.Node]]:
    """One node per letter, on a new port at every start."""
    options = {"bind": "127.0.0.1:0", "quorum": ",".join(names), "quorum_lease": "2s", "quorum_recovery": "manual", **options}
    with contextlib.ExitStack() as stack:
        nodes: list[bruit.Node] = []
        for name in names:
            nodes.append(bruit.Node(name, data_dir=str(root / name), seeds=[node.address for node in nodes], **options).start())
            stack.callback(nodes[-1].stop)
        yield nodes


def await_votes(nodes: list[bruit.Node]) -> None:
    until(lambda: all(node.is_ready_voter for node in nodes), 30)


def test_a_majority_restarts_with_all_keys_and_higher_tokens(tmp_path):
    with voters(tmp_path, "abc") as nodes:
        await_votes(nodes)
        with nodes[0].lock("job", timeout=30) as lock:
            fence = lock.fence
        version = nodes[0].agreed("config").put("k", "v", timeout=30)
    with voters(tmp_path, "bc", quorum="a,b,c") as (b, _):
        entry = b.agreed("config").refresh(30).entry("k")
        assert (entry.value, entry.version, entry.is_old) == (b"v", version, False)
        assert b.lock("job").acquire(0) > fence


def test_a_kill_loses_no_acknowledged_write(tmp_path, script):
    writer = script(WRITER, str(tmp_path / "a"))
    writer.expect("wrote 700", 120)
    writer.process.kill()
    writer.process.wait()
    assert (tmp_path / "a" / "raft").stat().st_size < 6 << 20
    with voters(tmp_path, "a") as (a,):
        assert set(a.agreed("config").refresh(30)) >= set(map(str, range(701)))
        assert a.stats()["quorum_stores_rejected"] == 0


def test_a_voter_with_a_damaged_store_fetches_the_state_and_keeps_the_file(tmp_path):
    with voters(tmp_path, "abc") as nodes:
        await_votes(nodes)
        nodes[0].agreed("config").put("k", "v", timeout=30)
    damaged = (tmp_path / "a" / "raft").read_bytes()[:100]
    (tmp_path / "a" / "raft").write_bytes(damaged)
    with voters(tmp_path, "abc") as nodes:
        await_votes(nodes)
        assert nodes[0].agreed("config").refresh(30)["k"] == b"v"
        assert [node.stats()["quorum_stores_rejected"] for node in nodes] == [1, 0, 0]
    assert (tmp_path / "a" / "raft.old").read_bytes() == damaged


def test_the_loss_of_the_last_write_before_a_clean_stop_is_noticed(tmp_path):
    with voters(tmp_path, "a") as (a,):
        a.agreed("config").put("k", "earlier", timeout=30)
        a.agreed("config").put("k", "the last value", timeout=30)
    file = tmp_path / "a" / "raft"
    file.write_bytes(file.read_bytes().partition(b"the last value")[0])
    with voters(tmp_path, "a", quorum_recovery="auto") as (a,):
        entry = a.agreed("config").refresh(30).entry("k")
        assert (entry.value, entry.is_old, a.stats()["quorum_stores_rejected"]) == (b"earlier", True, 1)


def test_one_backup_restores_the_keys(tmp_path):
    with voters(tmp_path, "abc") as nodes:
        nodes[0].agreed("config").put("k", "v", timeout=30)
        until(lambda: nodes[0].stats()["quorum_keys"] == 1)
    for name in "bc":
        shutil.rmtree(tmp_path / name)
    with voters(tmp_path, "abc") as (a, _, c):
        a.wait_for(3, timeout=30)
        a.reset_voters("a", "b", "c", timeout=30)
        assert c.agreed("config").refresh(30).entry("k").is_old


def test_a_voter_that_missed_a_rollback_saves_its_keys_and_rejoins(tmp_path, caplog):
    # No election may follow the backup, or the others could use its term again.
    with voters(tmp_path, "abc", quorum_heartbeat="500ms") as nodes:
        await_votes(nodes)
        nodes[0].agreed("config").put("kept", "v", timeout=30)
        until(lambda: all(node.stats()["quorum_keys"] == 1 for node in nodes))
        witness, restored, absent = sorted(nodes, key=lambda node: "\nbruit_quorum_is_leader 1" not in node.metrics())
        absent.stop()
        backup = (tmp_path / restored.name / "raft").read_bytes()
        # The store learns with each write that the one before is committed.
        for key in ("lost", "also lost"):
            witness.agreed("config").put(key, "v", timeout=30)
        restored.stop()
    (tmp_path / restored.name / "raft").write_bytes(backup)
    with voters(tmp_path, restored.name + absent.name, quorum="a,b,c") as (node, _):
        node.agreed("config").put("later", "v", timeout=30)
    with voters(tmp_path, "abc") as nodes:
        until(lambda: "agreed keys of the abandoned quorum group are saved" in caplog.text, 30)
        await_votes(nodes)
        assert [sorted(node.agreed("config").refresh(30)) for node in nodes] == [["kept", "later"]] * 3
    assert '"lost"' in next((tmp_path / witness.name).glob("agreed-keys-*.jsonl")).read_text()


def test_an_edited_option_changes_the_voters_and_keeps_the_keys(tmp_path, caplog):
    with voters(tmp_path, "a") as (a,):
        a.agreed("config").put("k", "v", timeout=30)
    with voters(tmp_path, "abc") as nodes:
        await_votes(nodes)
        until(lambda: "The edit takes effect" in caplog.text)
        nodes[0].set_voters("b", timeout=30)
    # The option is outdated now, but it was not edited.
    with voters(tmp_path, "bac", quorum="a,b,c") as (b, _, _):
        assert not b.agreed("config").refresh(30).entry("k").is_old
        assert b.voters == ["b"]


def test_a_member_without_a_seat_stores_nothing(tmp_path):
    with voters(tmp_path, "ab", quorum="a") as (_, b):
        b.agreed("config").put("k", "v", timeout=30)
    assert not list((tmp_path / "b").glob("raft*"))


def test_a_full_store_still_locks_shrinks_and_changes_its_voters(tmp_path):
    with voters(tmp_path, "ab", quorum="a", quorum_max_bytes="300KiB", quorum_max_write="256KiB") as (a, b):
        keys = b.agreed("config")
        keys.put("large", bytes(256 << 10), timeout=30)
        with pytest.raises(bruit.LimitError, match="quorum_max_bytes"):
            keys.put("more", bytes(100 << 10))
        keys.put("large", bytes(255 << 10))
        with b.lock("job", timeout=30):
            a.set_voters("b", timeout=30)
        assert len(a.agreed("config").refresh()["large"]) == 255 << 10


def test_unacknowledged_writes_apply_in_call_order_even_before_a_leave(tmp_path):
    with voters(tmp_path, "ab", quorum="a") as (a, b):
        keys = b.agreed("config")
        keys.put("k", "first", timeout=30)
        for number in range(1000):
            keys.put("k", str(number), timeout=0)
        b.leave(timeout=30)
        assert a.agreed("config").refresh()["k"] == b"999"


def test_a_transaction_of_too_many_keys_is_refused(tmp_path):
    with voters(tmp_path, "a") as (a,), pytest.raises(bruit.TooBigError, match="1025 keys"):
        a.agreed("c").write({str(number): "" for number in range(1025)})


def test_voters_with_unusable_directories_start_no_empty_group(tmp_path):
    with voters(tmp_path, "abc") as nodes:
        nodes[0].agreed("config").put("k", "v", timeout=30)
    (tmp_path / "file").touch()
    with voters(tmp_path / "file", "abc", quorum_heartbeat="20ms") as nodes:
        with pytest.raises(bruit.NoQuorumError):
            nodes[0].agreed("config").get("k", consistent=True, timeout=2)
        with pytest.raises(bruit.StateError, match="data_dir was unusable"):
            nodes[0].reset_voters("a")
        with bruit.Node("d", bind="127.0.0.1:0", quorum="a,b,c", quorum_heartbeat="20ms", seeds=nodes[0].address) as client:
            client.settled(30)
            with pytest.raises(bruit.StateError, match="cannot use its data_dir"):
                client.reset_voters("d")


@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
@pytest.mark.parametrize("reads", ["1+", "1..6"])
def test_read_errors_do_not_make_a_sole_voter_start_over(tmp_path, reads):
    with voters(tmp_path, "a") as (a,):
        a.agreed("config").put("k", "v", timeout=30)
    store = tmp_path.resolve() / "a" / "raft"
    before = store.read_bytes()
    failing = ["strace", "-f", "-o", tmp_path / "trace", "-P", store, "-e", f"inject=pread64:error=EIO:when={reads}"]
    run = subprocess.run([*failing, sys.executable, "-c", READER, store.parent], capture_output=True, text=True, timeout=120)
    assert "cannot be read" in run.stderr and "NoQuorumError" in run.stderr, run
    assert store.read_bytes() == before


def test_a_renamed_sole_voter_keeps_its_keys(tmp_path):
    for old, new in "ab", "bc":
        with voters(tmp_path, old) as (node,):
            node.agreed("config").put(old, "v", timeout=30)
        (tmp_path / old).rename(tmp_path / new)
    with voters(tmp_path, "cde") as nodes:
        assert sorted(nodes[2].agreed("config").refresh(30)) == ["a", "b"]
    assert sorted(file.name for file in (tmp_path / "c").glob("raft*")) == ["raft", "raft.old", "raft.old.2"]


def test_a_renamed_sole_voter_without_keys_does_not_outrank_one_with_keys(tmp_path):
    with voters(tmp_path, "x") as (x,), voters(tmp_path, "y") as (y,):
        x.agreed("config").put("k", "v", timeout=30)
        for _ in range(10):
            with y.lock("lock", timeout=30):
                pass
    (tmp_path / "x").rename(tmp_path / "a"), (tmp_path / "y").rename(tmp_path / "b")
    with voters(tmp_path, "abc") as nodes:
        assert list(nodes[2].agreed("config").refresh(30)) == ["k"]


def test_a_running_group_does_not_displace_the_store_of_a_renamed_sole_voter(tmp_path, caplog):
    with voters(tmp_path, "x") as (x,), voters(tmp_path, "abc") as nodes:
        x.agreed("config").put("k", "v", timeout=30)
        await_votes(nodes)
    (tmp_path / "x" / "raft").replace(tmp_path / "a" / "raft")
    with voters(tmp_path, "abc"):
        until(lambda: "has the keys of another quorum group" in caplog.text, 30)
    (tmp_path / "a" / "raft").replace(tmp_path / "x" / "raft")
    with voters(tmp_path, "x") as (x,):
        assert list(x.agreed("config").refresh(30)) == ["k"]


def test_doctor_reports_the_keys_of_a_renamed_voter_without_a_seat(tmp_path):
    with voters(tmp_path, "x") as (x,):
        x.agreed("config").put("k", "v", timeout=30)
    with voters(tmp_path, "a") as (a,):
        await_votes([a])
        with bruit.Node("y", bind="127.0.0.1:0", quorum="a", data_dir=tmp_path / "x", seeds=a.address):
            doctor = [sys.executable, "-m", "bruit", "doctor", "--address", a.address]
            until(lambda: "keys from a former name" in subprocess.run(doctor, capture_output=True, text=True).stdout, 60)
        # The remedy that it names.
        with bruit.Node("x", bind="127.0.0.1:0", quorum="a", data_dir=tmp_path / "x", seeds=a.address) as x:
            assert list(x.agreed("config").refresh(30)) == ["k"]


def test_renamed_voters_resume_once_their_names_are_restored(tmp_path):
    with voters(tmp_path, "abc") as nodes:
        await_votes(nodes)
        nodes[0].agreed("config").put("k", "v", timeout=30)
    for old, new in zip("abc", "xyz"):
        (tmp_path / old).rename(tmp_path / new)
    with voters(tmp_path, "xyz") as nodes:
        nodes[0].wait_for(3, timeout=30)
    for old, new in zip("xyz", "abc"):
        (tmp_path / old).rename(tmp_path / new)
    with voters(tmp_path, "abc") as nodes:
        assert not nodes[0].agreed("config").refresh(30).entry("k").is_old


@pytest.mark.parametrize("recovery", ["auto", "manual"])
def test_remounted_stores_do_not_revive_a_replaced_group(tmp_path, recovery, caplog):
    def recover(nodes):
        if recovery == "manual":
            until(lambda: "call reset_voters" in caplog.text, 30)
            nodes[0].reset_voters("a", "b", "c", timeout=30)
        await_votes(nodes)

    with voters(tmp_path, "abc") as nodes:
        await_votes(nodes)
    for name in "bc":
        (tmp_path / name / "raft").rename(tmp_path / f"unmounted-{name}")
    with voters(tmp_path, "abc", quorum_recovery=recovery) as nodes:
        recover(nodes)
        nodes[0].agreed("config").put("k", "v", timeout=30)
        until(lambda: b"config" in (tmp_path / "a" / "raft").read_bytes(), 30)
    caplog.clear()
    for name in "bc":
        (tmp_path / f"unmounted-{name}").replace(tmp_path / name / "raft")
    with voters(tmp_path, "abc", quorum_recovery=recovery) as nodes:
        recover(nodes)
        assert list(nodes[1].agreed("config").refresh(30)) == ["k"]


def test_a_restart_does_not_revive_a_defeated_group(tmp_path, caplog):
    with voters(tmp_path, "a") as (a,), voters(tmp_path, "b") as (b,):
        for node in (a, b):
            node.agreed("config").put(node.name, "v", timeout=30)
        b.join([a.address])
        until(lambda: a.voters == b.voters, 30)
        winner, loser = "ab" if a.voters == ["a"] else "ba"
    with voters(tmp_path, loser, quorum=winner) as (node,):
        until(lambda: "its group has lost to another" in caplog.text, 30)
        assert node.voters == [winner]
    with voters(tmp_path, loser) as (node,):
        assert list(node.agreed("config").refresh(30)) == [loser]


def test_an_unused_group_yields_to_a_stored_one_without_a_majority(tmp_path):
    with voters(tmp_path, "abc") as nodes:
        await_votes(nodes)
        nodes[0].agreed("config").put("k", "v", timeout=30)
        until(lambda: b"config" in (tmp_path / "a" / "raft").read_bytes(), 30)
    with voters(tmp_path, "x") as (x,), voters(tmp_path, "a", quorum="a,b,c") as (a,):
        await_votes([x])
        a.join(x.address)
        until(lambda: sorted(x.voters) == ["a", "b", "c"], 30)
        with pytest.raises(bruit.NotFoundError, match="would have no majority"):
            x.set_voters("a", "c")


@pytest.mark.parametrize("fails_first", [False, pytest.param(True, marks=pytest.mark.unix("it moves a directory in use"))])
def test_voters_that_a_reset_has_replaced_save_their_keys(tmp_path, fails_first, caplog):
    with voters(tmp_path, "abc") as nodes:
        await_votes(nodes)
    with voters(tmp_path, "bc", quorum="a,b,c") as (b, _):
        b.agreed("config").put("k", "not on a", timeout=30)
    with voters(tmp_path, "a", quorum="a,b,c") as (a,), voters(tmp_path, "b", quorum="a,b,c") as (b,):
        a.reset_voters("a", timeout=30)
        if fails_first:
            (tmp_path / "b").rename(tmp_path / "away")
        b.join(a.address)
        if fails_first:
            until(lambda: "could not be saved" in caplog.text, 30)
            (tmp_path / "away").rename(tmp_path / "b")
        [saved] = until(lambda: list((tmp_path / "b").glob("agreed-keys-*.jsonl")), 30)
        assert "not on a" in saved.read_text()


@pytest.mark.unix("a limit on the size of files")
def test_a_voter_continues_in_its_file_after_a_failed_write(tmp_path, script):
    program = """
        import os, resource, sys, bruit
        with bruit.Node("a", bind="127.0.0.1:0", quorum="a", data_dir=sys.argv[1]) as node:
            keys, limits = node.agreed("config"), resource.getrlimit(resource.RLIMIT_FSIZE)
            keys.put("first", "v", timeout=30)
            with open(sys.argv[1] + "/raft") as file:
                resource.setrlimit(resource.RLIMIT_FSIZE, (100, limits[1]))
                while not node.stats()["quorum_flush_failures"]:
                    try:
                        keys.put("second", "v", timeout=0.1)
                    except bruit.BruitError:
                        pass
                resource.setrlimit(resource.RLIMIT_FSIZE, limits)
                keys.put("third", "v", timeout=30)
                print("links", os.fstat(file.fileno()).st_nlink)
    """
    assert script(program, str(tmp_path)).expect("links", 60) == "1"
