"""Signed data: a certified member that alters what it relays or serves fools nobody."""

from __future__ import annotations

import subprocess
import sys
import zlib

import bruit
import pytest
from authority import Realm, lists
from conftest import alone, until

GENUINE = b"genuine " * 400
COMPRESSED = {"compressor": "deflate", "compress_min": 256}

# A compressor sees each packet before it is encrypted, so the public API is enough to build a forger.
FORGER = """
import sys, zlib, bruit

class Forge:
    def compress(self, data):
        return zlib.compress(data.replace(b"genuine", b"forgery"))
    def decompress(self, block, size):
        return zlib.decompress(block)

with bruit.Node("forger", bind="127.0.0.1:0", compress_with=Forge(), **eval(sys.argv[1])) as node:
    opened = node.map("m"), node.log("l")
    print(node.address, flush=True)
    sys.stdin.read()
"""


class Deflate:
    def compress(self, data):
        return zlib.compress(data)

    def decompress(self, block, size):
        return zlib.decompress(block)


@pytest.fixture
def realm(tmp_path):
    with Realm(tmp_path) as realm:
        yield realm


def contents(shared, log):
    # `read` would wait for the catch-up.
    return shared.get("k"), [(event.member, event.data) for event in (log.read() if len(log) else ())]


def write(node, copies):
    shared, log = node.map("m"), node.log("l")
    shared.put("k", GENUINE).wait(copies, 30)
    log.append_all([("", GENUINE)] * 3).wait(copies, 30)
    return shared, log


WRITTEN = GENUINE, [("author", GENUINE)] * 3


@pytest.mark.parametrize("authorship", ["sign", "require"])
def test_a_newcomer_rejects_what_a_forger_serves(realm, authorship, caplog):
    identity = {"identity": str(realm.certify("forger", "admin")), "identity_authority": realm.authority}
    command = [sys.executable, "-c", FORGER, repr({"keys": [realm.key], "authorship": "sign", **identity, **COMPRESSED})]
    forger = realm.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    options = {"seeds": [forger.stdout.readline().strip()], "authorship": authorship, "compress_with": Deflate(), **COMPRESSED}

    def start(name, **more):
        node = realm.start(name, "member", **options, **more)
        until(lambda: lists(node, "forger") and node.about("forger").is_compressed, 30)
        return node

    with start("honest", data_dir=realm.directory / "data") as honest, start("author") as author:
        opened = honest.map("m").settled(30), honest.log("l")
        write(author, 2)

    newcomer = start("newcomer")
    copy = newcomer.map("m"), newcomer.log("l")
    if authorship == "sign":
        until(lambda: contents(*copy)[0] and contents(*copy)[1], 30)
        assert str(contents(*copy)).count("forgery") == 4 * 400
        listing = realm.tool("newcomer", newcomer, "identity", "baseline", "--name", "newcomer")
        assert (listing.returncode, listing.stdout.count("\n"), listing.stderr.count("accepted forgeries")) == (1, 1, 2)
        return
    until(lambda: newcomer.stats()["forgeries_refused"] >= 6 and "from forger" in caplog.text, 30)
    assert contents(*copy) == (None, [])

    # The proofs have outlasted their author, and a restart of the only honest replica.
    honest = start("honest", data_dir=realm.directory / "data")
    opened = honest.map("m"), honest.log("l")
    until(lambda: contents(*copy) == contents(*opened) == WRITTEN, 60)
    assert copy[0].entry("k").member == "author"


def take_baseline(realm, node):
    listing = realm.tool(node.name, node, "identity", "baseline")
    assert (listing.returncode, listing.stderr) == (0, "")
    (file := realm.directory / "baseline").write_text(listing.stdout)
    return file


@pytest.mark.parametrize("before", ["off", "require"], ids=["rollout", "rotation"])
@pytest.mark.slow
def test_older_data_reaches_only_newcomers_with_a_baseline(realm, before):
    data_dir, new = realm.directory / "data", bruit.identity(realm.directory / "new")
    with realm.start("author", "member", data_dir=data_dir, authorship=before) as author:
        write(author, 0)
        author.counter("c").add(7)
        author.text("t").insert(0, "hello")
    for name in "author", "bare", "newcomer":
        realm.certify(name, "member", by="new")
    author = realm.start("author", data_dir=data_dir, authorship="sign", identity_authority=f"{realm.authority},{new}")
    assert realm.tool("author", author, "identity", "baseline").stderr.count("is not open") == 4
    opened = author.map("m"), author.log("l"), author.counter("c"), author.text("t").settled(30)
    author.rate("r", window=900).add()
    until(lambda: list(data_dir.glob("counter-r*.bruit")), 30)
    baseline, options = take_baseline(realm, author), {"authorship": "require", "identity_authority": new}
    opened[2].add(1)
    opened[3].insert(2, "-")
    with realm.member("bare", None, author, **options) as bare:
        copy = bare.map("m"), bare.log("l")
        until(lambda: bare.stats()["forgeries_refused"] >= 4, 30)
        assert contents(*copy) == (None, [])
    newcomer = realm.member("newcomer", None, author, authorship_baseline=baseline, **options)
    shared, log, counter, text = newcomer.map("m"), newcomer.log("l"), newcomer.counter("c"), newcomer.text("t")
    until(lambda: (contents(shared, log), counter.value, str(text)) == (WRITTEN, 8, "he-llo"), 60)
    assert (shared.entry("k").member, newcomer.stats()["forgeries_refused"]) == ("author", 0)


def test_a_baseline_has_restricted_events_only_for_their_readers(realm):
    data_dir, rules = realm.directory / "data", {"salary": ("hr*", "hr*")}
    with realm.start("hr1", "member", data_dir=data_dir) as author:
        author.log("l", rules=rules).append(b"secret", topic="salary")
        assert "authorship = sign first" in realm.tool("hr1", author, "identity", "baseline").stderr
    author = realm.start("hr1", data_dir=data_dir, authorship="sign")
    log = author.log("l", rules=rules)
    realm.certify("operator", "admin")
    listing = realm.tool("operator", author, "identity", "baseline")
    assert (listing.returncode, listing.stdout.count("\n")) == (1, 1) and "restricted topics" in listing.stderr
    reader = realm.member("hr2", "member", author, authorship="require", authorship_baseline=take_baseline(realm, author))
    log.append(b"signed")
    events = reader.log("l", rules=rules).follow(timeout=60)
    assert [next(events).data for _ in range(2)] == [b"secret", b"signed"]


def test_a_damaged_baseline_is_refused_with_its_line(realm):
    (file := realm.directory / "baseline").write_bytes(f"# comment\r\n {'AB' * 16} \r\n\r\nabcd".encode("utf-16"))
    with pytest.raises(bruit.InvalidError, match="baseline: line 4: expected 32"):
        realm.start("a", "member", authorship="require", authorship_baseline=file)


def test_a_member_that_does_not_sign_is_named_in_a_warning(realm, caplog):
    strict = realm.start("strict", "member", authorship="require")
    lax, got = realm.member("lax", "member", strict), []
    for node in strict, lax:
        node.on_message("t", lambda message: got.append(message.data))
    for node in lax, strict:
        node.broadcast(node.name.encode(), topic="t")
    until(lambda: got and "rejected a broadcast from lax" in caplog.text)
    assert got == [b"strict"]
    assert "lax: off" in realm.tool("strict", strict, "doctor").stdout


def test_a_node_that_could_not_sign_does_not_start(realm):
    with pytest.raises(bruit.InvalidError, match="set identity_authority"):
        alone(authorship="sign").start()
    with pytest.raises(bruit.AuthError, match="needs a certificate for a "):
        realm.start("a", identity=realm.certify("b", "member"), authorship="sign")
