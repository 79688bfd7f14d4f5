"""Compares what a text claims about an instrument's price with the prices that the book has seen.

Only prices up to the text's time can refute it. A daily book learns those of a session at its close, and never those
of the hours before the open.
"""

from quorum.agents.desk import Desk
from quorum.agents.ingestion import text_window
from quorum.agents.ingestion.indicators import ANCHOR_BARS, largest_rise_and_fall
from quorum.agents.state.ingestion import DoubtedMove
from quorum.agents.text.price_claims import find_price_claim
from quorum.schemas.base import NS_PER_MIN, Event

FRESH_NS = NS_PER_MIN
"""A price that is at most this much older than a text counts as the price at its time."""
SHOWN_SHARE = 0.5
"""Share of a stated move that prices must show. Writers round, and measure from other points."""


def doubted_move(desk: Desk, event: Event, text: str) -> DoubtedMove | None:
    """Return the price move that a news item claims, if the market is open and its prices have not shown that move."""
    least_pct = desk.book.text.crash_move_pct
    if least_pct is None:
        return None

    for name in text_window.instruments_concerned(desk, event.key):
        instrument = desk.instruments[name]
        is_closed = instrument.calendar and not instrument.calendar.is_open(event.occurred_at)
        # Prices can refute a claim only once the book has measured their recent range.
        has_history = instrument.market.bars > min(ANCHOR_BARS, desk.bars_per_day) and instrument.market.swing_low > 0.0
        if is_closed or not has_history:
            continue

        # A claim that states no size needs the move of `text.crash_move_pct`.
        if claim := find_price_claim(text, name, instrument.spec.name, is_company=bool(instrument.calendar)):
            needed_pct = SHOWN_SHARE * claim.size_pct or least_pct
            move = DoubtedMove(name, event.occurred_at, claim.words, claim.side, needed_pct)
            if shown_pct(desk, move) < needed_pct:
                return move
    return None


def is_priced(desk: Desk, move: DoubtedMove) -> bool:
    """Return whether market prices have arrived up to the time of a news item, so that its claimed move
    can be checked.
    """
    return desk.instruments[move.instrument].market.priced_at >= move.claimed_at - FRESH_NS


def shown_pct(desk: Desk, move: DoubtedMove) -> float:
    """Return the largest actual price move of the last day or two in the direction that a news item
    claims, in percent.
    """
    market = desk.instruments[move.instrument].market
    rise, fall = largest_rise_and_fall(
        market.swing_from, market.swing_high, market.swing_low, market.price or market.close
    )
    rise_before, fall_before = largest_rise_and_fall(*market.swing_before)
    return 100.0 * (max(rise, rise_before) if move.side > 0 else max(fall, fall_before))
