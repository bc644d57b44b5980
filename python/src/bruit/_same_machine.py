"""`SameMachine`: discovery among processes on one machine, without fixed ports.

Each node writes its address to a file in a shared directory and holds a lock on it. The kernel releases the lock however the
process exits, so an unlocked file is stale, and the next process to find it deletes it.
"""

from __future__ import annotations

import contextlib
import os
import secrets
from typing import Union

from bruit import _threads
from bruit._descriptor import Descriptor
from bruit._platform import system

# Only files with this suffix are read or deleted.
_ENDING = ".bruit-node"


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
        paths = (entry.path for entry in os.scandir(self._folder) if entry.name.endswith(_ENDING))
        return [*filter(None, map(_address, paths)), *self._others]

    def enter(self, address: str) -> Entry:
        """Publish a node's address until the returned entry is closed or the process exits."""
        while True:
            entry = Entry(os.path.join(self._folder, secrets.token_hex(8) + _ENDING), address)
            if entry.is_listed:
                return entry
            entry.close()


class Entry:
    """One node's address file. It stays open while the node runs, because the lock belongs to the open file."""

    def __init__(self, path: str, address: str) -> None:
        self._path, self._closed = path, _threads.Lock()
        self._file = Descriptor(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644)
        self._is_locked = False
        if (number := self._file.number()) is not None:
            self._is_locked = system.try_lock(number)
            os.write(number, address.encode())

    @property
    def is_listed(self) -> bool:
        """False if another process took the file for stale, in the moment between its creation and its locking."""
        number = self._file.number()
        return self._is_locked and number is not None and os.fstat(number).st_nlink > 0

    def close(self) -> None:
        # Two threads may stop the node at once.
        if self._closed.acquire(blocking=False):
            system.unlink_and_close(self._path, self._file.close)


def _address(path: str) -> str:
    """Return the address in a file. If its node is no longer running, delete the file and return an empty string."""
    # Another process may delete it first, or it may belong to another user.
    with contextlib.suppress(FileNotFoundError, PermissionError), open(path) as file:
        if not system.try_lock(file.fileno(), shared=True):
            return file.read(300)
        system.unlink_and_close(path, file.close)
    return ""
