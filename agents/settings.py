"""Creates a book's trading state (its desk), and carries that state over when the settings change."""

from __future__ import annotations

from decimal import localcontext

from quorum.agents.breakers import board, losses, markets, strategy
from quorum.agents.consensus import voting
from quorum.agents.consensus.chart import Chart
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import authors, progress, restating
from quorum.agents.ingestion import indicators, texts
from quorum.agents.memory import lessons
from quorum.agents.orders import requests
from quorum.agents.policy.setting_changes import surviving
from quorum.agents.record import record_stages
from quorum.agents.risk import permits, reviews
from quorum.agents.rollout import stages
from quorum.agents.state.memory import Memory
from quorum.agents.state.trading import Answers, Balance, Goal
from quorum.agents.state.voting import voting_setup
from quorum.agents.text.table import table
from quorum.agents.timetable import EXPIRING, NOT_CURRENT
from quorum.ledger.corporate_actions import DELISTED
from quorum.ledger.money import CONTEXT
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book

_LASTING = DELISTED, NOT_CURRENT


def started(book: Book, began_at: int = 0) -> Desk:
    """Create the trading state of a new book. Raises QuorumError now for settings that would otherwise fail later."""
    desk = Desk(book, began_at)
    desk.derived(Chart)
    if texts.compares(desk):
        table()
    return desk


def continued(before: Desk, book: Book) -> Desk:
    """Carry the trading state `before` over to new settings. The result's `events` are those that the change causes."""
    desk, old = started(book, before.began_at), before.book
    desk.restore(before.snapshot())
    with localcontext(CONTEXT):
        for names in desk.active, desk.waiting, desk.postponed, desk.scheduled:
            for name in [each for each in names if each not in desk.holdings]:
                del names[name]
        for name in sorted(before.holdings.keys() - desk.holdings.keys()):
            board.suspend(desk, before.holdings[name])
        _adapt_accounts(desk, old)
        _adapt_limits(desk, old)
        for holding in desk.listed:
            if holding.name in before.holdings:
                _adapt_holding(desk, holding, old)
            else:
                board.reopen(desk, holding)
        _adapt_routes(desk)
        reviews.scale_again(desk)
        _adapt_strategy(desk, old)
        voting.adapt(desk, old)
        record_stages(desk, stages.adapt(desk, old))
        lessons.adapt(desk, old)
    desk.touch_all()
    return desk


def _adapt_accounts(desk: Desk, old: Book) -> None:
    """Deposit or withdraw the difference in `cash`, and mark at the new interval."""
    accounts = desk.accounts
    accounts.cash += desk.book.cash - old.cash
    accounts.balances = dict.fromkeys(desk.rates.foreign.values(), Balance()) | accounts.balances
    if old.mark_every_min != desk.book.mark_every_min:
        accounts.mark_at = 0
        accounts.wants_mark = True
    if not desk.keeps_trades:
        desk.memory = Memory(lessons=desk.memory.lessons)


def _adapt_limits(desk: Desk, old: Book) -> None:
    """Drop the operators' changes that the new limits replace. An open breaker stays open."""
    state, book = desk.breakers, desk.book
    state.changed_limits = surviving(old.risk, book.risk, state.changed_limits)
    desk.use_limits(state.changed_limits)
    state.samples = {name: each for name, each in state.samples.items() if book.breakers.limit(name)}
    state.streaks = {name: each for name, each in state.streaks.items() if book.breakers.limit(name)}
    desk.approvals.checking = None
    losses.adapt(desk, old)


def _adapt_holding(desk: Desk, holding: Holding, old: Book) -> None:
    """End its entries and questions, so that nothing fills on the old terms."""
    book, market, trade = desk.book, holding.market, holding.trade
    requests.cancel_entries(desk, holding, "new settings")
    permits.end_all(desk, holding, "new settings")
    progress.size_again(holding)
    restating.round_legs(desk, holding)
    # The timetable imposes its constraints again at the next decision. A roll that has begun is not undone.
    lasting = (*_LASTING, EXPIRING) if holding.instrument.roll_to else _LASTING
    holding.constraints = {
        name: x for name, x in holding.constraints.items() if x.source != "calendar" or name in lasting
    }
    if holding.name not in desk.predecessors:
        holding.constraints.pop(NOT_CURRENT, None)
    if old.features.bar_s != desk.bar_s:
        indicators.learn(desk, market, ())
        market.forming, market.closed_until, market.parts_until, market.source, holding.wait = None, 0, 0, 0, None
    if not old.breakers.max_move_pct or old.breakers.move_window_min != book.breakers.move_window_min:
        markets.forget_moves(holding)
    if voting_setup(old) != voting_setup(book):
        holding.signal.vote = None
    elif vote := holding.signal.vote:
        ends_at = holding.clock.after(vote.observed_at, book.strategy.bias_ttl_min * NS_PER_MIN)
        holding.signal.vote_ends_at = ends_at if desk.now < holding.signal.vote_ends_at else 0
    author = holding.goal.author
    ends_manual_trades = old.risk.manual_trades and not book.risk.manual_trades
    if (author == "operator" and ends_manual_trades) or (author == "vote" and not desk.has_voters):
        authors.return_to_strategy(desk, holding)
    if trade and trade.managed:
        trade.managed.memories = {name: each for name, each in trade.managed.memories.items() if name in desk.exits}
    if trade and (_levels_of(old) != _levels_of(book) or (desk.exits and not trade.managed)):
        text = f"{holding.name}: the new exits apply to the next position; the open one keeps its stop and take-profit"
        desk.alert("warning", text, holding.name)


def _levels_of(book: Book) -> tuple[float | None, ...]:
    """Return the settings that give a position its stop and its take-profit when it opens."""
    return book.exits.stop_pct, book.exits.take_profit_pct, book.strategy.stop_atr, book.strategy.take_profit_atr


def _adapt_routes(desk: Desk) -> None:
    """Find the listing that has each symbol's position, or else its goal. The others get none."""
    for lead in (each for each in desk.listed if each.lead is each):
        trading = max(lead.listings, key=lambda each: (each.name in desk.active, bool(each.goal.target)))
        lead.routed_to = lead.listings.index(trading)
        for other in lead.listings:
            other.goal = other.goal if other is trading else Goal()


def strategy_of(book: Book) -> object:
    """Return the settings that a book's targets depend on. If one changes, its strategy starts anew."""
    settings, features = book.strategy, book.features
    periods = (features.ema_fast, features.ema_slow) if settings.rule == "ema_cross" else None
    return settings.rule, settings.settings, features.bar_s, periods, book.votes_on_weights and voting_setup(book)


def _adapt_strategy(desk: Desk, old: Book) -> None:
    """Let a strategy that was replaced open nothing more. Its positions stay until the new one answers."""
    if strategy_of(old) != strategy_of(desk.book):
        desk.answers = Answers(saw=desk.seq - 1)
        for holding in desk.listed:
            authors.dismiss_strategy(desk, holding)
        if strategy.SILENT in desk.breakers.constraints:
            board.reset(desk, strategy.SILENT, None, "operator")
