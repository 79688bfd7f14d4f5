"""Draws the pictures of docs/indicators.md from the indicators' own output: `python -m benchmarks.pictures`.

Each shows the bars of a seeded random walk around a signal. Whatever is drawn on a bar was known at its close.
"""

from collections.abc import Iterator, Mapping
from itertools import groupby
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import numpy as np

from quorum import indicators as ta
from quorum.market.frame import Floats
from quorum.series.define import Series
from quorum.strategies.indicator_columns import IndicatorColumns

FOLDER = Path(__file__).parents[1] / "docs/img/indicators"
BARS = 64
AFTER = 24
BAR_S = 1_800
STEP = 11
MARGIN = 50
HEIGHT = 300
GREEN = "#1a7f37"
RED = "#cf222e"
BLUE = "#0969da"
ORANGE = "#bc6c00"
GREY = "#57606a"


class Picture(NamedTuple):
    """What to draw."""

    signal: Any
    """The picture shows a bar on which this series turns 1."""
    marks: Mapping[str, Any]
    """An arrow on each bar on which one of these turns 1 or -1."""
    boxes: tuple[Any, ...]
    """Triples of series: a key of the legend, top, bottom."""
    legend: Mapping[float, tuple[str, str]]


def _pictures() -> dict[str, Picture]:
    structure = ta.market_structure()
    sweep = ta.liquidity_sweep()
    gap = ta.fair_value_gap()
    block = ta.order_block()
    box = ta.trading_range()
    cycle = ta.amd()
    session = ta.session("Europe/London")
    always = ta.sign(ta.close)
    swings = (always, ta.swing_high(), ta.swing_high()), (-always, ta.swing_low(), ta.swing_low())
    levels = {1.0: ("swing high", BLUE), -1.0: ("swing low", ORANGE)}
    sides = {1.0: ("bullish", GREEN), -1.0: ("bearish", RED)}
    phases = {1.0: ("accumulation", BLUE), 2.0: ("manipulation", ORANGE), 3.0: ("distribution", GREEN)}
    hours = {1.0: ("London: high and low so far", BLUE), 0.0: ("kept after the session", GREY)}
    return {
        "market_structure": Picture(structure.choch, {"bos": structure.bos, "choch": structure.choch}, swings, levels),
        "liquidity_sweep": Picture(sweep, {"sweep": sweep}, swings, levels),
        "fair_value_gap": Picture(gap.retest, {"retest": gap.retest}, ((gap.side, gap.top, gap.bottom),), sides),
        "order_block": Picture(block.retest, {"retest": block.retest}, ((block.side, block.top, block.bottom),), sides),
        "trading_range": Picture(
            box.breakout, {"breakout": box.breakout}, ((box.active, box.top, box.bottom),), {1: ("active", BLUE)}
        ),
        "amd": Picture(cycle.side, {}, ((cycle.phase, cycle.top, cycle.bottom),), phases),
        "session": Picture(session.active, {}, ((session.active, session.high, session.low),), hours),
    }


def _walk() -> Floats:
    random, path, bars = Random(3), [1_000.0], []  # noqa: S311 - only for a picture
    for i in range(1_500):
        path = path[-1:]
        for _ in range(10):
            path.append(path[-1] + random.random() - 0.5)
        bars.append((path[0], max(path), min(path), path[-1], 1.0, 1_704_067_200 + i * BAR_S))
    return np.array(bars)


def _rect(x: float, top: float, width: float, bottom: float, style: str) -> str:
    return f'<rect x="{x}" y="{top:.1f}" width="{width}" height="{max(bottom - top, 0.5):.1f}" {style}/>'


def _column(series: Series, bars: Floats) -> Floats:
    return IndicatorColumns(BAR_S, {"value": series})(bars)["value"]


def _onsets(series: Series, bars: Floats) -> Floats:
    values = _column(series, bars)
    return np.where(values != np.roll(values, 1), values, 0.0)


def _shapes(picture: Picture, bars: Floats) -> Iterator[str]:
    def y(price: float) -> float:
        return float(MARGIN + (HEIGHT - 1.7 * MARGIN) * (highest - price) / (highest - lowest))

    signals = 2 * BARS + np.flatnonzero(_onsets(picture.signal, bars)[2 * BARS : -AFTER] == 1)
    at = min(signals, key=lambda i: np.ptp(bars[: i + AFTER][-BARS:, :4]))  # where the candles come out largest
    bars = bars[: at + AFTER]
    shown = bars[-BARS:]
    highest = shown[:, 1].max()
    lowest = shown[:, 2].min()
    for box in picture.boxes:
        x = MARGIN - STEP / 2
        for (key, top, bottom), same in groupby(zip(*(_column(each, bars)[-BARS:] for each in box), strict=True)):
            width = STEP * len(list(same))
            if key in picture.legend and bottom <= highest and top >= lowest:
                style = 'fill="{0}" fill-opacity=".15" stroke="{0}"'.format(picture.legend[key][1])
                yield _rect(x, y(min(top, highest)), width, y(max(bottom, lowest)), style)
            x += width
    for i, (first, high, low, last) in enumerate(shown[:, :4]):
        x = MARGIN + i * STEP
        style = f'stroke="{GREY}" fill="{"white" if last > first else GREY}"'
        yield _rect(x - 0.5, y(high), 1, y(low), f'fill="{GREY}"')
        yield _rect(x - 3, y(max(first, last)), 6, y(min(first, last)), style)
    for label, series in picture.marks.items():
        sides = _onsets(series, bars)[-BARS:]
        for i in np.flatnonzero(sides).tolist():
            x = MARGIN + i * STEP
            side = int(sides[i])
            tip, color = (y(shown[i, 2]) + 3, GREEN) if side > 0 else (y(shown[i, 1]) - 3, RED)
            yield f'<path d="M{x} {tip:.1f}l4 {8 * side}h-8z" fill="{color}"/>'
            if not sides[max(i - 3, 0) : i].any():
                yield f'<text x="{x}" y="{tip + 4 + 16 * side:.1f}" text-anchor="middle" fill="{color}">{label}</text>'
    for i, (label, color) in enumerate(picture.legend.values()):
        yield f'<text x="{MARGIN + 220 * i}" y="16" fill="{color}">■ {label}</text>'


def drawn() -> dict[Path, str]:
    """Return each picture as SVG, by its path."""
    bars = _walk()
    size = f'width="{2 * MARGIN + BARS * STEP}" height="{HEIGHT}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return {
        FOLDER / f"{name}.svg": "\n".join([head, f'<rect {size} fill="white"/>', *_shapes(picture, bars), "</svg>\n"])
        for name, picture in _pictures().items()
    }


if __name__ == "__main__":
    for file, svg in drawn().items():
        file.write_text(svg, encoding="utf-8")
