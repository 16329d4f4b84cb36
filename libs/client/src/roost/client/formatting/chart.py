"""SVG line charts of metrics by round."""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from html import escape
from itertools import cycle
from statistics import mean, stdev
from typing import Final

Point = tuple[float, float]

# Colour-blind-safe palette (Okabe and Ito 2008). Grey is reserved for baselines.
_COLOURS: Final = ("#0072B2", "#D55E00", "#009E73", "#CC79A7", "#E69F00", "#56B4E9", "#000000")
_GREY: Final = "#999999"
_WIDTH, _HEIGHT, _LEFT, _TOP, _BOTTOM = 460, 280, 50, 40, 40
_LINE_HEIGHT, _CHAR_WIDTH = 17, 7


@dataclass(frozen=True)
class _Grid:
    """The chart's coordinate system: rounds 0 to `last`, with grid lines `step` apart."""

    last: float
    step: float
    lines: range

    def to_pixels(self, point: Point) -> Point:
        low, high = self.lines[0] * self.step, self.lines[-1] * self.step
        down = (high - point[1]) / (high - low)
        return _LEFT + _WIDTH * point[0] / self.last, _TOP + _HEIGHT * down

    def format(self, points: Sequence[Point]) -> str:
        return " ".join(f"{x:.1f},{y:.1f}" for x, y in map(self.to_pixels, points))


def draw(
    title: str,
    curves: Mapping[str, Sequence[Sequence[Point]]],
    grey: Collection[str] = (),
    marks: Mapping[str, float] | None = None,
    *,
    are_shares: bool = True,
    across: str = "round",
    has_bands: bool = False,
) -> str:
    """Return an SVG chart with one labelled curve per name.

    Args:
        title: The chart's title.
        curves: The (round, value) points of each run, by name. The mean of the runs is drawn.
        grey: The names of the curves to draw in grey.
        marks: Reference values by name, drawn as dashed lines.
        are_shares: Whether values are fractions, to be shown as percentages.
        across: The label of the x axis.
        has_bands: Whether to shade one standard deviation around a mean of several runs.
    """
    colours = cycle(_COLOURS)
    series = [
        (name, _mean_of(runs), _GREY if name in grey else next(colours), "")
        for name, runs in curves.items()
    ]
    last = max(points[-1][0] for _, points, *_ in series)
    for name, value in (marks or {}).items():
        series.append((name, [(0, value), (last, value)], "#333333", ' stroke-dasharray="2 4"'))
    bands = {
        name: _band_of(runs, are_shares)
        for name, runs in curves.items()
        if has_bands and len(runs) > 1
    }
    outlines = [*(points for _, points, *_ in series), *bands.values()]
    grid = _grid(last, [value for points in outlines for _, value in points], are_shares)
    title += " (mean ± standard deviation over seeds)" if bands else ""
    parts = [_text(_LEFT, 20, title, 'font-size="14" font-weight="bold"'), *_axes(grid, are_shares)]
    parts.append(_text(_LEFT + _WIDTH / 2, _TOP + _HEIGHT + 34, across, 'text-anchor="middle"'))
    parts += (
        f'<polygon points="{grid.format(bands[name])}" fill="{colour}" fill-opacity="0.18"/>'
        for name, _, colour, _ in series
        if name in bands
    )
    label_y = 0.0
    for name, points, colour, dashes in sorted(series, key=lambda curve: -curve[1][-1][1]):
        line = f'fill="none" stroke="{colour}" stroke-width="2"{dashes}'
        (x, y), right, value = grid.to_pixels(points[-1]), _LEFT + _WIDTH + 14, points[-1][1]
        label_y = max(y, label_y + _LINE_HEIGHT)
        figure = f"{100 * value:.1f} %" if are_shares else f"{value:.3g}"
        leader = f"M{x:.1f} {y:.1f}H{right - 14}L{right} {label_y:.1f}"
        parts += [
            f'<polyline points="{grid.format(points)}" {line}/>',
            f'<path d="{leader}" fill="none" stroke="{colour}" stroke-dasharray="1 3"/>',
            _text(right + 4, label_y + 4, f"{name}: {figure}", f'fill="{colour}"'),
        ]
    width = _LEFT + _WIDTH + _CHAR_WIDTH * (max(len(name) for name, *_ in series) + 12)
    size = f'width="{width}" height="{max(_TOP + _HEIGHT + _BOTTOM, label_y + _LINE_HEIGHT):.0f}"'
    svg = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return "\n".join([svg, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>", ""])


def _mean_of(runs: Sequence[Sequence[Point]]) -> list[Point]:
    """Return the pointwise mean of several runs' curves, truncated to the shortest curve."""
    return [
        (points[0][0], mean(value for _, value in points)) for points in zip(*runs, strict=False)
    ]


def _band_of(runs: Sequence[Sequence[Point]], are_shares: bool) -> list[Point]:
    """Return the outline of the mean plus and minus one sample standard deviation."""
    spreads = [stdev(value for _, value in points) for points in zip(*runs, strict=False)]
    upper, lower = (
        [(x, y + sign * spread) for (x, y), spread in zip(_mean_of(runs), spreads, strict=True)]
        for sign in (1, -1)
    )
    outline = [*upper, *reversed(lower)]
    return [(x, min(max(y, 0.0), 1.0)) for x, y in outline] if are_shares else outline


def _grid(last: float, values: Sequence[float], are_shares: bool) -> _Grid:
    low, high = min(values), max(values)
    min_step = (high - low or abs(high) or 1) / 10
    power = 10.0 ** math.floor(math.log10(min_step))
    step = 0.1 if are_shares else next(n * power for n in (1, 2, 5, 10) if n * power >= min_step)
    top = min(10, math.floor(high / step) + 1) if are_shares else math.floor(high / step) + 1
    return _Grid(last, step, range(min(math.floor(low / step), top - 1), top + 1))


def _axes(grid: _Grid, are_shares: bool) -> Iterator[str]:
    for number in grid.lines:
        _, y = grid.to_pixels((0, number * grid.step))
        text = f"{10 * number} %" if are_shares else f"{number * grid.step:.3g}"
        yield f'<path d="M{_LEFT} {y:.1f}h{_WIDTH}" stroke="#ddd"/>'
        yield _text(_LEFT - 8, y + 4, text, 'text-anchor="end"')
    for number in sorted({round(grid.last * part / 5) for part in range(6)}):
        x, _ = grid.to_pixels((number, 0))
        yield _text(x, _TOP + _HEIGHT + 18, str(number), 'text-anchor="middle"')


def _text(x: float, y: float, text: str, style: str) -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" {style}>{escape(text)}</text>'
