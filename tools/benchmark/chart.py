"""Draws SVG: throughput over CPUs, and ratios with their intervals. The colours suit light and dark pages."""

import html
import math
from collections.abc import Iterator, Mapping

from benchmark.pairs.intervals import Interval

GREY = "#7d8590"
# Colour and dashes of each server's line.
STYLES = (("#2f81f7", "none"), ("#d9622b", "6 3"), ("#2a9d6f", "2 3"))
PANEL_WIDTH, PLOT_WIDTH, PLOT_LEFT = 260, 190, 50
PLOT_TOP, PLOT_BOTTOM, HEIGHT = 56, 226, 290
LEGEND_STEP = 130
# A number of CPUs gets no label if it is closer than this to the label before.
LABEL_WIDTH = 22
WIDTH, BARS_LEFT, BARS_WIDTH, BARS_STEP = 820, 250, 225, 290
ROWS_TOP, ROW_HEIGHT = 54, 22
# By `Interval.mark`.
MARK_COLOURS = {"better": "#2f81f7", "worse": "#d9622b", "": GREY}


def text(x: float, y: float, words: str, anchor: str = "middle") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{html.escape(words)}</text>'


def line(points: list[tuple[float, float]], colour: str, dashes: str) -> str:
    path = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"/>'


def opening(width: int, height: int, title: str) -> str:
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" '
        f'font-family="sans-serif" font-size="12" fill="{GREY}" role="img"><title>{html.escape(title)}</title>'
    )


def ticks(highest: float) -> list[float]:
    """Round values from 0 to at least `highest`, in at most five steps."""
    magnitude = 10.0 ** math.floor(math.log10(highest / 5))
    step = next(factor * magnitude for factor in (1, 2, 5, 10) if 5 * factor * magnitude >= highest)
    return [step * index for index in range(math.ceil(highest / step) + 1)]


def short(value: float) -> str:
    return f"{value / 1e6:g}M" if value >= 1e6 else f"{value / 1e3:g}k" if value >= 1e3 else f"{value:g}"


def panel(left: int, title: str, series: dict[str, list[float]], counts: list[int], own_cpus_max: int) -> Iterator[str]:
    """The chart of one load. Both axes are linear, so throughput in proportion to the CPUs is a straight line."""
    levels = ticks(max(map(max, series.values())))
    xs = [left + 10 + (PLOT_WIDTH - 20) * (count - 1) / max(1, counts[-1] - 1) for count in counts]

    def y_of(value: float) -> float:
        return PLOT_BOTTOM - (PLOT_BOTTOM - PLOT_TOP) * value / levels[-1]

    yield text(left + PLOT_WIDTH / 2, PLOT_TOP - 12, title)
    for level in levels:
        yield f'<path d="M{left} {y_of(level):.1f}h{PLOT_WIDTH}" stroke="{GREY}" stroke-opacity="0.3"/>'
        yield text(left - 6, y_of(level) + 4, short(level), "end")
    free_from = 0.0
    for x, count in zip(xs, counts, strict=True):
        if x >= free_from:
            yield text(x, PLOT_BOTTOM + 16, str(count))
            free_from = x + LABEL_WIDTH
    yield text(left + PLOT_WIDTH / 2, PLOT_BOTTOM + 32, "CPUs")
    for values, (colour, dashes) in zip(series.values(), STYLES, strict=False):
        points = [(x, y_of(value)) for x, value in zip(xs, values, strict=True)]
        yield line(points, colour, dashes)
        for (x, y), count in zip(points, counts, strict=True):
            fill = colour if count <= own_cpus_max else "none"
            yield f'<circle cx="{x:.1f}" cy="{y:.1f}" r="4" fill="{fill}" stroke="{colour}" stroke-width="1.5"/>'


def draw(panels: dict[str, dict[str, list[float]]], counts: list[int], own_cpus_max: int) -> str:
    """`panels` has requests a second by load and server, one for each of `counts`. At most three servers are drawn.

    Points with more CPUs than `own_cpus_max` are hollow.
    """
    width = PANEL_WIDTH * len(panels)
    parts = [
        opening(width, HEIGHT, "Requests a second over the number of CPUs"),
        text(8, 18, "Requests a second", "start"),
        text(8, HEIGHT - 8, "Hollow points: the server shares its CPUs with the load generator.", "start"),
    ]
    for index, (name, (colour, dashes)) in enumerate(zip(next(iter(panels.values())), STYLES, strict=False)):
        x = PANEL_WIDTH + LEGEND_STEP * index
        parts += [line([(x, 14), (x + 26, 14)], colour, dashes), text(x + 32, 18, name, "start")]
    for index, (title, series) in enumerate(panels.items()):
        parts += panel(PANEL_WIDTH * index + PLOT_LEFT, title, series, counts, own_cpus_max)
    return "\n".join([*parts, "</svg>\n"])


def ratio_panel(left: int, title: str, ratios: list[Interval | None], is_higher_better: bool) -> Iterator[str]:
    """One bar for each ratio, from 0. The axis follows the values, and cuts off an interval that is wider."""
    levels = ticks(1.1 * max([1, *(ratio.value for ratio in ratios if ratio)]))
    bottom = ROWS_TOP + ROW_HEIGHT * len(ratios)

    def x_of(value: float) -> float:
        return left + BARS_WIDTH * min(value / levels[-1], 1)

    yield text(left, ROWS_TOP - 10, title, "start")
    for level in levels:
        yield f'<path d="M{x_of(level):.1f} {ROWS_TOP}V{bottom}" stroke="{GREY}" stroke-opacity="0.2"/>'
        yield text(x_of(level), bottom + 14, short(level))
    for index, ratio in enumerate(ratios):
        if ratio is None:
            continue
        y = ROWS_TOP + ROW_HEIGHT * (index + 0.5)
        colour = MARK_COLOURS[ratio.mark(is_higher_better)]
        yield f'<path d="M{left} {y}H{x_of(ratio.value):.1f}" stroke="{colour}" stroke-width="14" opacity="0.5"/>'
        if ratio.bounds:
            low, high = map(x_of, ratio.bounds)
            yield f'<path d="M{low:.1f} {y - 4}v8m0 -4H{high:.1f}m0 -4v8" stroke="{colour}" stroke-width="1.5"/>'
        yield text(left + BARS_WIDTH + 10, y + 4, f"{ratio.value:.2f}", "start")
    yield line([(x_of(1), ROWS_TOP), (x_of(1), bottom)], GREY, "4 3")


def draw_ratios(title: str, rows: Mapping[str, tuple[Interval | None, Interval]], note: str) -> str:
    """`rows` has the ratios of the requests a second, if the row has any, and of the cost."""
    bottom = ROWS_TOP + ROW_HEIGHT * len(rows)
    parts = [opening(WIDTH, bottom + 66, title), text(8, 18, title, "start")]
    parts += [text(BARS_LEFT - 10, ROWS_TOP + ROW_HEIGHT * (at + 0.5) + 4, name, "end") for at, name in enumerate(rows)]
    parts += ratio_panel(BARS_LEFT, "Requests a second: more is better", [rate for rate, _ in rows.values()], True)
    costs_title = "CPU time, memory or wait: less is better"
    parts += ratio_panel(BARS_LEFT + BARS_STEP, costs_title, [cost for _, cost in rows.values()], False)
    legend = "Dashed: the peer. Whiskers: the 95 % interval. Blue: ahead. Orange: behind. Grey: no clear difference."
    parts += [text(8, bottom + 40, legend, "start"), text(8, bottom + 58, note, "start")]
    return "\n".join([*parts, "</svg>\n"])
