"""Plots simulator reports with matplotlib: ``pip install bruit[plot]``.

    reports = {"calm": calm.run(), "30 % loss": lossy.run()}
    bruit.sim.plot.save(bruit.sim.plot.infection(reports), "infection")     # infection.png and infection.svg

Each function takes one report or a mapping of named reports. Plots use the colorblind-safe Okabe-Ito palette, and lines also
differ in dash pattern. No function opens a window or changes matplotlib's global state.
"""

from __future__ import annotations

import bisect
import math
import os
import pathlib
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Optional, Union

from bruit.sim import Report

if TYPE_CHECKING:
    from matplotlib.figure import Figure

__all__ = ["detection", "infection", "save", "staleness", "traffic"]

COLORS = ("#0072B2", "#D55E00", "#009E73", "#CC79A7", "#E69F00", "#56B4E9", "#000000")
DASHES: tuple[Any, ...] = ("-", "--", "-.", ":", (0, (5, 1)), (0, (1, 1)), (0, (3, 1, 1, 1)))

Reports = Union[Report, Mapping[str, Report]]


def infection(reports: Reports, *, title: Optional[str] = None) -> Figure:
    """Plot the infection curve: the percentage of nodes that a rumor has reached over time.

    The line is the median over all rumors of all trials, and the band spans the 5th to the 95th percentile. The time axis is
    logarithmic, to show both the many nodes reached within milliseconds and the few that packet loss delays.
    """
    curves: dict[str, list[tuple[list[float], int]]] = {}
    for name, report in _named(reports).items():
        told = [tell for trial in report.trials for tell in trial.tells]
        if not told:
            raise _nothing(name, report, "nothing was told", "add a phase with tell=1")
        curves[name] = [(sorted(tell.known.values()), 1 + len(tell.known) + len(tell.unknown)) for tell in told]
    waker = [t for curve in curves.values() for times, _ in curve for t in times]
    first, last = max(0.1, 0.8 * min(waker, default=1.0)), 1.1 * max(waker, default=10.0)
    grid = [first * (last / first) ** (i / 250) for i in range(251)]
    figure, axes = _figure(title)
    for at, (name, curve) in enumerate(curves.items()):
        shares = [[100.0 * (1 + bisect.bisect_right(times, t)) / of for times, of in curve] for t in grid]
        low, middle, high = ([_rank(share, p) for share in shares] for p in (0.05, 0.5, 0.95))
        axes.fill_between(grid, low, high, color=COLORS[at % len(COLORS)], alpha=0.2, linewidth=0, step="post")
        label = "median" if isinstance(reports, Report) else f"{name}: median"
        axes.step(grid, middle, where="post", label=label, **_style(at))
    axes.fill_between([], [], color="#888888", alpha=0.3, linewidth=0, label="5th to 95th percentile")
    axes.set_xlabel("time since it was told (ms, logarithmic)")
    axes.set_ylabel("nodes that know (%)")
    axes.set_xscale("log")
    axes.xaxis.set_major_formatter("{x:g}")
    axes.set_xlim(grid[0], grid[-1])
    axes.set_ylim(0, 103)
    if isinstance(reports, Report):
        axes.legend(frameon=False, loc="center right")
    else:
        figure.legend(frameon=False, loc="outside lower center", ncols=3)
    return figure


def staleness(reports: Reports, *, title: Optional[str] = None) -> Figure:
    """Plot membership staleness over time: incorrect member states and outdated metadata.

    Values are percentages of all node pairs, averaged over all trials. The first report's phases are labeled along the top. The
    plot continues past the last phase until membership has converged; a trial that has ended contributes its last values.
    """
    # Leaves room for the phases between the title and the axes.
    figure, axes = _figure(title, pad=20)
    named = _named(reports)
    kinds = ("wrong about who is there", "old metadata")
    ends = 0.0
    for name, report in named.items():
        if not any(trial.staleness for trial in report.trials):
            raise _nothing(name, report, "staleness was not measured", "run the scenario with sample=1.0")
        ends = max(ends, *(trial.staleness[-1].at_ms / 1000 for trial in report.trials if trial.staleness))
    for at, report in enumerate(named.values()):
        looks = [trial.staleness for trial in report.trials if trial.staleness]
        moments = sorted({look.at_ms for trial in looks for look in trial})
        times = [[look.at_ms for look in trial] for trial in looks]
        # The last measurement of each trial at that moment.
        seen = [[trial[max(0, bisect.bisect_right(t, now) - 1)] for trial, t in zip(looks, times)] for now in moments]
        for kind, what in enumerate(kinds):
            values = [100.0 * sum((look.members, look.meta)[kind] for look in now) / len(now) for now in seen]
            # Extend slightly past the last trial, because a line that ends on the frame is hard to see.
            axes.plot([*(now / 1000 for now in moments), 1.03 * ends], [*values, values[-1]], **_kind(reports, at, kind, what))
    axes.set_xlabel("time since the first phase began (s)")
    axes.set_ylabel("pairs of nodes (%)")
    axes.set_xlim(0, 1.03 * ends or 1.0)
    axes.set_ylim(bottom=0)
    _phases(axes, next(iter(named.values())))
    _kinds_legend(axes, reports, kinds)
    return figure


def detection(reports: Reports, *, fault: Optional[str] = None, title: Optional[str] = None) -> Figure:
    """Plot failure detection latency: the time to the first suspicion, to the first DEAD, and until all nodes know.

    One report is drawn as a histogram. Several are drawn as cumulative distributions, one color per report. A line that stays
    below 100 % means that some faults were never detected.

    fault: the kind of fault to plot, such as ``"kill"`` or ``"pause"``. None plots all.
    """
    figure, axes = _figure(title)
    kinds = ("first SUSPECT", "first DEAD", "all know")
    shown: list[list[list[float]]] = []
    counts: list[int] = []
    for name, report in _named(reports).items():
        found = [d for t in report.trials for d in t.detections if fault in (None, d.fault)]
        if not found:
            raise _nothing(name, report, "no such fault occurred", "add a phase such as kill=1")
        noticed = [[d.suspected_ms for d in found], [d.first_ms for d in found], [d.all_ms for d in found]]
        shown.append([sorted(ms / 1000 for ms in times if ms is not None) for times in noticed])
        counts.append(len(found))
    latest = max((times[-1] for report_times in shown for times in report_times if times), default=None)
    if latest is None:
        raise ValueError("nothing to plot: no node detected any fault")
    if isinstance(reports, Report):
        width = latest / 30 or 0.1
        bins = [width * i for i in range(32)]
        for at, (kind, times) in enumerate(zip(kinds, shown[0])):
            axes.hist(times, bins=bins, histtype="stepfilled", alpha=0.12, color=COLORS[at])
            axes.hist(times, bins=bins, histtype="step", label=kind, **_style(at))
        axes.set_ylabel("faults (count)")
        axes.yaxis.get_major_locator().set_params(integer=True)
        axes.legend(frameon=False, loc="best")
    else:
        for at, (report_times, count) in enumerate(zip(shown, counts)):
            for which, times in enumerate(report_times):
                shares = [100.0 * (i + 1) / count for i in range(len(times))]
                ends = shares[-1] if shares else 0.0
                style = _kind(reports, at, which, kinds[which])
                axes.step([0.0, *times, 1.05 * latest], [0.0, *shares, ends], where="post", **style)
        axes.set_ylabel("faults noticed by then (%)")
        axes.set_ylim(0, 103)
        _kinds_legend(axes, reports, kinds)
    axes.set_xlabel("time since the fault (s)")
    axes.set_xlim(left=0)
    return figure


def traffic(reports: Reports, *, least: float = 0.005, title: Optional[str] = None) -> Figure:
    """Plot the bytes that a node sends per second, by the kind of each packet's first frame.

    least: kinds with less than this fraction of the bytes in every report are grouped as "others".
    """
    named = _named(reports)
    totals = {name: sum(kind.bytes for kind in report.kinds) or 1.0 for name, report in named.items()}
    large: dict[str, float] = {}
    for name, report in named.items():
        for kind in report.kinds:
            if kind.bytes >= least * totals[name]:
                large[kind.name] = max(large.get(kind.name, 0.0), kind.bytes)
    kinds = sorted(large, key=lambda kind: large[kind])
    rows = ["others", *kinds]
    figure, axes = _figure(title, height=1.2 + 0.28 * len(rows) * max(1, len(named)) ** 0.6)
    thick = 0.8 / len(named)
    for at, (name, report) in enumerate(named.items()):
        sent = {kind.name: kind.bytes for kind in report.kinds}
        others = sum(value for kind, value in sent.items() if kind not in large)
        values = [others, *(sent.get(kind, 0.0) for kind in kinds)]
        places = [row + (len(named) - 1 - 2 * at) * thick / 2 for row in range(len(rows))]
        bars = axes.barh(places, values, height=thick, label=name, color=COLORS[at % len(COLORS)])
        labels = [f"{value:.0f}" if value >= 100 else f"{value:.3g}" for value in values]
        axes.bar_label(bars, labels=labels, padding=3, fontsize=8)
    axes.set_yticks(range(len(rows)), rows)
    axes.set_xlabel("bytes sent by a node in a second (B/s)")
    axes.set_xlim(right=1.12 * max(max(large.values(), default=1.0), 1e-9))
    axes.grid(axis="y", visible=False)
    _legend(axes, reports, "lower right")
    return figure


def save(figure: Figure, path: Union[str, os.PathLike[str]]) -> tuple[pathlib.Path, pathlib.Path]:
    """Save a figure as both PNG and SVG, replacing any .png or .svg suffix of `path`, and return both paths.

    The SVG is reproducible, because it contains no date, and its text is not converted to outlines.
    """
    matplotlib = _matplotlib()
    base = pathlib.Path(path)
    base = base.with_suffix("") if base.suffix in (".png", ".svg") else base
    png, svg = base.with_name(base.name + ".png"), base.with_name(base.name + ".svg")
    with matplotlib.rc_context({"svg.hashsalt": "bruit", "svg.fonttype": "none"}):
        figure.savefig(png, dpi=110, metadata={"Software": None})
        figure.savefig(svg, metadata={"Date": None, "Creator": None})
    return png, svg


def _matplotlib() -> Any:
    try:
        import matplotlib
        import matplotlib.figure
    except ImportError as e:
        raise ImportError("bruit.sim.plot needs matplotlib: pip install bruit[plot]") from e
    return matplotlib


def _figure(title: Optional[str], height: float = 3.6, pad: float = 8) -> tuple[Figure, Any]:
    figure: Figure = _matplotlib().figure.Figure(figsize=(6.4, height), layout="constrained")
    axes = figure.add_subplot()
    axes.grid(alpha=0.3, linewidth=0.6)
    axes.set_axisbelow(True)
    axes.spines[["top", "right"]].set_visible(False)
    if title:
        axes.set_title(title, fontsize=11, loc="left", pad=pad)
    return figure, axes


def _named(reports: Reports) -> dict[str, Report]:
    named = {reports.title or "scenario": reports} if isinstance(reports, Report) else dict(reports)
    if not named:
        raise ValueError("reports: expected at least one report")
    return named


def _legend(axes: Any, reports: Reports, place: str) -> None:
    if not isinstance(reports, Report):
        axes.legend(frameon=False, loc=place)


def _nothing(name: str, report: Report, what: str, remedy: str) -> ValueError:
    """Build the error for an empty plot. A failed trial ends early, so report that as the cause if there is one."""
    failed = next((trial for trial in report.trials if trial.failed), None)
    if failed is None:
        return ValueError(f"{name}: {what}; {remedy}")
    why = "the cluster never formed" if failed.failed == "form" else f"phase {failed.failed!r} failed"
    return ValueError(f"{name}: {what}, because {why} (seed {failed.seed})")


def _kind(reports: Reports, at: int, kind: int, label: str) -> dict[str, Any]:
    """Return a line's style. With several reports, color identifies the report and dash pattern the kind of line."""
    if isinstance(reports, Report):
        return {**_style(kind), "label": label}
    return {**_style(kind), "color": COLORS[at % len(COLORS)]}


def _kinds_legend(axes: Any, reports: Reports, kinds: Sequence[str]) -> None:
    """Add the legend. With several reports, it lists reports by color and kinds of lines by dash pattern."""
    if isinstance(reports, Report):
        axes.legend(frameon=False, loc="best")
        return
    for at, name in enumerate(reports):
        axes.plot([], [], color=COLORS[at % len(COLORS)], linewidth=4, label=name)
    for at, kind in enumerate(kinds):
        axes.plot([], [], **{**_style(at), "color": "#555555"}, label=kind)
    # Below the axes, because the lines leave no room between them.
    axes.figure.legend(frameon=False, loc="outside lower center", ncols=min(3, len(reports) + len(kinds)))


def _style(at: int) -> dict[str, Any]:
    return {"color": COLORS[at % len(COLORS)], "linestyle": DASHES[at % len(DASHES)], "linewidth": 1.8}


def _phases(axes: Any, report: Report) -> None:
    """Mark the median start of each phase with a vertical line, and label the phases along the top."""
    began = 0.0
    names = [passed.name for passed in report.trials[0].phases if passed.name != "form"]
    right = axes.get_xlim()[1]
    for number, name in enumerate(names):
        took = sorted(p.took_ms / 1000 for trial in report.trials for p in trial.phases if p.name == name)
        if began >= right:
            break
        if number:
            axes.axvline(began, color="#888888", linewidth=0.8, linestyle=":")
        lasts = took[len(took) // 2] if took else 0.0
        # A name that is wider than its phase would cover the next name.
        if lasts > right * 0.013 * len(name):
            middle = (began + min(began + lasts, right)) / 2
            axes.text(middle, 1.01, name, transform=axes.get_xaxis_transform(), ha="center", va="bottom", fontsize=9)
        began += lasts
    if began < right:
        axes.axvline(began, color="#888888", linewidth=0.8, linestyle=":")


def _rank(values: Sequence[float], p: float) -> float:
    return sorted(values)[max(1, math.ceil(p * len(values))) - 1]
