"""The arguments of a simulated node, which are those of a real one."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any, NamedTuple

from bruit import _convert, _logging
from bruit._node_base import _Made
from bruit.errors import InvalidError, UnsupportedError

# The options that need a real file or socket.
_IGNORED = ("dns_server", "http", "keyring_file", "proxy", "remember", "websocket")

_NOT_SIMULATED = ("compress_with", "dial", "peer_store", "resolver", "runtime", "send", "sockets")


class Settings(NamedTuple):
    made: _Made
    leave_timeout: _convert.Duration

    @classmethod
    def of(cls, arguments: Mapping[str, Any]) -> Settings:
        # A simulated node has no log records.
        given = {key: value for key, value in arguments.items() if value is not None and key != "log_level"}
        if refused := [key for key in _NOT_SIMULATED if key in given]:
            raise UnsupportedError(f"{refused[0]} is not simulated; test it on real nodes")
        if "seeds" in given:
            raise InvalidError("seeds: a simulated node gets its seeds from World.add(seeds=[index, …]), or from a topology")
        keys, meta = _convert.keys(given.pop("keys", ())), _convert.meta_items(given.pop("meta", {}))
        leave_timeout, path = given.pop("leave_timeout", 5.0), given.pop("config_file", None)
        _convert.seconds(leave_timeout, "leave_timeout")
        options = [(key, _convert.option(key, value)) for key, value in given.items()]
        made = _Made(options, [], keys, meta, None, (None, None))
        if path is not None:
            made = made.over_file(path, has_seeds=True, has_keys=bool(keys))
        return cls(made, leave_timeout)

    @property
    def native(self) -> tuple[list[tuple[str, str]], list[_convert.Key], list[tuple[str, bytes]]]:
        return self.made.options, self.made.keys, self.made.meta

    def warn_of_ignored(self, reported: set[str]) -> None:
        """Log each option that has no effect, unless it is in `reported`."""
        for key, value in dict(self.made.options).items():
            if key in _IGNORED and value and key not in reported:
                reported.add(key)
                _logging.say(logging.WARNING, "%s has no effect on a simulated node, which has no real files or sockets", key)
