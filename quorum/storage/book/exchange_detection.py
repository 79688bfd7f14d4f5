"""Recognizes an instrument's exchange from its name and the times of its prices, for a new book."""

from __future__ import annotations

from functools import cache

import msgspec
import numpy as np

from quorum.agents.common.calendar import Calendar, calendar_of, local_sessions
from quorum.agents.common.frame import Ints
from quorum.archive.inspection.inventory import Market
from quorum.connectors.files.calendars import names, stored
from quorum.schemas.base import NS_PER_DAY, base_of, venue_of
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.currencies import currency_of, is_coin

MAIN_EXCHANGES = {
    "USD": "XNYS", "CAD": "XTSE", "BRL": "BVMF", "EUR": "XETR", "GBP": "XLON", "CHF": "XSWX", "JPY": "XTKS",
    "CNY": "XSHG", "HKD": "XHKG", "KRW": "XKRX", "INR": "XBOM", "AUD": "XASX", "NZD": "XNZE",
}  # fmt: skip
MOST_OUTSIDE = 0.003
"""Share of the prices that may lie outside the sessions: less than one day a year."""
TELLING_DAYS = 200
"""Number of days from which holidays alone tell exchanges apart."""


def exchange_of(market: Market) -> str:
    """Return the name of a calendar that fits an instrument's prices, or an empty string.

    The candidates are the exchange that its venue names, the main one of its currency, and the one whose holidays fit
    best.
    """
    if is_coin(market.key):
        return ""
    is_pair = base_of(market.key).removesuffix(currency_of(market.key)) in MAIN_EXCHANGES or "=X" in market.key
    main = "FOREX" if is_pair else MAIN_EXCHANGES.get(currency_of(market.key) or "USD")
    named, dates = names().get(venue_of(market.key).upper()), np.unique(market.times // NS_PER_DAY) * NS_PER_DAY
    for name in filter(None, (named, main)):
        if _fits(_calendar(name), market):
            return name
    if is_pair or len(dates) < TELLING_DAYS:
        return ""
    differing = {name: len(np.setxor1d(dates, _between(_dates(name), dates))) for name in set(names().values())}
    best = min(sorted(differing), key=differing.__getitem__)
    return best if differing[best] <= len(dates) / 100 and _fits(_calendar(best), market) else ""


def _fits(calendar: Calendar, market: Market) -> bool:
    lengths = np.full(len(market.times), market.interval_ns or 1)
    opens, closes = calendar.trading_span(market.times, market.times + lengths, lengths)
    return bool(np.mean(opens >= closes) <= MOST_OUTSIDE)


def _between(dates: Ints, span: Ints) -> Ints:
    return dates[dates.searchsorted(span[0]) : dates.searchsorted(span[-1], "right")]


@cache
def _calendar(name: str) -> Calendar:
    return calendar_of(msgspec.convert(stored(name), TradingHours))


@cache
def _dates(name: str) -> Ints:
    """Return an exchange's trading days. This needs no time zone, whose rules are slow to read."""
    return np.unique(local_sessions(msgspec.convert(stored(name), TradingHours))[0])
