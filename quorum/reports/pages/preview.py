"""Writes `preview.json`, with which the page of a long run opens while the server still imports and reads the log."""

from __future__ import annotations

from collections import Counter

import msgspec
import numpy as np

from quorum.reports.candles import Shares, candle_of, joined
from quorum.reports.measures.price_samples import FirstCandles
from quorum.reports.measures.trades import Change
from quorum.reports.pages.chart import Chart, Marker, equity_of, interval_for, markers_of
from quorum.reports.pages.figures import figures_of
from quorum.reports.pages.results import Results
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import OrderFilled
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import PREVIEW

LONG_LOG = 20_000
"""Number of journal entries from which a run has a preview."""
CANDLES = 500
"""As many as the page asks for once the log is read."""
VOLUME_DIGITS = 6
"""The last ones of a sum may depend on the version of numpy, and an audit compares every byte."""


def write_preview(results: Results, first: FirstCandles) -> None:
    """Write the figures and the first instrument's chart of the whole run, unless the run is short."""
    summary, times = results.summary, results.marks.times
    if not isinstance(entries := summary.run.get("journal_entries"), int) or entries < LONG_LOG:
        return
    name, marks, start, end = summary.instruments[0], (times, results.marks.equity), times.item(0), times.item(-1)
    actions = results.trading.actions.get(name, [])
    interval_s, shares = interval_for(end - start, CANDLES, first.interval_s), Shares.of(actions, name, end)
    opened_s, observed_at = first.rows.T[5:].astype(np.int64)
    candles = joined(first.rows.T, candle_of(opened_s * NS_PER_S + 1, interval_s), shares.factor(observed_at))
    candles.volume[:] = (float(f"{each:.{VOLUME_DIGITS}g}") for each in candles.volume)
    chart = Chart(
        instrument=name,
        interval_s=interval_s,
        bar_s=interval_s,
        view=(candle_of(start, interval_s), candle_of(end, interval_s) + interval_s),
        shares=shares,
        candles=candles,
        markers=_fill_markers(results, name, interval_s) + markers_of(actions, interval_s),
        equity=equity_of(candles.time_s, interval_s, (start, end), marks, (times, results.held)),
    )
    (results.run.root / PREVIEW).write_bytes(
        msgspec.json.encode({"figures": figures_of(summary, marks), "chart": chart})
    )


def _fill_markers(results: Results, name: str, interval_s: int) -> list[Marker]:
    """Return the markers of an instrument's fills. Only the first fill of each is read from the log."""
    firsts: dict[tuple[int, str], str] = {}
    fills = (each for each in results.bookings.read(Change) if each.order and each.instrument == name)
    counts = Counter(firsts.setdefault((candle_of(x.observed_at, interval_s), x.side), x.id) for x in fills)
    markers = markers_of(results.run.pick(JOURNAL, counts, OrderFilled).values(), interval_s)
    return [msgspec.structs.replace(each, count=counts[each.event]) for each in markers]
