"""Converts Python values to the values that the library takes: options with units, durations, keys, metadata."""

from __future__ import annotations

import base64
import difflib
import json
import logging
import os
import re
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Optional, TypeVar, Union

from bruit import _native
from bruit.errors import InvalidError

Duration = Union[int, float, str, timedelta]
"""Seconds, a `timedelta`, or a string with a unit: ``0.2``, ``timedelta(milliseconds=200)``, ``"200ms"``."""

OptionValue = Union[str, bool, int, float, timedelta, "os.PathLike[str]"]
"""The value of an option. A duration is a `Duration`. A size is a number of bytes, or text such as ``"64KiB"``."""

Key = Union[bytes, str]
"""A key of a cluster: 32 bytes, or the same as text. The text is base64, as `generate_key` returns it, or hex."""

MetaValue = Union[str, bytes]

KEY_LEN = 32

T = TypeVar("T")

_UNITS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}
_NUMBER = re.compile(r"\s*[0-9]+(?:\.[0-9]*)?\s*")
_DURATION = re.compile(r"\s*([0-9]+(?:\.[0-9]*)?|\.[0-9]+)\s*([a-zµ]+)\s*")


@dataclass(frozen=True)
class Option:
    """One option of a node, as `bruit.options` lists them."""

    key: str
    kind: str
    """``"text"``, ``"bool"``, ``"count"``, ``"size"``, ``"duration"``, ``"ratio"`` or ``"choice"``."""
    unit: str
    lan: str
    """The default in the profile ``"lan"``, which is the default profile."""
    wan: str
    """The default in the profile ``"wan"``."""
    local: str
    """The default in the profile ``"local"``."""
    bounds: str
    live: bool
    """True if `Node.set` can change it while the node runs."""
    choices: tuple[str, ...]
    source: str
    """Where the default comes from."""
    doc: str
    group: str


PATHS = ("data_dir", "identity", "remember", "websocket_ca", "websocket_cert", "websocket_key")
"""The options that also take a `pathlib.Path`."""

OPTIONS: dict[str, Option] = {row[0]: Option(*row) for row in _native.options()}


def options() -> dict[str, Option]:
    """Every option that `Node` takes as a keyword: its kind, unit, defaults, bounds and meaning."""
    return dict(OPTIONS)


def generate_key() -> str:
    """A new random key as base64 text (32 bytes), for the `keys` of every node of a cluster.

    Protect it like a password. Anybody who has the key can join the cluster, read its traffic and forge packets.
    """
    return base64.b64encode(secrets.token_bytes(KEY_LEN)).decode("ascii")


def seconds(value: Optional[Duration], what: str) -> Optional[float]:
    """A duration in seconds. None stands for ever, and stays None."""
    if value is None:
        return None
    if isinstance(value, timedelta):
        found = value.total_seconds()
    elif isinstance(value, str):
        parts = _DURATION.fullmatch(value)
        if parts is None or parts[2] not in _UNITS:
            hint = f"; write {what}={value.strip()}, or '{value.strip()}s'" if _NUMBER.fullmatch(value) else ""
            raise InvalidError(f"{what} = {value!r}: expected a duration such as 0.2, '200ms', '1.5s' or a timedelta{hint}")
        found = float(parts[1]) * _UNITS[parts[2]]
    elif isinstance(value, (int, float)) and not isinstance(value, bool):
        found = float(value)
    else:
        raise TypeError(f"{what}: expected seconds, a timedelta or a string such as '200ms', not {value!r}")
    if not found >= 0:
        raise InvalidError(f"{what} = {value!r}: expected a duration that is not negative")
    return found if found < 1e9 else None


def patience(timeout: Optional[Duration]) -> Optional[float]:
    """How long to wait for room, in seconds. Unlike in `seconds`, None means that the call does not wait."""
    return 0.0 if timeout is None else seconds(timeout, "timeout")


# Names of arguments in other libraries, and what to write here instead.
_INSTEAD = {
    "address": "bind='127.0.0.1:18946'",
    "host": "bind='127.0.0.1:18946'",
    "key": "keys=[key]",
    "listen": "bind='127.0.0.1:18946'",
    "metadata": "meta={'role': 'db'}",
    "peers": "seeds=['10.0.0.1:18946']",
    "port": "bind='127.0.0.1:18946'",
    "secret": "keys=[key]",
    "seed": "seeds=['10.0.0.1:18946']",
    "tags": "meta={'role': 'db'}",
}

# The arguments of `Node` that are not in the table of options.
_ARGUMENTS = ("dial", "keys", "leave_timeout", "log_level", "meta", "resolver", "runtime", "seeds", "send", "sockets")


def unknown_option(key: str) -> InvalidError:
    """The error for an unknown option. It suggests what to write instead, if there is a similar name."""
    near = difflib.get_close_matches(key, [*OPTIONS, *_ARGUMENTS], n=1)
    if key in _INSTEAD:
        hint = f"write {_INSTEAD[key]}"
    elif near:
        hint = f"did you mean {near[0]!r}?"
    else:
        hint = "bruit.options() lists all options"
    return InvalidError(f"unknown option {key!r}: {hint}")


_EXAMPLES = {
    "text": "a str",
    "bool": "True or False",
    "count": "a whole number",
    "size": "a number of bytes, or a str such as '64KiB'",
    "duration": "seconds, a timedelta or a str such as '200ms'",
    "ratio": "a number",
}


def option(key: str, value: OptionValue) -> str:
    """The value of an option as text. If there is no such option, the `InvalidError` suggests the nearest name."""
    known = OPTIONS.get(key)
    if known is None:
        raise unknown_option(key)
    if isinstance(value, str):
        return value
    if isinstance(value, os.PathLike):
        if key in PATHS:
            return os.fsdecode(value)
    elif isinstance(value, bool):
        if known.kind == "bool":
            return "true" if value else "false"
    elif known.kind == "duration" and isinstance(value, (int, float, timedelta)):
        span = seconds(value, key)
        if span is None:
            raise InvalidError(f"{key} = {value!r}: expected a duration within bounds ({known.bounds})")
        return f"{round(span * 1e6)}us"
    elif known.kind == "ratio" and isinstance(value, (int, float)):
        return f"{value:.3f}"
    elif (known.kind in ("count", "size") or key == "http") and isinstance(value, int):
        return str(value)
    expected = " or ".join(map(repr, known.choices)) if known.kind == "choice" else _EXAMPLES[known.kind]
    hint = f"; write {key}='127.0.0.1:{value}'" if key in ("bind", "advertise") and isinstance(value, int) else ""
    raise TypeError(f"{key}: expected {expected}, not {value!r}{hint}")


def keys(given: Union[Key, Iterable[Key]]) -> list[Key]:
    """The keys of a node. It seals with the first key, and opens packets with any of them. The library checks each key."""
    if isinstance(given, (bytes, bytearray, memoryview, str)):
        return keys((given if isinstance(given, str) else bytes(given),))
    found: list[Key] = []
    for key in _listed(given, "keys", "a list of keys as bruit.generate_key() makes them"):
        if not isinstance(key, (bytes, bytearray, memoryview, str)):
            # The error does not contain the value: it is a secret, even if it is malformed.
            raise TypeError(f"keys: expected 32 bytes or their base64 each, not {type(key).__name__}")
        found.append(key if isinstance(key, str) else bytes(key))
    return found


def addresses(given: Union[str, Iterable[str]], what: str) -> list[str]:
    found = [given] if isinstance(given, str) else list(_listed(given, what, "'host:port', or a list of such"))
    for address in found:
        if not isinstance(address, str):
            is_pair = isinstance(address, tuple) and len(address) == 2
            hint = f"; write '{address[0]}:{address[1]}'" if is_pair else ""
            raise TypeError(f"{what}: expected addresses such as 'host:port', not {address!r}{hint}")
    return found


def _listed(given: Iterable[T], what: str, expected: str) -> Iterable[T]:
    """Raises `TypeError` if `given` cannot be iterated. The error does not contain the value, because it may be a key."""
    if given is None:
        raise TypeError(f"{what}: expected {expected}, not None; leave it out, or write {what}=[], for none")
    if not isinstance(given, Iterable):
        raise TypeError(f"{what}: expected {expected}, not {type(given).__name__}")
    return given


def names(given: Iterable[str], what: str) -> list[str]:
    """A list of member names. A single str is an error: it would be read as one name for each of its letters."""
    if isinstance(given, str):
        raise TypeError(f"{what}: expected a list of names, not {given!r}; write {what}=[{given!r}]")
    found = list(_listed(given, what, "a list of names"))
    for name in found:
        member_name(name, what)
    return found


def member_name(name: str, what: str) -> str:
    if not isinstance(name, str):
        hint = f"; write {name.name!r}, its name" if isinstance(name, _native.Member) else ""
        raise TypeError(f"{what}: expected the name of a member, not {name!r}{hint}")
    return name


Tags = Union[str, Iterable[str], Mapping[str, Optional[str]]]
"""Tags that members have: ``"role"`` or ``"role=db"``, several of these, or ``{"role": "db"}``."""


def tags(given: Tags, what: str) -> list[str]:
    if isinstance(given, str):
        return [given]
    if isinstance(given, Mapping):
        # None stands for any value.
        found = [key if value is None else f"{key}={value}" for key, value in given.items()]
    else:
        found = list(_listed(given, what, "'key=value', a list of such, or a dict"))
    for tag in found:
        if not isinstance(tag, str):
            raise TypeError(f"{what}: expected 'key' or 'key=value', not {tag!r}")
    return found


def level(given: int) -> int:
    """Checks that `given` is a level of `logging`."""
    if isinstance(given, int) and not isinstance(given, bool):
        return given
    name = given.upper() if isinstance(given, str) else ""
    hint = f"; write logging.{name}" if isinstance(getattr(logging, name or " ", None), int) else ""
    raise TypeError(f"log_level: expected a level such as logging.INFO, not {given!r}{hint}")


def meta_value(key: str, value: MetaValue) -> bytes:
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape")
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    hint = f"; write bruit.to_meta({value!r})" if isinstance(value, (int, float, datetime, dict, list)) else ""
    raise TypeError(f"meta[{key!r}]: expected str or bytes, not {value!r}{hint}")


def to_meta(value: Union[str, bool, int, float, datetime, dict[str, Any], list[Any]]) -> str:
    """The text of a value for metadata: ``node.meta["load"] = bruit.to_meta(0.7)``. All languages write and read the same text.

    A datetime needs a time zone, and is kept to the millisecond. Dicts and lists become JSON. `from_meta` reads all of them.

    `InvalidError`: a number of more than 64 bits, or a time without a time zone or before 1970.
    """
    # core/src/view/meta_value.rs has the same.
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        if not -(2**63) <= value < 2**63:
            raise InvalidError(f"value = {value}: expected a number of at most 64 bits; write it as text")
        return int.__repr__(value)
    if isinstance(value, float):
        # Python writes 1e+16 and 1e-05 where others write 1e16 and 1e-5.
        return re.sub(r"e\+?(-?)0*", r"e\1", float.__repr__(value)).replace("nan", "NaN")
    if isinstance(value, datetime):
        if value.tzinfo is None:
            raise InvalidError(f"value = {value!r}: expected a time with a time zone, as datetime.now(timezone.utc) has it")
        if value < _1970:
            raise InvalidError(f"value = {value!r}: expected a time since 1970")
        return value.astimezone(timezone.utc).replace(tzinfo=None).isoformat(timespec="milliseconds") + "Z"
    if isinstance(value, (dict, list)):
        try:
            return json.dumps(value, ensure_ascii=False, allow_nan=False, sort_keys=True, separators=(",", ":"))
        except (TypeError, ValueError) as e:
            raise type(e)(f"value: expected what JSON can say: {e}") from None
    raise TypeError(f"value: expected a str, a number, a bool, a datetime, a dict or a list, not {value!r}")


_1970 = datetime(1970, 1, 1, tzinfo=timezone.utc)
_TIME = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?Z", re.ASCII)


def _time(text: str) -> datetime:
    found = _TIME.fullmatch(text)
    if found is None:
        raise ValueError
    at = datetime.fromisoformat(found[1]).replace(tzinfo=timezone.utc)
    return at + timedelta(milliseconds=int((found[2] or "0").ljust(3, "0")[:3]))


_READERS: dict[type, tuple[str, Any]] = {
    bool: ("true or false", {"true": True, "false": False}.__getitem__),
    int: ("a whole number such as -7", int),
    float: ("a number such as 0.7", float),
    datetime: ("a time in UTC such as 2026-12-20T06:03:42.123Z", _time),
    dict: ("an object in JSON", json.loads),
    list: ("a list in JSON", json.loads),
    str: ("text", str),
}


def from_meta(text: Optional[str], kind: type[T]) -> Optional[T]:
    """Read a value of metadata with its type: ``bruit.from_meta(member.meta.get("load"), float)``.

    kind: `int`, `float`, `bool`, `datetime`, or `dict` and `list` for JSON. Every language writes the same text for these.

    None stays None, for keys that a member may not have. `InvalidError`: the value has another type.
    """
    if text is None:
        return None
    if kind not in _READERS:
        raise TypeError(f"kind: expected int, float, bool, datetime, dict, list or str, not {kind!r}")
    expected, read = _READERS[kind]
    try:
        value = read(text)
    except (ValueError, KeyError):
        value = None
    if not isinstance(value, kind):
        raise InvalidError(f"the value is {text[:40]!r}: expected {expected}")
    return value


def meta_items(given: Mapping[str, MetaValue]) -> list[tuple[str, bytes]]:
    if not isinstance(given, Mapping):
        key, equals, value = given.partition("=") if isinstance(given, str) else ("role", "", "db")
        hint = f"; write meta={{{key!r}: {value!r}}}" if equals or not isinstance(given, str) else ""
        raise TypeError(f"meta: expected a dict of keys and values, not {given!r}{hint}")
    return [(key, meta_value(key, value)) for key, value in given.items()]
