"""Detects accounts that do not balance, and impossible or worrying reports from the executor.

A function whose name begins with `why_` returns the problem, or None if there is none.
"""

from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.accounts import Accounts
from quorum.agents.state.breakers import SuspectFill
from quorum.agents.state.orders import Order, Orders
from quorum.ledger.money import ZERO
from quorum.ledger.order_states import SIGN
from quorum.ledger.rates import Rates
from quorum.market.frame import BAR
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import (
    EXTERNAL,
    NO_POWER,
    Booking,
    FundingPaid,
    OrderFilled,
    forced_by,
    role_name,
    why_declined,
)
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged

MAX_REJECTIONS = 3
"""A person is called once the venue has rejected or canceled a stop or an exit this many times in a row."""
MAX_PRICE_RATIO = 2
"""A fill's price may differ from the recent prices by at most this factor, in either direction."""

# Fills and accounts


def why_unbookable(rates: Rates, accounts: Accounts, instrument: InstrumentState, booking: Booking) -> Problem | None:
    """Return why a fill or a payment must be kept out of the accounts, or None if it can be booked."""
    if isinstance(booking, OrderFilled):
        # Someone else's trade may only reduce the book's position. A liquidation or a settlement (`forced_by`) comes
        # from the venue, and is not such a trade.
        is_outside_trade = booking.order.startswith(EXTERNAL) and not forced_by(booking.order)
        if is_outside_trade and booking.quantity > instrument.position_on(-SIGN[booking.side]):
            return Problem("booking_exceeds_position")

        # The ids of old fills are forgotten. A fill as old as those could be a repeat, unless its order still works.
        is_working = booking.order in instrument.orders.working or booking.order in instrument.orders.protective
        may_be_repeat = booking.occurred_at <= accounts.fills.forgotten_at and not is_working
    elif isinstance(booking, FundingPaid) and booking.currency not in ("", rates.home, *rates.legs):
        # It is neither in the book's currency ("" or `home`), nor in one with pairs to convert it (`legs`).
        return Problem("booking_without_rate", currency=booking.currency)
    else:
        may_be_repeat = booking.occurred_at <= accounts.payments.forgotten_at

    return Problem("booking_too_old") if may_be_repeat else None


def why_unexpected(instrument: InstrumentState, fill: OrderFilled, order: Order | None) -> Problem | None:
    """Return why a fill is unexpected, or None if it is normal. `order` is None if it is not the book's.

    An unexpected fill is still booked, because the money has moved.
    """
    if order is None:
        venue_action = forced_by(fill.order)  # such as a liquidation
        if venue_action:
            return Problem("closed_by_venue", action=venue_action)
        return Problem("reduced_by_other") if fill.order.startswith(EXTERNAL) else Problem("unknown_order_filled")

    if fill.quantity > order.open_quantity or SIGN[fill.side] != order.params.side:
        return Problem("fill_exceeds_order", side=fill.side, quantity=fill.quantity)
    if order.params.role != "entry" and fill.quantity > instrument.position_on(-order.params.side):
        return Problem("exit_opened_position")
    return None


def why_unbalanced(desk: Desk) -> Problem | None:
    """Return the problem if the accounts do not balance, and otherwise None.

    In each currency, cash must equal the starting cash, plus net realized PnL, minus the cost of the open positions.
    """
    accounts = desk.accounts

    # Each imbalance must come to zero. The book's currency has the key "".
    imbalances = {"": desk.book.cash + accounts.realised - accounts.fees - accounts.cash}

    # The totals above include, at its converted value, PnL that has stayed in a foreign currency.
    for currency, balance in accounts.balances.items():
        imbalances[""] -= balance.net_pnl_in_book_currency
        imbalances[currency] = balance.net_pnl - balance.cash

    # A position that was bought with exchanged cash has its cost in the book's currency.
    for name in desk.active_instruments:
        instrument = desk.instruments[name]
        purchase = accounts.purchases.get(name)
        if purchase:
            imbalances[""] -= purchase.cost_in_book_currency
        else:
            currency = desk.rates.foreign.get(instrument.index, "")
            imbalances[currency] -= instrument.position.cost

    return Problem("accounts_unbalanced") if any(imbalances.values()) else None


# Fills far from the market


def flag_suspect_price(instrument: InstrumentState, fill: OrderFilled, order: Order) -> None:
    """Flag a fill for a later check if its price is far from the latest market prices and from its expected price."""
    price = float(fill.price)
    other_references = instrument.market.price_before, order.expected_price()
    if _fits_recent_prices(instrument, price):
        return
    if any(_is_near(instrument, price, reference) for reference in other_references if reference):
        return

    # Where one bar opens as the last one closes, a fill at that time belongs to the next bar. So it counts 1 ns later.
    filled_at = fill.occurred_at
    if filled_at == instrument.market.priced_at:
        filled_at += 1
    instrument.suspect_fills.append(SuspectFill(filled_at, price))


def check_suspect_fills(desk: Desk, instrument: InstrumentState) -> None:
    """Compare fills that were far from the market with the newest prices. Halt the book if those do not explain one."""
    market = instrument.market

    # A price is explained if it lies between the last two prices, as in a gap, or near the recent range.
    low, high = sorted((market.price, market.price_before or market.price))
    unexplained = [
        fill
        for fill in instrument.suspect_fills
        if not (low <= fill.price <= high or _fits_recent_prices(instrument, fill.price))
    ]

    # A fill is reported before the bar in which it happened, so on bars it stays suspect until that bar has arrived.
    is_fed_bars = market.row is not None and market.row[0] == BAR
    instrument.suspect_fills = [fill for fill in unexplained if is_fed_bars and fill.filled_at > market.priced_at]
    if instrument.suspect_fills:
        instrument.watch_next_price()

    wrong_prices = [fill.price for fill in unexplained if fill not in instrument.suspect_fills]
    if wrong_prices:
        problem = Problem("fill_far_from_market", fill_price=wrong_prices[0], price=market.price)
        board.halt(desk, instrument.name, problem)


def clear_suspect_fills(instrument: InstrumentState, until: int) -> None:
    """Stop suspecting the fills up to the time `until` that fit the recent prices, which a backlog has now brought."""
    instrument.suspect_fills = [
        fill
        for fill in instrument.suspect_fills
        if fill.filled_at > until or not _fits_recent_prices(instrument, fill.price)
    ]


def _fits_recent_prices(instrument: InstrumentState, price: float) -> bool:
    """Return whether a price is in or near the range of the market's latest bars, which span up to a day."""
    market = instrument.market
    recent_prices = [market.price]
    if market.swing_high:
        recent_prices += market.swing_high, market.swing_low
    if market.forming:  # the bar that has not closed yet
        recent_prices += market.forming.high, market.forming.low

    nearest_in_range = min(max(price, min(recent_prices)), max(recent_prices))
    return _is_near(instrument, price, nearest_in_range)


def _is_near(instrument: InstrumentState, price: float, reference: float) -> bool:
    """Return whether a price is within a factor of `MAX_PRICE_RATIO` of a reference price, give or take one tick."""
    tick = float(instrument.spec.tick_size or 0)
    is_in_band = reference / MAX_PRICE_RATIO - tick <= price <= reference * MAX_PRICE_RATIO + tick

    # A ratio says nothing about prices at or below zero, so those always pass.
    return is_in_band or min(price, reference) <= 0.0


# Orders that have ended


def has_lost_stop(orders: Orders, ended_order: Order) -> bool:
    """Return whether the venue keeps rejecting or canceling a lot's stop, so that this order's end leaves it none."""
    backoff = orders.backoffs.get("stop")
    if ended_order.params.role != "stop" or not backoff or backoff.count < MAX_REJECTIONS:
        return False
    lot = orders.lots.get(ended_order.protects)
    if not (lot and lot.quantity):
        return False

    # Nothing is lost if another stop covers the lot, or if the book itself has canceled this one.
    return not (orders.has_sibling(ended_order) or ended_order.is_canceling)


def report_stray_answer(desk: Desk, answer: Event, order_id: str) -> None:
    """Raise an alert because the executor has reported on an order that is unknown or has already ended."""
    desk.alert("stray_answer", answer.key, answer=type(answer).__name__, order=order_id)


def report_failed_order(desk: Desk, instrument: InstrumentState, ended_order: Order, *, is_rejection: bool) -> None:
    """Alert once if the venue keeps rejecting or canceling an exit, or rejects a moved stop or take-profit."""
    # A backoff counts the failures in a row of one kind of order. Only one that this record has just raised matters.
    role = ended_order.params.role
    is_protective = ended_order.protects != ""  # a failure to replace such an order counts as a "move"
    backoff = instrument.orders.backoffs.get("move" if is_protective else role)
    if not backoff or backoff.seq != desk.seq:
        return

    name = instrument.name
    if role == "exit" and backoff.count == MAX_REJECTIONS:
        is_partial_exit = ended_order.open_quantity < abs(instrument.position.quantity)
        code = "partial_exits_keep_failing" if is_partial_exit else "exits_keep_failing"
        desk.alert(code, name, instrument=name, count=MAX_REJECTIONS)

    # Only a stop or a take-profit has a level. Its old order still protects the position, so one warning is enough.
    elif ended_order.level and is_rejection and backoff.count == 1:
        price = ended_order.level.price or "its new level"  # one at a distance has no price yet
        desk.alert("level_not_moved", name, instrument=name, role=role_name(role), price=price)


def why_entry_missed(
    book: Book, instrument: InstrumentState, entry: Order, reason: str, *, has_expired: bool
) -> Problem | None:
    """Return why a person must know of an entry that has ended unfilled or partly filled, or None if none must.

    `reason` is the executor's reason for ending the order.
    """
    has_expired_unfilled = has_expired and not entry.has_filled
    ordered = instrument.orders.lots[entry.id].ordered_quantity
    unfilled = entry.open_quantity

    # A manual entry, and one that the account cannot take, are not tried again. So a person must know.
    if instrument.goal.is_manual and has_expired_unfilled:
        return Problem("manual_entry_expired")
    if (detail := why_declined(reason)) is not None and not entry.is_canceling:
        return Problem("entry_declined", unfilled=unfilled, detail=detail)

    # Otherwise only a market order at a real venue is expected to fill in full.
    waits_for_price = entry.params.limit or entry.params.trigger or book.execution.entries_rest
    is_simulated = not book.accounts
    if entry.is_canceling or waits_for_price or is_simulated:
        return None
    if has_expired_unfilled:
        return Problem("entry_expired")

    # A shortfall is reported if buying power has run out, or if more is missing than the position has.
    is_mostly_missing = entry.has_filled and instrument.position_on(entry.params.side) < unfilled
    if reason == NO_POWER or is_mostly_missing:
        code = "entry_lacks_buying_power" if reason == NO_POWER else "entry_in_thin_market"
        return Problem(code, filled=ordered - unfilled, ordered=ordered)
    return None


# The account at the venue


def report_difference(desk: Desk, difference: DifferenceFound) -> None:
    """Alert on a mismatch that the executor has found between the book and the venue. Halt the book if it says so."""
    key = difference.key
    if difference.halts:
        board.halt(
            desk, key, Problem("venue_differs", difference=difference.text, advice=difference.advice.rstrip("."))
        )
        return

    # A difference is critical only if the book has a position or an entry there, and it is not about a balance.
    code = "position_differs" if difference.about != "balance" and key in desk.active_instruments else "account_differs"
    desk.alert(code, key, key=key, difference=difference.text, advice=difference.advice)


def report_owners_trade(desk: Desk, instrument: InstrumentState, change: OtherHoldingChanged) -> None:
    """Warn when the account's owner trades against the book's position, since they may have meant to close it."""
    position = instrument.position.quantity
    if change.reason == "trade" and position * change.quantity < ZERO:
        desk.alert("owner_traded", change.key, instrument=change.key, quantity=change.quantity, position=position)
