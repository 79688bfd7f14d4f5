"""Checks the reasons that the book gives for not trading, against what the checker knows of the market and the orders.

The other checks let a book pause after a rejection or under a breaker. Without this one, any reason would excuse it.
"""

from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import TYPE_CHECKING

from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.decisions import Breaker, BreakerTripped, TradeRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import BarClosed
from tests.support.simulation.accounts import ZERO
from tests.support.simulation.orders import Order
from tests.support.simulation.pretrade import is_barred, symbols_in_use

if TYPE_CHECKING:
    from tests.support.simulation.checker import Checker

LOSS_LIMITS: dict[Breaker, str] = {
    "drawdown": "max_drawdown_pct",
    "daily_loss": "max_daily_loss_pct",
    "rolling_loss": "max_rolling_loss_pct",
}
"""Breakers that watch equity, with the settings of their limits."""
LATE_BAR_NS = NS_PER_MIN
"""A bar that arrives later than this opens no position."""
ROUNDING = Decimal("1e-6")


def false_refusals(event: Event, checker: Checker) -> Iterator[str]:
    """Yield a rejection whose reason does not hold. A person's trades and confirmations have tests of their own."""
    if not isinstance(event, TradeRejected) or event.request or event.proposal in checker.put_to_person:
        return
    holds = REASONS.get(event.reason)
    if not (holds and holds(event, checker)):
        yield f"a trade was rejected as `{event.reason}` ({event.limit}), but nothing bears that out"


def _instrument(event: Event, checker: Checker) -> Instrument:
    return next(each for each in checker.book.instruments if each.id == event.key)


def _working(checker: Checker, role: str) -> list[Order]:
    return [each for each in checker.orders.values() if each.left and each.request.role == role]


def _is_halted(event: TradeRejected, checker: Checker) -> bool:
    return any(map(checker.halted, _listings(event, checker))) or checker.is_catching_up()


def _is_in_flash_move(event: TradeRejected, checker: Checker) -> bool:
    """Return whether the last price would trip `flash_move` if the bar closed now."""
    limit_pct = checker.book.breakers.flash_move_pct
    close = checker.last_close(event.key)
    if event.limit != "flash_move" or not limit_pct or not close:
        return False
    return 100 * abs(checker.accounts.price[event.key] / close - 1) > limit_pct


def _listings(event: Event, checker: Checker) -> list[str]:
    """Return an event's instrument. With routing, its symbol at the other venues is the same position."""
    symbol = event.key.partition("@")[0]
    same = [each.id for each in checker.book.instruments if each.id.partition("@")[0] == symbol]
    return same if checker.book.execution.route else [event.key]


def _is_stale(event: TradeRejected, checker: Checker) -> bool:
    last = checker.last_market_event.get(event.key)
    others = (checker.last_market_event.get(name) for name in _listings(event, checker))
    if last and any(each and each.occurred_at > last.occurred_at for each in others):  # another venue has a newer one
        return True
    if isinstance(last, BarClosed) and last.observed_at - last.occurred_at > LATE_BAR_NS:
        return True
    return checker.price_age_s(event.key) > checker.book.risk.max_price_age_s or not checker.accounts.price[event.key]


def _has_passed(event: TradeRejected, checker: Checker) -> bool:
    """Return whether something has stated a level as a price. One that counts from the fill cannot be passed."""
    votes = (checker.votes[name] for name in _listings(event, checker) if name in checker.votes)
    return bool(checker.book.strategy.code or event.adds or any(vote.stop_price for vote in votes))


def _is_too_small(event: TradeRejected, checker: Checker) -> bool:
    """Return whether the named limit leaves less than two of the smallest orders.

    The checker does not size entries. Where a vote, a rule or an estimate does, only the limits are verified.
    """
    accounts = checker.accounts
    book = checker.book
    instrument = _instrument(event, checker)
    units = {
        name: abs(price) * accounts.units[name] for name, price in accounts.price.items() if name in accounts.units
    }
    reach = {name: abs(quantity) for name, quantity in accounts.quantity.items()}
    for order in _working(checker, "entry"):
        reach[order.request.instrument] += order.left
    worth = {name: quantity * units[name] * accounts.rate(name) for name, quantity in reach.items() if quantity}

    percent = accounts.equity() / 100
    is_full_size = checker.has_one_size and not (book.asked or event.adds or book.risk.order_quantity)
    if event.limit == "max_position_pct" and checker.has_one_size:
        room = percent * (checker.limits[event.limit] or ZERO) - worth.get(event.key, ZERO)
    elif event.limit == "max_exposure_pct" and checker.has_one_size:
        room = percent * (checker.limits[event.limit] or ZERO) - sum(worth.values())
    elif event.limit in ("lot_size", "min_notional") and is_full_size and book.risk.sizing == "fixed_fraction":
        room = percent * (checker.limits["order_pct"] or ZERO)
    else:
        return True
    return room < 2 * (instrument.min_notional + instrument.lot_size * units[event.key]) * accounts.rate(event.key)


def _measures_volatility(_: TradeRejected, checker: Checker) -> bool:
    book = checker.book
    return bool(book.strategy.stop_atr or book.strategy.take_profit_atr or book.risk.sizing != "fixed_fraction")


def _is_room_being_made(event: TradeRejected, checker: Checker) -> bool:
    canceled = (each for each in _working(checker, "entry") if each.cancel_at)
    return any(each.request.key != event.key for each in (*_working(checker, "exit"), *canceled))


def _is_below_one_tick(event: TradeRejected, checker: Checker) -> bool:
    return checker.accounts.price[event.key] < (_instrument(event, checker).at(event.observed_at).tick_size or ZERO)


def _has_too_many_orders(_: TradeRejected, checker: Checker) -> bool:
    most = checker.limits["max_open_orders"]
    return most is not None and len(_working(checker, "entry")) >= most


def _has_too_many_positions(_: TradeRejected, checker: Checker) -> bool:
    most = checker.limits["max_positions"]
    return most is not None and len(symbols_in_use(checker)) >= most


REASONS: dict[str, Callable[[TradeRejected, Checker], object]] = {
    "breaker": lambda event, checker: _is_halted(event, checker) or _is_in_flash_move(event, checker),
    "paused": _is_halted,
    "kill switch": _is_halted,
    "not in the universe": _is_halted,
    "the instrument is closing": lambda event, checker: _instrument(event, checker).closing,
    "not shortable": lambda event, checker: not _instrument(event, checker).shortable,
    "restricted": lambda event, checker: is_barred(checker.book, event.key, event.observed_at),
    "the venue is closed": lambda event, checker: is_barred(checker.book, event.key, event.observed_at),
    "stale price": _is_stale,
    "no exchange rate": lambda _, checker: checker.accounts.currency,
    "price below one tick": _is_below_one_tick,
    "volatility is not measured yet": _measures_volatility,
    "the price stands still": lambda _, checker: checker.book.risk.sizing != "fixed_fraction",
    "too many orders": lambda _, checker: checker.is_locked_out(),
    "no equity is left": lambda _, checker: checker.accounts.equity() <= 0,
    "too many open orders": _has_too_many_orders,
    "too many positions": _has_too_many_positions,
    "no room for a whole position": lambda _, checker: checker.limits["max_positions"],
    "waiting for an exit to make room": _is_room_being_made,
    "too small": _is_too_small,
    "outside the price collar": lambda _, checker: checker.limits["collar_last_bps"],
    "the price has passed the stop": _has_passed,
    "the price has passed the take-profit": _has_passed,
    "the stop is too wide": lambda _, checker: checker.book.sets_stop or checker.book.strategy.code,
    "risk rule": lambda _, checker: checker.book.risk.code,
    "too few similar trades": lambda _, checker: checker.book.rag,
    "similar trades lost": lambda _, checker: checker.book.rag,
    "losing pattern": lambda _, checker: checker.book.lessons.learn or checker.book.lessons.avoid,
}
"""What must be true if an entry is rejected for a reason. A reason that is missing here counts as false."""


class LossLimits:
    """Reports a loss breaker that trips although equity has never fallen that far from a high."""

    def __init__(self, book: Book) -> None:
        self._high = book.cash
        """Highest equity so far, adjusted for deposits and withdrawals."""
        self._equity = book.cash
        self._fall_pct = ZERO
        """The deepest fall from that high."""

    def faults(self, event: Event, checker: Checker) -> Iterator[str]:
        """Yield what is wrong with an event that the checker has just processed."""
        if not checker.book.breakers.uses(list(LOSS_LIMITS)):
            self._high = ZERO
            return
        equity = checker.accounts.equity()
        if isinstance(event, BookChanged) and self._equity > 0:
            self._high *= equity / self._equity
        self._equity = equity
        self._high = max(self._high, equity)
        fall_pct = 100 * (self._high - equity) / self._high if self._high > 0 else Decimal(100)
        self._fall_pct = max(self._fall_pct, fall_pct)

        if isinstance(event, BreakerTripped) and event.rule in LOSS_LIMITS:
            limit = getattr(checker.book.breakers, LOSS_LIMITS[event.rule]) or event.limit
            if self._fall_pct + ROUNDING < limit:
                yield f"{event.rule} has tripped, but equity has fallen by only {self._fall_pct:.4f} %"
