"""Lets an operator take an instrument's goal away from the strategy, and gives it back afterwards."""

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, progress, sources, styles
from quorum.agents.goals.adoption import adopt
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.sizing import SIDE_OF, fill_timeout_s
from quorum.agents.state.goals import Goal, ReceivedTarget, SignalEnd, Trade
from quorum.ledger.money import ZERO
from quorum.ledger.position import sign
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.targets import Leg, Levels, Target
from quorum.schemas.fields import MAX_NOTE_CHARS

LIMIT_RESTS_S = 3_600
"""Least time for which a manual limit order rests."""


def adopt_request(desk: Desk, instrument: InstrumentState, request: TradeRequested) -> None:
    """Make an operator's request the instrument's goal. It inherits nothing from the goal before it."""
    levels = Levels(stop=request.stop_price, take_profit=request.take_profit_price)
    leg = Leg(size=float(SIDE_OF[request.target]), limit=request.limit_price, levels=levels)
    reason = ": ".join(filter(None, (f"requested by {request.operator}", request.reason)))[:MAX_NOTE_CHARS]
    target = Target(instrument=instrument.name, legs=(leg,), reason=reason)
    instrument.goal = Goal()
    adopt(desk, instrument, ReceivedTarget(target, request.id), max(valuation.equity(desk), ZERO), "operator")

    # A strategy's goal stands until its next target. Nobody restates a manual entry, so it must lapse.
    lasts_s = fill_timeout_s(desk.limits, desk.bar_s)
    if request.limit_price:
        lasts_s = max(lasts_s, desk.book.strategy.limit_expiry_s or max(LIMIT_RESTS_S, 5 * desk.bar_s))
    elif desk.book.execution.rests:
        lasts_s += styles.lifetime_s(desk)
    for entry in instrument.goal.entries:
        entry.max_quantity = request.max_quantity
        instrument.goal.entries_expire_at = instrument.clock.after(desk.now, lasts_s * NS_PER_S)


def set_goal_and_trade(instrument: InstrumentState, goal: Goal, trade: Trade | None) -> None:
    """Put a goal and its round trip in place as they are, for example again after a request was only tried out."""
    instrument.goal = goal
    instrument.trade = trade


def strategy_side(desk: Desk, instrument: InstrumentState) -> int:
    """Return the side that the strategy wants at an auction, or else now: 1 for long, -1 for short and 0 for flat."""
    for scheduled in desk.auction_targets.get(instrument.primary.name, ()):
        if size := auctions.target_size(scheduled):
            return sign(size)
    return instrument.signal.latest_target.side if instrument.signal.latest_target else 0


def end_if_done(desk: Desk, instrument: InstrumentState) -> None:
    """Return control of an instrument to the strategy once its manual trade has neither a position nor an order."""
    if instrument.position.quantity or instrument.orders.working or instrument.goal.entries:
        return
    instrument.goal = Goal()

    # The signal that stood during the manual trade must not open a position now. A new vote or a new target may.
    signal = instrument.signal
    wanted_side = strategy_side(desk, instrument)
    votes_can_enter = desk.book.strategy.mode != "advisory" and not desk.book.has_portfolio
    if votes_can_enter:
        voted_side = SIDES[signal.vote.action] if signal.vote else 0
        would_enter = voted_side == wanted_side or sources.vote_overrules(desk, instrument)
        signal.locked_side = voted_side if would_enter else 0
        sources.return_to_strategy(desk, instrument)
    elif wanted_side:
        progress.end_signal(desk, instrument, wanted_side, "manual")


def unlock(desk: Desk, instrument: InstrumentState) -> None:
    """Let the strategy and the vote enter again without a new signal, although their last trade has ended."""
    signal = instrument.signal
    signal.locked_side = 0
    signal.is_vote_followed = False
    instrument.signal_end = SignalEnd(desk.seq)  # it has no side, so it blocks no target

    # A rule states its target again at the next bar. Weights and other programs may not do so for a long time.
    stated = signal.latest_target
    if stated and stated.is_locked_out and (stated.unit == "weight" or not desk.book.strategy.is_hosted):
        stated.is_locked_out = False
        sources.return_to_strategy(desk, instrument)
    agenda.mark_dirty(desk, instrument)
