"""Draws the curve of throughput over CPUs as SVG. It has no background, and colours for light and dark pages."""

import html
import math
from collections.abc import Iterator

GREY = "#7d8590"
# Colour and dashes of each server's line.
STYLES = (("#2f81f7", "none"), ("#d9622b", "6 3"), ("#2a9d6f", "2 3"))
PANEL_WIDTH, PLOT_WIDTH, PLOT_LEFT = 260, 190, 50
PLOT_TOP, PLOT_BOTTOM, HEIGHT = 56, 226, 290
LEGEND_STEP = 130


def text(x: float, y: float, words: str, anchor: str = "middle") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{html.escape(words)}</text>'


def line(points: list[tuple[float, float]], colour: str, dashes: str) -> str:
    path = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"/>'


def ticks(highest: float) -> list[float]:
    """Round values from 0 to at least `highest`, in at most five steps."""
    magnitude = 10.0 ** math.floor(math.log10(highest / 5))
    step = next(factor * magnitude for factor in (1, 2, 5, 10) if 5 * factor * magnitude >= highest)
    return [step * index for index in range(math.ceil(highest / step) + 1)]


def short(value: float) -> str:
    return f"{value / 1e6:g}M" if value >= 1e6 else f"{value / 1e3:g}k" if value >= 1e3 else f"{value:g}"


def panel(left: int, title: str, series: dict[str, list[float]], counts: list[int], own_cpus_max: int) -> Iterator[str]:
    """The chart of one load. Throughput is linear. Each doubling of the CPUs is one step to the right."""
    levels = ticks(max(map(max, series.values())))
    xs = [left + 10 + (PLOT_WIDTH - 20) * math.log2(count) / max(1, math.log2(counts[-1])) for count in counts]

    def y_of(value: float) -> float:
        return PLOT_BOTTOM - (PLOT_BOTTOM - PLOT_TOP) * value / levels[-1]

    yield text(left + PLOT_WIDTH / 2, PLOT_TOP - 12, title)
    for level in levels:
        yield f'<path d="M{left} {y_of(level):.1f}h{PLOT_WIDTH}" stroke="{GREY}" stroke-opacity="0.3"/>'
        yield text(left - 6, y_of(level) + 4, short(level), "end")
    for x, count in zip(xs, counts, strict=True):
        yield text(x, PLOT_BOTTOM + 16, str(count))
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
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{HEIGHT}" viewBox="0 0 {width} {HEIGHT}" '
        f'font-family="sans-serif" font-size="12" fill="{GREY}" role="img">',
        "<title>Requests a second over the number of CPUs</title>",
        text(8, 18, "Requests a second", "start"),
        text(8, HEIGHT - 8, "Hollow points: the server shares its CPUs with the load generator.", "start"),
    ]
    for index, (name, (colour, dashes)) in enumerate(zip(next(iter(panels.values())), STYLES, strict=False)):
        x = PANEL_WIDTH + LEGEND_STEP * index
        parts += [line([(x, 14), (x + 26, 14)], colour, dashes), text(x + 32, 18, name, "start")]
    for index, (title, series) in enumerate(panels.items()):
        parts += panel(PANEL_WIDTH * index + PLOT_LEFT, title, series, counts, own_cpus_max)
    return "\n".join([*parts, "</svg>\n"])
