"""The ingestion stage turns market data into prices and bars, and raw texts into vetted news.

Receives:  bars, trades, quotes, news, tweets, corporate actions, warm-up history, and an operator's review of a text.
Owns:      `state/ingestion.py`: each instrument's prices and built-in indicators, and the recent texts.
Emits:     `NewsVetted`, `NewsFlagged`, `NewsDiscarded` and `CorporateActionApplied`.
"""

from collections.abc import Sequence

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.ingestion import indicators, texts
from quorum.agents.ingestion.bars import NO_SOURCE, candles_in, is_valid_revision
from quorum.agents.ingestion.corporate_actions import on_corporate_action
from quorum.agents.ingestion.late_bars import are_bars_due, are_fills_due, is_any_bar_due
from quorum.agents.ingestion.prices import is_late_tick, on_market_data
from quorum.agents.ingestion.texts import recheck_price_claims
from quorum.agents.instrument import InstrumentState
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import HistoryGiven, TextAccepted, TextRejected
from quorum.schemas.events.decisions import NewsVetted
from quorum.schemas.events.texts import NewsPublished, TweetPosted

__all__ = [
    "are_bars_due",
    "is_any_bar_due",
    "is_late_tick",
    "is_moment_incomplete",
    "on_corporate_action",
    "on_event",
    "on_instrument_settings",
    "on_market_data",
    "recheck_price_claims",
]


def on_event(desk: Desk, event: Event) -> Sequence[NewsVetted]:
    """Apply a text, an operator's review of one, or warm-up history. Return the texts that the voters may now read."""
    match event:
        case TweetPosted() | NewsPublished():
            return texts.vet(desk, event)
        case TextAccepted() | TextRejected():
            return texts.review(desk, event)
        case HistoryGiven():
            _warm_up(desk, event)
    return ()


def is_moment_incomplete(desk: Desk) -> bool:
    """Return whether a live bar of this moment, or a paper fill at its price, has yet to arrive."""
    if is_any_bar_due(desk):
        return True

    # Until that fill, equity may include only one side of a new hedge. That matters only if a breaker watches losses.
    return desk.watches_losses and are_fills_due(desk)


def on_instrument_settings(desk: Desk, instrument: InstrumentState, old_book: Book) -> None:
    """Forget an instrument's bars and indicators if new settings change the length of a bar."""
    if old_book.features.bar_s == desk.bar_s:
        return

    market = instrument.market
    indicators.recompute_indicators(desk, market, bars=())

    # Building bars starts afresh, from whatever market data comes next.
    market.forming = None
    market.closed_until = 0  # the end of the last closed bar
    market.parts_until = 0  # the end of the last shorter bar that was merged into one
    market.source = NO_SOURCE


def _warm_up(desk: Desk, history: HistoryGiven) -> None:
    """Compute an instrument's indicators from past bars, if the book still lacks bars or the history corrects them."""
    instrument = desk.instruments.get(history.instrument)
    if instrument is None or history.interval_ns != desk.bar_s * NS_PER_S:
        return
    market = instrument.market

    # Corporate actions that the past bars already include must not be applied a second time.
    has_had_price = market.seen_at != 0
    if not has_had_price and market.adjusted_until == 0:
        market.adjusted_until = history.adjusted_until

    if history.revises:
        if not is_valid_revision(market, history):
            desk.refuse("revision_refused", instrument=instrument.name)
            return
        # The last bar is still the same one, so it keeps the time of its close, which recomputing resets.
        closed_at = market.closed_at
        indicators.recompute_indicators(desk, market, candles_in(history))
        market.closed_at = closed_at
        agenda.mark_dirty(desk, instrument)
        return

    # A history is of no use once the book has received as many bars, or enough for all its indicators.
    if market.bars < min(len(history.bars), indicators.bars_needed(desk.book)):
        indicators.recompute_indicators(desk, market, candles_in(history))
        agenda.mark_dirty(desk, instrument)
