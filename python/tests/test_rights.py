"""Tries every cell of the table of rights in SECURITY.md. BRUIT_UPDATE=1 writes the table, if the tests run serially.

The actor has no `identity_authority`, so it checks nothing itself: what stops it is the other member.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import re

import bruit
import pytest
from authority import Realm, lists
from conftest import until

PAGE = pathlib.Path(__file__).parents[2] / "SECURITY.md"
ACTORS = ["stranger", "key holder", "read-only", "member", "voter", "admin", "revoked"]


class Cell:
    """A host with data, and the actor."""

    def __init__(self, realm, kind):
        self.realm, self.kind = realm, kind
        self.key = bruit.generate_key() if kind == "stranger" else realm.key
        # Only what the actor attempts may count as a refusal, so it sends no probes.
        self.options = {"quorum": "host", "quorum_lease": 1, "probe_interval": 600, "leave_timeout": 0}
        self.host = realm.start("host", "admin", **self.options)
        self.map, self.log = self.host.map("m"), self.host.log("l")
        self.map["k"] = b"secret"
        self.log.append(b"secret")
        bruit.identity(realm.directory / "actor")
        if kind not in ("stranger", "key holder"):
            realm.certify("actor", "admin" if kind == "revoked" else kind)
        if kind == "revoked":
            self.host.revoke(realm.revocation("actor"))

    def connect(self):
        """Starts the actor. Each of the two calls the other."""
        self.actor = self.realm.start("actor", keys=[self.key], identity_authority="", seeds=[self.host.address], **self.options)
        until(lambda: lists(self.actor, "host") or self.refusals(), 30)
        self.is_in = lists(self.host, "actor")
        if not self.is_in:
            with contextlib.suppress(bruit.BruitError):
                self.host.join(self.actor.address, timeout=0.1)
        return self.actor

    def refusals(self):
        stats = self.host.stats()
        return stats["frames_forbidden"] + stats["identities_refused"] + stats["rejected_key"]

    def attempt(self, call, has_worked):
        """Repeats the call until it has worked, or the host has refused something."""
        before = self.refusals() if self.is_in else -1

        def is_decided():
            with contextlib.suppress(bruit.BruitError):
                call()
            return has_worked() or self.refusals() > before

        until(is_decided, 30)
        # The refusal may be of something else, so the call gets time to work.
        with contextlib.suppress(AssertionError):
            until(has_worked, 0.3)
        return bool(has_worked())

    def tool(self, *words):
        return self.realm.tool("actor", self.host, *words, key=self.key).returncode == 0


def join(cell):
    """be listed as a member"""
    cell.connect()
    return lists(cell.host, "actor")


def read(cell):
    """read collections and logs"""
    shared, log = cell.connect().map("m"), cell.actor.log("l")
    if cell.is_in:
        return until(lambda: "k" in shared and log.stats().events == 1, 30)
    return cell.attempt(lambda: None, lambda: "k" in shared or log.stats().events)


def send(cell):
    """send messages"""
    actor, got = cell.connect(), []
    cell.host.on_message("", got.append)
    return cell.attempt(lambda: actor.send("host", b""), lambda: got)


def broadcast(cell):
    """broadcast"""
    actor, got = cell.connect(), []
    cell.host.on_message("", got.append)
    return cell.attempt(lambda: actor.broadcast(b""), lambda: got)


def write(cell):
    """write to collections"""
    shared = cell.connect().map("m")
    return cell.attempt(lambda: shared.put("new", b""), lambda: "new" in cell.map)


def append(cell):
    """append to logs"""
    log = cell.connect().log("l")
    return cell.attempt(lambda: log.append(b""), lambda: cell.log.stats().events > 1)


def lock(cell):
    """take locks"""
    held, got = cell.connect().lock("l"), []
    return cell.attempt(lambda: got.append(held.acquire(timeout=0.5)), lambda: got)


def vote(cell):
    """become a voter"""
    cell.connect()
    with contextlib.suppress(bruit.RefusedError, bruit.NotFoundError):
        cell.host.set_voters("host", "actor", timeout=30)
    return "actor" in cell.host.voters


def set_voters(cell):
    """change the voters"""
    cell.realm.member("other", "voter", cell.host, **cell.options)
    actor = cell.connect()
    return cell.attempt(lambda: actor.set_voters("host", "other", timeout=0.5), lambda: "other" in cell.host.voters)


def change_keys(cell):
    """change the cluster's keys"""
    actor, key = cell.connect(), bruit.generate_key()

    def install():
        actor.install_key(key, everywhere=True, timeout=0.5)
        # A handshake carries the keyring too.
        actor.join(cell.host.address, timeout=0.2)

    return cell.attempt(install, lambda: len(cell.host.keys()[0].keys) > 1)


def get_keys(cell):
    """receive new keys"""
    cell.host.install_key(bruit.generate_key(), everywhere=True)
    actor = cell.connect()
    return cell.attempt(lambda: None, lambda: len(actor.keys()[0].keys) > 1)


def forget(cell):
    """forget members"""
    other, actor = cell.realm.member("other", "member", cell.host, **cell.options), cell.connect()
    until(lambda: lists(actor, "other") or not cell.is_in, 30)
    other.leave(30)
    return cell.attempt(lambda: actor.forget("other"), lambda: not lists(cell.host, "other"))


def tool_read(cell):
    """as a tool, read through any member"""
    return cell.tool("kv", "get", "m", "k")


def use_cache(cell):
    """read and write caches"""
    cache = cell.host.cache("c")
    cache.set("k", b"secret")
    theirs = cell.connect().cache("c", timeout=0.5)
    has_written = cell.attempt(lambda: theirs.set("new", b"1"), lambda: cache.get("new") == b"1")
    with contextlib.suppress(bruit.BruitError):
        return has_written or theirs.get("k") == b"secret"
    return has_written


def consume(cell):
    """take jobs from work queues"""
    own = cell.log.consume("g", timeout=30)
    next(own).ack()
    own.close()
    cell.log.append(b"job")
    until(lambda: cell.log.readers()[0].lag == 1, 30)
    jobs = cell.connect().log("l").consume("g", timeout=0.5)

    def take():
        with contextlib.suppress(StopIteration):
            next(jobs).ack()

    return cell.attempt(take, lambda: cell.log.readers()[0].lag == 0)


def read_agreed(cell):
    """read agreed keys"""
    cell.host.agreed("n").put("k", b"secret", timeout=30)
    keys, got = cell.connect().agreed("n"), []
    return cell.attempt(lambda: got.append(keys.get("k", consistent=True, timeout=0.5)), lambda: b"secret" in got)


def write_agreed(cell):
    """write agreed keys"""
    own = cell.host.agreed("n")
    own.put("k", b"", timeout=30)
    keys = cell.connect().agreed("n")
    return cell.attempt(lambda: keys.put("new", b"1", timeout=0.5), lambda: own.get("new", consistent=True) == b"1")


def tool_snapshot(cell):
    """as a tool, save a snapshot of all agreed keys"""
    cell.host.agreed("n").put("k", b"secret", timeout=30)
    return cell.tool("snapshot", "save", cell.realm.directory / "snapshot")


def tool_cache(cell):
    """as a tool, read a cache entry"""
    cache = cell.host.cache("c")
    cache.set("k", b"secret")
    return cell.tool("data", "read", "c", "k")


def tool_write(cell):
    """as a tool, write in another member's name"""
    return cell.tool("kv", "put", "m", "new", "1") or "new" in cell.map


ACTIONS = [join, read, get_keys, send, broadcast, write, append, lock, vote, set_voters, change_keys, forget, tool_read]
ACTIONS += [use_cache, consume, read_agreed, write_agreed, tool_snapshot, tool_cache]


@pytest.mark.parametrize("action", [*ACTIONS, tool_write])
@pytest.mark.slow
def test_the_table_of_rights_is_true(action, tmp_path):
    row = start = f"| {action.__doc__} |"
    for kind in ACTORS:
        (tmp_path / kind).mkdir()
        with Realm(tmp_path / kind) as realm:
            row += " yes |" if action(Cell(realm, kind)) else " no |"
    if os.environ.get("BRUIT_UPDATE"):
        PAGE.write_text(re.sub(re.escape(start) + ".*", row, PAGE.read_text("utf-8")))
    assert re.findall(re.escape(start) + ".*", PAGE.read_text("utf-8")) == [row]
