"""Works out whether the market and the account allow an entry, how large it may be, and at which venue."""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.common.money import ZERO, exact, multiply, to_tick
from quorum.agents.common.records import PRICE
from quorum.agents.common.sizing import Denial, Sizing, set_levels
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.custom import own_checks
from quorum.agents.risk.size import still_wanted, wanted
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.execution import Side


def last_price(risk: Risk, index: int, proposed: float | None = None) -> Decimal:
    """Return a proposal's price, or else the instrument's last, as a decimal."""
    return exact(proposed or risk.view.market.rows.item(index, PRICE))


def size_entry(
    risk: Risk, event: TradeProposed, index: int, price: Decimal, *, is_trial: bool = False
) -> Sizing | Denial:
    """Return the size of the new position, or why it is denied. A trial leaves out the book's own risk checks."""
    entry = risk.checks.admit(event, event.observed_at, index, price, is_trial=is_trial)
    if isinstance(entry, Denial):
        return entry
    instrument, side, equity = entry.instrument, entry.side, entry.equity
    unit, tick = multiply(price, instrument.multiplier), instrument.tick_size
    sizing = Sizing(
        proposal=event.id,
        index=index,
        side="buy" if side > 0 else "sell",
        quantity=ZERO,
        price=to_tick(price, tick),
        clamps=[],
        max_notional=ZERO,
        order_pct=risk.state.limits.order_pct,
        adds_to=entry.adds_to,
    )
    set_levels(sizing, event, tick)
    notional = wanted(risk.view, risk.state.limits, event, sizing, unit, equity)
    if isinstance(notional, Denial):
        return notional
    sizing.wanted = notional
    own = None if is_trial or event.needs_confirmation else own_checks(risk)  # a failing check halts the book
    return risk.checks.cut(entry, sizing, notional, own) or sizing


def size_exit(risk: Risk, event: TradeProposed, index: int, price: Decimal) -> Sizing:
    """Return the size of the exit that a proposal to go flat leads to."""
    long, short = risk.view.at_stake(index, 1), risk.view.at_stake(index, -1)
    side: Side = "sell" if long > short else "buy"
    return Sizing(
        proposal=event.id,
        index=index,
        side=side,
        quantity=max(long, short),
        price=price,
        clamps=[],
        max_notional=ZERO,
    )


def resize(risk: Risk, now: int, sizing: Sizing) -> Denial | None:
    """Check an entry that has waited and cut it to the current price and limits, or return why it is denied."""
    entry = risk.checks.admit(sizing, now, sizing.index, last_price(risk, sizing.index))
    if isinstance(entry, Denial):
        return entry
    sizing.price = to_tick(entry.price, entry.instrument.tick_size)
    notional = still_wanted(risk.view, risk.state.limits, sizing, risk.view.unit(sizing.index), entry.equity)
    return notional if isinstance(notional, Denial) else risk.checks.cut(entry, sizing, notional, own_checks(risk))
