"""Draws docs/images/servers.svg: bruit's advantage over the best server in each recorded row."""

from __future__ import annotations

import pathlib

from samples import Trouble, number
from servers_table import recorded, standing

CHART = pathlib.Path(__file__).resolve().parents[2] / "docs" / "images" / "servers.svg"
WINS, LOSES = "#0072B2", "#D55E00"


def draw(path: pathlib.Path = CHART) -> None:
    try:
        import matplotlib
        import matplotlib.figure
    except ImportError:
        raise Trouble(f"{path.name} was not redrawn: install matplotlib") from None
    panels = {
        comparison.title: [
            (row.title(results.size), found.advantage, comparison.systems[found.rival], found.overlaps)
            for row in reversed(comparison.rows)
            if (found := standing(results, row))
        ]
        for comparison, results in recorded()
    }
    heights = [len(bars) for bars in panels.values()]
    figure = matplotlib.figure.Figure(figsize=(9, 1.5 + 0.23 * sum(heights)), layout="constrained")
    grid = figure.subplots(len(panels), sharex=True, squeeze=False, height_ratios=heights)
    for axes, (title, bars) in zip(grid.flat, panels.items()):
        for label, factor, server, is_noisy in bars:
            axes.barh(label, factor - 1, left=1, height=0.7, color=WINS if factor >= 1 else LOSES, alpha=0.4 if is_noisy else 1)
            note = f" {number(factor)} × {server}" + (", overlaps" if is_noisy else "")
            axes.annotate(note, (max(factor, 1), label), va="center", fontsize=8)
        axes.set_xscale("log")
        axes.axvline(1, color="#404040", linewidth=0.8)
        axes.set_title(title, fontsize=10, loc="left")
        axes.tick_params(labelsize=8)
        axes.spines[["top", "right"]].set_visible(False)
    axes.xaxis.set_major_formatter("{x:g}")
    axes.set_xlabel("bruit's advantage over the best server; below 1, bruit loses\n† bruit guarantees less", fontsize=9)
    # The same results give the same file.
    with matplotlib.rc_context({"svg.hashsalt": "bruit", "svg.fonttype": "none"}):
        figure.savefig(path, metadata={"Date": None, "Creator": None})
