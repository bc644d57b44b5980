"""Identities: a name belongs to whoever has its file."""

from __future__ import annotations

import os
from pathlib import Path

import bruit
import pytest


def test_members_with_identities_and_an_authority(tmp_path: Path) -> None:
    authority = bruit.identity(tmp_path / "authority")
    assert len(authority) == 64 and bruit.identity(tmp_path / "authority") == authority
    key = bruit.generate_key()

    def member(name: str, seeds: list[str]) -> bruit.Node:
        bruit.certify(tmp_path / "authority", tmp_path / name, name=name, cluster="shop", lifetime="1h")
        return bruit.Node(
            name,
            bind="127.0.0.1:0",
            cluster="shop",
            keys=[key],
            seeds=seeds,
            identity=tmp_path / name,
            identity_authority=authority,
        )

    with member("a", []) as a, member("b", [a.address]) as b:
        b.wait_for(lambda members: "a" in members, timeout=30)
        a.on_message("double", lambda message: message.reply(message.data * 2))
        assert b.request("a", b"x", topic="double", timeout=30).data == b"xx"


@pytest.mark.unix("file modes")
def test_a_group_may_write_the_file_only_if_it_could_replace_it(tmp_path: Path) -> None:
    file = tmp_path / "a"
    public = bruit.identity(file)
    for directory_mode, mode in (0o750, 0o660), (0o1770, 0o660), (0o2770, 0o664):
        tmp_path.chmod(directory_mode)
        file.chmod(mode)
        with pytest.raises(bruit.AuthError, match="chmod 600"):
            bruit.identity(file)
    # As Kubernetes' fsGroup leaves it at each mount.
    file.chmod(0o660)
    with bruit.Node("a", bind="127.0.0.1:0", keys=[bruit.generate_key()], identity=file):
        assert (bruit.identity(file), file.stat().st_mode & 0o777) == (public, 0o600)


@pytest.mark.unix("file modes")
def test_a_file_that_others_can_read_is_refused(tmp_path: Path) -> None:
    bruit.identity(tmp_path / "a")
    os.chmod(tmp_path / "a", 0o644)
    with pytest.raises(bruit.AuthError, match="chmod 600"):
        bruit.identity(tmp_path / "a")
