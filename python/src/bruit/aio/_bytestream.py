"""Byte streams for asyncio."""

from __future__ import annotations

import asyncio
import weakref
from types import TracebackType
from typing import TYPE_CHECKING, Callable, Optional, TypeVar

from bruit import _native
from bruit._bytestream import MESSAGE_MAX, End, error_text, flat
from bruit._convert import Duration
from bruit._iterators import EventStream, resolve
from bruit._loop_waker import Expecting
from bruit.errors import CorruptError, TimeoutError, TooBigError
from bruit.events import LeaveDone

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

    from bruit._node_base import NodeBase

# Maximum bytes per native call. The call may compress them, which blocks the event loop.
_PART = 64 << 10

# A task that never has to wait yields to the event loop after this many bytes.
_TURN = 256 << 10

# Maximum line length, the same as in asyncio's streams.
_LINE_MAX = 64 << 10

# Size of a message's length prefix.
_HEADER = 4

SelfStream = TypeVar("SelfStream", bound="ByteStream")


class ByteStream(End):
    """A bidirectional byte stream to a member, with an interface like asyncio's streams.

        async with await node.open_stream("b", topic="chat") as stream:
            await stream.write(b"hello\\n")
            print(await stream.readline())

    One task may read while another writes. Neither needs a helper thread.
    Cancelling a read loses no data: the next read returns it. Errors are as for `bruit.ByteStream`.
    """

    def __init__(self, native: _native.Stream, timeout: Optional[Duration] = None) -> None:
        super().__init__(native, timeout)
        self._ahead = bytearray()
        """Read-ahead buffer: data taken from the native stream and not yet returned."""
        self._waiting: set[bool] = set()
        """Holds True while a task waits to write, and False while one waits to read."""
        self._since_turn = 0
        self._partial_writes = 0
        """Writes that have sent only part of their data, and are pending or were cancelled."""
        self._is_closed = False
        self._node: Callable[[], Optional[NodeBase]] = lambda: None
        self._closing: list[EventStream[LeaveDone]] = []
        """What the calls of `wait_closed` wait on."""

    @classmethod
    def _of(cls, node: NodeBase, native: _native.Stream, timeout: Optional[Duration] = None) -> ByteStream:
        stream = cls(native, timeout)
        stream._node = weakref.ref(node)
        return stream

    # Reading.

    async def read(self, size: int = -1) -> bytes:
        """Read between 1 and `size` bytes, or return ``b""`` at the end of the stream.

        Without `size`, read until the end of the stream.
        """
        if size < 0:
            while part := await self._part(_PART):
                self._ahead += part
            return self._taken(len(self._ahead))
        if self._ahead or size == 0:
            return self._taken(size)
        return await self._part(size)

    async def readexactly(self, size: int) -> bytes:
        """Read exactly `size` bytes. Raises `asyncio.IncompleteReadError`, with the partial data, if the stream ends first."""
        if size < 0:
            raise ValueError(f"readexactly: expected a non-negative size, not {size!r}")
        while (missing := size - len(self._ahead)) > 0:
            part = await self._part(missing)
            if not part:
                raise asyncio.IncompleteReadError(self._taken(size), size)
            self._ahead += part
        return self._taken(size)

    async def readline(self) -> bytes:
        """Read through the next newline, or to the end of the stream.

        Raises `TooBigError` (a `ValueError`) if there is no newline within 64 KiB. The data remains readable.
        """
        seen = 0
        while (end := self._ahead.find(b"\n", seen)) < 0:
            seen = len(self._ahead)
            if seen >= _LINE_MAX:
                raise TooBigError(f"readline: no newline in {seen} bytes")
            part = await self._part(_LINE_MAX)
            if not part:
                return self._taken(seen)
            self._ahead += part
        return self._taken(end + 1)

    async def read_message(self, limit: int = MESSAGE_MAX) -> Optional[bytes]:
        """Read the next message, or return None at the end of the stream. See `bruit.ByteStream.read_message`.

        Cancelling the call loses no data.
        """
        if not await self._has(_HEADER):
            if self._ahead:
                raise CorruptError("the stream ended inside a message's length prefix")
            return None
        size = int.from_bytes(self._ahead[:_HEADER], "little")
        if size > limit:
            raise TooBigError(f"the next message has {size} bytes: expected at most {limit}; it was not read")
        if not await self._has(_HEADER + size):
            came = len(self._ahead) - _HEADER
            raise CorruptError(f"the stream ended after {came} of {size} bytes of a message")
        return self._taken(_HEADER + size)[_HEADER:]

    async def _has(self, size: int) -> bool:
        """Buffer at least `size` bytes. Returns False if the stream ends first."""
        while (missing := size - len(self._ahead)) > 0:
            part = await self._part(min(missing, _PART))
            if not part:
                return False
            self._ahead += part
        return True

    def __aiter__(self: SelfStream) -> SelfStream:
        """Iterate over lines, like a file."""
        return self

    async def __anext__(self) -> bytes:
        line = await self.readline()
        if not line:
            raise StopAsyncIteration
        return line

    def _taken(self, size: int) -> bytes:
        data = bytes(self._ahead[:size])
        del self._ahead[:size]
        return data

    async def _part(self, size: int) -> bytes:
        """Read the next chunk. It never awaits after taking the data, which makes it cancellation-safe."""
        until = self._until()
        await self._others_turn()
        while (data := self._native.read(size, 0.0)) is None:
            await self._ready(until, is_write=False)
        self._since_turn += len(data)
        return data

    # Writing.

    async def write(self, data: ReadableBuffer) -> None:
        """Write all of `data`, with backpressure from the reader. See `bruit.ByteStream.write`.

        A cancelled call may have written part of the data. The peer then gets an error instead of the end of the stream.
        """
        given, written, until = flat(data), 0, self._until()
        while written < len(given):
            await self._others_turn()
            count = self._native.write(given[written : written + _PART], 0.0)
            if count is not None:
                self._partial_writes += (written == 0) - (written + count == len(given))
                written += count
                self._since_turn += count
                continue
            try:
                await self._ready(until, is_write=True)
            except TimeoutError as error:
                # The caller learns the progress, and can write the rest.
                self._partial_writes -= written > 0
                error.characters_written = written
                raise

    async def write_message(self, data: ReadableBuffer) -> None:
        """Write a length-prefixed message, which the peer reads whole with `read_message`.

        If the call is cancelled or raises, part of the message may have been written. End the stream with `fail` in that case.
        """
        given = flat(data)
        if len(given) >= 1 << 32:
            raise TooBigError(f"the message has {len(given)} bytes: expected less than 4 GiB; nothing was written")
        header = len(given).to_bytes(_HEADER, "little")
        await self.write(header + bytes(given[:_PART]))
        await self.write(given[_PART:])

    def write_eof(self) -> None:
        """Close the write direction. The peer reads to the end of the stream, and can still write."""
        if self._partial_writes:
            return self.close()
        self._native.shutdown()

    # Ending.

    def close(self) -> None:
        """Close both directions. The peer can still read the data already written.

        A task that is waiting on this stream gets a `StateError`.
        """
        if self._partial_writes and not self._is_closed:
            self._native.fail("the stream was closed in the middle of a write")
        self._is_closed = True
        self._native.close()
        for ending in list(self._closing):
            ending.close()

    def fail(self, text: str) -> None:
        """Abort the stream and report an error to the peer. See `bruit.ByteStream.fail`."""
        self._native.fail(text)
        self.close()

    def is_closing(self) -> bool:
        """Return True if this side has closed the stream."""
        return self._is_closed

    async def wait_closed(self) -> None:
        """Wait until this side has closed the stream, or its node has left or stopped."""
        node = self._node()
        if node is None or node.state in ("stopped", "failed"):
            return
        with node.events(kinds=LeaveDone, buffer=1) as ending:
            self._closing.append(ending)
            try:
                if not self._is_closed and node.state != "left":
                    await ending.anext()
            finally:
                self._closing.remove(ending)

    async def __aenter__(self: SelfStream) -> SelfStream:
        return self

    async def __aexit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        if error is not None:
            self._native.fail(error_text(error))
        self.close()

    # Waiting.

    @property
    def _awaited(self) -> set[int]:
        """The same as descriptors, which a program of release 0.1 reads."""
        return {self._native.write_fd() if is_write else self._native.read_fd() for is_write in self._waiting}

    def _until(self) -> Optional[float]:
        return None if self._timeout is None else asyncio.get_running_loop().time() + self._timeout

    async def _others_turn(self) -> None:
        if self._since_turn >= _TURN:
            self._since_turn = 0
            await asyncio.sleep(0)

    async def _ready(self, until: Optional[float], *, is_write: bool) -> None:
        if is_write in self._waiting:
            raise RuntimeError(f"{self!r} is being awaited by another task")
        with Expecting() as (waker, token, ready):
            self._native.wake_when_ready(is_write, waker, token)
            self._waiting.add(is_write)
            timer = None if until is None else ready.get_loop().call_at(until, resolve, ready, False)
            try:
                in_time = await ready is None
            finally:
                self._waiting.discard(is_write)
                if timer is not None:
                    timer.cancel()
        self._since_turn = 0
        if not in_time:
            raise TimeoutError(f"{self!r}: read or write timed out after {self._timeout} s")
