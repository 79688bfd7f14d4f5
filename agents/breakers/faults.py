"""Detects accounts that do not balance, and impossible order reports from the executor.

The checks return a description of the problem, or an empty string if there is none.
"""

from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.breakers import SuspectFill
from quorum.agents.state.orders import Order
from quorum.ledger.money import ZERO
from quorum.ledger.order_states import SIGN
from quorum.market.frame import BAR
from quorum.schemas.base import Event
from quorum.schemas.events.execution import (
    DECLINED,
    EXTERNAL,
    NO_POWER,
    Booking,
    FundingPaid,
    OrderFilled,
    forced_by,
    role_name,
)
from quorum.schemas.events.placements import DifferenceFound, OtherHoldingChanged

MAX_REFUSALS = 3
"""Number of refusals in a row of a stop or an exit at which a person is called."""
MOST_MOVE = 2
"""Largest ratio between a fill's price and the recent prices, in either direction."""


def unbookable(desk: Desk, instrument: InstrumentState, event: Booking) -> str:
    """Return why a fill or a payment must be kept out of the accounts, or an empty string if it can be booked.

    It may be an outside trade that does more than reduce the book's position, be in a currency without an exchange
    rate, or be too old to check for duplicates.
    """
    if isinstance(event, OrderFilled):
        # A liquidation or a settlement (`forced_by`) comes from the venue, and is no outside trade.
        is_outside_trade = event.order.startswith(EXTERNAL) and not forced_by(event.order)
        if is_outside_trade and event.quantity > instrument.position_on(-SIGN[event.side]):
            return "the book owns only what it has traded itself"
        # The ids of old fills are forgotten. A fill as old as those could be a repeat, unless its order is still open.
        is_known = event.order in instrument.orders.working or event.order in instrument.orders.protective
        is_forgotten = event.occurred_at <= desk.accounts.fills.forgotten_at and not is_known
    elif isinstance(event, FundingPaid) and event.currency not in ("", desk.rates.home, *desk.rates.legs):
        return f"the book has no rate for {event.currency}"
    else:
        is_forgotten = event.occurred_at <= desk.accounts.payments.forgotten_at

    return "it is older than all that the book remembers, and may be a repeat" if is_forgotten else ""


def wrong_fill(instrument: InstrumentState, fill: OrderFilled, order: Order | None) -> str:
    """Return why a fill is unexpected, such as an unknown order or an overfill; an empty string if it is normal.

    An unexpected fill is still booked, because the money has moved.
    """
    if order is None:
        if forced := forced_by(fill.order):
            return f"the venue closed the position by {forced}"
        return "someone else has reduced the position" if fill.order.startswith(EXTERNAL) else "an unknown order filled"

    if fill.quantity > order.open_quantity or SIGN[fill.side] != order.params.side:
        return f"a fill ({fill.side} {fill.quantity}) exceeds its order"
    if order.params.role != "entry" and fill.quantity > instrument.position_on(-order.params.side):
        return "an order that may only reduce has opened a position"
    return ""


def doubt_price(instrument: InstrumentState, fill: OrderFilled, order: Order) -> None:
    """Flag a fill for a later check if its price is far from the latest market prices and from its expected price."""
    price = float(fill.price)
    known = instrument.market.price_before, order.expected_price()
    if _fits_recent_prices(instrument, price) or any(_is_near(instrument, price, each) for each in known if each):
        return

    # Where one bar opens as the last one closes, a fill at that time belongs to the next bar. So it counts 1 ns later.
    is_at_next_open = fill.occurred_at == instrument.market.priced_at
    instrument.suspect_fills.append(SuspectFill(fill.occurred_at + is_at_next_open, price))


def check_doubted_fills(desk: Desk, instrument: InstrumentState) -> None:
    """Compare the flagged fill prices with the newest market data, and halt the book if that does not explain one."""
    market = instrument.market
    # A price is explained if it lies between the last two prices, or near the recent range.
    low, high = sorted((market.price, market.price_before or market.price))
    unexplained = [
        (filled_at, price)
        for filled_at, price in instrument.suspect_fills
        if not (low <= price <= high or _fits_recent_prices(instrument, price))
    ]

    # A fill is reported before the bar in which it happened, so on bars it stays flagged until that bar has arrived.
    has_bars = market.row is not None and market.row[0] == BAR
    instrument.suspect_fills = [
        SuspectFill(at, price) for at, price in unexplained if has_bars and at > market.priced_at
    ]
    if instrument.suspect_fills:
        instrument.watch_next_price()

    wrong = [price for at, price in unexplained if (at, price) not in instrument.suspect_fills]
    if wrong:
        board.halt(desk, instrument.name, f"an order filled at {wrong[0]:g} while the price was {market.price:g}")


def _fits_recent_prices(instrument: InstrumentState, price: float) -> bool:
    """Return whether a price is near any that the market has had in its latest bars, which span up to a day."""
    market = instrument.market
    seen = [market.price]
    if market.swing_high:
        seen += market.swing_high, market.swing_low
    if market.forming:
        seen += market.forming.high, market.forming.low
    nearest = min(max(price, min(seen)), max(seen))
    return _is_near(instrument, price, nearest)


def _is_near(instrument: InstrumentState, price: float, recent: float) -> bool:
    """Return whether a price is within a factor of `MOST_MOVE` of a recent one. Only positive prices can fail."""
    tick = float(instrument.spec.tick_size or 0)
    return recent / MOST_MOVE - tick <= price <= recent * MOST_MOVE + tick or min(price, recent) <= 0.0


def unbalanced(desk: Desk) -> str:
    """Check that in each currency, cash equals starting cash plus net realized PnL minus the cost of open positions.

    Return the problem, or an empty string if the accounts balance.
    """
    accounts = desk.accounts

    # Each gap must come to zero. The book's own currency has the key "".
    gaps = {"": desk.book.cash + accounts.realised - accounts.fees - accounts.cash}
    # PnL that stayed in a foreign currency (`earned`) is in the totals above at its converted value (`booked`).
    for currency, balance in accounts.balances.items():
        gaps[""] -= balance.net_pnl_in_book_currency
        gaps[currency] = balance.net_pnl - balance.cash

    # A position that was bought with exchanged cash has its cost in the book's currency.
    for name in desk.active:
        instrument = desk.instruments[name]
        purchase = accounts.purchases.get(name)
        currency = "" if purchase else desk.rates.foreign.get(instrument.index, "")
        gaps[currency] -= purchase.cost_in_book_currency if purchase else instrument.position.cost

    return "cash and positions do not add up to the fills" if any(gaps.values()) else ""


def lost_stop(instrument: InstrumentState, ended: Order) -> str:
    """Return an error text if the venue keeps rejecting or canceling a position's only stop, and otherwise an empty
    string.
    """
    orders = instrument.orders
    backoff = orders.backoffs.get("stop")
    lot = orders.lots.get(ended.protects)
    keeps_refusing = backoff and backoff.count >= MAX_REFUSALS
    if not (ended.params.role == "stop" and keeps_refusing and lot and lot.quantity):
        return ""

    if orders.has_sibling(ended) or ended.is_canceling:
        return ""
    return "the venue keeps no stop for the position"


def report_stray_answer(desk: Desk, answer: Event, order: str) -> None:
    """Raise an alert because the executor has reported on an order that is unknown or has already ended."""
    text = f"{type(answer).__name__} for order {order}, which has ended or is unknown; reconcile the executor"
    desk.alert("critical", text, answer.key, "invariant")


def report_refusal(desk: Desk, instrument: InstrumentState, ended: Order, *, is_rejection: bool) -> None:
    """Alert once if the venue keeps rejecting or canceling an exit, or refuses to move a stop or a take-profit."""
    role = ended.params.role
    backoff = instrument.orders.backoffs.get("move" if ended.protects else role)
    if not backoff or backoff.seq != desk.seq:  # this journal record has not counted as a refusal
        return

    name = instrument.name
    if role == "exit" and backoff.count == MAX_REFUSALS:
        text = f"{name}: the venue has ended {MAX_REFUSALS} exits in a row, and the position is still open"
        is_partial_exit = ended.open_quantity < abs(instrument.position.quantity)
        desk.alert("warning" if is_partial_exit else "critical", text, name, "invariant")
    elif ended.level and is_rejection and backoff.count == 1:
        text = f"{name}: the {role_name(role)} was not moved to {ended.level.price}; the old one stays for now"
        desk.alert("warning", text, name)


def missed_entry(desk: Desk, instrument: InstrumentState, ended: Order, reason: str, *, has_expired: bool) -> str:
    """Return an alert text about an entry order that ended unfilled or partly filled; empty if no alert is needed.

    Alerts are for manual entries that expired, entries that the account cannot take, and market entries at a real venue
    that expired or fell short. `reason` is the executor's reason for ending the order.
    """
    is_missed = has_expired and not ended.has_filled
    ordered = instrument.orders.lots[ended.id].ordered_quantity
    if instrument.goal.is_manual and is_missed:
        return "the manual entry expired without a fill; request it again if you still want it"
    if reason.startswith(DECLINED) and not ended.is_canceling:
        return f"an entry of {ended.open_quantity:f} is dropped, because {reason.removeprefix(DECLINED)}"

    # Only a market order at a real venue is expected to fill in full.
    waits_for_price = ended.params.limit or ended.params.trigger or desk.book.execution.rests
    if ended.is_canceling or waits_for_price or not desk.book.accounts:
        return ""
    if is_missed:
        return "an entry expired without a fill; check the executor, or raise `risk.max_order_delay_s`"

    # A partial fill is reported if the position is still smaller than the part that is missing.
    is_thin = ended.has_filled and instrument.position_on(ended.params.side) < ended.open_quantity
    if reason == NO_POWER:
        why = reason
    elif is_thin:
        why = "the market may be too thin"
    else:
        why = ""
    return why and f"an entry ended at {ordered - ended.open_quantity:f} of {ordered:f}; {why}"


def record_difference(desk: Desk, event: DifferenceFound) -> None:
    """Alert on a mismatch that the executor found between the book and the venue, and halt entries if it
    asks for that.
    """
    if event.halts:
        board.halt(desk, event.key, f"{event.text}. {event.advice.rstrip('.')}")
    else:
        # A difference is critical only if the book has a position or an entry there, and it is not about a balance.
        severity = "critical" if event.about != "balance" and event.key in desk.active else "warning"
        desk.alert(severity, f"{event.key}: {event.text}. {event.advice}", event.key, "invariant")


def record_owners_trade(desk: Desk, instrument: InstrumentState, event: OtherHoldingChanged) -> None:
    """Warn when the account's owner trades against the book's position, since they may have meant to close it."""
    held = instrument.position.quantity
    if event.reason == "trade" and held * event.quantity < ZERO:
        text = (
            f"{event.key}: someone else has traded {event.quantity}. That counts as the owner's, and the book still"
            f" holds {held}; if it was meant to close the position, run"
            " `quorum control write-off BOOK INSTRUMENT --price PRICE`"
        )
        desk.alert("warning", text, event.key, "invariant")
