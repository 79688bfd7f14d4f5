"""What a chart of one instrument shows of a time span: candles, fills, stops, halts and equity, at a bounded size."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal

import msgspec
import numpy as np

from quorum.agents.common.triggers import level_of
from quorum.reports.explain.describe import describe
from quorum.reports.timeline.market import Candles
from quorum.reports.timeline.timeline import Timeline, log_order
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.execution import OrderFilled, OrderRequested, ends_order

INTERVALS_S = (1, 5, 15, 60, 300, 900, 1_800, 3_600, 4 * 3_600, 12 * 3_600, 86_400, 7 * 86_400, 28 * 86_400)
MAX_ORDERS = 1_000
"""Most orders in a span for which stops and targets are drawn."""
_MARKED = OrderFilled, BreakerTripped, BreakerReset, BookPaused, BookResumed, KillSwitchPulled


class Marker(msgspec.Struct, kw_only=True):
    """The first fill, breaker or command of its kind within one candle."""

    time_s: int
    kind: str
    """`buy`, `sell`, or the type of the event."""
    event: str
    seq: int
    sentence: str
    count: int = 1


class Level(msgspec.Struct, frozen=True, kw_only=True):
    """The price at which a stop, a target or a limit entry rested."""

    order: str
    role: str
    price: Decimal
    start_s: int
    end_s: int | None
    """Null while the order works."""


class Equity(msgspec.Struct, frozen=True, kw_only=True):
    """The last mark within each candle, and the deepest fall of a mark below the highest one before it."""

    time_s: list[int]
    equity: list[float]
    drawdown_pct: list[float]


class Chart(msgspec.Struct, frozen=True, kw_only=True):
    """All times are starts of candles, in seconds since the epoch."""

    instrument: str
    interval_s: int
    candles: Candles
    markers: list[Marker]
    levels: list[Level] | None
    """Null if the span has too many orders to draw."""
    equity: Equity


def chart_of(timeline: Timeline, instrument: str, start: int, end: int, max_candles: int) -> Chart:
    """Return the chart from `start` to `end`, in ns, with the shortest candles that fit."""
    prices = timeline.market.get(instrument)
    bar_s = (prices.shortest_bar_ns if prices else 0) // NS_PER_S or 1
    lengths = [bar_s, *(each for each in INTERVALS_S if each % bar_s == 0)]
    needed_s = -((start - end) // (max_candles * NS_PER_S))
    interval_s = next((each for each in lengths if each >= needed_s), -(-needed_s // bar_s) * bar_s)
    start = _candle(start, interval_s) * NS_PER_S + 1
    first, last = timeline.seq_at(start), timeline.seq_at(end)
    orders = timeline.between(first + 1, last, OrderRequested)
    orders += [working.order for working in timeline.state_at(first).orders]
    return Chart(
        instrument=instrument,
        interval_s=interval_s,
        candles=prices.candles(start, end, interval_s * NS_PER_S) if prices else Candles(),
        markers=_markers(timeline, instrument, range(first, last + 1), start, interval_s),
        levels=list(_levels(timeline, orders, instrument, interval_s)) if len(orders) <= MAX_ORDERS else None,
        equity=_equity(timeline, start, last, interval_s),
    )


def _candle(at: int, interval_s: int) -> int:
    """Return the start of the candle that a time belongs to. What a bar's close causes belongs to that bar."""
    return (at - 1) // (interval_s * NS_PER_S) * interval_s


def _markers(timeline: Timeline, instrument: str, seqs: range, start: int, interval_s: int) -> list[Marker]:
    events: list[Event] = [event for kind in _MARKED for event in timeline.between(seqs.start, seqs.stop - 1, kind)]
    markers: dict[tuple[int, str], Marker] = {}
    for event in sorted(events, key=log_order):
        if event.key not in (instrument, event.book) or event.observed_at < start or timeline.is_refused(event):
            continue
        time_s = _candle(event.observed_at, interval_s)
        kind = event.side if isinstance(event, OrderFilled) else type(event).__name__
        if marker := markers.get((time_s, kind)):
            marker.count += 1
        else:
            sentence = describe(event)
            markers[time_s, kind] = Marker(time_s=time_s, kind=kind, event=event.id, seq=event.seq, sentence=sentence)
    return list(markers.values())


def _levels(timeline: Timeline, orders: list[OrderRequested], instrument: str, interval_s: int) -> Iterator[Level]:
    ticks = {each.id: each.tick_size for each in timeline.book.instruments}
    for order in sorted(orders, key=log_order):
        fills = (each.price for each in timeline.answers_to(order.protects) if isinstance(each, OrderFilled))
        price = level_of(order, next(fills, None), ticks.get(instrument))
        if order.instrument == instrument and price is not None:
            ends = (_candle(each.observed_at, interval_s) for each in timeline.answers_to(order.id) if ends_order(each))
            start_s = _candle(order.observed_at, interval_s)
            yield Level(order=order.id, role=order.role, price=price, start_s=start_s, end_s=next(ends, None))


def _equity(timeline: Timeline, start: int, last: int, interval_s: int) -> Equity:
    marks, state = timeline.between(0, last, EquityMarked), timeline.state_at(last)
    times = np.array([*(mark.observed_at for mark in marks), state.at])
    equity = np.array([*(float(mark.equity) for mark in marks), float(state.equity)])
    peak = np.maximum.accumulate(equity)
    fall = 100.0 * np.divide(peak - equity, peak, out=np.zeros_like(peak), where=peak > 0.0)
    shown = slice(min(int(times.searchsorted(start)), len(marks)), None)
    candles, firsts = np.unique((times[shown] - 1) // (interval_s * NS_PER_S), return_index=True)
    return Equity(
        time_s=(candles * interval_s).tolist(),
        equity=equity[shown][np.append(firsts[1:], 0) - 1].tolist(),
        drawdown_pct=np.maximum.reduceat(fall[shown], firsts).tolist(),
    )
