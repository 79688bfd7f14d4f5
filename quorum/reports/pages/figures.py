"""The figures of a completed run as its page and its report show them, and helpers for the pages that use plotly."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
import numpy as np

from quorum.agents.common.frame import Floats, Ints
from quorum.display.formats import measured, moment, number, parse_iso, percent
from quorum.reports.measures.curves import monthly_returns
from quorum.reports.measures.metrics import ACTIVITY_METRICS, CURVE_METRICS, Metric
from quorum.reports.pages.results import Summary

Trace = dict[str, Any]


class Measure(msgspec.Struct, frozen=True):
    """A metric of the book and of buy and hold, with its formula and its source."""

    label: str
    meaning: str
    book: str
    held: str


class Figures(msgspec.Struct, frozen=True, kw_only=True):
    """A run's performance figures, formatted with their units for display."""

    caveats: tuple[str, ...]
    tiles: list[tuple[str, str, str]]
    """Label, value, and a line below it."""
    performance: list[Measure]
    trading: list[Measure]
    drawdown: str
    months: Sequence[tuple[int, int, float]]
    """Year, month, and the change of equity as a share."""


def figures_of(summary: Summary, marks: tuple[Ints, Floats]) -> Figures:
    """Return the figures of a run with this summary and these equity marks."""

    def row(metric: Metric) -> Measure:
        own, held = summary.metrics.get(metric.name), summary.buy_and_hold.get(metric.name)
        meaning = f"{metric.formula}. Source: {metric.source}." + (metric.null and f" No value when {metric.null}.")
        currency = f" {summary.currency}" if metric.unit == "money" and own is not None else ""
        return Measure(metric.label, meaning, measured(own, metric.unit) + currency, measured(held, metric.unit))

    drawdown = ""
    if summary.max_drawdown:
        peak, trough, end = (each and moment(parse_iso(each)) for each in msgspec.structs.astuple(summary.max_drawdown))
        drawdown = (
            f"Max drawdown: from {peak}, lowest at {trough}, {f'recovered at {end}' if end else 'not recovered'}."
        )
    return Figures(
        caveats=summary.caveats,
        tiles=list(_tiles(summary)),
        performance=list(map(row, CURVE_METRICS)),
        trading=list(map(row, ACTIVITY_METRICS)),
        drawdown=drawdown,
        months=monthly_returns(*marks),
    )


def _tiles(summary: Summary) -> Iterator[tuple[str, str, str]]:
    own, held, currency = summary.metrics, summary.buy_and_hold, summary.currency
    exposure, fall = measured(own["gross_exposure_pct"], "%"), measured(held["max_drawdown_pct"], "%")
    cagr, error, won = own["cagr_pct"], own["sharpe_standard_error"], own["win_rate_pct"]
    yearly = "" if cagr is None else f"CAGR {percent(cagr)}; "
    yield "Return", percent(own["total_return_pct"]), f"{yearly}mean exposure {exposure}"
    yield "Buy and hold", percent(held["total_return_pct"]), f"fully invested; max drawdown {fall}"
    yield "Max drawdown", measured(own["max_drawdown_pct"], "%"), f"for {measured(own['max_drawdown_days'], 'days')}"
    yield "Sharpe ratio", number(own["sharpe"]), "" if error is None else f"± {number(error)} std. error"
    yield (
        "Trades",
        number(own["trades"], 0),
        f"{summary.open_trades:,} open" if won is None else f"{measured(won, '%')} won",
    )
    yield "Fees", number(own["fees_paid"]), f"{currency}, {number(own['fills'], 0)} fills"
    if (futures := summary.derivatives) is not msgspec.UNSET:
        yield "Funding paid", number(futures.funding_paid), f"{currency}, {futures.funding_payments:,} payments"
        yield "Liquidations", f"{futures.liquidations:,}", f"{futures.settlements:,} settled at expiry"
    if models := (summary.models or {}).values():
        yield (
            "Verdicts",
            f"{sum(x.verdicts for x in models):,}",
            f"{sum(sum(x.failed.values()) for x in models):,} failed",
        )
        yield "Model cost", number(sum(x.cost_usd for x in models)), "USD"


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
