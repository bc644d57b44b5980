"""Durable voters in processes of their own, which are paused, killed and restored from backups."""

from __future__ import annotations

import json
import shutil
import signal
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Callable

import bruit
import pytest
from conftest import Script, alone, until

VOTERS = {"a", "b", "c"}
OPTIONS = {"quorum": "a,b,c", "quorum_lease": "2s", "quorum_heartbeat": "20ms", "quorum_recovery": "manual"}
TIMEOUT = 30.0

# Reports its status on SIGUSR1.
MEMBER = """
    import json, signal, sys
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    import bruit

    with bruit.Node(sys.argv[1], profile="local", **json.loads(sys.argv[2])) as node:
        if sys.argv[1] == "holder":
            node.lock("job").acquire()
        print("up", node.address)
        while signal.sigwait([signal.SIGUSR1]):
            leads = any(line.startswith("bruit_quorum_is_leader") and line.endswith(" 1") for line in node.metrics().splitlines())
            print("status", json.dumps({"leads": leads, "ready": node.is_ready_voter, **node.stats()}))
"""


class Group:
    """Member processes, and a non-voting client in this process."""

    def __init__(self, script: Callable[..., Script], directory: Path, client: bruit.Node) -> None:
        self.client = client
        self.members: dict[str, Script] = {}
        self._script, self._directory = script, directory

    def start(self, name: str, **options: Any) -> None:
        defaults = {"bind": "127.0.0.1:0", "seeds": [self.client.address], "data_dir": str(self._directory / name)}
        options = {**OPTIONS, **defaults, **options}
        self.members[name] = self._script(MEMBER, name, json.dumps(options))
        self.members[name].expect("up", TIMEOUT)

    def kill(self, name: str) -> None:
        self.members[name].process.kill()
        self.members[name].process.wait()

    def status(self, name: str) -> Any:
        self.members[name].send(signal.SIGUSR1)
        return json.loads(self.members[name].expect("status"))

    def await_leader(self, among: Iterable[str]) -> str:
        return str(until(lambda: next((name for name in among if self.status(name)["leads"]), None), TIMEOUT))

    def await_voters(self) -> None:
        until(lambda: all(self.status(name)["ready"] for name in VOTERS), TIMEOUT)


@pytest.fixture
def group(script: Callable[..., Script], tmp_path: Path) -> Iterator[Group]:
    with alone("client", **OPTIONS) as client:
        group = Group(script, tmp_path, client)
        for name in sorted(VOTERS):
            group.start(name)
        group.await_voters()
        yield group


@pytest.mark.unix("signals between processes")
@pytest.mark.slow
def test_a_silent_holders_lease_ends_although_the_leader_keeps_changing(group: Group) -> None:
    def take_over() -> None:
        with group.client.lock("job", timeout=TIMEOUT):
            pass

    group.start("holder")
    group.members["holder"].pause()
    with ThreadPoolExecutor() as pool:
        taken = pool.submit(take_over)
        # No leader lasts for a lease, so the waiter would time out if each one restarted the leases.
        while not taken.done():
            leader = group.await_leader(VOTERS)
            group.members[leader].pause()
            group.await_leader(VOTERS - {leader})
            group.members[leader].resume()
            group.client.agreed("keys").refresh(TIMEOUT)
        taken.result()


@pytest.mark.unix("signals between processes")
@pytest.mark.slow
def test_a_voter_restored_from_a_backup_rejoins_as_a_learner_and_nothing_is_lost(group: Group, tmp_path: Path) -> None:
    keys = group.client.agreed("keys")
    keys.put("before", "1", timeout=TIMEOUT)
    witness = group.await_leader(VOTERS)
    restored, stale = sorted(VOTERS - {witness})
    group.kill(restored)
    shutil.copytree(tmp_path / restored, tmp_path / "backup")
    group.start(restored)
    group.await_voters()

    # After the restore only the witness has this write, so the other two must not form a majority.
    group.kill(stale)
    keys.put("after", "2", timeout=TIMEOUT)
    group.kill(restored)
    shutil.rmtree(tmp_path / restored)
    (tmp_path / "backup").rename(tmp_path / restored)
    group.start(restored)
    until(lambda: group.status(restored)["quorum_stores_rejected"], TIMEOUT)
    assert not group.status(restored)["ready"]

    group.start(stale)
    group.await_voters()
    # Promotions commit before this write does.
    keys.put("promoted", "3", timeout=TIMEOUT)
    group.kill(witness)
    assert dict(keys.refresh(TIMEOUT)) == {"before": b"1", "after": b"2", "promoted": b"3"}
    assert [group.status(name)["quorum_recoveries"] for name in (restored, stale)] == [0, 0]


@pytest.mark.unix("signals between processes")
def test_a_holder_finds_a_restarted_voter_that_knows_no_member(script: Callable[..., Script], tmp_path: Path) -> None:
    options = {"quorum": "a", "quorum_lease": "5s", "heal_interval": "1h"}
    with alone("client", **options) as client:
        group = Group(script, tmp_path, client)
        # Other tests use other addresses, so the port stays free during the restart.
        group.start("a", bind="127.0.41.1:0", **options)
        with client.lock("job", timeout=TIMEOUT) as lock:
            address = client.member("a").address
            group.kill("a")
            group.start("a", bind=address, seeds=[], **options)
            assert client.agreed("keys").put("k", "v", while_holding=lock, timeout=TIMEOUT) > lock.fence
