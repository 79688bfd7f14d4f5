"""The charts of the reports as plotly figures, which notebooks draw and users can change."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from html import escape
from typing import Any

from plotly import graph_objects

from quorum.reports.measures.outcome import Outcome
from quorum.reports.pages import figures, sweep
from quorum.reports.pages.page import TEMPLATES, TRADES_MARKED, chosen
from quorum.reports.pages.results import Results
from quorum.research.table import Table

Figure = Any
"""A `plotly.graph_objects.Figure`. Naming the class here would load it for every replay."""


def run_chart(results: Results, instrument: str) -> Figure:
    """Draw equity, drawdown, and one instrument's price with entries and exits."""
    trades = [trade for trade in figures.numbered_trades(results) if trade.trip.instrument == instrument]
    marked = trades if len(trades) <= TRADES_MARKED else [trades[i] for i in chosen([one.trip for one in trades])]
    chart = figures.figure(results, marked)
    own = {"instrument": instrument}
    traces = [trace | {"visible": True} for trace in chart["traces"] if trace.get("meta", own) == own]
    omitted = f"Only the first, last and largest of {len(trades):,} round trips are marked."
    return (
        _figure(traces, chart["layout"])
        .update_layout(
            height=640,
            yaxis_type="log" if chart["log"] else "linear",
            yaxis3_title_text=escape(instrument),
            xaxis_title_text=omitted if len(marked) < len(trades) else None,
        )
        .update_yaxes(fixedrange=False)
    )


def sweep_chart(outcomes: Sequence[Outcome]) -> Figure:
    """Draw the return of each combination."""
    chart, palette = sweep.figure(outcomes), _palette()
    scale = [palette[name] for name in ("loss", "card", "profit")]
    return _figure(chart["traces"], chart["layout"]).update_layout(coloraxis_colorscale=scale)


def returns_chart(equities: Mapping[str, Table]) -> Figure:
    """Draw equity curves as returns since their start, so that books of different sizes compare."""
    traces = []
    for name, table in equities.items():
        times, equity = table["time"].to_numpy(), table["equity"].to_numpy()
        times, returns = figures.downsample(times, (equity / equity[0] - 1) * 100, figures.MAX_POINTS)
        traces.append({"mode": "lines", "name": escape(name), "x": times, "y": returns})
    return _figure(traces, {"yaxis": {"title": {"text": "Return"}, "ticksuffix": " %"}, "hovermode": "x unified"})


def _figure(traces: list[dict[str, Any]], layout: dict[str, Any]) -> Figure:
    return graph_objects.Figure(_colored({"data": traces, "layout": layout | {"template": "plotly_white"}}, _palette()))


def _palette() -> dict[str, str]:
    """Return the report's light colors by name, from the first rule of its style sheet."""
    light = (TEMPLATES / "report.css").read_text(encoding="utf-8").partition("}")[0]
    return dict(re.findall(r"--([\w-]+): (#\w+)", light))


def _colored(node: Any, palette: Mapping[str, str]) -> Any:
    """Replace the names of colors in a chart with their values."""
    if isinstance(node, dict):
        return {key: palette[one] if key.endswith("color") else _colored(one, palette) for key, one in node.items()}
    return [_colored(one, palette) for one in node] if isinstance(node, list) else node
