"""A cluster with an authority upgrades member by member, and then turns on signed data in the same way.

BRUIT_PREVIOUS names an interpreter with the previous release. Without it, the members start from this one.
"""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from types import SimpleNamespace

import bruit
import pytest
from authority import Realm
from conftest import until

MEMBER = """
import sys, bruit
with bruit.Node(bind="127.0.0.1:0", **eval(sys.argv[1])) as node:
    heard = set()
    node.on_message("t", lambda message: heard.add(message.data))
    shared, log = node.map("m").settled(60), node.log("l")
    for line in sys.stdin:
        print(repr(eval(line)), flush=True)
"""


def ask(member, expression):
    print(expression, file=member.stdin, flush=True)
    return ast.literal_eval(member.stdout.readline())


@pytest.mark.slow
def test_no_step_of_the_upgrade_loses_data(tmp_path):
    members, written = {}, []

    def restart(name, python, **options):
        if name in members:
            members.pop(name).communicate(timeout=60)
        options.update(name=name, keys=[realm.key], identity=str(tmp_path / name), identity_authority=realm.authority)
        options.update(data_dir=str(tmp_path / f"{name}.data"), seeds=[ask(other, "node.address") for other in members.values()])
        process = subprocess.Popen(
            [python, "-c", MEMBER, repr(options)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        members[name] = realm.enter_context(process)
        addresses = {ask(member, "node.address") for member in members.values()}
        until(lambda: all(ask(member, "{m.address for m in node.members()}") == addresses for member in members.values()), 60)
        for member in members.values():
            written.append(data := b"%d" % len(written))
            ask(member, f"bool([shared.put({data.decode()!r}, b''), log.append({data})])")
            ask(member, f"node.broadcast({data}, topic='t', loopback=True)")
        state = f"len(shared), sum(1 for _ in log.read()), heard >= {set(written[-len(members) :])}"
        until(lambda: all(ask(member, state) == (len(written), len(written), True) for member in members.values()), 60)

    with Realm(tmp_path) as realm:
        for name in "abc":
            bruit.certify(tmp_path / "authority", tmp_path / name, name=name)
            restart(name, os.environ.get("BRUIT_PREVIOUS", sys.executable))
        for name in "abc":
            restart(name, sys.executable, authorship="sign")
        realm.certify("d", "member")
        listing = realm.tool("d", SimpleNamespace(address=ask(members["a"], "node.address")), "identity", "baseline")
        assert (listing.returncode, listing.stderr) == (0, "")
        (tmp_path / "baseline").write_text(listing.stdout)
        for name in "abcd":
            restart(name, sys.executable, authorship="require", authorship_baseline=str(tmp_path / "baseline"))
