"""Files with the identities of members."""

from __future__ import annotations

import os
from typing import Optional, Union

from bruit import _native
from bruit._convert import Duration, seconds

Path = Union[str, "os.PathLike[str]"]


def identity(file: Path) -> str:
    """The public key of the identity in a file, as 64 hexadecimal digits. The file is made if there is none.

    Pass the file to a node as `identity`. Raises `AuthError` if other users can read it.
    """
    return _native.identity(os.fspath(file))


def certify(authority: Path, member: Path, *, name: str, cluster: str = "", lifetime: Optional[Duration] = None) -> None:
    """Confirm as an authority that a name belongs to an identity. The certificate is written into the file `member`.

    `authority` is the file of the authority's own identity. Nodes with `identity_authority` accept only members with a
    certificate of that authority. A member can join until `lifetime` is over; None: for ever.
    """
    _native.certify(os.fspath(authority), os.fspath(member), cluster, name, seconds(lifetime, "lifetime"))
