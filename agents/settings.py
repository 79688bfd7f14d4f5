"""Creates a book's trading state (its desk), and carries that state over when the settings change."""

from decimal import localcontext

from quorum.agents import agenda, holdings
from quorum.agents.accounts import stage as accounts
from quorum.agents.breakers import board, strategy
from quorum.agents.breakers import stage as breakers
from quorum.agents.consensus import stage as consensus
from quorum.agents.consensus.chart import PromptDataNeeds
from quorum.agents.delivery import deliver_all
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, conversions, sources
from quorum.agents.goals import stage as goals
from quorum.agents.ingestion import stage as ingestion
from quorum.agents.ingestion import texts
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory import stage as memory
from quorum.agents.orders import stage as orders
from quorum.agents.policy.setting_changes import surviving_changes
from quorum.agents.risk import reviews
from quorum.agents.risk import stage as risk
from quorum.agents.rollout import stage as rollout
from quorum.agents.state.consensus import voting_setup
from quorum.agents.text.table import embedding_table
from quorum.ledger.money import CONTEXT
from quorum.schemas.book.book import Book


def new_desk(book: Book, began_at: int = 0) -> Desk:
    """Create the trading state of a new book. Raises QuorumError now for settings that would otherwise fail later."""
    desk = Desk(book, began_at)
    # Both calls are made for their errors: a prompt that the book cannot fill, or a damaged table of word vectors.
    desk.cached(PromptDataNeeds)
    if texts.compares_by_similarity(desk.book):
        embedding_table()
    holdings.on_start(desk)
    return desk


def with_new_settings(old_desk: Desk, book: Book) -> Desk:
    """Return a desk with the settings `book` and the state of `old_desk`. Its `events` are those of the change."""
    old_book = old_desk.book
    desk = new_desk(book, old_desk.began_at)
    desk.restore(old_desk.snapshot())
    with localcontext(CONTEXT):
        removed_instruments = old_desk.instruments.keys() - desk.instruments.keys()
        for name in sorted(removed_instruments):
            agenda.forget(desk, name)
            auctions.forget(desk, name)
            board.suspend_breakers(desk, old_desk.instruments[name])

        # The cash and the limits come first, because goals are sized by them.
        accounts.on_settings(desk, old_book)
        desk.change_limits(surviving_changes(old_book.risk, book.risk, desk.changed_limits))
        risk.on_settings(desk)
        breakers.on_settings(desk, old_book)

        for instrument in desk.instrument_list:
            if instrument.name in old_desk.instruments:
                _adapt_instrument(desk, instrument, old_book)
            else:
                board.restore_breakers(desk, instrument)
        conversions.find_trading_listings(desk)
        reviews.rescale_weights(desk)

        # A strategy that was replaced opens nothing more. Its positions stay until the new one answers.
        if strategy_settings(old_book) != strategy_settings(book):
            sources.dismiss_strategy(desk)
            strategy.forget_strategy(desk)

        consensus.on_settings(desk, old_book)
        deliver_all(desk, rollout.on_settings(desk, old_book))
        memory.on_settings(desk, old_book)
    agenda.mark_all_dirty(desk)
    return desk


def _adapt_instrument(desk: Desk, instrument: InstrumentState, old_book: Book) -> None:
    """End an instrument's entries and pending approvals, so that nothing fills by the old settings, and adapt it."""
    orders.cancel_entries(desk, instrument, "new settings")
    risk.on_instrument_settings(desk, instrument, old_book)
    ingestion.on_instrument_settings(desk, instrument, old_book)
    breakers.on_instrument_settings(desk, instrument, old_book)
    goals.on_instrument_settings(desk, instrument, old_book)
    holdings.on_settings(instrument)


def strategy_settings(book: Book) -> object:
    """Return the settings that a book's targets depend on. If one changes, its strategy starts anew."""
    settings = book.strategy
    features = book.features
    weight_voters = book.votes_on_weights and voting_setup(book)  # a vote on weights is the strategy itself
    return settings.rule, settings.parameters(features), features.bar_s, weight_voters
