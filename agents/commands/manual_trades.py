"""Carries out an operator's manual trade, and keeps the strategy from undoing it.

A request is approved or denied as a whole, so a reversal that is denied or has to wait closes nothing. The operator
controls the instrument until the trade's orders have ended and its position is closed. After that, the strategy needs a
new signal before it enters. See docs/guides/control.md.
"""

from __future__ import annotations

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.commands.positions import not_traded
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import auctions, authors, progress, styles
from quorum.agents.goals.adoption import adopt
from quorum.agents.goals.sizer import size_entries
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.orders.reconciliation import missing_entries, wanted_exits
from quorum.agents.orders.requests import cancel_entries
from quorum.agents.policy.authority import TOO_OLD, is_old
from quorum.agents.policy.rejections import Denial
from quorum.agents.policy.sizing import SIDE_OF, fill_timeout_s
from quorum.agents.policy.suggested_levels import FARTHEST
from quorum.agents.risk import decisions, permits
from quorum.agents.risk.entries import try_out
from quorum.agents.state.trading import Goal, Missing, Permit, SizedLeg, Statement, Terms
from quorum.ledger.money import ZERO, exact, plain
from quorum.ledger.position import sign
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import TradeConfirmed, TradeDeclined, TradeRequested, TradeWithdrawn
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.targets import Leg, Levels, Target
from quorum.schemas.fields import MAX_NOTE_CHARS

LIMIT_RESTS_S = 3_600
"""Least time for which a manual limit order rests."""


def request(desk: Desk, event: TradeRequested) -> None:
    """Start the manual trade that an operator has requested, or report why it is refused."""
    holding = desk.holdings.get(event.instrument)
    if (objection := _forbidden(desk, event) or _objection(desk, holding, event)) or holding is None:
        desk.refuse(f"nothing was traded for {event.operator}: {objection}")
        return
    if event.target == "flat" and (before := desk.predecessors.get(holding.name)):
        holding = before if before.trade and before.trade.rolled else holding  # the position is on its way here
    _judge(desk, holding, event, None)


def _forbidden(desk: Desk, event: TradeRequested) -> str:
    if desk.book.execution.route:
        return "manual trades cannot be routed; to close a routed position, kill the book"
    only_closes = event.target == "flat" and not event.needs_confirmation  # its sender could kill the book anyway
    if not (only_closes or desk.book.risk.manual_trades):
        return "the book accepts no manual trades; set `risk.manual_trades: true`"
    return ""


def _objection(desk: Desk, holding: Holding | None, event: TradeRequested) -> str:
    if holding is None:
        return not_traded(desk, event.instrument)
    if is_old(event):
        return TOO_OLD
    if event.seen_position and (changed := changed_since(holding.name, event.seen_position, holding.position.quantity)):
        return changed
    if not holding.market.price:
        return f"the book has no price of {event.instrument} yet; check its feed"
    if event.target != "flat":
        return _entry_objection(desk, holding, event)
    has_terms = event.max_quantity or event.limit_price or event.stop_price or event.take_profit_price
    return "`flat` closes the whole position at the market; leave out quantity and prices" if has_terms else ""


def changed_since(instrument: str, seen: Decimal, held: Decimal) -> str:
    """Return how a position differs from the one that an operator saw, or "" if it is the same one or a rest of it."""
    if held * seen > 0 and abs(held) <= abs(seen):
        return ""
    return f"the position in {instrument} is now {in_words(held)}, not {in_words(seen)}"


def in_words(position: Decimal) -> str:
    """Return a signed quantity as `long 2`, `short 0.5` or `flat`."""
    return f"{'long' if position > 0 else 'short'} {abs(position):f}" if position else "flat"


def _entry_objection(desk: Desk, holding: Holding, event: TradeRequested) -> str:
    price, missing, instrument = holding.market.price, desk.book.features.atr - holding.market.bars, holding.instrument
    if instrument.kept_flat or is_delisted(holding):
        setting = "closing" if instrument.closing else "traded: false"
        return f"{event.instrument} is {f'set to `{setting}`' if instrument.kept_flat else 'delisted'}"
    if holding.reach(SIDE_OF[event.target]):
        return f"the book is already {event.target}, or has such an entry, and cannot add; request `flat` first"
    if not event.stop_price and not desk.book.sets_stop:
        return "a manual position needs a stop; give a stop price, or set `exits.stop_pct`"
    if missing > 0 and desk.uses_atr:
        return f"the book's stop and take-profit depend on the ATR, which needs {missing} more bars; try again then"
    for name, level in (
        ("limit", event.limit_price),
        ("stop", event.stop_price),
        ("take-profit", event.take_profit_price),
    ):
        if level and abs(level - price) > FARTHEST * price:
            return f"the {name} {level:g} is over {FARTHEST:.0%} away from the price {price:g}; give a nearer one"
    return ""


def _judge(desk: Desk, holding: Holding, event: TradeRequested, consent: Permit | None) -> None:
    """Try a request as the goal, and put the old goal back unless it may go ahead now."""
    before, trade = holding.goal, holding.trade
    is_wanted = bool(before.side or before.adds or _strategy_side(desk, holding))
    _adopt(desk, holding, event)
    if event.target == "flat":
        goes_ahead = _may_exit(desk, holding, event, consent, is_wanted=is_wanted)
    else:
        goes_ahead = _may_enter(desk, holding, event, consent)
    goal, holding.goal = holding.goal, before
    if not goes_ahead:
        holding.trade = trade
        return
    _reject_unsent(desk, holding, Denial("a newer proposal takes its place"))
    permits.end_all(desk, holding, "a newer proposal takes its place")
    holding.goal = goal
    if consent and goal.entries:
        holding.permits.confirmations.append(consent)


def _adopt(desk: Desk, holding: Holding, event: TradeRequested) -> None:
    levels, equity = Levels(stop=event.stop_price, take_profit=event.take_profit_price), max(desk.equity(), ZERO)
    leg = Leg(size=float(SIDE_OF[event.target]), limit=event.limit_price, levels=levels)
    reason = ": ".join(filter(None, (f"requested by {event.operator}", event.reason)))[:MAX_NOTE_CHARS]
    holding.goal = Goal()  # it inherits nothing
    adopt(
        desk,
        holding,
        Statement(Target(instrument=holding.name, legs=(leg,), reason=reason), event.id),
        equity,
        "operator",
    )
    lasts_s = fill_timeout_s(desk.limits, desk.bar_s)
    if event.limit_price:
        lasts_s = max(lasts_s, desk.book.strategy.limit_expiry_s or max(LIMIT_RESTS_S, 5 * desk.bar_s))
    elif desk.book.execution.rests:
        lasts_s += styles.lifetime_s(desk)
    for sized in holding.goal.entries:
        sized.at_most, holding.goal.lapses_at = event.max_quantity, holding.clock.after(desk.now, lasts_s * NS_PER_S)


def _may_exit(desk: Desk, holding: Holding, event: TradeRequested, consent: Permit | None, *, is_wanted: bool) -> bool:
    side = 1 if holding.reach(1) > holding.reach(-1) else -1
    quantity, must_ask = holding.reach(side), event.needs_confirmation and not consent
    if not must_ask and (quantity or is_wanted):
        if not _needs_exit(desk, holding):
            text = f"{event.operator} keeps {holding.name} flat until the strategy's next signal; no order was needed"
            desk.alert("info", text)
        return True
    proposal = (
        consent.proposal
        if consent
        else decisions.propose_exit(desk, holding, Terms("exit", -side), needs_confirmation=must_ask).id
    )
    if quantity:
        _ask(desk, holding, event, SizedLeg(-side, 0.0), quantity, proposal)
    else:
        decisions.log_rejection(desk, holding, proposal, Denial("already flat"), event.id, ZERO)
    return False


def _needs_exit(desk: Desk, holding: Holding) -> bool:
    """Return whether the goal calls for an exit that is not under way."""
    return bool(wanted_exits(desk, holding).keys() - {order.terms for order in holding.orders.working.values()})


def _may_enter(desk: Desk, holding: Holding, event: TradeRequested, consent: Permit | None) -> bool:
    denial = size_entries(desk, holding, max(desk.equity(), ZERO))
    if desk.now < desk.breakers.catching_up_until:
        denial = Denial("breaker", "backlog")
    [leg] = holding.goal.entries
    entry = Missing(leg, Terms("entry", leg.side, leg.limit), leg.quantity, leg.stop, leg.take_profit)
    entry.proposal = consent.proposal if consent else ""
    if isinstance(cut := denial or try_out(desk, holding, entry), Denial):
        decisions.log_rejected_entry(desk, holding, entry, cut)
    elif consent or not (event.needs_confirmation or permits.needs_person(desk, holding, leg.side, cut)):
        return True
    else:
        _ask(desk, holding, event, leg, cut.quantity, decisions.propose(desk, holding, entry, needs_confirmation=True))
    return False


def _ask(desk: Desk, holding: Holding, event: TradeRequested, leg: SizedLeg, quantity: Decimal, proposal: str) -> None:
    if holding.permits.manual:
        decisions.log_rejection(desk, holding, proposal, Denial("another request awaits confirmation"), event.id, ZERO)
        return
    unit, closes = desk.unit(holding, max(leg.price, exact(holding.market.price))), holding.reach(-leg.side)
    permit = permits.ask_person(
        desk, holding, leg, quantity, unit, proposal, target=event.target, closes=plain(closes) or None
    )
    holding.permits.manual = event, replace(permit, closes=closes)


# Answers


def answer(desk: Desk, event: TradeConfirmed | TradeDeclined) -> None:
    """Apply a person's confirmation or refusal of a trade that was waiting for approval."""
    asked = ((each, permit) for each in desk.listed for permit in permits.awaiting_person(each))
    holding, permit = next((x for x in asked if x[1].id == event.confirmation and not x[1].is_answered), (None, None))
    if not (holding and permit):
        if isinstance(event, TradeConfirmed):
            desk.refuse(
                f"confirmation {event.confirmation} has no effect: it was answered before, has lapsed, or is unknown"
            )
        return
    desk.touch(holding)
    manual, side = holding.permits.manual, permit.leg[0]
    if isinstance(event, TradeDeclined):
        permits.refuse(desk, holding, permit, Denial("declined", value=event.operator))
    elif permit.expires_at <= desk.now:
        permits.refuse(desk, holding, permit, Denial("not confirmed in time"))
    elif not (manual and manual[1] is permit):
        permit.is_answered = True
    elif holding.reach(side) or holding.reach(-side) > permit.closes or (permit.closes and not holding.reach(-side)):
        permits.refuse(desk, holding, permit, Denial("the position has changed since"))
    else:
        permit.is_answered, holding.permits.manual = True, None
        _judge(desk, holding, manual[0], permit)


def withdraw(desk: Desk, event: TradeWithdrawn) -> None:
    """End a manual trade that awaits confirmation, or cancel what has not filled of its entry."""
    for holding in desk.listed:
        manual, goal = holding.permits.manual, holding.goal
        if manual and manual[0].id == event.request:
            permits.refuse(desk, holding, manual[1], Denial("withdrawn", value=event.operator))
            return
        if goal.request == event.request and any(leg.quantity > holding.held(leg.side) for leg in goal.entries):
            _reject_unsent(desk, holding, Denial("withdrawn", value=event.operator))
            progress.drop_entries(holding)
            cancel_entries(desk, holding, "withdrawn")
            desk.touch(holding)
            return
    why = "it neither awaits confirmation nor has a working entry; to close a position, request `flat`"
    desk.refuse(f"request {event.request} was not withdrawn: {why}")


def _reject_unsent(desk: Desk, holding: Holding, denial: Denial) -> None:
    """Log the end of a manual trade that has no order yet, so that its request does not go unanswered."""
    goal, position = holding.goal, holding.position.quantity
    if goal.request and not goal.side and _needs_exit(desk, holding):
        proposal = decisions.propose_exit(desk, holding, Terms("exit", -sign(position)))
        decisions.log_rejection(desk, holding, proposal.id, denial, goal.request, ZERO)
    for entry in missing_entries(holding)[0] if goal.request else ():
        decisions.log_rejected_entry(desk, holding, entry, denial)


# The end


def _strategy_side(desk: Desk, holding: Holding) -> int:
    """Return the side that the strategy wants at an auction, or else now."""
    for size in filter(None, map(auctions.size_of, desk.scheduled.get(holding.lead.name, ()))):
        return sign(size)
    return holding.signal.stated.side if holding.signal.stated else 0


def end_if_done(desk: Desk, holding: Holding) -> None:
    """Return control of an instrument to the strategy once its manual trade has neither a position nor an order."""
    if holding.position.quantity or holding.orders.working or holding.goal.entries:
        return
    signal, holding.goal = holding.signal, Goal()
    if desk.book.strategy.mode != "advisory" and not desk.book.has_portfolio:
        voted = SIDES[signal.vote.action] if signal.vote else 0
        signal.spent_side = voted if voted == _strategy_side(desk, holding) or authors.overrules(desk, holding) else 0
        authors.return_to_strategy(desk, holding)
    elif side := _strategy_side(desk, holding):
        progress.end_signal(desk, holding, side, "manual")
