"""What a chart of one instrument shows of a time span: candles, events, stops and equity, at a bounded size."""

from __future__ import annotations

from collections.abc import Iterator
from weakref import WeakKeyDictionary

import msgspec
import numpy as np

from quorum.agents.common.calendar import calendars
from quorum.agents.common.triggers import level_of
from quorum.reports.candles import Candles, Shares, candle_of
from quorum.reports.pages.chart import HALTS, Box, Chart, Holdings, equity_of, interval_for, markers_of
from quorum.reports.timeline.market import Prices
from quorum.reports.timeline.timeline import Timeline, log_order
from quorum.schemas.base import MARKET, NS_PER_S, Event, text_keys_of
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.execution import OrderFilled, OrderRequested, ends_order
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.zones import HOUR_S

MAX_ORDERS = 1_000
"""Most orders in a span for which stops and targets are drawn."""
MAX_MARKED = 10_000
"""Most votes, and most texts, in a span that are marked."""
FEW_BARS = 30
"""Number of the book's bars in a span below which candles may be shorter than those bars."""
_holdings = WeakKeyDictionary[Timeline, Holdings]()
_FREQUENT: dict[str, tuple[type[Event], ...]] = {"votes": (ConsensusReached,), "news": (NewsPublished, TweetPosted)}


def chart_of(timeline: Timeline, instrument: str, start: int, end: int, most: int, *, margins: bool = False) -> Chart:
    """Build an instrument's chart from `start` to `end`, in ns, with candles, events, orders and equity.

    The candles are as short as possible without exceeding `most` in number. With `margins`, about as much data again is
    added on each side, so that the user can drag the chart.
    """
    prices, bar_s = timeline.market.get(instrument) or Prices(instrument), timeline.book.features.bar_s
    is_close = end - start < FEW_BARS * bar_s * NS_PER_S
    interval_s = interval_for(end - start, most, (prices.shortest_bar_ns // NS_PER_S or 1) if is_close else bar_s)
    actions = timeline.of(ActionApplied)
    shares = Shares.of(actions, instrument, end)
    view = candle_of(start, interval_s), candle_of(end, interval_s) + interval_s
    if margins and len(prices):  # counted in rows, so that they reach across a weekend
        lo, hi = prices.row_by(start), prices.row_by(end)
        rows = max(hi - lo, FEW_BARS)
        before, after = prices.times.take([lo - rows, hi + rows], mode="clip").tolist()
        start, end = min(start, before), max(end, after)
    start = candle_of(start, interval_s) * NS_PER_S + 1
    candles = prices.candles(start, end, interval_s, shares)
    lo, hi = np.searchsorted(candles.time_s, view).tolist()
    candles = Candles(*(column[max(0, lo - most) : hi + most] for column in msgspec.structs.astuple(candles)))
    first, last = timeline.seq_at(start), timeline.seq_at(end)
    keys, crowded = {*text_keys_of(instrument), MARKET, timeline.book.name}, []

    def own(*kinds: type[Event]) -> list[Event]:
        found = (each for kind in kinds for each in timeline.between(first, last, kind))
        return [each for each in found if each.key in keys and each.observed_at >= start]

    events = own(OrderFilled, ActionApplied) + [each for each in own(*HALTS) if not timeline.is_refused(each)]
    for name, kinds in _FREQUENT.items():
        if len(found := own(*kinds)) > MAX_MARKED:
            crowded.append(name)
        else:
            events += found
    orders = [*timeline.between(first + 1, last, OrderRequested), *timeline.orders_at(first)]
    orders = [each for each in orders if each.instrument == instrument and each.order_type != "market"]
    if len(orders) > MAX_ORDERS:
        orders, crowded = [], [*crowded, "stops"]
    marks = timeline.equity()
    capital = timeline.capital(marks[0])
    chart = Chart(
        instrument=instrument,
        interval_s=interval_s,
        bar_s=bar_s,
        view=view,
        shares=shares,
        candles=candles,
        markers=markers_of(events, interval_s, view),
        boxes=[
            *_levels(timeline, orders, interval_s, shares),
            *_closures(timeline, instrument, start, end, interval_s),
        ],
        crowded=crowded,
        equity=equity_of(candles.time_s, interval_s, (start, end), marks, timeline.buy_and_hold, capital),
    )
    if timeline.book.has_portfolio and chart.equity:
        if (holdings := _holdings.get(timeline)) is None:
            curves = {name: (each.times, each.prices) for name, each in timeline.market.items()}
            holdings = Holdings(timeline.book, [*timeline.of(PositionChanged), *actions], curves, marks)
            if timeline.buy_and_hold:  # a completed run, which never changes
                _holdings.setdefault(timeline, holdings).prepare()
        chart.weights = holdings.along(chart.equity, interval_s)
    return chart


def _levels(timeline: Timeline, orders: list[OrderRequested], interval_s: int, shares: Shares) -> Iterator[Box]:
    ticks = {each.id: each.tick_size for each in timeline.book.instruments}
    for order in sorted(orders, key=log_order):
        entry = next(
            (each.price for each in timeline.answers_to(order.protects) if isinstance(each, OrderFilled)), None
        )
        if (level := level_of(order, entry, ticks.get(order.instrument))) is not None:
            ends = (
                candle_of(each.observed_at, interval_s) for each in timeline.answers_to(order.id) if ends_order(each)
            )
            price = float(level) * float(shares.factor(order.observed_at))
            kind = order.role if order.role in ("stop", "target") else "limit"
            yield Box(kind, order.id, candle_of(order.observed_at, interval_s), next(ends, None), price, price)


def _closures(timeline: Timeline, instrument: str, start: int, end: int, interval_s: int) -> Iterator[Box]:
    """Yield the times between an instrument's sessions, if candles are short enough to show them."""
    for each, calendar in zip(timeline.book.instruments, calendars(timeline.book), strict=True):
        if each.id == instrument and calendar and interval_s <= HOUR_S:
            lo, hi = calendar.opens.searchsorted(start) or 1, calendar.closes.searchsorted(end)
            for closes, opens in zip(
                calendar.closes[lo - 1 : hi].tolist(), calendar.opens[lo : hi + 1].tolist(), strict=False
            ):
                yield Box("closed", "", candle_of(closes, interval_s) + interval_s, opens // NS_PER_S - interval_s)
