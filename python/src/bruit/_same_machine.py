"""`SameMachine`: discovery among processes on one machine, without fixed ports."""

from __future__ import annotations

import os
from typing import Union

from bruit import _native


class SameMachine:
    """A seed provider for processes on one machine, such as the workers of a web server.

        node = bruit.Node(bind="127.0.0.1:0", seeds=bruit.SameMachine("/run/shop"))

    All nodes that use the same directory find each other, whatever their ports and start order. Unnamed nodes on the loopback
    interface that have no voters start one when they first need it. `bruit.worker` also gives them names and persistent data.

    folder: the directory. If it does not exist, it is created for this user only. Anyone who can write to it can add seeds.
    others: additional seeds, for members on other machines.

    Raises `OSError` if the directory cannot be created or is not writable.
    """

    def __init__(self, folder: Union[str, os.PathLike[str]], *others: str) -> None:
        self._folder, self._others = os.fspath(folder), others
        os.makedirs(self._folder, mode=0o700, exist_ok=True)
        if not os.access(self._folder, os.R_OK | os.W_OK | os.X_OK):
            raise PermissionError(f"SameMachine: directory {self._folder!r} is not writable by this user")

    def __repr__(self) -> str:
        return f"bruit.SameMachine({', '.join(map(repr, (self._folder, *self._others)))})"

    def __call__(self) -> list[str]:
        """Return the addresses of all running nodes, followed by the additional seeds."""
        return [*_native.AddressBook(self._folder).addresses(), *self._others]

    def enter(self, address: str) -> _native.AddressEntry:
        """Publish a node's address until the returned entry is closed or the process exits."""
        return _native.AddressBook(self._folder).enter(address)
