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
    identity = {"identity": str(realm.certify("forger", "voter")), "identity_authority": realm.authority}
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
        return
    until(lambda: newcomer.stats()["forgeries_refused"] >= 6 and "from forger" in caplog.text, 30)
    assert contents(*copy) == (None, [])

    # The proofs have outlasted their author, and a restart of the only honest replica.
    honest = start("honest", data_dir=realm.directory / "data")
    opened = honest.map("m"), honest.log("l")
    until(lambda: contents(*copy) == contents(*opened) == WRITTEN, 60)
    assert copy[0].entry("k").member == "author"


def test_unsigned_data_stays_and_reaches_newcomers_only_from_an_admin(realm):
    data_dir = realm.directory / "data"
    with realm.start("author", "member", data_dir=data_dir) as author:
        write(author, 0)
    newcomer = realm.start("newcomer", "member", authorship="require")
    copy = newcomer.map("m"), newcomer.log("l")
    with realm.member("author", "member", newcomer, data_dir=data_dir, authorship="require") as author:
        opened = author.map("m"), author.log("l")
        until(lambda: newcomer.stats()["forgeries_refused"] >= 4, 30)
        assert (contents(*opened), contents(*copy)) == (WRITTEN, (None, []))
        author.stop()
    author = realm.member("author", "admin", newcomer, data_dir=data_dir, authorship="require")
    opened = author.map("m"), author.log("l")
    until(lambda: contents(*copy) == contents(*opened) == WRITTEN, 60)


def test_a_member_that_does_not_sign_is_named_in_a_warning(realm, caplog):
    strict = realm.start("strict", "member", authorship="require")
    lax, got = realm.member("lax", "member", strict), []
    for node in strict, lax:
        node.on_message("t", lambda message: got.append(message.data))
    for node in lax, strict:
        node.broadcast(node.name.encode(), topic="t")
    until(lambda: got and "rejected a broadcast from lax" in caplog.text)
    assert got == [b"strict"]


def test_a_node_that_could_not_sign_does_not_start(realm):
    with pytest.raises(bruit.InvalidError, match="set identity_authority"):
        alone(authorship="sign").start()
    with pytest.raises(bruit.AuthError, match="needs a certificate for a "):
        realm.start("a", identity=realm.certify("b", "member"), authorship="sign")
