"""Runs a node's own compressor and peer store, each on a daemon thread that holds no reference to the node."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Iterable
from functools import partial
from typing import Callable, Optional, Protocol

from bruit import _convert, _logging, _native, _threads

Serve = Callable[[str, bytes, int], bytes]


class Compressor(Protocol):
    """Your own packet compressor: ``bruit.Node(compressor="zstd", compress_with=Zstd(), compress_min=256)``.

    The node's network thread waits up to 100 ms for each call, so the methods must be quick and must not use the node. If one
    raises or is late, an outgoing packet is sent uncompressed, and an incoming one is dropped and counted in ``packed_bad``.
    """

    def compress(self, data: bytes, /) -> bytes:
        """Return a block that `decompress` can read on any member."""

    def decompress(self, block: bytes, size: int, /) -> bytes:
        """Return the original `size` bytes. Do not inflate a block beyond that size."""


class PeerStore(Protocol):
    """Your own storage for the addresses of known members, instead of the file of ``remember``: ``bruit.Node(peer_store=...)``.

    The methods run on their own thread, and may block. An exception is reported as a warning.
    """

    def load(self) -> Iterable[str]:
        """Return the saved addresses. `Node.start` waits for this, and contacts them like seeds."""

    def save(self, addresses: list[str], /) -> object:
        """Replace the saved addresses with 1 to 64 of the form ``"ip:port"``, within two seconds of a change and at the stop."""


class Plugins:
    """A node's compressor and peer store. Their threads end with the native node."""

    def __init__(self, compressor: Optional[Compressor], peer_store: Optional[PeerStore]) -> None:
        _check("compress_with", compressor, "compress", "decompress")
        _check("peer_store", peer_store, "load", "save")
        self._compressor, self._peer_store = compressor, peer_store
        self._unstarted: list[Callable[[], None]] = []

    def attach(self, native: _native.Node) -> None:
        self._unstarted = []
        if self._compressor is not None:
            self._unstarted.append(partial(_run, native.set_compressor(), partial(_code, self._compressor)))
        if self._peer_store is not None:
            self._unstarted.append(partial(_run, native.set_peer_store(), partial(_store, self._peer_store)))

    def start(self) -> None:
        """Raises `IoError` if no thread can be started."""
        while self._unstarted:
            _threads.Thread(self._unstarted[-1], "bruit-plugin")
            self._unstarted.pop()


def _check(what: str, plugin: object, *methods: str) -> None:
    for name in () if plugin is None else methods:
        if not callable(method := getattr(plugin, name, None)):
            raise TypeError(f"{what}: expected an object with the methods {' and '.join(methods)}, not {plugin!r}")
        if inspect.iscoroutinefunction(method):
            raise TypeError(f"{what}: its methods run on a thread, also with asyncio; use a plain def")


def _code(compressor: Compressor, method: str, data: bytes, size: int) -> bytes:
    return bytes(memoryview(compressor.compress(data) if method == "compress" else compressor.decompress(data, size)))


def _store(store: PeerStore, method: str, data: bytes, _: int) -> bytes:
    if method == "load":
        return "\n".join(_convert.addresses(store.load() or (), "load")).encode()
    store.save(data.decode().splitlines())
    return b""


def _run(calls: _native.PluginCalls, serve: Serve) -> None:
    reported: set[str] = set()
    while (call := calls.take()) is not None:
        method = call[0]
        try:
            calls.answer(b"" if method == "ping" else serve(*call), None)
        except BaseException as error:
            calls.answer(b"", ascii(error))
            if method not in reported:
                reported.add(method)
                _logging.say(logging.ERROR, "the %s callback failed; only its first traceback is logged", method, error=error)
