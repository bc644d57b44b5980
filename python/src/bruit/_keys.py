"""Encryption key rotation in a running cluster."""

from __future__ import annotations

from typing import NamedTuple, Optional

from bruit import _convert, _native
from bruit._convert import Duration, Key, seconds

__all__ = ["MemberKeys"]

_Keyrings = list[tuple[str, bool, list[str], Optional[str]]]


class MemberKeys(NamedTuple):
    """One member's keyring.

    Keys appear as IDs, which are the same on all members of a cluster and reveal nothing about the key.
    """

    name: str
    answered: bool
    """False if the member did not answer in time. It may still have applied the change."""
    keys: tuple[str, ...]
    """The IDs of the keys that the member decrypts with."""
    seals: Optional[str]
    """The ID of the key that the member encrypts with. None if it sends plaintext or did not answer."""


def ask(
    node: _native.Node, change: Optional[str], key: Optional[Key], everywhere: bool, timeout: Optional[Duration]
) -> _native.Pending[_Keyrings]:
    given = None if key is None else _convert.keys(key)[0]
    return node.keys(change, given, everywhere, seconds(timeout, "timeout"))


def answers(keyrings: _Keyrings) -> list[MemberKeys]:
    return [MemberKeys(name, answered, tuple(opens), seals) for name, answered, opens, seals in keyrings]
