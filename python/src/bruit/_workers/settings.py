"""Converts the arguments of `bruit.worker` to the core's, where `name` is the machine."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from typing import Any, Optional, Union

from bruit import _convert
from bruit._workers import servers
from bruit.errors import InvalidError

Directory = Union[str, "os.PathLike[str]"]

# These belong to one node, or could contain what does.
_REFUSED = ("name", "data_dir", "sockets", "config_file")


class Settings:
    def __init__(
        self, directory: Directory, machine: Optional[str], machines: Optional[Mapping[str, str]], given: dict[str, Any]
    ) -> None:
        if not os.fspath(directory):
            raise InvalidError("worker: the directory is empty; pass a path, such as '/var/lib/shop'")
        self.directory = os.path.join(os.getcwd(), directory) if not os.path.isabs(directory) else os.fspath(directory)
        named = {"machine": machine, "machines": machines}
        self.arguments = {**given, **{key: value for key, value in named.items() if value is not None}}
        _check(given, bool(machines))
        self.is_plaintext = "keys" in given
        """If `keys` is empty, the application wants none."""
        self.is_command = False
        """A backend starts the worker outside a web server, so it keeps no cache entries while others can."""
        self.voter_address: Optional[str] = None
        defaults: dict[str, object] = {"name": machine, "cache_standby": servers.is_in_pool()}
        if machines:
            machine = machine or socket.gethostname()
            defaults.update(name=machine, quorum=",".join(f"{name}-voter" for name in sorted(machines)), quorum_recovery="manual")
            if machine in machines:
                self.voter_address = machines[machine]
                host, _, port = machines[machine].rpartition(":")
                if not host or not port.isdecimal() or int(port) == 0:
                    raise InvalidError(f"worker: machines[{machine!r}] = {machines[machine]!r}: expected 'IP:port'")
                defaults["bind"] = f"{host}:0"
            elif "bind" not in given:
                raise InvalidError(
                    f"worker: this machine, {machine!r}, is not among {sorted(machines)}; pass its name as machine=…, "
                    "or bind='IP:0' if it has no voter"
                )
        seeds = [*_convert.addresses(given.get("seeds", ()), "seeds"), *(machines or {}).values()]
        self.options: dict[str, Any] = {**defaults, **given, "seeds": seeds}


def _check(given: Mapping[str, Any], has_machines: bool) -> None:
    for option in _REFUSED:
        if option in given:
            remedy = "pass machine=…" if option == "name" else "omit it"
            raise InvalidError(f"worker: {option} cannot be shared by several workers; {remedy}, or use bruit.Node")
    if not str(given.get("bind", ":0")).endswith(":0"):
        raise InvalidError(f"worker: bind = {given['bind']!r}: workers cannot share a port; use port 0")
    if has_machines and "quorum" in given:
        raise InvalidError("worker: machines and quorum both name the voters; omit one")
