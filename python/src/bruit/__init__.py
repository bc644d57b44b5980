"""An embeddable gossip library: SWIM membership, messaging, CRDTs, a replicated log and Raft-backed locks.

    import bruit

    with bruit.join("a", bind="127.0.0.1:0", seeds=["127.0.0.1:18946"]) as node:
        for event in node.events():
            match event:
                case bruit.MemberJoined(member):
                    print(member.name, member.meta.get("role"), "is here")
                case bruit.MemberDead(member):
                    print(member.name, "is gone")

Start with `join`, or with `bruit.aio.join` for asyncio. Nodes talk to each other directly over UDP and TCP, so there is no server
to run. `bruit.testing` starts clusters for tests, and `bruit.sim` simulates them.
"""

from __future__ import annotations

from collections.abc import Sequence as _Sequence
from typing import TYPE_CHECKING

try:
    from bruit import _native
except ImportError as _error:  # pragma: no cover - only in an interpreter that cannot load the module
    if "subinterpreter" in str(_error):
        raise ImportError(
            "bruit cannot be used in a subinterpreter: its threads and its atfork handler belong to the process. "
            "Import it in the main interpreter"
        ) from _error
    raise

from bruit import _logging, errors, events
from bruit._agreement import AgreedChange, AgreedEntry, AgreedHistory, AgreedKeys, AgreedWatch
from bruit._bytestream import ByteStream
from bruit._cache import Cache, CacheEntry, CacheStats
from bruit._callbacks import Subscription
from bruit._claims import Grant, fence_text
from bruit._collections import Counter, Entry, Flag, Map, Register, Set, Watch, Write
from bruit._convert import Duration, Key, Option, OptionValue, from_meta, generate_key, options, to_meta
from bruit._elections import Election, Leadership
from bruit._eventlog import Appended, EventLog
from bruit._exchange import ActivityLost, EventCreated, EventReceived, Exchange, LogActivity
from bruit._groups import Group
from bruit._identity import certify, identity, install_certificate, issue_certificate, issue_revocation
from bruit._insight import About, DeltaWatch, GossipDelta, GossipDigest, GossipExchange, GossipRound, GossipWatch
from bruit._iterators import EventStream, MessageStream, Query
from bruit._join import join
from bruit._keys import MemberKeys
from bruit._locks import Lock
from bruit._logquery import LogStats, ReaderStats
from bruit._logreader import LogEvent, LogReader
from bruit._logstore import LogStore
from bruit._mapof import MapOf
from bruit._message import Gathered, Reach, Reply, Sent, Synced
from bruit._metadata import Meta, MetaChange, MetaWatch
from bruit._native import HybridClock, Member, Members, Message, Rate, RateVerdict, Ring, Runtime, VectorClock
from bruit._node import Node
from bruit._plugins import Compressor, PeerStore
from bruit._same_machine import SameMachine
from bruit._states import MemberState, NodeState
from bruit._text import Edit, Insertion, Text, TextWatch
from bruit._transactions import Comparison, Delete, Operand, Put
from bruit._workers.node import worker
from bruit._workqueue import Consumer, Job
from bruit.errors import (
    AddressError,
    AuthError,
    BruitError,
    BufferError,
    BusyError,
    CanceledError,
    ChangedError,
    CorruptError,
    DeadlockError,
    FailedError,
    ForkedError,
    HandleError,
    InvalidError,
    IoError,
    LimitError,
    LostError,
    NoHandlerError,
    NoQuorumError,
    NoReplyError,
    NotFoundError,
    PanicError,
    Refuse,
    RefusedError,
    RemoteError,
    StateError,
    TimeoutError,
    TooBigError,
    UnreachableError,
    UnsupportedError,
)
from bruit.events import (
    BroadcastsLost,
    Changed,
    Event,
    EventsLost,
    Gap,
    JoinDone,
    LeaveDone,
    MemberDead,
    MemberEvent,
    MemberForgotten,
    MemberJoined,
    MemberLeft,
    MemberRecovered,
    MemberSuspect,
    MemberUpdated,
    NameConflict,
    NodeFailed,
    Receipt,
    Settled,
    Warned,
    Writable,
)

if TYPE_CHECKING:
    from bruit import aio, projections, sim, testing, typed
else:

    def __getattr__(name):
        """Import submodules such as `bruit.aio` on first use, to keep ``import bruit`` fast."""
        if name in ("aio", "projections", "sim", "testing", "typed"):
            import importlib

            return importlib.import_module(f"bruit.{name}")
        raise AttributeError(f"module 'bruit' has no attribute {name!r}")


__version__: str = _native.__version__

# The frozen tests of 0.1 import the module by this name.
_log = _logging

__all__ = [
    "About",
    "ActivityLost",
    "AddressError",
    "AgreedChange",
    "AgreedEntry",
    "AgreedHistory",
    "AgreedKeys",
    "AgreedWatch",
    "Appended",
    "AuthError",
    "BroadcastsLost",
    "BruitError",
    "BufferError",
    "BusyError",
    "ByteStream",
    "Cache",
    "CacheEntry",
    "CacheStats",
    "CanceledError",
    "Changed",
    "ChangedError",
    "Comparison",
    "Consumer",
    "CorruptError",
    "Counter",
    "DeadlockError",
    "Delete",
    "Duration",
    "Edit",
    "Election",
    "Entry",
    "Event",
    "EventCreated",
    "EventLog",
    "EventReceived",
    "EventStream",
    "EventsLost",
    "Exchange",
    "FailedError",
    "Flag",
    "ForkedError",
    "Gap",
    "Gathered",
    "Compressor",
    "DeltaWatch",
    "PeerStore",
    "GossipDelta",
    "GossipDigest",
    "GossipExchange",
    "GossipRound",
    "GossipWatch",
    "Grant",
    "Group",
    "HandleError",
    "HybridClock",
    "Insertion",
    "InvalidError",
    "IoError",
    "Job",
    "JoinDone",
    "Key",
    "Leadership",
    "LeaveDone",
    "LimitError",
    "Lock",
    "LogActivity",
    "LogEvent",
    "LogReader",
    "LogStats",
    "LogStore",
    "LostError",
    "Map",
    "MapOf",
    "Member",
    "MemberDead",
    "MemberEvent",
    "MemberForgotten",
    "MemberJoined",
    "MemberKeys",
    "MemberLeft",
    "MemberRecovered",
    "MemberState",
    "MemberSuspect",
    "MemberUpdated",
    "Members",
    "Message",
    "MessageStream",
    "Meta",
    "MetaChange",
    "MetaWatch",
    "NameConflict",
    "NoHandlerError",
    "NoQuorumError",
    "NoReplyError",
    "Node",
    "NodeFailed",
    "NodeState",
    "NotFoundError",
    "Operand",
    "Option",
    "OptionValue",
    "PanicError",
    "Put",
    "Query",
    "Rate",
    "RateVerdict",
    "Reach",
    "ReaderStats",
    "Receipt",
    "Refuse",
    "RefusedError",
    "Register",
    "RemoteError",
    "Reply",
    "Ring",
    "Runtime",
    "SameMachine",
    "Sent",
    "Set",
    "Settled",
    "StateError",
    "Subscription",
    "Synced",
    "Text",
    "TextWatch",
    "TimeoutError",
    "TooBigError",
    "UnreachableError",
    "UnsupportedError",
    "VectorClock",
    "Warned",
    "Watch",
    "Writable",
    "Write",
    "__version__",
    "aio",
    "certify",
    "errors",
    "events",
    "fence_text",
    "from_meta",
    "generate_key",
    "identity",
    "install_certificate",
    "issue_certificate",
    "issue_revocation",
    "join",
    "options",
    "projections",
    "sim",
    "stats_doc",
    "testing",
    "to_meta",
    "typed",
    "worker",
]

_Sequence.register(Members)


def stats_doc() -> dict[str, str]:
    """Return a description of each counter in `Node.stats`."""
    return _native.stat_docs()
