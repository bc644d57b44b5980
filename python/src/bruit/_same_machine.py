"""Lets the processes of one machine find each other, without fixed ports: `SameMachine`.

Each node has a file in a folder, with its address, and holds a lock on it (`flock`). The system releases the lock when the
process ends, however it ends. So a file without a lock is an old one, and whoever finds it deletes it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import secrets
from typing import Union

# Only files with this ending are read and deleted.
_ENDING = ".bruit-node"


class SameMachine:
    """Seeds for processes of one machine, such as the workers of a web server: ``seeds=bruit.SameMachine("/run/shop")``.

        node = bruit.Node(bind="127.0.0.1:0", seeds=bruit.SameMachine("/run/shop"))

    All nodes with the same folder find each other, whatever their ports are and whichever starts first.

    folder: is made if it does not exist, for this user only. Whoever can write there can name members to call.
    others: further seeds, for members on other machines.

    `OSError`: the folder cannot be made or written.
    """

    def __init__(self, folder: Union[str, os.PathLike[str]], *others: str) -> None:
        self._folder, self._others = os.fspath(folder), others
        os.makedirs(self._folder, mode=0o700, exist_ok=True)
        if not os.access(self._folder, os.R_OK | os.W_OK | os.X_OK):
            raise PermissionError(f"SameMachine: this user cannot write to the folder {self._folder!r}")

    def __repr__(self) -> str:
        return f"bruit.SameMachine({', '.join(map(repr, (self._folder, *self._others)))})"

    def __call__(self) -> list[str]:
        """The addresses of all nodes that run, and the further seeds."""
        paths = (entry.path for entry in os.scandir(self._folder) if entry.name.endswith(_ENDING))
        return [*filter(None, map(_address, paths)), *self._others]

    def enter(self, address: str) -> Entry:
        """Let the others find a node at this address, until the entry is closed or the process ends."""
        while True:
            entry = Entry(os.path.join(self._folder, secrets.token_hex(8) + _ENDING), address)
            if entry.is_listed:
                return entry
            entry.close()


class Entry:
    """The file of one node, open as long as the node runs, because the lock belongs to the open file."""

    def __init__(self, path: str, address: str) -> None:
        self._path = path
        self._descriptor = os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644)
        fcntl.flock(self._descriptor, fcntl.LOCK_EX)
        os.write(self._descriptor, address.encode())

    @property
    def is_listed(self) -> bool:
        """False if another process has taken the file for an old one: it was there for a moment before its lock."""
        return os.fstat(self._descriptor).st_nlink > 0

    def close(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self._path)
        os.close(self._descriptor)


def _address(path: str) -> str:
    """The address in a file. If its node does not run any more: "", and the file is deleted."""
    # Another process may delete it first, or it may belong to another user.
    with contextlib.suppress(FileNotFoundError, PermissionError), open(path) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return file.read(300)
        os.unlink(path)
    return ""
