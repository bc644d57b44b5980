"""Sending from a coroutine, through either kind of node."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Callable, Optional, TypeVar

from bruit import _convert
from bruit._convert import Duration, seconds
from bruit._loop_waker import Expecting
from bruit._message import Payload, Reply
from bruit._node_base import NodeBase
from bruit.errors import BruitError, BusyError
from bruit.events import Writable

T = TypeVar("T")


async def when_writable(node: NodeBase, now: Callable[[], T], timeout: Optional[Duration]) -> T:
    """Retry `now` until it stops raising `BusyError` or the timeout expires."""
    patience = _convert.patience(timeout)
    try:
        return now()
    except BusyError:
        if patience == 0:
            raise
    loop = asyncio.get_running_loop()
    until = None if patience is None else loop.time() + patience
    with node.events(kinds=Writable) as writable:
        while True:
            try:
                return now()
            except BusyError:
                left = None if until is None else max(0.0, until - loop.time())
                if left == 0:
                    raise
            # The event may concern another member, or the node may have stopped. The next attempt will tell.
            await writable.anext(left)


async def request(node: NodeBase, to: str, data: Payload, topic: str, timeout: Optional[Duration]) -> Reply:
    """See `bruit.aio.Node.request`."""
    patience = seconds(timeout, "timeout")
    _convert.member_name(to, "to")
    with Expecting() as (waker, token, reply):
        request = node._native.request_start(to, data, topic, patience, waker, token)
        try:
            outcome = await reply
        except asyncio.CancelledError:
            with contextlib.suppress(BruitError):
                node._native.cancel(request)
            raise
    if isinstance(outcome, BaseException):
        raise outcome
    return Reply(outcome, to, topic)
