"""The exceptions of bruit: one class for each error code of the library, all derived from `BruitError`.

Each class is also the matching built-in exception, so that ``except TimeoutError`` and ``except OSError`` catch it. `code`
is the number of the same error in the C interface; `BruitError.codes()` lists all of them. `errno` is the error number of
the operating system, if there is one.

Unless the documentation of a call says otherwise, nothing has changed after an exception. After a `TimeoutError` the work may
go on.
"""

from __future__ import annotations

import builtins
import errno as _errno
from typing import Any, ClassVar, Optional

__all__ = [
    "AddressError",
    "AuthError",
    "BruitError",
    "BufferError",
    "BusyError",
    "CanceledError",
    "ChangedError",
    "CorruptError",
    "DeadlockError",
    "FailedError",
    "ForkedError",
    "HandleError",
    "InvalidError",
    "IoError",
    "LimitError",
    "LostError",
    "NoHandlerError",
    "NoQuorumError",
    "NoReplyError",
    "NotFoundError",
    "PanicError",
    "Refuse",
    "RefusedError",
    "RemoteError",
    "StateError",
    "TimeoutError",
    "TooBigError",
    "UnreachableError",
    "UnsupportedError",
]


class BruitError(Exception):
    """The base class of all exceptions of bruit. `str()` gives the text: what was wrong, and what was expected."""

    code: ClassVar[int] = 0
    """The number of this error in the C interface. It is negative and never reused. 0 for the base class."""

    name: ClassVar[str] = ""
    """The name of this error in the C interface: ``"E_TIMEOUT"``."""

    is_remote: ClassVar[bool] = False
    """Whether the other member's application caused this error: its handler failed or did not reply, or it has none. False if a
    handler failed with a code that this node uses as well, such as that of `NotFoundError`."""

    errno: Optional[int]
    """The error number of the operating system (`errno.EADDRINUSE`, …), or None."""

    _default_errno: ClassVar[Optional[int]] = None

    def __init__(self, text: str = "", errno: Optional[int] = None) -> None:
        super().__init__(text)
        self.text = text
        self.errno = errno or self._default_errno

    def __str__(self) -> str:
        return self.text

    def __reduce__(self) -> Any:
        return (type(self), (self.text, self.errno))

    @staticmethod
    def codes() -> dict[int, type[BruitError]]:
        """The exception class of each error code."""
        return dict(_BY_CODE)


class InvalidError(BruitError, ValueError):
    """An argument is out of range or malformed."""

    code = -1
    name = "E_INVALID"


class HandleError(BruitError, RuntimeError):
    """The object has been freed."""

    code = -2
    name = "E_HANDLE"


class StateError(BruitError, RuntimeError):
    """The call is not possible in this state: before `start`, after `stop`, or for an option that needs a restart."""

    code = -3
    name = "E_STATE"


class DeadlockError(BruitError, RuntimeError):
    """The call was made in a callback of the same node, where it would wait for itself."""

    code = -4
    name = "E_DEADLOCK"


class ForkedError(BruitError, RuntimeError):
    """The node was started by another process. A forked child cannot use it, but can make a node of its own."""

    code = -5
    name = "E_FORKED"


class TimeoutError(BruitError, builtins.TimeoutError):  # noqa: A001
    """The call did not finish in time. The work may go on, or may be done already."""

    code = -6
    name = "E_TIMEOUT"
    _default_errno = _errno.ETIMEDOUT
    characters_written: int
    """After a write to a byte stream: how many bytes were written in time. `BlockingIOError` has the same attribute."""


class BufferError(BruitError, builtins.BufferError):  # noqa: A001
    """The buffer is too small."""

    code = -7
    name = "E_BUFFER"


class TooBigError(BruitError, ValueError):
    """The data is larger than the limit."""

    code = -8
    name = "E_TOO_BIG"


class NotFoundError(BruitError, LookupError):
    """There is no such member, option, key or other object."""

    code = -9
    name = "E_NOT_FOUND"


class AddressError(BruitError, OSError, ValueError):
    """The address is malformed, or its host name does not resolve."""

    code = -10
    name = "E_ADDRESS"


class IoError(BruitError, OSError):
    """The operating system refused a call. `errno` says why (`EADDRINUSE`, `EACCES`, …)."""

    code = -11
    name = "E_IO"


class AuthError(BruitError, PermissionError):
    """A key is missing or wrong."""

    code = -12
    name = "E_AUTH"
    _default_errno = _errno.EACCES


class BusyError(BruitError, BlockingIOError):
    """There is no room, or another thread is in the same call. Try again."""

    code = -13
    name = "E_BUSY"
    _default_errno = _errno.EAGAIN


class RefusedError(BruitError, ConnectionRefusedError):
    """The cluster refused this node. The text says why: for example its name is in use, its version is not accepted, or a
    handler of `Node.on_join` refused it."""

    code = -14
    name = "E_REFUSED"
    _default_errno = _errno.ECONNREFUSED


class NoQuorumError(BruitError, RuntimeError):
    """Too few members can be reached."""

    code = -15
    name = "E_NO_QUORUM"


class CorruptError(BruitError, OSError):
    """Stored data is damaged."""

    code = -16
    name = "E_CORRUPT"


class FailedError(BruitError, RuntimeError):
    """The node has failed, and every call raises this. Make a new node."""

    code = -17
    name = "E_FAILED"


class PanicError(BruitError, RuntimeError):
    """There is a bug in bruit, and the node is unusable."""

    code = -18
    name = "E_PANIC"


class NoHandlerError(BruitError, LookupError):
    """The other member has no handler for the topic."""

    code = -19
    name = "E_NO_HANDLER"
    is_remote = True


class UnreachableError(BruitError, ConnectionError):
    """The member is dead or has left."""

    code = -20
    name = "E_UNREACHABLE"
    _default_errno = _errno.EHOSTUNREACH


class CanceledError(BruitError, RuntimeError):
    """The call was canceled by the caller, or because the node stopped."""

    code = -21
    name = "E_CANCELED"


class RemoteError(BruitError, RuntimeError):
    """The handler at the other member failed."""

    code = -22
    name = "E_REMOTE"
    is_remote = True


class NoReplyError(BruitError, RuntimeError):
    """The handler at the other member did not reply."""

    code = -23
    name = "E_NO_REPLY"
    is_remote = True


class LimitError(BruitError, RuntimeError):
    """A configured limit is reached."""

    code = -24
    name = "E_LIMIT"


class UnsupportedError(BruitError, NotImplementedError):
    """This version of bruit, or the version of the other member, does not support the call."""

    code = -25
    name = "E_UNSUPPORTED"


class ChangedError(BruitError, RuntimeError):
    """The value has changed and is not what the caller expected."""

    code = -26
    name = "E_CHANGED"


class LostError(BruitError, LookupError):
    """No member keeps the data any more. Or a lock or a leadership is lost: another member may have it."""

    code = -27
    name = "E_LOST"
    missing: int
    """From a `LogReader`: how many events are missing after its last one. -1: the number is unknown."""
    position: int
    """From a `LogReader`: the position after those events."""


class Refuse(Exception):
    """Raise this in a handler of `Node.on_join` to refuse the joiner: ``raise bruit.Refuse("staging only")``.

    The joiner gets the reason with its `RefusedError`.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)
        self.reason = reason


_BY_CODE: dict[int, type[BruitError]] = {
    cls.code: cls for cls in list(globals().values()) if isinstance(cls, type) and issubclass(cls, BruitError) and cls.code
}


def from_code(code: int, text: str, errno: int = 0) -> BruitError:
    """The exception for an error code of the library. A code that this version does not know becomes a `BruitError`."""
    return _BY_CODE.get(code, BruitError)(text, errno or None)
