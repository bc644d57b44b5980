"""Validates and converts Python arguments for the native module: options, durations, keys and metadata."""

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
"""An option's value. Durations take a `Duration`; sizes take a number of bytes or a string such as ``"64KiB"``."""

Key = Union[bytes, str]
"""A cluster key: 32 bytes, or a string with their base64 (as `generate_key` returns) or hex encoding."""

MetaValue = Union[str, bytes]

KEY_LEN = 32

T = TypeVar("T")

_NUMBER = re.compile(r"\s*[0-9]+(?:\.[0-9]*)?\s*")


@dataclass(frozen=True)
class Option:
    """The description of a node option, as returned by `bruit.options`."""

    key: str
    kind: str
    """``"text"``, ``"bool"``, ``"count"``, ``"size"``, ``"duration"``, ``"ratio"`` or ``"choice"``."""
    unit: str
    lan: str
    """The default in the ``"lan"`` profile, which is the default profile."""
    wan: str
    """The default in the ``"wan"`` profile."""
    local: str
    """The default in the ``"local"`` profile."""
    bounds: str
    live: bool
    """True if `Node.set` can change the option while the node is running."""
    choices: tuple[str, ...]
    source: str
    """Where the default comes from."""
    doc: str
    group: str


PATHS = (
    "authorship_baseline",
    "data_dir",
    "http_cert",
    "http_key",
    "identity",
    "remember",
    "websocket_ca",
    "websocket_cert",
    "websocket_key",
)
"""The options that also accept a `pathlib.Path`."""

OPTIONS: dict[str, Option] = {row[0]: Option(*row) for row in _native.options()}


def options() -> dict[str, Option]:
    """Return every option that `Node` accepts as a keyword, with its kind, unit, defaults, bounds and description."""
    return dict(OPTIONS)


def generate_key() -> str:
    """Generate a random 32-byte cluster key, encoded as base64. Pass it to every node as `keys`.

    Protect it like a password: anyone who has the key can join the cluster, read its traffic and forge packets.
    """
    return base64.b64encode(secrets.token_bytes(KEY_LEN)).decode("ascii")


def seconds(value: Optional[Duration], what: str) -> Optional[float]:
    """Convert a duration to seconds. None means forever, and is returned unchanged."""
    if value is None:
        return None
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        found = float(value)
    elif isinstance(value, timedelta):
        found = value.total_seconds()
    elif isinstance(value, str):
        if (parsed := _native.parse_duration(value)) is None:
            hint = f"; write {what}={value.strip()}, or '{value.strip()}s'" if _NUMBER.fullmatch(value) else ""
            raise InvalidError(f"{what} = {value!r}: expected a duration such as 0.2, '200ms', '1.5s' or a timedelta{hint}")
        found = parsed
    else:
        raise TypeError(f"{what}: expected seconds, a timedelta or a string such as '200ms', not {value!r}")
    if not found >= 0:
        raise InvalidError(f"{what} = {value!r}: expected a duration that is not negative")
    return found if found < 1e9 else None


def patience(timeout: Optional[Duration]) -> Optional[float]:
    """Convert a backpressure timeout to seconds. Unlike in `seconds`, a `timeout` of None means do not wait."""
    return 0.0 if timeout is None else seconds(timeout, "timeout")


# Argument names from other libraries, and their equivalents here.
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

# The arguments of `Node` that are not in the option table.
_ARGUMENTS = ("dial", "keys", "leave_timeout", "log_level", "meta", "resolver", "runtime", "seeds", "send", "sockets")


def unknown_option(key: str) -> InvalidError:
    """Build the error for an unknown option, suggesting a similar name if there is one."""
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
    "count": "an integer",
    "size": "a number of bytes, or a str such as '64KiB'",
    "duration": "seconds, a timedelta or a str such as '200ms'",
    "ratio": "a number",
}


def option(key: str, value: OptionValue) -> str:
    """Convert an option's value to a string. For an unknown option, the `InvalidError` suggests the closest name."""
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
    """Normalize the `keys` argument to a list. The native module validates each key."""
    if isinstance(given, (bytes, bytearray, memoryview, str)):
        return keys((given if isinstance(given, str) else bytes(given),))
    found: list[Key] = []
    for key in _listed(given, "keys", "a list of keys from bruit.generate_key()"):
        if not isinstance(key, (bytes, bytearray, memoryview, str)):
            # Leave the value out of the error: even a malformed key is a secret.
            raise TypeError(f"keys: expected 32 bytes or a base64 str for each key, not {type(key).__name__}")
        found.append(key if isinstance(key, str) else bytes(key))
    return found


def addresses(given: Union[str, Iterable[str]], what: str) -> list[str]:
    found = [given] if isinstance(given, str) else list(_listed(given, what, "'host:port' or a list of addresses"))
    for address in found:
        if not isinstance(address, str):
            is_pair = isinstance(address, tuple) and len(address) == 2
            hint = f"; write '{address[0]}:{address[1]}'" if is_pair else ""
            raise TypeError(f"{what}: expected addresses such as 'host:port', not {address!r}{hint}")
    return found


def _listed(given: Iterable[T], what: str, expected: str) -> Iterable[T]:
    """Raise `TypeError` unless `given` is iterable. The error omits the value, which may be a secret key."""
    if given is None:
        raise TypeError(f"{what}: expected {expected}, not None; omit it, or write {what}=[]")
    if not isinstance(given, Iterable):
        raise TypeError(f"{what}: expected {expected}, not {type(given).__name__}")
    return given


def names(given: Iterable[str], what: str) -> list[str]:
    """Validate a list of member names. A bare str is rejected, since it would iterate as one name per character."""
    if isinstance(given, str):
        raise TypeError(f"{what}: expected a list of names, not {given!r}; write {what}=[{given!r}]")
    found = list(_listed(given, what, "a list of names"))
    for name in found:
        member_name(name, what)
    return found


def member_name(name: str, what: str) -> str:
    if not isinstance(name, str):
        hint = f"; write {name.name!r}, its name" if isinstance(name, _native.Member) else ""
        raise TypeError(f"{what}: expected a member name, not {name!r}{hint}")
    return name


Tags = Union[str, Iterable[str], Mapping[str, Optional[str]]]
"""A metadata filter: ``"role"``, ``"role=db"``, a list of these, or ``{"role": "db"}``."""


def _tag_value(value: object) -> object:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value).decode()
    return to_meta(value) if isinstance(value, (bool, float, datetime, dict, list)) else value


def tags(given: Tags, what: str) -> list[str]:
    if isinstance(given, str):
        return [given]
    if isinstance(given, Mapping):
        # None matches any value.
        found = [key if value is None else f"{key}={_tag_value(value)}" for key, value in given.items()]
    else:
        found = list(_listed(given, what, "'key=value', a list of tags, or a dict"))
    for tag in found:
        if not isinstance(tag, str):
            raise TypeError(f"{what}: expected 'key' or 'key=value', not {tag!r}")
    return found


def level(given: int) -> int:
    """Check that `given` is a `logging` level."""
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
    """Encode a value as metadata text: ``node.meta["load"] = bruit.to_meta(0.7)``. `from_meta` decodes it.

    The encoding is the same in every language. A datetime must be timezone-aware, and is truncated to milliseconds. Dicts and
    lists become JSON.

    Raises `InvalidError` for an integer that exceeds 64 bits, or a datetime that is naive or before 1970.
    """
    # Must match the encoding in core/base/src/view/meta_value.rs.
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        if not -(2**63) <= value < 2**63:
            raise InvalidError(f"value = {value}: expected an integer of at most 64 bits; pass larger ones as str")
        return int.__repr__(value)
    if isinstance(value, float):
        # Python writes 1e+16 and 1e-05, where the other languages write 1e16 and 1e-5.
        return re.sub(r"e\+?(-?)0*", r"e\1", float.__repr__(value)).replace("nan", "NaN")
    if isinstance(value, datetime):
        if value.tzinfo is None:
            raise InvalidError(f"value = {value!r}: expected a time with a time zone, such as datetime.now(timezone.utc)")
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
    int: ("an integer such as -7", int),
    float: ("a number such as 0.7", float),
    datetime: ("a UTC time such as 2026-12-20T06:03:42.123Z", _time),
    dict: ("a JSON object", json.loads),
    list: ("a JSON array", json.loads),
    str: ("text", str),
}


def from_meta(text: Optional[str], kind: type[T]) -> Optional[T]:
    """Decode a metadata value: ``bruit.from_meta(member.meta.get("load"), float)``.

    kind: `int`, `float`, `bool`, `datetime`, or `dict` or `list` for JSON. The encoding is the same in every language.

    Returns None if `text` is None, as it is for a missing key. Raises `InvalidError` if `text` is not a valid `kind`.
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
