"""Lets an operator take an instrument's goal away from the strategy, and gives it back afterwards."""

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, progress, sources, styles
from quorum.agents.goals.adoption import make_goal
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
"""A manual limit order rests for at least this long, unless the book sets `limit_expiry_s`."""
LIMIT_RESTS_BARS = 5
"""It also rests for at least this many bars, which matters if they are long."""


def adopt_request(desk: Desk, instrument: InstrumentState, request: TradeRequested) -> None:
    """Make an operator's request the instrument's goal. It inherits nothing from the goal before it."""
    levels = Levels(stop=request.stop_price, take_profit=request.take_profit_price)
    leg = Leg(size=float(SIDE_OF[request.target]), limit=request.limit_price, levels=levels)
    reason = ": ".join(filter(None, (f"requested by {request.operator}", request.reason)))[:MAX_NOTE_CHARS]
    target = Target(instrument=instrument.name, legs=(leg,), reason=reason)
    instrument.goal = Goal()
    make_goal(desk, instrument, ReceivedTarget(target, request.id), max(valuation.equity(desk), ZERO), "operator")

    # A strategy's goal stands until its next target. Nobody repeats a manual entry, so it must expire. It gets the time
    # that a market order needs to fill, and more if it rests as a limit order.
    lifetime_s = fill_timeout_s(desk.limits, desk.bar_s)
    if request.limit_price:
        rests_s = desk.book.strategy.limit_expiry_s or max(LIMIT_RESTS_S, LIMIT_RESTS_BARS * desk.bar_s)
        lifetime_s = max(lifetime_s, rests_s)
    elif desk.book.execution.entries_rest:  # the setting `execution.style` turns the market entry into a limit order
        lifetime_s += styles.lifetime_s(desk)

    # The goal has one entry, or none if the request is to be flat. In that case nothing expires.
    for entry in instrument.goal.entries:
        entry.max_quantity = request.max_quantity
        instrument.goal.entries_expire_at = instrument.clock.after(desk.now, lifetime_s * NS_PER_S)


def set_goal_and_trade(instrument: InstrumentState, goal: Goal, trade: Trade | None) -> None:
    """Install a goal and its round trip as they are, for example to restore them after a request's dry run."""
    instrument.goal = goal
    instrument.trade = trade


def strategy_side(desk: Desk, instrument: InstrumentState) -> int:
    """Return the side that the strategy wants at an auction, or else now: 1 for long, -1 for short and 0 for flat."""
    for queued in desk.auction_targets.get(instrument.primary.name, ()):
        size = auctions.target_size(queued)
        if size:
            return sign(size)
    latest = instrument.signal.latest_target
    return latest.side if latest else 0


def end_if_done(desk: Desk, instrument: InstrumentState) -> None:
    """Return control of an instrument to the strategy once its manual trade has neither a position nor an order.

    The signal that stood during the manual trade must not open a position now. Only a new one may.
    """
    if instrument.position.quantity or instrument.orders.working or instrument.goal.entries:
        return
    instrument.goal = Goal()
    signal = instrument.signal
    wanted_side = strategy_side(desk, instrument)

    entries_need_votes = desk.book.strategy.mode != "advisory" and not desk.book.has_portfolio
    if entries_need_votes:
        # The strategy's target becomes the goal again. The last vote would open a position at once if it agrees with
        # that target or overrules it. In that case the voted side is locked, and may not enter until the next vote.
        voted_side = SIDES[signal.vote.action] if signal.vote else 0
        would_vote_open = voted_side == wanted_side or sources.vote_overrules(desk.book, instrument, desk.now)
        signal.locked_side = voted_side if would_vote_open else 0
        sources.return_to_strategy(desk, instrument)
    elif wanted_side:
        # The strategy's target is locked out, as after a stop.
        progress.end_signal(desk, instrument, wanted_side, "manual")


def unlock(desk: Desk, instrument: InstrumentState) -> None:
    """Let the strategy and the vote enter again without a new signal, although their last trade has ended."""
    signal = instrument.signal
    signal.locked_side = 0
    signal.has_vote_become_goal = False

    # This records which side the book has last closed and locked, as at a stop. With no side, it blocks no target.
    instrument.signal_end = SignalEnd(desk.seq)

    latest = signal.latest_target
    is_portfolio_weight = latest is not None and latest.unit == "weight"
    is_from_other_program = not desk.book.strategy.is_hosted

    # A rule repeats its target at the next bar. A portfolio or another program may not do so for a long time, so their
    # stored target becomes the goal again now.
    may_not_be_repeated = is_portfolio_weight or is_from_other_program
    if latest and latest.is_locked_out and may_not_be_repeated:
        latest.is_locked_out = False
        sources.return_to_strategy(desk, instrument)
    agenda.mark_dirty(desk, instrument)
