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

MAX_NAMED_INSTRUMENTS = 20
"""Maximum number of instruments in each list of a progress record."""


def value_of(desk: Desk) -> BookValue:
    """Return the book's equity and positions as of its last journal record, and which of its prices are stale."""
    with_position = [instrument for instrument in desk.instrument_list if instrument.position.quantity]
    needing_prices = [
        instrument
        for instrument in desk.instrument_list
        if instrument.position.quantity or not _is_closed_to_entries(instrument)
    ]

    # Only the price of a market that is open now can be stale. If the feed has died, all of those are.
    open_times = [_opens_at(instrument, desk.now) for instrument in needing_prices]
    trading = [instrument for instrument, at in zip(needing_prices, open_times, strict=True) if at == desk.now]
    if _have_ticks_ceased(desk, trading):
        stale = trading
    else:
        stale = [instrument for instrument in trading if _is_stale(desk, instrument)]

    # While all markets are closed, the value says when the first opens. An event's times must be before `LATEST_NS`.
    first_open_at = min(open_times, default=0)
    next_open_at = 0 if trading else min(first_open_at, LATEST_NS - 1)

    # The value is as old as the oldest price of a position. A flat book shows the age of the prices that it watches.
    priced_instruments = with_position or trading or needing_prices
    price_times = (instrument.market.priced_at for instrument in priced_instruments)
    oldest_price_at = min(filter(None, price_times), default=0)

    with localcontext(CONTEXT):
        position_values = (valuation.position_value(desk, instrument) for instrument in with_position)
        equity = sum(position_values, valuation.cash(desk))
        return BookValue(
            equity=plain(equity),
            profit=plain(equity - desk.book.cash),
            priced_at=oldest_price_at,
            stale=tuple(instrument.name for instrument in stale[:MAX_NAMED_INSTRUMENTS]),
            stale_count=len(stale),
            opens_at=next_open_at,
            positions=tuple(_position(desk, instrument) for instrument in with_position[:MAX_NAMED_INSTRUMENTS]),
        )


def lacks_essential_prices(desk: Desk, value: BookValue) -> bool:
    """Return whether a book lacks the current price of a position, or of every instrument that it could trade."""
    if not value.stale:
        return False
    if any(desk.instruments[name].position.quantity for name in value.stale):
        return True

    # A book that an operator has paused or killed opens nothing, so it needs no other prices.
    if any(restriction.source == "operator" for restriction in desk.breakers.restrictions.values()):
        return False
    tradable_count = sum(not _is_closed_to_entries(instrument) for instrument in desk.instrument_list)
    return value.stale_count >= tradable_count


def _position(desk: Desk, instrument: InstrumentState) -> PositionValue:
    """Return a position's latest price, and its unrealized profit in the book's currency."""
    # A position in a foreign currency may have been paid for by exchanging the book's cash. That share of its cost
    # counts at the rate of the exchange, and the rest at the present rate.
    purchase = desk.accounts.purchases.get(instrument.name)
    exchanged_foreign_cost = purchase.foreign_cost if purchase else ZERO
    exchanged_book_cost = purchase.cost_in_book_currency if purchase else ZERO
    remaining_foreign_cost = instrument.position.cost - exchanged_foreign_cost
    cost = exchanged_book_cost + converted(remaining_foreign_cost, valuation.exchange_rate(desk, instrument))

    return PositionValue(
        instrument=instrument.name,
        price=instrument.market.price,
        priced_at=instrument.market.priced_at,
        unrealised_pnl=plain(to_step(valuation.position_value(desk, instrument) - cost, COST_STEP)),
    )


def _is_closed_to_entries(instrument: InstrumentState) -> bool:
    """Return whether the book can open no position in an instrument, and so needs no prices of it while it is flat."""
    is_leaving_book = instrument.spec.closing or instrument.is_gone
    is_untraded_future = EXPIRING in instrument.restrictions or NOT_CURRENT in instrument.restrictions
    return is_leaving_book or is_untraded_future


def _opens_at(instrument: InstrumentState, at: int) -> int:
    """Return the first time from `at` on at which the market is open and the book's `risk.hours` allow entries."""
    # The calendar comes twice, because the entry hours may begin while the market is closed.
    for hours in instrument.calendar, instrument.entry_hours, instrument.calendar:
        at = hours.opens_at(at) if hours else at
    return at


def _is_stale(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument has no price, or one older than `max_price_age_s` and than two bars."""
    priced_at = instrument.market.priced_at
    limit_s = max(desk.limits.max_price_age_s, 2 * desk.bar_s)
    return not priced_at or instrument.clock.age(priced_at, desk.now) > limit_s * NS_PER_S


def _have_ticks_ceased(desk: Desk, trading: Sequence[InstrumentState]) -> bool:
    """Return whether a book that was getting quotes or trades hears nothing from any of its open markets.

    By the age of its prices alone, a book with daily bars would look well for two days after its feed has died.
    """
    # Ticks may pause for `USUAL_PRICE_AGE_S`. A book that has raised its limit on a price's age above the default, as
    # for a thin market, may be silent for that much longer.
    default_max_age_s = max(USUAL_PRICE_AGE_S, 2 * desk.bar_s)
    extra_age_s = max(0, desk.limits.max_price_age_s - default_max_age_s)
    silent_since = desk.now - (USUAL_PRICE_AGE_S + extra_age_s) * NS_PER_S
    if any(instrument.market.seen_at >= silent_since for instrument in trading):
        return False

    # Only a market that was already open then has been silent for the whole time.
    return any(
        _was_getting_ticks(instrument) and _opens_at(instrument, silent_since) == silent_since for instrument in trading
    )


def _was_getting_ticks(instrument: InstrumentState) -> bool:
    """Return whether an instrument's last market data was a trade or a quote, and not a bar."""
    if not instrument.market.row:
        return False
    kind, *_ = instrument.market.row
    return kind != BAR
