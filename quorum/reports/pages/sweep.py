"""The outcomes of a sweep or an experiment as a table, and those of a sweep as a chart.

One varied parameter is drawn as lines and two as a heat map. More are drawn as one heat map per combination of the
others or, if those are too many, as one panel per parameter. No chart needs WebGL.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import product
from statistics import median
from typing import Any

import pyarrow as pa

from quorum.reports.measures.metrics import CURVE_METRICS, PESSIMISTIC
from quorum.reports.measures.sweep_outcomes import Outcome
from quorum.reports.pages.figures import Trace, scatter
from quorum.reports.pages.tables import AMOUNT, COUNT, TEXT, Columns
from quorum.schemas.book.parse import Scalar

MAX_ROWS = 500
"""Maximum number of rows in the page's table; sweep.csv has all of them."""
MAX_PANELS = 12
"""Maximum number of heat maps on a page."""
PANELS_ACROSS = 4
MAX_LABELLED = 16
"""Maximum number of cells side by side that have room for their figures."""
PANEL_PX = 320
STOPPED = "\N{MULTIPLICATION SIGN}"
"""Marks a run that stopped trading early, or never traded."""

Layout = dict[str, Any]


def _of_outcome(name: str, outcome: Outcome) -> object:
    return None if outcome.failure else outcome.metrics.get(name, getattr(outcome, name, None))


def outcome_columns(outcomes: Sequence[Outcome], **more: pa.DataType) -> Columns[Outcome]:
    """Define the columns of a sweep's table: the varied settings, counts, metrics, and why a run stopped or failed.

    `more` adds further fields of `Outcome`, each with its type. A failed run has no figures.
    """
    figures = dict.fromkeys(("orders", "fills", "breakers"), COUNT) | dict.fromkeys(("fees", "end_equity"), AMOUNT)
    figures |= {metric.name: AMOUNT for metric in (*CURVE_METRICS, PESSIMISTIC)} | more
    return {
        **{place: _setting_column(place, outcomes) for place in _places(outcomes)},
        **{name: (kind, partial(_of_outcome, name)) for name, kind in figures.items()},
        "stopped_at": (TEXT, lambda x: x.stopped and x.stopped.at),
        "stopped_why": (TEXT, lambda x: x.stopped and x.stopped.why),
        "failure": (TEXT, lambda x: x.failure or None),
    }


def _setting_column(place: str, outcomes: Sequence[Outcome]) -> tuple[pa.DataType, Callable[[Outcome], Scalar]]:
    """Return the column of a setting, as texts if its values have no common type."""
    try:
        return pa.array([outcome.setting[place] for outcome in outcomes]).type, lambda x: x.setting[place]
    except (pa.ArrowException, OverflowError):
        return TEXT, lambda x: str(x.setting[place])


def figure(outcomes: Sequence[Outcome]) -> dict[str, Any]:
    """Return the plotly traces and layout of a sweep's returns: lines for one varied setting, heat maps for more.

    With too many heat maps, each setting gets one panel instead. Colors are names that the page resolves.
    """
    values = {place: list(dict.fromkeys(o.setting[place] for o in outcomes)) for place in _places(outcomes)}
    if len(values) <= 1:
        return _lines(outcomes)
    *others, up, across = sorted(values, key=lambda place: len(values[place]))
    combinations = list(product(*(values[place] for place in others)))
    if len(combinations) > MAX_PANELS:
        return _bands(outcomes, values)
    found = {tuple(o.setting[place] for place in (*others, up, across)): o for o in outcomes}
    traces: list[Trace] = []
    layout = _grid(len(combinations), (across, up), {"type": "category"})
    layout["coloraxis"] = {"cmid": 0, "colorbar": {"title": {"text": "return %"}, "thickness": 12}}
    is_labelled = len(values[across]) * min(len(combinations), PANELS_ACROSS) <= MAX_LABELLED
    for n, fixed in enumerate(combinations):
        cells = [[found.get((*fixed, y, x)) for x in values[across]] for y in values[up]]
        axes = {"x": list(map(str, values[across])), "y": list(map(str, values[up]))}
        traces.append(_heat_map(cells, n, is_labelled=is_labelled) | axes)
        title = ", ".join(f"{place} {value}" for place, value in zip(others, fixed, strict=True))
        layout["annotations"].append(_title(title, n))
    return {"traces": traces, "layout": layout}


def _places(outcomes: Sequence[Outcome]) -> list[str]:
    return list(outcomes[0].setting) if outcomes else []


def _return(outcome: Outcome) -> float:
    return outcome.metrics.get("total_return_pct") or 0.0


def _lines(outcomes: Sequence[Outcome]) -> dict[str, Any]:
    """Draw return and drawdown over the only parameter that varies."""
    place = "".join(_places(outcomes))
    x = [outcome.setting[place] for outcome in outcomes]
    marker = {"symbol": ["circle" if outcome.traded_to_the_end else "x" for outcome in outcomes], "size": 9}
    traces = [
        scatter("lines+markers", name, x, [one.metrics.get(key) for one in outcomes], line={"color": c}, marker=marker)
        for name, key, c in (("return %", "total_return_pct", "book"), ("max drawdown %", "max_drawdown_pct", "loss"))
    ]
    return {"traces": traces, "layout": {"xaxis": {"title": {"text": place}}, "yaxis": {"title": {"text": "%"}}}}


def _heat_map(cells: list[list[Outcome | None]], panel: int, *, is_labelled: bool) -> Trace:
    """Draw the returns of a panel. If there is no room for figures, only the runs that stopped are marked."""

    def text(outcome: Outcome | None) -> str:
        if outcome is None:
            return ""
        mark = "" if outcome.traded_to_the_end else STOPPED
        value = _return(outcome)
        return f"{value:+.{1 if abs(value) >= 10 else 2}f}{mark}" if is_labelled else mark  # noqa: PLR2004 - 4 places

    return {
        "type": "heatmap",
        "z": [[None if one is None else one.metrics.get("total_return_pct") for one in row] for row in cells],
        "text": [[text(one) for one in row] for row in cells],
        "texttemplate": "%{text}",
        "hovertemplate": "%{x}, %{y}: %{z:.2f} %<extra></extra>",
        "coloraxis": "coloraxis",
        "xgap": 1,
        "ygap": 1,
        "xaxis": f"x{panel + 1}",
        "yaxis": f"y{panel + 1}",
    }


def _bands(outcomes: Sequence[Outcome], values: dict[str, list[Scalar]]) -> dict[str, Any]:
    """Draw one panel per parameter: the median return at each of its values, with the lowest and the highest."""
    traces: list[Trace] = []
    layout = _grid(len(values), ("", "return %"), {})
    for n, (place, at) in enumerate(values.items()):
        returns = [[_return(o) for o in outcomes if o.setting[place] == value] for value in at]
        for name, reduce, line in (("lowest", min, "dot"), ("highest", max, "dot"), ("median", median, "solid")):
            trace = scatter("lines+markers", name, list(map(str, at)), list(map(reduce, returns)), showlegend=n == 0)
            trace["line"] = {"color": "book" if name == "median" else "hold", "dash": line}
            traces.append(trace | {"xaxis": f"x{n + 1}", "yaxis": f"y{n + 1}"})
        layout["annotations"].append(_title(place, n))
    return {"traces": traces, "layout": layout}


def _grid(panels: int, titles: tuple[str, str], yaxis: dict[str, str]) -> Layout:
    """Lay out panels in rows, all with the same two axis titles. Values are evenly spaced."""
    columns = min(panels, PANELS_ACROSS)
    rows = -(-panels // columns)
    grid = {"rows": rows, "columns": columns, "pattern": "independent", "xgap": 0.18, "ygap": 0.35}
    layout: Layout = {"grid": grid, "height": max(PANEL_PX * rows, 460), "annotations": []}
    for n in range(panels):
        layout[f"xaxis{n + 1}"] = {"type": "category", "title": {"text": titles[0]}, "automargin": True}
        layout[f"yaxis{n + 1}"] = yaxis | {"title": {"text": titles[1]}, "automargin": True}
    return layout


def _title(text: str, panel: int) -> dict[str, Any]:
    axis = panel + 1 if panel else ""  # plotly.py refuses "x1 domain"
    place = {"x": 0.5, "y": 1, "xref": f"x{axis} domain", "yref": f"y{axis} domain", "yanchor": "bottom"}
    return {"text": text, "showarrow": False} | place
