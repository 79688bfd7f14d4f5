"""Describes the charts of the offline pages, which quorum/reports/web/figures.js draws."""

from collections.abc import Sequence
from typing import Literal

import msgspec

from quorum.schemas.book.parse import Scalar

LineKind = Literal["line", "dashed", "dotted"]


class Line(msgspec.Struct, frozen=True):
    """A line of a chart. Its `colour` is the name of a color in the web UI's style sheet."""

    name: str
    colour: str
    kind: LineKind
    x: Sequence[Scalar]
    y: Sequence[float | None]


class ReturnsChart(msgspec.Struct, frozen=True, tag=True):
    """Returns in percent, over ascending times in seconds. Lines with the same name share an entry of the legend."""

    lines: list[Line]


class LineChart(msgspec.Struct, frozen=True, tag=True):
    """Lines that all have the same `x`. Numbers are drawn to scale, and other values are evenly spaced."""

    x_label: str
    y_label: str
    lines: list[Line]
    crossed: list[int] = []
    """Indexes of the points that are drawn as crosses."""
    marked: float | None = None
    """Where a vertical line is drawn."""


class HeatMap(msgspec.Struct, frozen=True, tag=True, kw_only=True):
    """Returns over two settings, with a row for each value of `y`."""

    title: str
    x_label: str
    y_label: str
    x: list[str]
    y: list[str]
    returns_pct: list[list[float | None]]
    texts: list[list[str]]
    largest_pct: float
    """The gain or loss that gets the deepest color."""
    is_labelled: bool
    """Whether the cells have room for their figures."""


class WaterfallRow(msgspec.Struct, frozen=True):
    """A bar that leads from `level - change` to `level`, with the texts beside it."""

    cells: list[str]
    change: float
    level: float


class Waterfall(msgspec.Struct, frozen=True, tag=True):
    """The changes that lead from one total, in the first row, to another in the last."""

    title: str
    headings: list[str]
    rows: list[WaterfallRow]


Chart = ReturnsChart | LineChart | HeatMap | Waterfall
