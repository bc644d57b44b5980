"""Disks that can lose power: an ext4 image on a loop device, mounted in a mount namespace of the test.

`kill -9` leaves the page cache intact, so it cannot show a missing fsync. A power cut shuts the file system down without flushing
its journal, as xfstests does, and mounts it again. The mount and its loop device end with the namespace.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import struct
import subprocess
import tempfile
from pathlib import Path

from .machines import Namespaces

EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2

# The image is sparse.
IMAGE_BYTES = 1 << 30


class Disk:
    def __init__(self, namespaces: Namespaces, directory: Path) -> None:
        self._namespaces, self._directory, self._image = namespaces, directory, directory.with_suffix(".img")
        directory.mkdir()
        with self._image.open("wb") as image:
            image.truncate(IMAGE_BYTES)
        subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_journal_init", self._image], check=True, capture_output=True)
        self._mount()

    @property
    def path(self) -> Path:
        """The mounted directory, as seen from outside the namespace."""
        return Path(f"/proc/{self._namespaces.pid}/root{self._directory}")

    def cut_power(self) -> None:
        """Discard everything that was not fsynced. No process may have a file open."""
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(descriptor)
        self._namespaces.run("umount", "--no-mtab", str(self._directory), kind="mnt")
        self._mount()

    def _mount(self) -> None:
        # With the default of 5 s, ext4 would commit most changes by itself before the next cut.
        options = "loop,commit=600,noinit_itable"
        self._namespaces.run("mount", "--no-mtab", "-o", options, str(self._image), str(self._directory), kind="mnt")


def why_no_disks() -> str | None:
    """Check that a power cut keeps a synced file and loses an unsynced one. Returns the obstacle, if there is one."""
    if shutil.which("mkfs.ext4") is None:
        return "mkfs.ext4 not found (install e2fsprogs)"
    try:
        with tempfile.TemporaryDirectory() as directory, contextlib.closing(Namespaces()) as namespaces:
            disk = Disk(namespaces, Path(directory) / "disk")
            with (disk.path / "file").open("wb", buffering=0) as file:
                file.write(b"synced")
                os.fsync(file.fileno())
                file.write(b" and unsynced")
            disk.cut_power()
            return None if (disk.path / "file").read_bytes() == b"synced" else "this kernel's ext4 keeps unsynced data"
    except (OSError, subprocess.CalledProcessError) as error:
        return f"no ext4 image can be mounted ({error})"
