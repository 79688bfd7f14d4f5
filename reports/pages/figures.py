"""The report's chart as data for plotly.js: equity, drawdown, and price with entries and exits, on one time axis.

Colors are names (`line: "book"`) that the page resolves for its light or dark theme. Times are ms since 1970.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Mapping, Sequence
from html import escape
from typing import Any, Literal, NamedTuple

import numpy as np

from quorum.agents.common.actions import DELISTED
from quorum.agents.frame import Floats, Ints
from quorum.formats import percent, price, short_id, signed, span
from quorum.reports.explain.describe import describe, one_line
from quorum.reports.measures.calibration import Calibration
from quorum.reports.measures.curves import drawdowns
from quorum.reports.measures.trades import RoundTrip
from quorum.reports.pages.results import Results
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped

MAX_POINTS = 5_000
"""Maximum number of points per curve. A screen cannot show more."""
MAX_PRICE_POINTS = 20_000
"""Maximum number of points of all price curves together."""
LOG_FROM = 4
"""Ratio of highest to lowest equity above which the chart starts with a log scale. A linear one would hide the smaller
curve."""
HOVER_CHARS = 60
"""Maximum length of a line in a hover box."""
MAX_TRIPS = 500
"""Maximum number of marked breaker trips per action."""
_FRAME = {"margin": dict.fromkeys("lrtb", 8), "legend": {"orientation": "h", "x": 0, "y": 1.02, "yanchor": "bottom"}}
_AXIS = {"automargin": True, "zeroline": False, "fixedrange": True}
_TRIP_MARKS = {
    "alert": ("Breaker alerts", "diamond-open", "price"),
    "ask": ("Breaker asks", "diamond", "short"),
    "stop": ("Breaker stops entries", "square-open", "loss"),
    "close": ("Breaker closes", "square", "loss"),
}

Trace = dict[str, Any]


class Listed(NamedTuple):
    """A round trip in the report, with its number and its reasons in words."""

    number: int
    trip: RoundTrip
    why_entered: str
    why_exited: str


def numbered_trades(results: Results) -> list[Listed]:
    """Return all round trips in order of opening, numbered from 1, with their reasons."""
    trips = sorted([*results.trading.closed, *results.trading.open()], key=lambda t: (t.opened_at, t.instrument))
    why = results.reasons.why
    return [
        Listed(
            n,
            trip,
            why(trip.entries.orders[0]),
            DELISTED if trip.is_delisted else results.reasons.why_closed(trip.exits.orders),
        )
        for n, trip in enumerate(trips, start=1)
    ]


def scatter(mode: str, name: str, x: Sequence[object], y: Sequence[object], **options: object) -> Trace:
    """Return a trace of lines or markers. `options` are plotly's."""
    return {"type": "scatter", "mode": mode, "name": name, "x": x, "y": y, **options}


def downsample(times: Ints, values: Floats, limit: int) -> tuple[Ints, Floats]:
    """Reduce a curve to at most `limit` points: the first, the last, and the extremes of each span between."""
    if len(times) <= limit:
        return times, values
    edges = np.linspace(1, len(times) - 1, limit // 2).astype(int)
    indices = {0, len(times) - 1}
    for lo, hi in zip(edges[:-1].tolist(), edges[1:].tolist(), strict=True):
        span = values[lo:hi]
        indices.update((lo + int(span.argmin()), lo + int(span.argmax())))
    index = np.array(sorted(indices))
    return times[index], values[index]


def figure(results: Results, trades: Sequence[Listed]) -> dict[str, Any]:
    """Return traces, layout, and whether to start with a log scale. Only the given round trips are marked."""
    marks, instruments = results.marks, results.summary.instruments
    traces = [
        _line("Buy and hold", marks.times, results.held, "hold", "y", "%{y:,.2f}"),
        _line("Book", marks.times, marks.equity, "book", "y", "%{y:,.2f}"),
        _line("Drawdown", marks.times, -drawdowns(marks.equity) * 100, "loss", "y2", "%{y:.2f} %")
        | {"fill": "tozeroy", "showlegend": False},
    ]
    trips = _trips(results)
    for index, instrument in enumerate(instruments):
        times, values = results.prices.get(instrument, (np.empty(0, np.int64), np.empty(0)))
        limit = min(MAX_POINTS, MAX_PRICE_POINTS // len(instruments))
        thin = downsample(times, values, max(limit, 100))
        own_trades = [trade for trade in trades if trade.trip.instrument == instrument]
        curve = _line("Price", *thin, "price", "y3", "%{y:,.6~f}") | {"showlegend": False}
        shown = {"visible": index == 0, "meta": {"instrument": instrument}}
        traces += [trace | shown for trace in (curve, *_held_lines(own_trades), *_markers(own_trades))]
        own_trips = [trip for trip in trips if trip.key in (instrument, trip.book)]
        traces += [trace | shown for trace in _trip_markers(own_trips, marks.times, marks.equity, "y")]
        traces += [trace | shown for trace in _trip_markers(own_trips, times, values, "y3")]
    worth = np.concatenate((marks.equity, results.held))
    log = bool(worth.min() > 0 and worth.max() > LOG_FROM * worth.min())
    return {"traces": traces, "layout": _layout(results), "log": log}


def reliability_figure(measured: Mapping[str, Calibration]) -> dict[str, Any]:
    """Return traces and layout of the reliability curves: hit rate over mean confidence by bin, and the diagonal."""
    traces = [scatter("lines", "calibrated", [0, 1], [0, 1], hoverinfo="skip", line=_dotted("hold", 1))]
    for name, calibration in measured.items():
        bins = [one for one in calibration.bins if one.predictions]
        x, y = [one.mean_confidence for one in bins], [one.hit_rate for one in bins]
        traces.append(scatter("lines+markers", escape(name), x, y, text=[f"{one.predictions:,}" for one in bins]))
        traces[-1] |= {
            "cliponaxis": False,
            "hovertemplate": "%{y:.0%} correct at %{x:.0%} confidence, %{text} predictions",
        }
    titles = {"xaxis": "Mean confidence of the bin", "yaxis": "Right"}
    axes = {axis: _AXIS | {"range": [0, 1], "tickformat": ".0%", "title": {"text": x}} for axis, x in titles.items()}
    return {"traces": traces, "layout": {**_FRAME, **axes}}


def _dotted(colour: str, width: float) -> dict[str, object]:
    return {"color": colour, "width": width, "dash": "dot"}


def _points(times: Ints, values: Floats) -> tuple[list[int], list[float]]:
    return (times // NS_PER_MS).tolist(), [float(f"{value:.8g}") for value in values.tolist()]


def _line(name: str, times: Ints, values: Floats, colour: str, axis: str, form: str) -> Trace:
    line = {"color": colour, "width": 2 if colour == "book" else 1.25}
    hover = f"{name} {form}<br>%{{x|%Y-%m-%d %H:%M}}<extra></extra>"
    points = _points(*downsample(times, values, MAX_POINTS))
    return scatter("lines", name, *points, yaxis=axis, line=line, hovertemplate=hover)


def _marker(colour: str, symbol: str, width: int, texts: Iterable[str]) -> Trace:
    marker = {"color": colour, "symbol": symbol, "size": 10, "line": {"width": width}}
    return {"marker": marker, "text": list(texts), "hovertemplate": "%{text}<extra></extra>"}


def _trips(results: Results) -> list[BreakerTripped]:
    """Return the events that opened a breaker, without those that only extended one."""
    trips, actions = [], dict[tuple[str, str], str]()
    events: Iterable[BreakerTripped | BreakerReset] = results.run.events("risk-decisions", BreakerTripped, BreakerReset)
    for event in events:
        if not isinstance(event, BreakerTripped):
            actions.pop((event.rule, event.key), None)
        elif actions.get((event.rule, event.key)) != event.action:
            actions[event.rule, event.key] = event.action
            trips.append(event)
    return trips


def _trip_markers(trips: Sequence[BreakerTripped], times: Ints, values: Floats, axis: str) -> list[Trace]:
    """Mark trips on a curve, with one trace per action."""
    traces = []
    for action, (name, symbol, colour) in _TRIP_MARKS.items():  # the strongest action lies on top
        own = [trip for trip in trips if trip.action == action]
        if own and len(times):
            at = np.array([trip.observed_at for trip in own[:MAX_TRIPS]])
            title = name if len(own) <= MAX_TRIPS else f"{name} (first {MAX_TRIPS} of {len(own):,})"
            texts = ("<br>".join(map(escape, _wrapped(describe(trip)))) for trip in own[:MAX_TRIPS])
            trace = scatter(
                "markers", title, *_points(at, np.interp(at, times, values)), yaxis=axis, legendgroup=action
            )
            traces.append(trace | _marker(colour, symbol, 2, texts) | {"showlegend": axis == "y"})
    return traces


def _held_lines(trades: Sequence[Listed]) -> list[Trace]:
    """Connect the entry and exit of each round trip, with separate traces for winners and losers."""
    traces = []
    for colour, won in (("profit", True), ("loss", False)):
        x: list[float | None] = []
        y: list[float | None] = []
        for trip in (trade.trip for trade in trades):
            if trip.closed_at is not None and trip.exit_price is not None and (trip.net > 0) == won:
                x += [trip.opened_at // NS_PER_MS, trip.closed_at // NS_PER_MS, None]
                y += [float(trip.entry_price), float(trip.exit_price), None]
        traces.append(
            scatter("lines", "", x, y, yaxis="y3", line=_dotted(colour, 1.5), hoverinfo="skip", showlegend=False)
        )
    return traces


def _markers(trades: Sequence[Listed]) -> list[Trace]:
    longs = [trade for trade in trades if trade.trip.side == "long"]
    shorts = [trade for trade in trades if trade.trip.side == "short"]
    won = [trade for trade in trades if trade.trip.closed_at and trade.trip.net > 0]
    lost = [trade for trade in trades if trade.trip.closed_at and trade.trip.net <= 0]
    return [
        _marked("Long entry", longs, "entry", "triangle-up", "long"),
        _marked("Short entry", shorts, "entry", "triangle-down", "short"),
        _marked("Exit with profit", won, "exit", "circle-open", "profit"),
        _marked("Exit with loss", lost, "exit", "x-thin-open", "loss"),
    ]


def _marked(name: str, trades: Sequence[Listed], end: Literal["entry", "exit"], symbol: str, colour: str) -> Trace:
    entry = end == "entry"
    trips = [trade.trip for trade in trades]
    x = [((trip.opened_at if entry else trip.closed_at) or 0) // NS_PER_MS for trip in trips]
    y = [float((trip.entry_price if entry else trip.exit_price) or 0) for trip in trips]
    trace = scatter("markers", name, x, y, yaxis="y3", customdata=[t.number for t in trades], showlegend=bool(trades))
    return trace | _marker(colour, symbol, 1 if entry else 2, (_hover(trade, end) for trade in trades))


def _hover(trade: Listed, end: Literal["entry", "exit"]) -> str:
    """Return the text of a hover box, in the few tags that plotly.js reads. All outside text is escaped."""
    trip = trade.trip
    if end == "entry":
        head = f"#{trade.number} {trip.side} {price(trip.quantity)} at {price(trip.entry_price)}"
        lines, orders = _wrapped(trade.why_entered), trip.entries.orders
    else:
        held = span((trip.closed_at or trip.opened_at) - trip.opened_at)
        head = f"#{trade.number} closed at {price(trip.exit_price)} after {held}"
        result = f"{signed(trip.net)} after fees ({percent(trip.return_pct)})"
        lines, orders = [result, *_wrapped(trade.why_exited)], trip.exits.orders
    tail = [f"order {short_id(orders[0])}"] if orders else []
    return "<br>".join([f"<b>{escape(head)}</b>", *map(escape, [*lines, *tail])])


def _wrapped(text: str) -> list[str]:
    return textwrap.wrap(one_line(text), HOVER_CHARS, max_lines=5, placeholder=" …")  # what a phone can show


def _layout(results: Results) -> dict[str, Any]:
    times, currency = results.marks.times, results.summary.currency
    edge = int(times[-1] - times[0]) // 100  # room for the markers at both ends
    idle = {"type": "rect", "yref": "paper", "y0": 0, "y1": 1, "fillcolor": "hold", "opacity": 0.15, "layer": "below"}
    idle |= {"x0": int(results.curve.times[-1]) // NS_PER_MS, "x1": int(times[-1]) // NS_PER_MS, "line": {"width": 0}}
    axis = _AXIS | {"showspikes": False}
    return {
        **_FRAME,
        "hovermode": "closest",
        "shapes": [idle] if results.curve.is_stopped else [],
        "xaxis": {
            "type": "date",
            "range": [int(times[0] - edge) // NS_PER_MS, int(times[-1] + edge) // NS_PER_MS],
            "anchor": "y3",
            "automargin": True,
            "showspikes": True,
            "spikemode": "across",
        },
        "yaxis": axis | {"domain": [0.60, 1.0], "title": {"text": f"Equity, {currency}"}, "tickformat": ",~r"},
        "yaxis2": axis | {"domain": [0.43, 0.56], "title": {"text": "Drawdown"}, "ticksuffix": " %", "nticks": 4},
        "yaxis3": axis | {"domain": [0.0, 0.39], "title": {"text": "Price"}, "tickformat": ",~r"},
    }
