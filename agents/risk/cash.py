"""Keeps purchases within the book's cash, unless its strategy asks for a loan.

An order's quantity comes from the last price, so a higher price at the fill would borrow the difference. The desk
cannot know that price. It gives each purchase a `max_cost`, and the venue or the executor cuts the order at the fill.
Short sales, exits, futures and perpetuals are never cut.
"""

from decimal import Decimal
from heapq import nlargest
from math import fsum

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.goals.sizer import kept
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.ledger.money import ZERO, exact

FULLY_INVESTED = 1.000001
"""Largest sum of weights that asks for no loan. Weights that are meant to add up to 1 seldom do so exactly."""


def divide(desk: Desk, entries: list[OrderIntent]) -> None:
    """Set each purchase's `max_cost`. Simultaneous purchases divide the cash in proportion to their notionals."""
    purchases = [entry for entry in entries if entry.params.side > 0 and _is_paid(desk, entry.instrument)]
    if not purchases or is_loan_wanted(desk):
        return

    # Short sales at the market bring cash at the same time.
    cash = expected_cash(desk)
    for entry in entries:
        if entry.params.side < 0 and not (entry.params.limit or entry.params.trigger):
            cash -= _expected_cost(desk, entry.instrument, -entry.quantity, entry.leg.price)

    notionals = [entry.quantity * valuation.unit_value(desk, entry.instrument, entry.leg.price) for entry in purchases]
    total = sum(notionals, ZERO)
    for entry, notional in zip(purchases, notionals, strict=True):
        entry.max_cost = max(cash, ZERO) * notional / total if total > ZERO else ZERO


def is_loan_wanted(desk: Desk) -> bool:
    """Return whether the wanted long positions add up to more than the equity, and no limit forbids a loan.

    Their sizes count, and not their values: positions that have merely grown ask for nothing.
    """
    if desk.limits.min_cash_pct is not None:
        return False
    shares = [_wanted_share(desk, instrument) for instrument in desk.instrument_list if _is_spot(instrument)]
    if slots := desk.limits.max_positions:  # signals that wait for a slot are never held together with the others
        shares = nlargest(slots, shares)
    return fsum(shares) > FULLY_INVESTED


def _wanted_share(desk: Desk, instrument: InstrumentState) -> float:
    """Return the largest long position that an instrument's goal calls for, as a share of equity."""
    goal = instrument.goal
    sizes = [leg.size for leg in goal.entries if leg.side > 0]
    if goal.side > 0 and goal.market_leg is None:
        sizes.append(kept(instrument, 1).size)
    size = max(sizes, default=0.0)
    return size if goal.unit == "weight" else size * desk.order_pct() / 100


def expected_cash(desk: Desk) -> Decimal:
    """Return the cash that is left once the working market orders and resting purchases have filled.

    They count at their expected prices. A future or a perpetual counts with its profit, and not with its notional.
    """
    cash = valuation.cash(desk)
    for name in desk.active:
        instrument = desk.instruments[name]
        if not _is_spot(instrument):
            cash += valuation.position_value(desk, instrument)
            continue
        for order in instrument.orders.working.values():
            params = order.params
            level = params.limit or params.trigger
            is_purchase = params.role == "entry" and params.side > 0
            if not order.is_canceling and (is_purchase or not level):
                cash -= _expected_cost(
                    desk, instrument, params.side * order.open_quantity, level or exact(instrument.market.price)
                )
    return cash


def _expected_cost(desk: Desk, instrument: InstrumentState, quantity: Decimal, price: Decimal) -> Decimal:
    """Return what a signed quantity costs with fees and slippage, in the book's currency; negative for a sale."""
    if not _is_spot(instrument):
        return ZERO
    notional = quantity * valuation.unit_value(desk, instrument, price)
    costs = (
        valuation.fee_rate(desk, instrument, 1 if quantity > ZERO else -1)
        + exact(desk.book.venue.slippage_bps) / 10_000
    )
    return notional + abs(notional) * costs


def _is_paid(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether a purchase is paid from the cash. With `foreign_cash: borrow`, a foreign one is always a loan."""
    return _is_spot(instrument) and (desk.rates.exchanges or instrument.index not in desk.rates.foreign)


def _is_spot(instrument: InstrumentState) -> bool:
    return instrument.spec.kind == "spot"
