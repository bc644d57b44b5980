"""The blocking byte stream, and `End`, the base class that it shares with the asyncio version."""

from __future__ import annotations

import io
import time
from types import TracebackType
from typing import TYPE_CHECKING, Any, Optional, Union

from bruit import _native
from bruit._convert import Duration, seconds
from bruit.errors import BusyError, TimeoutError

if TYPE_CHECKING:
    from _typeshed import MaybeNone, ReadableBuffer, WriteableBuffer

# Maximum bytes per native call.
_PART = 256 << 10

# The default `limit` of `read_message`.
MESSAGE_MAX = 4 << 20


class End:
    """One end of a byte stream: the base class of `bruit.ByteStream` and `bruit.aio.ByteStream`."""

    def __init__(self, native: _native.Stream, timeout: Optional[Duration]) -> None:
        self._native = native
        self.timeout = timeout

    @property
    def timeout(self) -> Optional[float]:
        """The timeout of each read or write, in seconds. None waits forever.

        You can assign seconds, a `timedelta`, or a string such as ``"200ms"``.
        """
        return self._timeout

    @timeout.setter
    def timeout(self, timeout: Optional[Duration]) -> None:
        self._timeout = seconds(timeout, "timeout")

    @property
    def peer(self) -> str:
        """The name of the member at the other end."""
        return self._native.peer

    @property
    def topic(self) -> str:
        """The topic that the stream was opened with."""
        return self._native.topic

    @property
    def is_compressed(self) -> bool:
        """True if data is compressed on the wire, in both directions."""
        return self._native.is_compressed

    def __reduce__(self) -> Any:
        # A copy would close the stream when it is deleted.
        raise TypeError("a byte stream cannot be copied or pickled; share the object itself")

    def __repr__(self) -> str:
        return f"<bruit byte stream {self.topic!r} with {self.peer}>"


class ByteStream(End, io.RawIOBase):
    """A bidirectional byte stream to a member. It is a raw, non-seekable binary file.

        with node.open_stream("b", topic="copy") as stream, open("data", "rb") as file:
            shutil.copyfileobj(file, stream)

    To read lines or exact sizes, wrap it in `io.BufferedReader`. For text, use `io.TextIOWrapper` over `io.BufferedRWPair`. One
    thread may read while another writes.

    If the stream breaks, reads return the data that has already arrived and then raise the cause:

    - `UnreachableError`: the member is dead or has left.
    - `NoHandlerError`: the member has no stream handler for this topic.
    - `LimitError`: the member has too many open streams.
    - `CanceledError`: this node was stopped or, in a write, the peer closed the stream.
    - `RemoteError`: the peer aborted the stream with `fail`.
    - `CorruptError`: compressed data was corrupt.

    Calls raise `StateError` after `close`, as do writes after `write_eof`, and `TimeoutError` when `timeout` expires. With a
    `timeout` of 0 the stream is non-blocking: like any raw file, it returns None if a call would block.
    """

    def __init__(self, native: _native.Stream, timeout: Optional[Duration] = None) -> None:
        io.RawIOBase.__init__(self)
        End.__init__(self, native, timeout)

    def readable(self) -> bool:
        """Return True."""
        return True

    def writable(self) -> bool:
        """Return True, even after `write_eof`."""
        return True

    def read(self, size: Optional[int] = -1, /) -> Union[bytes, MaybeNone]:
        """Read between 1 and `size` bytes, or return ``b""`` at the end of the stream.

        Without `size`, read until the end of the stream.
        """
        if size is None or size < 0:
            return self.readall()
        return self._native.read(size, self._timeout)

    def readinto(self, buffer: WriteableBuffer, /) -> Union[int, MaybeNone]:
        """Like `read`, but into a buffer. Returns the number of bytes read, or 0 at the end of the stream."""
        view = memoryview(buffer).cast("B")
        data = self._native.read(len(view), self._timeout)
        if data is None:
            return None
        view[: len(data)] = data
        return len(data)

    def readall(self) -> Union[bytes, MaybeNone]:
        """Read until the end of the stream."""
        parts: list[bytes] = []
        while data := self._native.read(_PART, self._timeout):
            parts.append(data)
        return b"".join(parts) if parts or data is not None else None

    def write(self, data: ReadableBuffer, /) -> Union[int, MaybeNone]:
        """Write a copy of all of `data`, and return the number of bytes written.

        The call blocks while the peer has `stream_window` unread bytes (backpressure). If `timeout` expires, the `TimeoutError`
        reports the progress in `characters_written`. With a `timeout` of 0 the write may be partial.
        """
        given, written = flat(data), 0
        left = self._timeout
        # 0 is non-blocking, and None waits forever.
        until = time.monotonic() + left if left else None
        while written < len(given):
            if until is not None:
                left = max(0.001, until - time.monotonic())
            try:
                count = self._native.write(given[written : written + _PART], left)
            except TimeoutError as error:
                error.characters_written = written
                raise
            if count is None:
                return written or None
            written += count
        return written

    def write_message(self, data: ReadableBuffer) -> None:
        """Write a length-prefixed message, which the peer reads whole with `read_message`.

        After `TimeoutError`, or `BusyError` with a `timeout` of 0, part of the message may have been written. Write the same
        message again to resume it, or end the stream with `fail`. Raises `StateError` if a different message is partly written.
        """
        if not self._native.write_message(flat(data), self._timeout):
            raise BusyError("the peer's stream_window is full of unread data; write the same message again later")

    def read_message(self, limit: int = MESSAGE_MAX) -> Optional[bytes]:
        """Read the next message sent with `write_message`, or return None at the end of the stream.

        limit: the maximum message size in bytes, 4 MiB by default.

        Raises `TooBigError` if the message exceeds `limit`; you can still read it with a larger limit. Raises `CorruptError` if
        the stream ends inside a message. After `TimeoutError`, or `BusyError` with a `timeout` of 0, the next call resumes the
        same message. You may call `read` between messages.
        """
        found = self._native.read_message(limit, self._timeout)
        if found is None:
            raise BusyError("no complete message has arrived yet; try again later")
        data, is_end = found
        return None if is_end else data

    def write_eof(self) -> None:
        """Close the write direction. The peer reads to the end of the stream, and can still write."""
        self._native.shutdown()

    def close(self) -> None:
        """Close both directions. The peer can still read the data already written.

        A thread that is blocked on this stream gets a `StateError`.
        """
        if not self.closed:
            self._native.close()
            super().close()

    def fail(self, text: str) -> None:
        """Abort the stream in both directions, and report to the peer that the data is incomplete.

        The peer reads the data already written, then gets a `RemoteError` with `text`. A ``with`` block that exits with an
        exception does the same.
        """
        self._native.fail(text)
        self.close()

    def __exit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        if error is not None:
            self._native.fail(error_text(error))
        self.close()

    def read_fd(self) -> int:
        """Return a file descriptor for `select` or `poll` that is readable whenever `read` would not block.

        Do not read from it or close it. It closes with the stream.
        """
        return self._native.read_fd()

    def write_fd(self) -> int:
        """Like `read_fd`, for `write`. The descriptor is *readable*, not writable, whenever `write` would not block."""
        return self._native.write_fd()


def error_text(error: BaseException) -> str:
    """Format an application exception for the peer."""
    return f"{type(error).__name__}: {error}"


def flat(data: ReadableBuffer) -> Union[bytes, memoryview]:
    """Return `data` as flat, sliceable bytes. Copies only if the buffer is not contiguous."""
    if isinstance(data, bytes):
        return data
    view = memoryview(data)
    return view.cast("B") if view.c_contiguous and view.nbytes else memoryview(view.tobytes())
