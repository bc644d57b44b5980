"""Member identity files and certificates."""

from __future__ import annotations

import os
from typing import Literal, Optional, Union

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

    It creates missing files, and the certificate has no role. Prefer `issue_certificate`.

    authority: the identity file of the certificate authority. Nodes with `identity_authority` accept only members that this
        authority has certified.
    lifetime: how long the member can join with the certificate. None never expires.
    """
    _native.certify(os.fspath(authority), os.fspath(member), cluster, name, seconds(lifetime, "lifetime"))


def issue_certificate(
    authority: Path,
    public_key: str,
    *,
    name: str,
    role: Literal["admin", "voter", "member", "read-only"] = "member",
    cluster: str = "",
    lifetime: Optional[Duration] = None,
) -> str:
    """Return a certificate that binds `name` and `role` to a public key from `identity`, for `install_certificate`.

    authority: the authority's identity file, which must exist.
    lifetime: how long the holder can start with it. None never expires.
    """
    return _native.issue_certificate(os.fspath(authority), public_key, cluster, name, role, seconds(lifetime, "lifetime"))


def install_certificate(file: Path, certificate: str) -> None:
    """Store a certificate in an existing identity file. Raises `InvalidError` if it is damaged or for another identity."""
    _native.install_certificate(os.fspath(file), certificate)


def issue_revocation(authority: Path, public_key: str, *, cluster: str = "") -> str:
    """Return the signed revocation of a public key, for `Node.revoke`."""
    return _native.issue_revocation(os.fspath(authority), public_key, cluster)
