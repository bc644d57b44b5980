"""Member identity files and certificates."""

from __future__ import annotations

import os
from typing import Optional, Union

from bruit import _native
from bruit._convert import Duration, seconds

Path = Union[str, "os.PathLike[str]"]


def identity(file: Path) -> str:
    """Return the public key in an identity file as 64 hex digits, creating the file if it does not exist.

    Pass the file to a node as `identity`. Raises `AuthError` if other users can read it.
    """
    return _native.identity(os.fspath(file))


def certify(authority: Path, member: Path, *, name: str, cluster: str = "", lifetime: Optional[Duration] = None) -> None:
    """Issue a certificate that binds `name` to the identity in the file `member`, and write it to that file.

    authority: the identity file of the certificate authority. Nodes with `identity_authority` accept only members that this
        authority has certified.
    lifetime: how long the member can join with the certificate. None never expires.
    """
    _native.certify(os.fspath(authority), os.fspath(member), cluster, name, seconds(lifetime, "lifetime"))
