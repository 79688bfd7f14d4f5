"""Decides which books are simple enough ("plain") for a sweep's compiled fast path.

A book is plain if it follows `ema_cross` or a signal on the bars of one spot instrument with market orders,
and leaves every setting outside `KNOWN` at its default. A user's file is never plain, because it may do anything.
"""

from __future__ import annotations

import msgspec

from quorum.replay.exchange.matching import LONGEST_OPENING_NS, OPENING_SHARE
from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.strategies.library import built_in_name

KNOWN = {
    "book": "name instruments archive currency cash periods_per_year mark_every_min features text analysts consensus"
    " models strategy risk venue breakers calendars",
    "instrument": "id lot_size tick_size min_notional multiplier volume shortable calendar currency assumed",
    "strategy": "mode rule bias_ttl_min",
    "risk": "order_pct order_quantity max_position_pct max_exposure_pct max_price_age_s log_checks",
    "venue": "maker_bps taker_bps slippage_bps latency_ms max_volume_pct stop_overrun_pct",
    "breakers": "cooldown_min",
}
"""Settings that the shortcut follows, or that do nothing in a plain book."""


def is_plain(book: Book) -> bool:
    """Return whether a book uses only settings that a sweep's compiled fast path supports."""
    parts = book, book.instruments[0], book.strategy, book.risk, book.venue, book.breakers
    opening_ns = min(OPENING_SHARE * book.features.bar_s * NS_PER_S, LONGEST_OPENING_NS)
    return (
        len(book.instruments) == 1
        and book.instruments[0].currency in ("", book.currency)
        and book.strategy.mode == "advisory"
        and (book.strategy.rule == "ema_cross" or _follows_signal(book))
        and not book.asked
        and book.venue.latency_ms * NS_PER_MS < opening_ns
        and book.venue.taker_bps >= 0
        and all(map(_has_only, parts, KNOWN.values()))
    )


def _follows_signal(book: Book) -> bool:
    """Return whether the rule is the library's `follow_signal`, whatever series it names."""
    return book.strategy.code is not None and built_in_name(book.strategy.code) == "follow_signal"


def _has_only(section: msgspec.Struct, names: str) -> bool:
    return section == type(section)(**{name: getattr(section, name) for name in names.split()})
