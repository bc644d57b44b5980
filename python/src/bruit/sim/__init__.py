"""A deterministic cluster simulator, for trying a configuration in virtual time.

Simulated nodes run the real protocol engine and send the same bytes; only the network, clocks and machines are simulated. Runs
with the same seed are identical.

    scenario = bruit.sim.Scenario(
        nodes=50,
        loss=0.1,
        phases=[
            bruit.sim.Phase("calm", 10),
            bruit.sim.Phase("crash", 60, kill=3, until="agree"),
        ],
    )
    report = scenario.run(trials=20)
    print(report)
    print(report.measures["kill: all know"].p99, "ms")

`compare` shows reports side by side, and `bruit.sim.plot` draws them (``pip install bruit[plot]``). Use a `World` to advance the
clock and inject faults step by step. `World.node` runs your own asyncio code on a simulated node, and `bruit.aio.testing`
runs the same test on real and simulated nodes.
"""

from __future__ import annotations

import json
import math
import os
from collections.abc import Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Callable, Optional, TypeVar, Union

from bruit import _native
from bruit._convert import OPTIONS, Duration, MetaValue, OptionValue, meta_value, option, seconds
from bruit._message import Data
from bruit._native import Members
from bruit.errors import InvalidError, TimeoutError
from bruit.events import Event, from_raw
from bruit.sim._node import Node
from bruit.sim._runner import Runner, SimulationError
from bruit.sim._settings import Settings

if TYPE_CHECKING:
    from bruit.sim import plot
else:

    def __getattr__(name):
        """Import `bruit.sim.plot` on first use."""
        if name == "plot":
            import importlib

            return importlib.import_module("bruit.sim.plot")
        raise AttributeError(f"module 'bruit.sim' has no attribute {name!r}")


__all__ = [
    "Comparison",
    "Detection",
    "Kind",
    "Node",
    "Packets",
    "Passed",
    "PendingPacket",
    "Phase",
    "Report",
    "Row",
    "Scenario",
    "SimulationError",
    "Spread",
    "Staleness",
    "Tell",
    "Trial",
    "World",
    "compare",
    "plot",
]

Value = Union[OptionValue, Iterable[object]]
"""A scenario setting: a number, a duration, a string as in a scenario file, or a sequence of these."""

_T = TypeVar("_T")

_DURATIONS = ("form", "sample", "for")


def _line(key: str, value: Value) -> str:
    """Format a ``key = value`` line of a scenario file."""
    if "\n" in key or "=" in key or key.strip() != key or not key:
        raise InvalidError(f"{key!r}: expected a key")
    if key in _DURATIONS and isinstance(value, (int, float, timedelta)) and not isinstance(value, bool):
        text = _time(value, key)
    elif key in OPTIONS and isinstance(value, (str, bool, int, float, timedelta)):
        text = option(key, value)
    elif key == "names" and not isinstance(value, str) and isinstance(value, Iterable):
        text = ", ".join(map(str, value))
    else:
        text = _word(value, key)
    if "\n" in text or '"' in text:
        raise InvalidError(f"{key} = {text!r}: expected one line without quotes")
    # Quote only if the parser could mistake part of the value for a comment, a quote or a trailing comma.
    is_plain = "#" not in text and text[:1].isalnum() and (text[-1:].isalnum() or text[-1:] in "%.")
    return f"{key} = {text}" if is_plain else f'{key} = "{text}"'


def _time(value: Duration, key: str) -> str:
    span = seconds(value, key)
    if span is None or span != span:
        raise InvalidError(f"{key} = {value!r}: expected a duration")
    micros = round(span * 1e6)
    scale, unit = next(((scale, unit) for scale, unit in ((1_000_000, "s"), (1_000, "ms")) if micros % scale == 0), (1, "us"))
    return f"{micros // scale}{unit}"


def _word(value: object, key: str) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, (str, int, float)):
        return str(value)
    if isinstance(value, timedelta):
        return _time(value, key)
    if isinstance(value, Iterable):
        items = list(value)
        # Names are separated by commas, and all other words by spaces.
        named = all(isinstance(item, str) and item[:1].isalpha() for item in items)
        return (", " if named and key not in ("loss", "delay", "late", "topology", "until") else " ").join(
            _word(item, key) for item in items
        )
    raise TypeError(f"{key}: expected a number, a duration or text, not {value!r}")


class Phase:
    """One stage of a scenario. Its faults start with the phase and, if they are reversible, end with it.

    duration: the length of the phase. With `until` it is a deadline: the trial fails if the condition is not met by then.
    until: a condition that ends the phase. ``"agree"``: every running node lists exactly the running nodes and suspects none.
        ``"reach 0.99"``: every rumor and broadcast has reached this fraction of the running nodes.
    tell: the nodes that change a metadata key. The scenario measures how long the change takes to propagate.
    publish: the nodes that send broadcasts. The scenario measures their delivery latency.
    messages: the number of broadcasts that each publishing node sends at once, 1 by default.
    updates: metadata changes per second, made by random nodes.
    kill, power_off, restart, leave, pause, block: the affected nodes, as a count, a percentage (``"10%"``), ``"all"``, or names.
    join: the number of new nodes to start.
    slow: ``(which, "5ms")`` makes these nodes spend this long on each input.
    ingress_loss, egress_loss: ``(which, 0.8)`` makes these nodes lose this fraction of incoming or outgoing packets.
    flip_flop: ``(which, "20s", "20s")`` makes these nodes alternate between receiving nothing for the first duration and working
        for the second.
    cut: ``"n1 > n2"`` drops all packets from the first node to the second.
    partition: ``"50%"``, or the sides separated by ``|``.

    You can also pass network properties (`loss`, `delay`, `duplicate`, …), which apply for the duration of the phase.
    """

    def __init__(
        self, name: str, duration: Duration = 60.0, *, until: Optional[str] = None, tell: Optional[Value] = None, **what: Value
    ) -> None:
        self.name = name
        if "\n" in name or "]" in name:
            raise InvalidError(f"phase {name!r}: expected a name on one line, without ']'")
        lines: dict[str, Value] = {"for": duration, **what}
        if until is not None:
            lines["until"] = until
        if tell is not None:
            lines["tell"] = tell
        self.text = "\n".join([f"[phase {name}]", *(_line(key, value) for key, value in lines.items())])

    def __repr__(self) -> str:
        return f"<bruit.sim.Phase {self.name}>"


class Scenario:
    """A simulated cluster and the phases that it goes through.

    nodes: the initial number of nodes. `names` names the first ones; the rest are n0, n1, …
    topology: how seeds are assigned. With ``"one"``, the first node is the seed of all others. The alternatives are ``"full"``,
        ``"star"``, ``"line"``, ``"ring"``, ``"random 3"`` and ``"none"``.
    form: the time allowed for the cluster to form before the first phase. 0 starts the first phase immediately.
    sample: the interval between measurements of membership staleness. 0 disables them.
    sealed: encrypt and authenticate packets like a real node, which is about ten times slower.
    trials, seed: the defaults for `run`.

    Other keywords are network properties (`loss`, `delay`, `duplicate`, `reorder`, `mtu`, `bandwidth`, …) or node options from
    `bruit.options`. The constructor raises `InvalidError` for an invalid value and `NotFoundError` for an unknown key.
    """

    def __init__(self, nodes: int = 10, phases: Iterable[Phase] = (), **what: Value) -> None:
        lines = [_line("nodes", nodes), *(_line(key, value) for key, value in what.items())]
        self.text = "\n".join([*lines, *(phase.text for phase in phases)]) + "\n"
        """The scenario in the syntax of a scenario file."""
        _native.sim_check(self.text)

    @classmethod
    def parse(cls, text: str) -> Scenario:
        """Parse a scenario from text. Errors include the line number."""
        _native.sim_check(text)
        made = cls.__new__(cls)
        made.text = text
        return made

    @classmethod
    def load(cls, path: Union[str, os.PathLike[str]]) -> Scenario:
        """Load a scenario file in UTF-8, or in UTF-16 with a byte order mark. Errors include the file and line number."""
        # Open the file here, so that a failure raises `FileNotFoundError` or a similar built-in exception.
        with open(path, "rb"):
            made = cls.__new__(cls)
            made.text = _native.sim_read(os.fspath(path))
        return made

    def run(self, *, trials: Optional[int] = None, seed: Optional[int] = None, jobs: int = 0) -> Report:
        """Run the scenario. Trial t uses the seed `seed` + t. Ctrl-C interrupts the run.

        jobs: the number of threads that run trials. 0 uses one per core.
        """
        for name, value in (("trials", trials), ("seed", seed), ("jobs", jobs)):
            if value is not None and value < 0:
                raise InvalidError(f"{name} = {value}: expected 0 or more")
        return Report(_native.sim_run(self.text, trials, seed, jobs))

    def __repr__(self) -> str:
        return f"<bruit.sim.Scenario {self.text.splitlines()[0] if self.text else ''}>"


@dataclass(frozen=True)
class Spread:
    """The distribution of a measure over all trials. Each percentile is one of the measured values.

    An event that never happened ranks after all others, so a percentile or maximum that falls on it is None. The mean covers only
    the events that happened.
    """

    unit: str
    n: int
    missing: int
    """The number of events that never happened."""
    mean: Optional[float]
    min: Optional[float]
    p50: Optional[float]
    p95: Optional[float]
    p99: Optional[float]
    max: Optional[float]
    values: tuple[float, ...] = ()
    """All measured values, in ascending order."""

    def percentile(self, share: float) -> Optional[float]:
        """Return the nearest-rank percentile for `share`, such as 0.75, or None if it falls on an event that never happened."""
        if not 0 <= share <= 1:
            raise InvalidError(f"share = {share}: expected 0 to 1")
        rank = max(1, math.ceil(share * self.n))
        return self.values[rank - 1] if rank <= len(self.values) else None


@dataclass(frozen=True)
class Kind:
    """The send rate of one kind of packet, per node and second. A packet's first frame determines its kind."""

    name: str
    packets: float
    bytes: float


class _Packets:
    """Rates derived from packet counts. A rate is 0 if its denominator is 0."""

    sent: int
    lost: int
    duplicated: int
    received: int
    delayed: int
    new_messages: int

    @property
    def accepted(self) -> int:
        """The number of packets that were not lost."""
        return self.sent - self.lost

    @property
    def copies(self) -> int:
        """The number of packets put in flight, including duplicates."""
        return self.accepted + self.duplicated

    @property
    def loss_rate(self) -> float:
        """The fraction of sent packets that were lost."""
        return _share(self.lost, self.sent)

    @property
    def duplicate_rate(self) -> float:
        """The fraction of accepted packets that were duplicated."""
        return _share(self.duplicated, self.accepted)

    @property
    def delay_rate(self) -> float:
        """The fraction of accepted packets that `late` or `reorder` delayed."""
        return _share(self.delayed, self.accepted)

    @property
    def delivery_rate(self) -> float:
        """The fraction of all copies that were delivered. Packets still in flight count as undelivered."""
        return _share(self.received, self.copies)

    @property
    def new_message_rate(self) -> float:
        """The number of new messages per delivered packet."""
        return _share(self.new_messages, self.received)


def _share(part: int, of: int) -> float:
    return part / of if of else 0.0


@dataclass(frozen=True)
class Packets(_Packets):
    """Packet counts for a whole `World`."""

    sent: int
    lost: int
    duplicated: int
    damaged: int
    received: int
    """Delivered to a running node."""
    delayed: int
    """Delayed by `late` or `reorder`."""
    new_messages: int
    """Broadcasts from other nodes that were delivered to applications, once per application."""


@dataclass(frozen=True)
class PendingPacket:
    """A packet in flight. Nodes are identified by index."""

    sender: int
    receiver: Optional[int]
    """None if no running node has the destination address."""
    arrives: float
    """The arrival time, in seconds of virtual time."""
    delayed: bool
    """True if `late` or `reorder` delayed it."""
    kind: str
    """The kind of its first frame."""


@dataclass(frozen=True)
class Passed(_Packets):
    """The results of one completed phase of a trial."""

    name: str
    took_ms: float
    fulfilled: Optional[bool]
    """Whether its `until` condition was met, or None if it had none."""
    node_seconds: float
    sent: int
    lost: int
    duplicated: int
    damaged: int
    received: int
    kinds: tuple[Kind, ...]
    delayed: int = 0
    """Packets that `late` or `reorder` delayed."""
    new_messages: int = 0
    """Broadcasts from other nodes that were delivered to applications."""


@dataclass(frozen=True)
class Tell:
    """A rumor or a broadcast, with the milliseconds that it took to reach each node."""

    by: str
    at_ms: float
    first_sent_ms: float
    known: dict[str, float]
    unknown: tuple[str, ...]
    published: bool = False
    """True for a broadcast."""

    def new_in_rounds(self, interval_ms: float) -> list[int]:
        """Return the number of nodes newly reached in each gossip round since the first packet.

        Pass `Report.gossip_interval_ms` as `interval_ms`.
        """
        rounds = [max(1, math.ceil(round((at - self.first_sent_ms) / interval_ms, 9))) for at in self.known.values()]
        return [rounds.count(number) for number in range(1, max(rounds, default=0) + 1)]


@dataclass(frozen=True)
class Detection:
    """How the other nodes detected one node's fault. Times are in milliseconds after the fault."""

    fault: str
    node: str
    at_ms: float
    suspected_ms: Optional[float]
    first_ms: Optional[float]
    all_ms: Optional[float]
    """The time until all other nodes knew, or None if one of them never did."""
    knew: int
    of: int


@dataclass(frozen=True)
class Staleness:
    """Membership staleness at one moment, as fractions of all node pairs and a mean age."""

    at_ms: float
    members: float
    meta: float
    age_ms: float


@dataclass(frozen=True)
class Trial:
    """The results of one trial."""

    seed: int
    failed: Optional[str]
    """The phase whose `until` condition was not met, or None."""
    false_suspicions: int
    false_deaths: int
    false_deaths_at_healthy: int
    trace: str
    phases: tuple[Passed, ...]
    tells: tuple[Tell, ...]
    detections: tuple[Detection, ...]
    staleness: tuple[Staleness, ...]


class Report:
    """The results of all trials of a scenario. `str` formats them as a table."""

    def __init__(self, native: _native.SimReport) -> None:
        self._native = native
        self._dict: dict[str, Any] = json.loads(native.to_json())
        self.title: str = self._dict["title"]
        self.nodes: int = self._dict["nodes"]
        self.seed: int = self._dict["seed"]
        self.success_rate: float = self._dict["success_rate"]
        """The fraction of trials in which every phase's condition was met."""
        self.gossip_interval_ms: float = self._dict["gossip_interval_ms"]
        self.probe_interval_ms: float = self._dict["probe_interval_ms"]
        self.measures: dict[str, Spread] = {
            row["name"]: Spread(**{**{key: value for key, value in row.items() if key != "name"}, "values": tuple(row["values"])})
            for row in self._dict["measures"]
        }
        """All measures by name, in table order."""
        self.kinds: tuple[Kind, ...] = tuple(Kind(**kind) for kind in self._dict["kinds"])
        self.trials: tuple[Trial, ...] = tuple(_trial(row) for row in self._dict["rows"])

    def assert_reaches(self, share: float = 1.0, *, within: Duration) -> None:
        """Raise `AssertionError` unless every rumor and broadcast in every trial reached `share` of the nodes in time.

        The assertion also fails, with the cause, if a trial failed before its rumor was sent. Raises `InvalidError` if no phase
        has `tell` or `publish`.
        """
        span = seconds(within, "within")
        try:
            self._native.assert_reaches(share, 1e9 if span is None else span)
        except TimeoutError as late:
            raise AssertionError(str(late)) from None

    def to_json(self) -> str:
        """Serialize the report as JSON. The time of an event that never happened is null."""
        return self._native.to_json()

    @classmethod
    def from_json(cls, text: str) -> Report:
        """Parse a report from `to_json`, the Rust API or the CLI. Raises `InvalidError` if it is malformed."""
        return cls(_native.SimReport.from_json(text))

    def __reduce__(self) -> tuple[Callable[[str], Report], tuple[str]]:
        return Report.from_json, (self.to_json(),)

    def to_dict(self) -> dict[str, Any]:
        """Return the report as JSON-compatible types. The time of an event that never happened is None."""
        return json.loads(json.dumps(self._dict))  # type: ignore[no-any-return]

    def __str__(self) -> str:
        return str(self._native)

    def __repr__(self) -> str:
        return f"<bruit.sim.Report {self.title!r} {len(self.trials)} trials, {100 * self.success_rate:g} % succeeded>"


def _trial(row: dict[str, Any]) -> Trial:
    phases = (Passed(**{**p, "kinds": tuple(Kind(**kind) for kind in p["kinds"])}) for p in row["phases"])
    tells = (Tell(**{**tell, "unknown": tuple(tell["unknown"])}) for tell in row["tells"])
    return Trial(
        **{
            **row,
            "phases": tuple(phases),
            "tells": tuple(tells),
            "detections": tuple(Detection(**d) for d in row["detections"]),
            "staleness": tuple(Staleness(**s) for s in row["staleness"]),
        }
    )


@dataclass(frozen=True)
class Row:
    """One statistic of one measure, across all reports in a comparison."""

    measure: str
    unit: str
    statistic: str
    """``"mean"``, ``"p50"``, ``"p99"`` or ``"max"``."""
    values: tuple[Optional[float], ...]
    ratios: tuple[Optional[float], ...]
    """The ratio to the first report's value, if both have one."""


@dataclass(frozen=True)
class Comparison:
    """Several reports side by side. `str` formats them as a table."""

    runs: tuple[str, ...]
    rows: tuple[Row, ...]
    text: str

    def __str__(self) -> str:
        return self.text


def compare(reports: Mapping[str, Report]) -> Comparison:
    """Compare named reports, with ratios relative to the first."""
    if not reports:
        raise InvalidError("reports: expected at least one report to compare")
    raw, text = _native.sim_compare([(name, report._native) for name, report in reports.items()])
    found = json.loads(raw)
    rows = (Row(**{**row, "values": tuple(row["values"]), "ratios": tuple(row["ratios"])}) for row in found["rows"])
    return Comparison(tuple(found["runs"]), tuple(rows), text)


class World:
    """Simulated nodes, identified by index, and a clock that advances only in `run`, `run_for` and `run_until`.

    sealed: encrypt and authenticate packets like a real node.
    disks: give each node a simulated `data_dir`, which survives a restart. `power_off` can lose what was not fsynced.
    options: default options for all nodes, which `add` can override. Also `keys`, `meta`, `leave_timeout` and `config_file`.
    """

    def __init__(self, seed: int = 1, *, sealed: bool = False, disks: bool = False, **options: Any) -> None:
        self._native = _native.SimWorld(seed, sealed, disks)
        self._seed = seed
        self._options = options
        self._given: list[Settings] = []
        """The arguments of each node."""
        self._ignored: set[str] = set()
        self._runner: Optional[Runner] = None

    def node(self, i: int) -> Node:
        """Return the current run of a node, which is a `bruit.aio.Node`. Use the world in a ``with`` block, or `close` it."""
        self.name(i)  # Raises `IndexError`.
        return self._hosting().nodes[i]

    def run(self, coroutine: Coroutine[Any, Any, _T], limit: Duration = 600.0) -> _T:
        """Run a coroutine in virtual time, and return its result. It belongs to no node, so it can inject faults.

        Raises `SimulationError` if it, a task or a handler raises, on a deadlock, and after `limit` of virtual time.
        """
        return self._hosting().run(coroutine, _span(limit, "limit"))

    def close(self) -> None:
        """If the world has run your code, kill its nodes and cancel all tasks, including those of crashed nodes."""
        if self._runner is not None:
            self._runner.close()

    def __enter__(self) -> World:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _hosting(self) -> Runner:
        if self._runner is None:
            self._runner = Runner(self._native, self._seed, self._given)
        return self._runner

    def _added(self, indexes: _T, settings: Settings) -> _T:
        settings.warn_of_ignored(self._ignored)
        self._given += [settings] * (len(self) - len(self._given))
        if self._runner is not None:
            self._runner.host_new()
        return indexes

    def _hosted(self, i: int) -> Optional[Node]:
        """Return the node object if there is one and it can act."""
        node = self._runner.nodes[i] if self._runner is not None and self.is_running(i) else None
        return node if node is not None and node.state == "running" else None

    def _changed(self, i: int) -> None:
        if self._runner is not None:
            self._runner.review(i)

    def add(self, name: Optional[str] = None, *, seeds: Sequence[int] = (), **options: Any) -> int:
        """Start a node with the given nodes as its seeds, and return its index."""
        indexes = list(seeds)
        if any(isinstance(seed, str) for seed in indexes):
            raise TypeError(f"seeds = {seeds!r}: expected the indexes of simulated nodes, not addresses")
        settings = Settings.of({**self._options, **options})
        return self._added(self._native.add(name or f"n{len(self)}", settings.native, indexes), settings)

    def cluster(self, n: int, topology: str = "one", **options: Any) -> list[int]:
        """Start `n` nodes and return their indexes.

        topology: how seeds are assigned, as in a `Scenario`. With ``"one"``, the first node is the only seed of the others. With
            ``"full"``, every node already lists all others.
        """
        names = [f"n{len(self) + i}" for i in range(n)]
        settings = Settings.of({**self._options, **options})
        return self._added(self._native.cluster(names, settings.native, topology), settings)

    def kill(self, i: int) -> None:
        """Kill a node's process. It loses its state, and its machine rejects packets addressed to it."""
        self._native.kill(i)
        self._changed(i)

    def power_off(self, i: int) -> None:
        """Power off a node's machine, so that packets addressed to it get no response at all."""
        self._native.power_off(i)
        self._changed(i)

    def restart(self, i: int) -> None:
        """Restart a node as a new instance with the same name and no state except its disk."""
        self.kill(i)
        self._native.restart(i)
        if self._runner is not None:
            self._runner.host(i)

    def pause(self, i: int) -> None:
        """Pause a node, like SIGSTOP. Time passes, and its incoming packets queue up."""
        self._native.pause(i)
        self._changed(i)

    def block(self, i: int) -> None:
        """Block a node's network I/O. Its sends and receives hang, but its timers keep running."""
        self._native.block(i)
        self._changed(i)

    def resume(self, i: int) -> None:
        """End a `pause` or a `block`."""
        self._native.resume(i)
        self._changed(i)

    def slow(self, i: int, service: Duration) -> None:
        """Make a node spend `service` on each input. 0 restores normal speed."""
        self._native.slow(i, _span(service, "service"))

    def leave(self, i: int, timeout: Duration = 1.0) -> None:
        """Make a node leave gracefully. It sends nothing afterwards."""
        if (node := self._hosted(i)) is not None and _span(timeout, "timeout"):
            node._native.leave(_span(timeout, "timeout"))
        else:
            self._native.leave(i, _span(timeout, "timeout"))

    def set_meta(self, i: int, **changes: Optional[MetaValue]) -> None:
        """Change a node's metadata. A value of None deletes the key."""
        items = [(k, None if v is None else meta_value(k, v)) for k, v in changes.items()]
        if (node := self._hosted(i)) is not None:
            node._set_meta(items)
        else:
            self._native.set_meta(i, items)

    def publish(self, i: int, data: Data = b"", topic: str = "") -> int:
        """Broadcast from a node, and return a message number for `known_by`, `unknown_by`, `missing_count` and `all_know`.

        Errors are as for `bruit.Node.broadcast`.
        """
        return self._native.publish(i, [(topic, data)])[0]

    def publish_many(self, i: int, messages: Iterable[Data], topic: str = "") -> list[int]:
        """Broadcast several messages from a node at once, and return their numbers. On error, none is sent."""
        return self._native.publish(i, [(topic, data) for data in messages])

    def known_by(self, message: int) -> list[int]:
        """Return the nodes that are up and have the message, including its sender. A restarted node loses its messages."""
        return self._native.knowledge(message)[0]

    def unknown_by(self, message: int) -> list[int]:
        """Return the nodes that are up and do not have the message."""
        return self._native.knowledge(message)[1]

    def missing_count(self, message: int) -> int:
        """Return the number of nodes that are up and do not have the message."""
        return len(self.unknown_by(message))

    def all_know(self, message: int) -> bool:
        """Return True if every node that is up has the message, and at least one is up."""
        known, unknown = self._native.knowledge(message)
        return bool(known) and not unknown

    def pending(self) -> list[PendingPacket]:
        """Return the packets in flight, in arrival order."""
        return [PendingPacket(*packet) for packet in self._native.pending()]

    def pending_delayed(self) -> int:
        """Return the number of packets in flight that `late` or `reorder` delayed."""
        return sum(packet.delayed for packet in self.pending())

    def packets(self) -> Packets:
        """Return the packet counts since the simulation began."""
        return Packets(*self._native.fates())

    def network(self, **properties: Value) -> None:
        """Set network properties (`loss`, `delay`, …) as in a `Scenario`. Omitted properties revert to their defaults."""
        self._native.network([(key, _word(value, key)) for key, value in properties.items()])

    def partition(self, left: Iterable[int], right: Iterable[int]) -> None:
        """Drop all packets between the two sides until `heal`."""
        self._native.partition(list(left), list(right))

    def cut(self, a: int, b: int) -> None:
        """Drop all packets from `a` to `b` until `heal`. The reverse direction is unaffected."""
        self._native.cut(a, b)

    def heal(self) -> None:
        """Remove all cuts and partitions."""
        self._native.heal()

    def run_for(self, time: Duration) -> None:
        """Advance virtual time by `time`."""
        (self._runner or self._native).run_for(_span(time, "time"))

    def run_until(self, condition: Callable[[World], object], timeout: Duration, *, step: Duration = 0.01) -> float:
        """Run until `condition(world)` is true, checking after every `step`, and return the elapsed virtual seconds.

        Raises `TimeoutError` if the condition is not met within `timeout`.
        """
        began, span, each = self.now, _span(timeout, "timeout"), _span(step, "step")
        if not each:
            raise InvalidError("step = 0: expected more than 0")
        while not condition(self):
            left = began + span - self.now
            if left <= 0:
                raise TimeoutError(f"the condition was not met within {span:g} s of virtual time")
            self.run_for(min(each, left))
        return self.now - began

    def run_until_agree(self, timeout: Duration) -> float:
        """Run until membership converges (see `agree`), and return the elapsed virtual seconds.

        Raises `TimeoutError` if it does not converge within `timeout`.
        """
        if self._runner is not None:
            return self.run_until(World.agree, timeout)
        span = _span(timeout, "timeout")
        took = self._native.run_until_agree(span)
        if took is None:
            raise TimeoutError(f"the nodes did not agree within {span:g} s of virtual time")
        return took

    def agree(self) -> bool:
        """Return True if every running node lists exactly the running nodes and suspects none."""
        return self._native.agree()

    def members(self, i: int) -> Members:
        """Return a node's current membership list."""
        return self._native.members(i)

    def events(self, i: int) -> list[tuple[float, Event]]:
        """Return all events of a node, each with its time in virtual seconds."""
        return [(at, from_raw(raw)) for at, raw in self._native.events(i)]

    def name(self, i: int) -> str:
        """Return a node's name."""
        return self._native.name(i)

    def address(self, i: int) -> str:
        """Return a node's address as ``"ip:port"``."""
        return self._native.address(i)

    def is_running(self, i: int) -> bool:
        """Return True if the node is running, and False if it is killed, paused or blocked."""
        return self._native.is_running(i)

    def traffic(self) -> dict[str, tuple[int, int]]:
        """Return the packets and bytes that all nodes have sent, by the kind of each packet's first frame."""
        return self._native.traffic()

    def record(self) -> None:
        """Start recording frames for `transcript`."""
        self._native.record()

    def transcript(self) -> list[str]:
        """Return one line for each frame since `record`."""
        return self._native.transcript()

    @property
    def now(self) -> float:
        """The virtual time, in seconds."""
        return self._native.now

    @property
    def trace(self) -> int:
        """A hash of everything that has happened. Identical runs have equal hashes."""
        return self._native.trace

    def __len__(self) -> int:
        return len(self._native)


def _span(value: Duration, what: str) -> float:
    span = seconds(value, what)
    if span is None:
        raise InvalidError(f"{what} = {value!r}: expected a finite duration")
    return span
