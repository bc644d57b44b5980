"""Derives the options of a worker and of its machine's voter from the arguments of `bruit.worker`."""

from __future__ import annotations

import os
import pathlib
import socket
from collections.abc import Mapping
from typing import Any, Optional, Union

from bruit import _convert
from bruit._workers import servers, voter
from bruit._workers.files import write_atomically
from bruit.errors import InvalidError

Directory = Union[str, "os.PathLike[str]"]

TAG = "worker"
"""The metadata key that all workers have, and no voter. Its value is the machine."""

# These belong to one node, or could contain what does.
_REFUSED = ("name", "data_dir", "identity", "sockets", "config_file")

# The lease of the profile `local`. The first start grants no lock for this long.
_LOCAL_LEASE = "5s"


class Settings:
    def __init__(
        self, directory: Directory, machine: Optional[str], machines: Optional[Mapping[str, str]], given: dict[str, Any]
    ) -> None:
        self.directory = pathlib.Path(directory).absolute()
        named = {"machine": machine, "machines": machines}
        self.arguments = {**given, **{key: value for key, value in named.items() if value is not None}}
        self.seeds = [*_convert.addresses(given.pop("seeds", ()), "seeds"), *(machines or {}).values()]
        _check(given, bool(machines), bool(self.seeds))
        is_alone = self.is_alone = not machines and "quorum" not in given
        self.machine = machine or ("worker" if is_alone else socket.gethostname())
        self.needs_key = is_alone and "keys" not in given
        self.is_command = False
        """A backend starts the worker outside a web server. See `command`."""
        self.voter: Optional[dict[str, str]] = None
        """The options of this machine's voter, if it has one."""
        defaults: dict[str, object] = {"bind": "127.0.0.1:0", "keep_writer_ids": True, "cache_standby": servers.is_in_pool()}
        if machine or machines:
            defaults["cache_machine"] = self.machine
        if is_alone:
            defaults.update(quorum=voter.NAME, quorum_lease=_LOCAL_LEASE, quorum_heartbeat=voter.HEARTBEAT)
            self.voter = {"name": voter.NAME}
        elif machines:
            defaults.update(quorum=",".join(f"{name}-voter" for name in sorted(machines)), quorum_recovery="manual")
            if self.machine in machines:
                host, _, port = machines[self.machine].rpartition(":")
                if not host or not port.isdecimal() or int(port) == 0:
                    raise InvalidError(f"worker: machines[{self.machine!r}] = {machines[self.machine]!r}: expected 'IP:port'")
                defaults["bind"] = f"{host}:0"
                self.voter = {"name": f"{self.machine}-voter", "bind": machines[self.machine]}
            elif "bind" not in given:
                raise InvalidError(
                    f"worker: this machine, {self.machine!r}, is not among {sorted(machines)}; pass its name as machine=…, "
                    "or bind='IP:0' if it has no voter"
                )
        self.options: dict[str, Any] = {**defaults, **given, "meta": {**(given.get("meta") or {}), TAG: self.machine}}

    def shared_key(self, scratch: pathlib.Path) -> str:
        """Return the directory's cluster key, which keeps other users and applications out. Call it inside the gate."""
        path = self.directory / "key"
        if not path.exists():
            write_atomically(path, f"{_convert.generate_key()}\n", scratch=scratch)
        return path.read_text(encoding="ascii").strip()


def _check(given: Mapping[str, Any], has_machines: bool, has_seeds: bool) -> None:
    for option in _REFUSED:
        if option in given:
            raise InvalidError(f"worker: {option} cannot be shared by several workers; omit it, or use bruit.Node")
    if not str(given.get("bind", ":0")).endswith(":0"):
        raise InvalidError(f"worker: bind = {given['bind']!r}: workers cannot share a port; use port 0")
    if has_machines and "quorum" in given:
        raise InvalidError("worker: machines and quorum both name the voters; omit one")
    if has_seeds and not has_machines and "quorum" not in given:
        raise InvalidError("worker: with seeds alone, each machine would grant its own locks; also pass machines or quorum")
