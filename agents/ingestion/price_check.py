"""Compares what a text claims about an instrument's price with the prices that the book has seen.

Only prices up to the text's time can refute it. A daily book learns those of a session at its close, and never those
of the hours before the open.
"""

from quorum.agents.desk import Desk
from quorum.agents.ingestion import text_window
from quorum.agents.ingestion.indicators import ANCHOR_BARS, largest_rise_and_fall
from quorum.agents.state.ingestion import ClaimedMove, MarketState
from quorum.agents.text.price_claims import find_price_claim
from quorum.schemas.base import NS_PER_MIN, Event

MAX_PRICE_AGE_NS = NS_PER_MIN
"""A price that is at most this much older than a text counts as the price at its time."""
MIN_SHARE_OF_CLAIMED_SIZE = 0.5
"""The share of a claimed move that prices must show. Writers round, and measure from other points."""


def find_unconfirmed_move(desk: Desk, event: Event, text: str) -> ClaimedMove | None:
    """Return the crash or surge that a text claims, if the instrument's prices have not shown it; otherwise None."""
    default_move_pct = desk.book.text.crash_move_pct
    if default_move_pct is None:  # the book has turned this check off
        return None

    for name in text_window.instruments_concerned(desk, event.key):
        instrument = desk.instruments[name]
        market = instrument.market

        # Prices can refute a claim only while the market is open, and once the book has measured their recent range.
        is_closed = instrument.calendar and not instrument.calendar.is_open(event.occurred_at)
        has_enough_bars = market.bars > min(ANCHOR_BARS, desk.bars_per_day)  # as many as a trend needs, or a day's
        has_price_range = has_enough_bars and market.swing_low > 0.0  # moves are percentages of the range's prices
        if is_closed or not has_price_range:
            continue

        # Unlike a coin, a company trades by a calendar.
        claim = find_price_claim(text, name, instrument.spec.name, is_company=bool(instrument.calendar))
        if claim is None:
            continue

        # Writers round and measure from other points, so a share of the size suffices. "Crashes" alone gives no size.
        min_confirming_pct = (MIN_SHARE_OF_CLAIMED_SIZE * claim.size_pct) or default_move_pct
        if actual_move_pct(market, claim.side) < min_confirming_pct:
            return ClaimedMove(name, event.occurred_at, claim.words, claim.side, min_confirming_pct)
    return None


def has_prices_to_check(market: MarketState, move: ClaimedMove) -> bool:
    """Return whether an instrument's prices have arrived up to the time of a claim, so that they can refute it."""
    return market.priced_at >= move.claimed_at - MAX_PRICE_AGE_NS


def actual_move_pct(market: MarketState, side: int) -> float:
    """Return an instrument's largest rise (`side` 1) or fall (-1) of the last day or two, as a positive percentage."""
    # A swing is the price range of one day's number of bars. The present one may have only just begun, so the one
    # before it counts too.
    last_price = market.price or market.close  # after a warm-up, there are bars but no price yet
    rise, fall = largest_rise_and_fall(market.swing_from, market.swing_high, market.swing_low, last_price)
    previous_rise, previous_fall = largest_rise_and_fall(*market.swing_before)
    largest_move = max(rise, previous_rise) if side > 0 else max(fall, previous_fall)
    return 100.0 * largest_move
