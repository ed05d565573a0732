"""Draws throughput as SVG: curves over CPUs, and bars. The colours suit light and dark pages."""

import html
import math
from collections.abc import Iterator

GREY = "#7d8590"
# Colour and dashes of each server's line.
STYLES = (("#2f81f7", "none"), ("#d9622b", "6 3"), ("#2a9d6f", "2 3"))
PANEL_WIDTH, PLOT_WIDTH, PLOT_LEFT = 260, 190, 50
PLOT_TOP, PLOT_BOTTOM, HEIGHT = 56, 226, 290
LEGEND_STEP = 130
# A number of CPUs gets no label if it is closer than this to the label before.
LABEL_WIDTH = 22
COLOURS = ("#2f81f7", "#d9622b", "#e3a008", "#2a9d6f", "#8957e5", "#db61a2", "#1b9aaa", "#9e6a03", "#6e7781", "#cf222e")
WIDTH = 780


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


def draw_bars(title: str, groups: dict[str, dict[str, float]]) -> str:
    """`groups` has requests a second by load and server. The longest bar of each load has the full width."""
    left, step, names = 170, 13, list(next(iter(groups.values())))
    group_height = step * (len(names) + 1)
    parts = [opening(WIDTH, 50 + group_height * len(groups), title), text(8, 18, title, "start")]
    for index, (name, colour) in enumerate(zip(names, COLOURS, strict=False)):
        x = left + 110 * index
        parts += [line([(x, 34), (x + 14, 34)], colour, "none"), text(x + 20, 38, name, "start")]
    for number, (load, rates) in enumerate(groups.items()):
        top = 52 + group_height * number
        parts.append(text(left - 8, top + step * len(names) / 2 + 4, load, "end"))
        for index, (rate, colour) in enumerate(zip(rates.values(), COLOURS, strict=False)):
            y, width = top + step * index, (WIDTH - left - 60) * rate / max(rates.values())
            parts.append(f'<rect x="{left}" y="{y}" width="{width:.0f}" height="{step - 2}" fill="{colour}"/>')
            parts.append(text(left + width + 4, y + step - 3, short(float(f"{rate:.3g}")), "start"))
    return "\n".join([*parts, "</svg>\n"])


def draw_gains(title: str, series: dict[str, list[float]], counts: list[int]) -> str:
    """`series` has a multiple of one core's throughput for each of `counts`. Both axes double with each step."""
    left, right, top, bottom = 40, 470, 34, 330

    def point(count: float, gain: float) -> tuple[float, float]:
        x, y = (math.log2(max(value, 1)) / math.log2(counts[-1]) for value in (count, gain))
        return left + (right - left) * x, bottom - (bottom - top) * y

    parts = [opening(WIDTH, bottom + 40, title), text(8, 18, title, "start")]
    for count in counts:
        x, y = point(count, count)
        parts.append(f'<path d="M{left} {y:.1f}H{right}" stroke="{GREY}" stroke-opacity="0.3"/>')
        parts += [text(left - 6, y + 4, str(count), "end"), text(x, bottom + 16, str(count))]
    parts += [text((left + right) / 2, bottom + 32, "Cores"), line([(left, bottom), (right, top)], GREY, "2 3")]
    for index, (name, gains) in enumerate(series.items()):
        colour, dashes = COLOURS[index % len(COLOURS)], "none" if index < len(COLOURS) else "6 3"
        y = top + 18 * index
        parts.append(line([point(*one) for one in zip(counts, gains, strict=True)], colour, dashes))
        parts += [line([(right + 16, y), (right + 36, y)], colour, dashes), text(right + 42, y + 4, name, "start")]
    return "\n".join([*parts, "</svg>\n"])
