"""Each check rejects a hand-built bad history, and accepts the closest legal one."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from random import Random

import pytest

from .checks import churn, coverage, keys, locks, logs, maps, stores, transactions
from .checks.durability import SAVE_DELAY, Durability
from .history import Finding, History, Record, Recorder, Stage
from .nemesis import FAULTS, schedule

MEMBERS = list("abcde")
END = 1000.0


def at(t: float, kind: str, run: str = "controller", **fields: object) -> Record:
    return {"t": t, "kind": kind, "run": run, "member": run.partition(".")[0], **fields}


def history(*records: Record) -> History:
    """A cluster that has formed. Besides its members there are a stray run, one without a disk, and one of an old release."""
    runs = [f"{member}.1" for member in [*MEMBERS, "stray", "script", "old"]]
    started = [at(0, "started", of=r, durable=r != "script.1", trusted=r != "old.1", stray=r == "stray.1") for r in runs]
    return History([*started, at(0, "era", era=0), checkpoint(0.5), *records])


def checkpoint(t: float) -> Record:
    return at(t, "checkpoint", call=t - 0.1, members=MEMBERS)


def kinds(findings: Iterable[Finding]) -> list[str]:
    return [finding.kind for finding in findings]


# Churn


@pytest.mark.parametrize(("count", "expected"), [(0, ["wrong count"]), (1, []), (2, []), (3, ["wrong count"])])
def test_a_durable_addition_counts_once_after_all_are_killed(count: int, expected: list[str]) -> None:
    attempts = [at(1, "count_attempt", "a.1", id=name) for name in "xy"]
    kills = [at(3, "loss", of=member, since=0, disk=False) for member in MEMBERS]
    records = history(*attempts, at(2, "count_acked", "a.1", id="x", others="durable"), *kills)
    assert kinds(churn.check_counts(records, Durability(records), END, {"a": {"count": count}})) == expected


@pytest.mark.parametrize(("stale", "expected"), [("", []), ("online", ["wrong presence"]), ("marks", ["lost early write"])])
def test_a_run_leaves_neither_its_presence_nor_its_mark(stale: str, expected: list[str]) -> None:
    copy = {"run": "a.2", "online": ["a.2"], "marks": ["a.2"], stale: ["a.1", "a.2"]}
    assert kinds(churn.check_runs(history({**checkpoint(1), "runs": {"a": "a.1"}}), {"a": copy})) == expected


# Locks


def held(run: str, token: int, *times: float, lock: str = "job") -> list[Record]:
    return [at(t + 0.001, "held", run, lock=lock, grant=f"{run}/{lock}/{times[0]}", token=token, call=t) for t in times]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([*held("a.1", 1, 1, 2), *held("b.1", 2, 3, 4)], []),
        ([*held("a.1", 1, 1, 3.5), *held("b.1", 2, 3, 4)], ["two holders"]),
        ([*held("a.1", 1, 1, 9), *held("b.1", 2, 3), *held("c.1", 3, 10)], ["two holders"]),
        ([*held("a.1", 2, 1, 2), *held("b.1", 1, 3, 4)], ["fencing token"]),
        ([*held("a.1", 1, 1, 2), *held("a.1", 1, 3, 4)], ["fencing token"]),
        ([*held("a.1", 1, 1, 4), *held("b.1", 2, 2, 3, lock="other")], []),
        ([*held("a.1", 1, 1, 4), *held("stray.1", 2, 2, 3)], []),
        ([*held("a.1", 1, 1, 4), at(2, "leave_attempt", "a.1"), *held("b.1", 2, 3)], ["two holders"]),
        ([*held("old.1", 1, 1, 4), at(2, "leave_attempt", "old.1"), *held("b.1", 2, 3)], []),
        ([*held("a.1", 1, 1, 4), at(2, "majority_lost"), *held("b.1", 2, 3)], ["two holders"]),
    ],
)
def test_grants_follow_each_other_with_growing_tokens(records: list[Record], expected: list[str]) -> None:
    assert kinds(locks.check(history(*records))) == expected


def test_a_holder_that_is_paused_inside_check_is_no_finding() -> None:
    paused = at(9, "held", "a.1", lock="job", grant="paused", token=1, call=1)
    assert kinds(locks.check(history(paused, *held("b.1", 2, 5, 6)))) == []


# Agreed keys


def put(t: float, value: str, result: str | None = "key_written", key: str = "0/x", **condition: str | None) -> list[Record]:
    attempt = at(t, "key_attempt", "a.1", key=key, value=value, **condition)
    return [attempt, at(t + 0.5, result, "a.1", key=key, value=value)] if result else [attempt]


def read(t: float, value: str | None, key: str = "0/x", run: str = "b.1", consistent: bool = False) -> Record:
    return at(t + 0.1, "key_read", run, key=key, value=value, call=t, consistent=consistent)


LOST_MAJORITY = [at(2, "majority_lost"), at(4, "era", era=1)]


@pytest.mark.parametrize(
    ("records", "is_legal"),
    [
        pytest.param([*put(1, "v"), read(2, "v")], True, id="read after write"),
        pytest.param([*put(1, "v"), read(1.1, None), read(1.3, "v")], True, id="reads during a write"),
        pytest.param([*put(1, "v"), read(1.1, "v"), read(1.3, None)], False, id="reads that go backwards"),
        pytest.param([*put(1, "v"), read(3, None)], False, id="lost write"),
        pytest.param([*put(1, "v"), *put(2, "w"), read(3, "v")], False, id="stale read"),
        pytest.param([*put(1, "v"), read(1.1, "v"), read(1.3, "v", consistent=True)], True, id="consistent read"),
        pytest.param([*put(1, "v"), read(1.1, "v"), read(1.3, None, consistent=True)], False, id="stale consistent read"),
        pytest.param([*put(1, "v", expected=None), *put(1, "w", expected=None)], False, id="two winners of a cas"),
        pytest.param([*put(1, "v", None), *put(2, "w"), read(3, "w"), read(9, "v")], True, id="timed-out write lands late"),
        pytest.param([*put(1, "v", None), read(2, "v"), *put(3, "w"), read(9, "v")], False, id="write applied twice"),
        pytest.param([*put(1, "v", "key_refused", expected=None), read(2, "v")], False, id="refused write is read"),
        pytest.param([*put(1, "v"), *LOST_MAJORITY, read(3, None), read(5, None)], True, id="lost with the majority"),
        pytest.param([*put(1, "v"), read(1.7, None), *LOST_MAJORITY], False, id="lost before the majority"),
        pytest.param([*LOST_MAJORITY, *put(5, "v", key="1/x"), read(6, None, "1/x")], False, id="lost in the next era"),
        pytest.param([*put(1.8, "v"), read(1.85, "v"), *LOST_MAJORITY], True, id="write that spans the split"),
        pytest.param([*put(1, "v"), read(3, None, run="stray.1")], True, id="read in a second group"),
    ],
)
def test_agreed_keys_are_linearizable_within_an_era(records: list[Record], is_legal: bool) -> None:
    assert kinds(keys.check(history(*records), END)) == ([] if is_legal else ["not linearizable"])


def test_a_finding_names_the_operation_that_cannot_be_explained() -> None:
    (finding,) = keys.check(history(*put(1, "v"), read(2, "v"), read(3, None), read(4, "v")), END)
    assert "the read of None by b.1 at 3.000" in finding.detail


# Transactions


def committed(revision: int, value: str, key: str = "0/x", run: str = "a.1") -> Record:
    return at(1, "committed", run, key=key, value=value, revision=revision)


def watched(*changes: tuple[int, str | None], since: int = 0, run: str = "b.1") -> Record:
    """A change without a value is a gap."""
    listed = [[revision, value and "0/x", value] for revision, value in changes]
    return at(3, "changes_read", run, watch=run, key="0/", since=since, changes=listed)


def transaction_findings(*records: Record) -> list[str]:
    return kinds(transactions.check(history(*records), END))


@pytest.mark.parametrize(
    ("values", "is_legal"), [(["v", "v"], True), ([None, None], True), (["w", "v"], False), (["v", None], False)]
)
def test_no_reader_sees_half_a_transaction(values: list[str | None], is_legal: bool) -> None:
    found = transaction_findings(*LOST_MAJORITY, at(3, "row_read", "b.1", values=values))
    assert found == ([] if is_legal else ["partial transaction"])


@pytest.mark.parametrize(
    ("applied", "is_legal"), [("pqr", True), ("pr", True), ("zpq", True), ("qp", False), ("prq", False), ("pp", False)]
)
def test_unacknowledged_writes_of_one_run_apply_in_call_order(applied: str, is_legal: bool) -> None:
    calls = (1, "a.1", "pq"), (2, "a.1", "r"), (2.5, "a.2", "z")
    bursts = [at(t, "burst_attempt", run, values=list(values)) for t, run, values in calls]
    assert transaction_findings(*bursts, watched(*enumerate(applied, 1))) == ([] if is_legal else ["call order"])


REFUSED = at(1, "guarded_refused", "a.1", key="0/x", value="old")


@pytest.mark.parametrize(
    ("records", "is_legal"),
    [
        pytest.param([committed(3, "old"), committed(4, "new")], True, id="in the order of the grants"),
        pytest.param([committed(3, "new"), committed(4, "old")], False, id="after a later holder"),
        pytest.param([watched((3, "new"), (4, "old"))], False, id="the same without acknowledgements"),
        pytest.param([committed(3, "new", "0/y"), committed(4, "old")], True, id="another lock"),
        pytest.param([committed(3, "new", run="stray.1"), committed(4, "old")], True, id="in a second group"),
        pytest.param([REFUSED, watched((4, "new"))], True, id="refused"),
        pytest.param([REFUSED, watched((3, "old"), (4, "new"))], False, id="refused but applied"),
    ],
)
def test_a_guarded_write_never_lands_after_a_later_holders(records: list[Record], is_legal: bool) -> None:
    attempts = [at(0.7, "guarded_attempt", value=value, token=token) for value, token in (("old", 1), ("new", 2))]
    assert transaction_findings(*attempts, *records) == ([] if is_legal else ["guarded write"])


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([watched((2, "p"), (4, "q")), watched((6, "r"))], []),
        ([watched((4, "q"), since=2)], []),
        ([watched((2, "p"), since=2)], ["watch order"]),
        ([watched((2, "p"), (4, "q"), (2, "p"))], ["watch order"]),
        ([watched((2, "p")), watched((6, "r"))], ["unreported gap"]),
        ([watched((2, "other"))], ["unreported gap"]),
        ([watched((4, None), (6, "r"))], []),
        ([watched((3, None), (6, "r"))], ["unreported gap"]),
        ([watched((1, "unacknowledged"), run="c.1"), watched((2, "p"))], ["unreported gap"]),
        ([*LOST_MAJORITY, watched((6, "r"))], []),
    ],
)
def test_a_watch_yields_every_write_in_order_or_a_gap(records: list[Record], expected: list[str]) -> None:
    assert transaction_findings(committed(2, "p"), committed(4, "q"), committed(6, "r"), *records) == expected


# Maps


def entry(t: float, stage: Stage, others: str | None, run: str = "a.1") -> list[Record]:
    records = [at(t, "map_attempt", run, id=str(t), key="k", stage=stage), at(t + 0.01, "map_written", run, id=str(t))]
    return [*records, at(t + 0.1, "map_acked", run, id=str(t), others=others)] if others else records


def killed(t: float, members: Iterable[str], since: float = 0, disk: bool = False) -> list[Record]:
    return [at(t, "loss", of=member, since=since, disk=disk) for member in members]


CREATED = entry(1, Stage.CREATED, "majority")
SCRIPT = [*entry(1, Stage.CREATED, None, "script.1"), at(2, "left", "script.1", call=1.5), *killed(2.1, ["script"], disk=True)]


@pytest.mark.parametrize(
    ("records", "may_be_lost"),
    [
        pytest.param(CREATED, False, id="acknowledged"),
        pytest.param(entry(1, Stage.CREATED, None), True, id="not acknowledged"),
        pytest.param([*CREATED, *killed(2, "ab")], False, id="a minority is killed"),
        pytest.param([*CREATED, *killed(2, "abc")], True, id="a majority is killed"),
        pytest.param([*CREATED, *killed(2, "ab"), *killed(3, "c", since=2)], False, id="a later run is killed"),
        pytest.param([*entry(1, Stage.CREATED, "all"), *killed(2, "abcd")], False, id="all but one are killed"),
        pytest.param([at(0.7, "leaving", of=m) for m in "de"] + [*CREATED, *killed(2, "ab")], True, id="a smaller set"),
        pytest.param([*CREATED, checkpoint(2), *killed(3, "abcd")], False, id="everybody had it"),
        pytest.param([*CREATED, checkpoint(2), *killed(3, MEMBERS)], True, id="the last moments"),
        pytest.param([*CREATED, checkpoint(2), *killed(3 + SAVE_DELAY, MEMBERS)], False, id="saved long ago"),
        pytest.param([*CREATED, checkpoint(2), checkpoint(50), *killed(60, MEMBERS, disk=True)], True, id="nobody has a disk"),
        pytest.param(
            [*CREATED, checkpoint(2), *killed(40, "ab", disk=True), checkpoint(50), *killed(60, "cde", disk=True)],
            False,
            id="members without disks restart in turn",
        ),
        pytest.param(SCRIPT, False, id="graceful exit"),
        pytest.param([*SCRIPT, *killed(3, "a")], True, id="the heir of an exit may be killed"),
        pytest.param(entry(1, Stage.CREATED, "majority", "old.1"), True, id="acknowledged by an old release"),
    ],
)
def test_a_map_write_may_be_lost_only_with_all_its_promised_copies(records: list[Record], may_be_lost: bool) -> None:
    assert map_findings(records, {}) == ([] if may_be_lost else ["lost map write"])
    assert map_findings(records, {"k": Stage.CREATED}) == []


def test_a_map_key_never_moves_backwards() -> None:
    overwritten = [*CREATED, *entry(2, Stage.OVERWRITTEN, "majority")]
    assert map_findings(overwritten, {"k": Stage.CREATED}) == ["lost map write"]
    assert map_findings([*overwritten, *entry(3, Stage.DELETED, "all")], {"k": Stage.OVERWRITTEN}) == ["deleted key returned"]
    assert map_findings([*overwritten, *entry(3, Stage.DELETED, None)], {"k": Stage.OVERWRITTEN}) == []
    assert map_findings([*overwritten, *entry(3, Stage.DELETED, None)], {}) == []
    assert map_findings([], {"k": Stage.CREATED}) == ["phantom write"]


def map_findings(records: list[Record], entries: dict[str, int]) -> list[str]:
    whole = history(*records)
    return kinds(maps.check_replicas(whole, Durability(whole), END, {"e": entries}))


def test_a_clean_restart_reloads_what_the_replica_showed() -> None:
    def reloaded(before: dict[str, int], after: dict[str, int], *records: Record) -> list[str]:
        restart = at(6, "stopped", "a.1", entries=before, call=5), at(7, "opened", "a.2", entries=after)
        return kinds(maps.check_reloads(history(*records, *restart)))

    assert reloaded({"k": 1}, {"k": 1}) == reloaded({"k": 1}, {"k": 2, "new": 1}) == []
    assert reloaded({"k": 1}, {}) == reloaded({"k": 2}, {"k": 1}) == ["not saved"]
    assert reloaded({}, {"k": 2}, *entry(1, Stage.DELETED, None)) == ["not saved"]


# Logs


def batch(t: float, name: str, run: str = "a.1") -> list[Record]:
    return [at(t, "log_attempt", run, id=name, size=2, writer=run), at(t + 0.01, "log_written", run, id=name)]


SCRIPT_BATCH = [*batch(1, "p", "script.1"), *killed(2, ["script"], disk=True)]


@pytest.mark.parametrize(
    ("records", "events", "expected"),
    [
        ([*batch(1, "p"), *batch(2, "q")], ["p 0", "p 1", "q 0", "q 1"], []),
        ([*batch(1, "p"), *batch(2, "q")], ["q 0", "q 1", "p 0", "p 1"], ["log order"]),
        (batch(1, "p"), ["p 0", "p 1", "p 1"], ["log order"]),
        (batch(1, "p")[:1], ["p 0"], ["partial batch"]),
        (batch(1, "p")[:1], [], []),
        ([*batch(1, "p"), *killed(2, MEMBERS)], [], ["lost log event"]),
        ([*batch(1, "p"), *killed(2, "a", disk=True)], [], []),
        (SCRIPT_BATCH, [], []),
        ([*SCRIPT_BATCH, at(1.5, "log_acked", "script.1", id="p", others="majority")], [], ["lost log event"]),
        ([], ["p 0"], ["phantom write"]),
    ],
)
def test_a_log_keeps_whole_batches_in_order(records: list[Record], events: list[str], expected: list[str]) -> None:
    whole = history(*records)
    assert kinds(logs.check_replicas(whole, Durability(whole), END, {"e": events})) == expected


@pytest.mark.parametrize(
    ("spans", "expected"),
    [
        ([("v", 7, 9, 0), ("w", 1, 1, 0), ("v", 10, 12, 0)], []),
        ([("v", 1, 3, 0), ("v", 9, 9, 0)], ["unreported gap"]),
        ([("v", 1, 3, 0), ("v", 9, 9, 4)], ["unreported gap"]),
        ([("v", 1, 3, 0), ("v", 9, 9, 5)], []),
        ([("v", 1, 3, 0), ("w", 1, 1, 0), ("w", 4, 4, 7), ("v", 9, 9, 0)], []),
        ([("v", 1, 3, 0), ("v", 9, 9, 0), ("w", 1, 1, 5)], ["unreported gap"]),
        ([("v", 1, 3, 0), ("w", 1, 1, -1), ("v", 9, 9, 0)], []),
        ([("v", 1, 3, 0), ("v", 3, 4, 0)], ["log order"]),
    ],
)
def test_a_reader_is_told_of_every_event_that_it_skips(spans: list[tuple[str, int, int, int]], expected: list[str]) -> None:
    assert kinds(logs.check_gaps(history(at(1, "feed_read", "a.1", spans=spans)))) == expected


# Stores and clients

# Without stores, so many losses would excuse the batch.
CONFIRMED = [
    at(0, "stores"),
    batch(1, "p", "script.1")[0],
    at(2, "log_acked", "script.1", id="p", others="append"),
    *killed(3, [*MEMBERS, "script"], disk=True),
]


def delivered(event: str, attempt: int, is_acked: bool = False) -> Record:
    return at(4, "delivered", "a.1", id=event, attempt=attempt, is_acked=is_acked)


@pytest.mark.parametrize(("call", "events", "expected"), [(1.5, [], []), (4, [], ["lost log event"]), (4, ["p 0", "p 1"], [])])
def test_a_client_sees_what_was_confirmed_before_it_opened(call: float, events: list[str], expected: list[str]) -> None:
    assert kinds(stores.check_openings(history(*CONFIRMED, at(5, "seen", call=call, entries={}, events=events)))) == expected


@pytest.mark.parametrize(
    ("attempt", "expected"), [(2, []), (1, ["repeated attempt"]), (stores.MAX_ATTEMPTS + 1, ["too many attempts"])]
)
def test_each_delivery_has_an_attempt_of_its_own(attempt: int, expected: list[str]) -> None:
    assert kinds(stores.check_attempts(history(delivered("p 0", 1), delivered("p 0", attempt)))) == expected


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([delivered("p 1", 1, is_acked=True)], []),
        ([delivered("p 1", 1), at(5, "dead_letter", id="p 1")], []),
        ([delivered("p 1", 1)], ["lost job"]),
        ([at(5, "dead_letter", id="p 1")], ["lost job"]),
    ],
)
def test_a_confirmed_event_is_delivered_and_finished(records: list[Record], expected: list[str]) -> None:
    assert kinds(stores.check_jobs(history(*CONFIRMED, delivered("p 0", 1, is_acked=True), *records), END)) == expected


# The harness


def test_a_run_that_did_too_little_fails() -> None:
    enough = {"steps": 4, **dict.fromkeys(coverage.REQUIRED, 4 * coverage.MINIMUM)}
    assert coverage.check(enough) == []
    idle = {**enough, **dict.fromkeys(coverage.REQUIRED_WITH_TRANSACTIONS, 0)}
    assert coverage.check(idle) == [] != coverage.check(idle, has_transactions=True)
    assert kinds(coverage.check({**enough, "grants": 3})) == kinds(coverage.check({**enough, "steps": 1})) == ["vacuous run"]


def test_a_record_is_loaded_once_and_only_when_it_is_complete(tmp_path: Path) -> None:
    record, loaded = Recorder(tmp_path, "a", "a.1"), History()
    record("stall", seconds=1)
    record.close()
    for piece, expected in ('{"t": 0, "kind": "sta', [1]), ('ll", "seconds": 2}\n', [2, 1]):
        with (tmp_path / "a.1.jsonl").open("a") as file:
            file.write(piece)
        loaded.load(tmp_path)
        assert [stall["seconds"] for stall in loaded["stall"]] == expected


def test_schedules_follow_from_their_seeds_and_reach_every_quick_fault() -> None:
    first, second = ([schedule(Random(seed), list(FAULTS)) for seed in range(30)] for _ in range(2))
    assert first == second
    assert {step[-1] for steps in first for step in steps} == {name for name, fault in FAULTS.items() if not fault.is_slow}


@pytest.mark.parametrize(
    ("event", "position", "missing", "expected"),
    [("y", 2, 0, []), ("y", 3, 1, []), ("y", 3, 0, ["unreported gap"]), ("x", 2, 0, ["log order"])],
)
def test_total_order(event: str, position: int, missing: int, expected: list[str]) -> None:
    first = at(1, "ordered_read", "a.1", id="x", position=1, missing=0)
    second = at(2, "ordered_read", "a.1", id=event, position=position, missing=missing)
    assert kinds(logs.check_order(history(first, second))) == expected


@pytest.mark.parametrize(("is_acked", "missing", "expected"), [(True, 0, []), (False, 1, []), (False, 0, ["lost job"])])
def test_jobs(is_acked: bool, missing: int, expected: list[str]) -> None:
    read = at(1, "ordered_read", "a.1", id="x", position=1, missing=0)
    job = at(2, "job", "b.1", id="x", is_acked=is_acked, missing=missing)
    assert kinds(logs.check_jobs(history(read, job), 3)) == expected
