"""A cluster under a certificate authority, for the tests of roles, tools and revocations."""

from __future__ import annotations

import contextlib
import subprocess
import sys

import bruit
from conftest import alone, until


class Realm(contextlib.ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.directory, self.key = directory, bruit.generate_key()
        self.authority = bruit.identity(directory / "authority")

    def certify(self, name, role, by="authority", **terms):
        file = self.directory / name
        certificate = bruit.issue_certificate(self.directory / by, bruit.identity(file), name=name, role=role, **terms)
        bruit.install_certificate(file, certificate)
        return file

    def revocation(self, name):
        return bruit.issue_revocation(self.directory / "authority", bruit.identity(self.directory / name))

    def start(self, name, role=None, **options):
        """Without a role, the identity stays as it is."""
        file = self.certify(name, role) if role else self.directory / name
        common = {"keys": [self.key], "identity": file, "identity_authority": self.authority}
        return self.enter_context(alone(name, **{**common, **options}))

    def member(self, name, role, seed, **options):
        node = self.start(name, role, seeds=[seed.address], **options)
        until(lambda: lists(node, seed.name) and lists(seed, name), 30)
        return node

    def command(self, name, node, *words, key=None):
        """The command line of a tool with the identity `name`, or with none."""
        (keys := self.directory / "keys").touch(0o600)
        keys.write_text(key or self.key)
        identity = ["--identity", self.directory / name] if name else []
        return [sys.executable, "-m", "bruit", "--address", node.address, "--key-file", keys, *identity, *words]

    def tool(self, *arguments, **options):
        return subprocess.run(self.command(*arguments, **options), capture_output=True, text=True, timeout=60)


def lists(node, name):
    return any(member.name == name for member in node.members())
