"""What a book is worth at its desk's latest prices, and whether those are current. It changes nothing in the desk."""

from collections.abc import Sequence
from decimal import localcontext

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import EXPIRING, NOT_CURRENT
from quorum.ledger.money import CONTEXT, COST_STEP, ZERO, plain, to_step
from quorum.ledger.rates import converted
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.risk import USUAL_PRICE_AGE_S
from quorum.schemas.events.operations import BookValue, PositionValue
from quorum.schemas.fields import LATEST_NS

MOST_NAMED = 20
"""Maximum number of instruments in each list of a progress record."""


def value_of(desk: Desk) -> BookValue:
    """Return the book's value as of the desk's last journal record."""
    held = [each for each in desk.instrument_list if each.position.quantity]
    watched = [each for each in desk.instrument_list if each.position.quantity or not _is_idle(each)]

    # Only the price of a market that is open now can be stale.
    opens = [_opens_at(each, desk.now) for each in watched]
    trading = [each for each, at in zip(watched, opens, strict=True) if at == desk.now]
    stale = trading if _have_ticks_ceased(desk, trading) else [each for each in trading if _is_stale(desk, each)]
    first_open = min(opens, default=0)

    price_times = (each.market.priced_at for each in held or trading or watched)
    oldest_price_at = min(filter(None, price_times), default=0)
    with localcontext(CONTEXT):
        equity = sum((valuation.position_value(desk, each) for each in held), valuation.cash(desk))
        return BookValue(
            equity=plain(equity),
            profit=plain(equity - desk.book.cash),
            priced_at=oldest_price_at,
            stale=tuple(each.name for each in stale[:MOST_NAMED]),
            stale_count=len(stale),
            opens_at=0 if trading else min(first_open, LATEST_NS - 1),
            positions=tuple(_position(desk, each) for each in held[:MOST_NAMED]),
        )


def is_blind(desk: Desk, value: BookValue) -> bool:
    """Return whether a book lacks the current price of a position, or of every instrument that it could trade."""
    if not value.stale:
        return False
    if any(desk.instruments[name].position.quantity for name in value.stale):
        return True

    is_stopped = any(each.source == "operator" for each in desk.breakers.restrictions.values())
    return not is_stopped and value.stale_count >= sum(not _is_idle(each) for each in desk.instrument_list)


def _position(desk: Desk, instrument: InstrumentState) -> PositionValue:
    """Return a position's latest price, and its unrealized profit in the book's currency."""
    # What was bought with exchanged cash counts at what was paid for it, and the rest at the present rate.
    purchase = desk.accounts.purchases.get(instrument.name)
    exchanged = purchase.foreign_cost if purchase else ZERO
    paid = purchase.cost_in_book_currency if purchase else ZERO
    cost = paid + converted(instrument.position.cost - exchanged, valuation.exchange_rate(desk, instrument))

    return PositionValue(
        instrument=instrument.name,
        price=instrument.market.price,
        priced_at=instrument.market.priced_at,
        unrealised_pnl=plain(to_step(valuation.position_value(desk, instrument) - cost, COST_STEP)),
    )


def _is_idle(instrument: InstrumentState) -> bool:
    """Return whether the book needs no prices of an instrument while it is flat."""
    restrictions = instrument.restrictions
    return instrument.spec.closing or instrument.is_gone or EXPIRING in restrictions or NOT_CURRENT in restrictions


def _opens_at(instrument: InstrumentState, at: int) -> int:
    """Return the first time from `at` on at which the market is open, and then `risk.hours`."""
    for hours in instrument.calendar, instrument.entry_hours, instrument.calendar:
        at = hours.opens_at(at) if hours else at
    return at


def _is_stale(desk: Desk, instrument: InstrumentState) -> bool:
    priced_at = instrument.market.priced_at
    limit_s = max(desk.limits.max_price_age_s, 2 * desk.bar_s)
    return not priced_at or instrument.clock.age(priced_at, desk.now) > limit_s * NS_PER_S


def _have_ticks_ceased(desk: Desk, trading: Sequence[InstrumentState]) -> bool:
    """Return whether a book that was getting quotes or trades hears nothing from any of its open markets.

    By the age of its prices alone, a book with daily bars would look well for two days after its feed has died. What a
    book has added to the usual `max_price_age_s`, as for a thin market, is allowed here too.
    """
    added_s = max(0, desk.limits.max_price_age_s - max(USUAL_PRICE_AGE_S, 2 * desk.bar_s))
    since = desk.now - (USUAL_PRICE_AGE_S + added_s) * NS_PER_S
    if any(each.market.seen_at >= since for each in trading):
        return False

    # Only a market that was already open then has been silent for the whole time.
    return any(_was_getting_ticks(each) and _opens_at(each, since) == since for each in trading)


def _was_getting_ticks(instrument: InstrumentState) -> bool:
    if not instrument.market.row:
        return False
    kind, *_ = instrument.market.row
    return kind != BAR
