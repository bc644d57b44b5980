"""Certificates, revocations and tools under an authority. test_rights.py has what each role may do."""

from __future__ import annotations

import json
import logging
import subprocess
import time

import bruit
import pytest
from authority import Realm, lists
from conftest import until


@pytest.fixture
def realm(tmp_path):
    with Realm(tmp_path) as realm:
        yield realm


def test_a_read_only_member_follows_the_data_and_nobody_waits_for_it(realm):
    a = realm.start("a", "voter", quorum="a", quorum_lease=1)
    shared, log = a.map("m"), a.log("l", one_order=True)
    shared.put("old", b"")
    reader = realm.member("0", "read-only", a, quorum="a")
    copy, events = reader.map("m"), reader.log("l", one_order=True)
    shared.put("brief", b"", ttl=0.05)
    shared.put("new", b"").wait("all", timeout=30)
    log.append(b"1")
    a.agreed("n").put("k", b"v", timeout=30)
    until(lambda: set(copy) == {"old", "new"}, 30)
    assert next(events.follow(timeout=30)).data == b"1"
    assert reader.agreed("n").get("k", consistent=True) == b"v"
    reader.on_message("", lambda message: message.data)
    assert a.request("0", b"?", timeout=30).data == b"?"
    for call in (
        lambda: copy.put("k", b""),
        lambda: events.append(b""),
        lambda: events.consume("g"),
        lambda: reader.send("a", b""),
        lambda: reader.broadcast(b""),
        lambda: reader.lock("l").acquire(timeout=30),
        lambda: reader.agreed("n").put("k", b""),
        lambda: reader.forget("a"),
        lambda: reader.install_key(realm.key, everywhere=True),
    ):
        with pytest.raises(bruit.RefusedError, match="has the role read-only"):
            call()
    reader.leave(30)
    assert reader.stats()["hand_overs_failed"] == 0


def test_a_renewed_certificate_is_reported_as_needing_a_restart(realm):
    a = realm.start("a", "member")
    assert not a.configure()
    realm.certify("a", "voter")
    assert "identity" in a.configure()


def test_a_voter_needs_its_role_to_start(realm):
    with pytest.raises(bruit.RefusedError, match="needs a certificate as voter"):
        realm.start("a", "member", quorum="a")


@pytest.mark.parametrize("options", [{}, {"membership": "partial"}, {"transport": "tcp"}, {"detector": "phi"}], ids=str)
def test_a_revoked_member_is_removed_and_stays_out(realm, options):
    a = realm.start("a", "member", **options)
    b, victim = (realm.member(name, "admin", a, **options) for name in ("b", "victim"))
    # Several pages.
    for name in [*map(str, range(40)), "victim"]:
        a.revoke(realm.revocation(name))
    until(lambda: not lists(a, "victim") and not lists(b, "victim"), 30)
    victim.stop()
    data = realm.directory / "data"
    late = realm.member("late", "member", b, data_dir=data, **options)
    until(lambda: (data / "revocations").exists() and len((data / "revocations").read_text().split()) == 41, 30)
    for node in (a, b, late):
        node.stop()
    for seed in (realm.start("a", **options), realm.start("late", data_dir=data, **options)):
        with pytest.raises(bruit.RefusedError, match="revoked"):
            realm.start("victim", **options).join(seed.address, timeout=30)


@pytest.mark.parametrize("is_revoked", [True, False])
def test_writes_do_not_wait_for_a_revoked_or_demoted_replica(realm, is_revoked):
    a = realm.start("a", "member")
    b = realm.member("b", "member", a)
    shared, copy = a.map("m"), b.map("m")
    shared.put("k", b"1").wait(1, timeout=30)
    assert "k" in copy
    if is_revoked:
        a.revoke(realm.revocation("b"))
    else:
        b.stop()
        realm.member("b", "read-only", a)
    shared.put("k", b"2").wait("all", timeout=30)


def test_only_an_authority_revokes(realm):
    a, file = realm.start("a", "admin"), realm.directory / "a"
    for signer, cluster in ((file, ""), (realm.directory / "authority", "other")):
        with pytest.raises(bruit.AuthError):
            a.revoke(bruit.issue_revocation(signer, bruit.identity(file), cluster=cluster))
    (realm.directory / "b.revocations").write_text("0123\n")
    with pytest.raises(bruit.CorruptError, match="line 1"):
        realm.start("b", "member")


def test_a_flipped_digit_in_a_stored_revocation_is_noticed(realm, caplog):
    a = realm.start("a", "admin")
    realm.certify("victim", "member")
    a.revoke(realm.revocation("victim"))
    a.stop()
    file = realm.directory / "a.revocations"
    line = file.read_text()
    damaged = ("1" if line[0] == "0" else "0") + line[1:]
    file.write_text(damaged)
    with pytest.raises(bruit.CorruptError, match="line 1: the revocation is damaged"):
        realm.start("a")
    # Earlier releases wrote no checksum.
    file.write_text(damaged.lower())
    for other in ("x", "y"):
        caplog.clear()
        a = realm.start("a")
        until(lambda: "the revocation is damaged or for another cluster label" in caplog.text, 30)
        # This rewrites the file.
        a.revoke(realm.revocation(other))
        a.stop()
    file.write_text("")
    realm.start("a")
    until(lambda: "a.revocations is empty" in caplog.text, 30)


def test_a_run_that_starts_after_the_expiry_is_refused_whoever_calls(realm):
    a = realm.start("a", "admin")
    realm.certify("old", "admin", lifetime=1)
    expiry = int(time.time()) + 1
    until(lambda: time.time() > expiry)
    old = realm.start("old")
    with pytest.raises(bruit.RefusedError, match="expired"):
        old.join(a.address, timeout=30)
    with pytest.raises(bruit.TimeoutError):
        a.join(old.address, timeout=1)
    assert not lists(a, "old")
    assert "expired" in realm.tool("old", a, "members").stderr


def test_two_authorities_overlap_during_a_rotation(realm):
    new = bruit.identity(realm.directory / "new")
    a = realm.start("a", "member", identity_authority=f"{realm.authority}, {new}")
    realm.certify("b", "member", by="new")
    realm.member("b", None, a, identity_authority=f"{new},{realm.authority}")
    with pytest.raises(bruit.RefusedError, match="trusted authority"):
        a.join(realm.start("c", "member", identity_authority=new).address, timeout=30)


def test_outbound_only_members_reach_each_other(realm):
    a = realm.start("a", "member")
    b, c = (realm.member(name, "member", a, reachable=False) for name in "bc")
    c.on_message("", lambda message: message.data)
    until(lambda: lists(b, "c"), 30)
    assert b.request("c", b"?", timeout=30).data == b"?"


@pytest.mark.slow
def test_a_relayed_request_keeps_the_rights_of_its_origin(realm, caplog):
    caplog.set_level(logging.INFO, "bruit")
    hr = realm.start("hr", "member")
    log = hr.log("staff", rules={"pay": ("hr*", "hr*")})
    log.append_all([("pay", b"secret"), ("news", b"public")])
    relay = realm.member("hr-relay", "admin", hr)
    for name, role in (("web", "member"), ("hr-clerk", "read-only"), ("root", "admin")):
        realm.certify(name, role)
    for node in (hr, relay):
        assert "--identity" in realm.tool(None, node, "members").stderr
        assert "secret" in realm.tool("hr-clerk", node, "log", "list", "staff").stdout
        listed = realm.tool("web", node, "log", "list", "staff").stdout
        assert "public" in listed and "secret" not in listed
        assert "another member's name" in realm.tool("web", node, "log", "append", "staff", "x").stderr
        assert "access rules" in realm.tool("root", node, "log", "append", "staff", "x", "--topic", "pay").stderr
        assert realm.tool("root", node, "log", "append", "staff", "x").returncode == 0
    assert realm.tool("hr", hr, "log", "append", "staff", "x", "--topic", "pay").returncode == 0
    assert "messages" in realm.tool("web", hr, "monitor", "--topic", "t").stderr
    assert log.stats().events == 5
    until(lambda: 'the tool "root" (admin) through "hr-relay"' in caplog.text)


def test_a_tool_rotates_the_keys_and_is_cut_off_when_revoked(realm):
    a, new = realm.start("a", "admin"), bruit.generate_key()
    b = realm.member("b", "read-only", a)
    realm.certify("root", "admin")
    for step, key, known in (("install", new, realm.key), ("use", new, realm.key), ("remove", realm.key, new)):
        assert realm.tool("root", a, "keys", step, key, key=known).returncode == 0
    assert len(b.keys()[0].keys) == 1
    with subprocess.Popen(realm.command("root", b, "monitor", key=new), stderr=subprocess.PIPE, text=True) as monitor:
        try:
            until(lambda: b.stats()["tools_answered"], 30)
            a.revoke(realm.revocation("root"))
            assert "revoked" in monitor.communicate(timeout=30)[1]
        finally:
            monitor.kill()


def test_without_an_authority_a_tool_must_read_the_members_identity(realm):
    a = realm.start("a", identity_authority="")
    assert realm.tool(None, a, "tags", "--set", "k=1").returncode == 0
    (realm.directory / "a").rename(realm.directory / "moved")
    assert "--identity" in realm.tool(None, a, "tags", "--set", "k=2").stderr
    assert realm.tool(None, a, "members").returncode == realm.tool("moved", a, "tags", "--set", "k=3").returncode == 0


@pytest.mark.slow
def test_the_cli_certifies_a_public_key_and_revokes_a_name(realm):
    a, file, authority = realm.start("a", "admin"), realm.directory / "b", realm.directory / "authority"

    def identity(*words):
        return realm.tool("a", a, "identity", *words)

    public = identity("new", file).stdout.strip()
    assert identity("new", file).returncode == 1
    typo = realm.directory / "autority"
    assert identity("certify", public, "--authority", typo, "--name", "b").returncode == 2 and not typo.exists()
    certificate = identity("certify", public, "--authority", authority, "--name", "b").stdout
    assert "not for its public key" in identity("install", authority, certificate).stderr
    identity("install", file, certificate).check_returncode()
    # As a secret store provides it.
    file.chmod(0o440)
    shown = json.loads(identity("show", file, "--format", "json").stdout)
    assert (shown["name"], shown["role"], shown["authority"]) == ("b", "member", realm.authority)
    realm.member("b", None, a)
    assert identity("revoke", "--name", "b", "--authority", authority).stdout == f"revoked {public}\n"
    assert not lists(a, "b")


@pytest.mark.parametrize("order", ["01", "10", "210"])
def test_a_tool_may_share_several_keys_with_the_node(realm, order):
    keys = [bruit.generate_key() for _ in range(3)]
    a = realm.start("a", "member", keys=keys[:2])
    assert realm.tool("a", a, "members", key="\n".join(keys[int(at)] for at in order)).stderr == ""
