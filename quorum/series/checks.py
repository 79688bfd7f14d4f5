"""The types and decorators for a risk file, in which users write their own pre-trade checks and circuit breakers."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Literal, NamedTuple


class Entry(NamedTuple):
    """A proposed order that would open or increase a position. A `@risk_check` receives it."""

    instrument: str
    """The instrument's id, such as `BTC/USDT@binance`."""
    side: float
    """1 (`LONG`) for a purchase, -1 (`SHORT`) for a short sale."""
    price: float
    """The last price, or the entry's limit if that is better."""
    notional: float
    """Size in the book's currency, after the built-in limits and before any of your own checks."""
    stop: float | None
    """Price of the stop-loss, or None if the entry has none."""


class Account(NamedTuple):
    """The state of the account that a `@risk_check` or a `@breaker` receives. Amounts are in the book's currency."""

    equity: float
    """Cash plus the value of all positions."""
    cash: float
    """The cash balance."""
    positions: Mapping[str, float]
    """Notional by instrument id, negative if short, as if all open entry orders had filled.

    Instruments that have not yet joined the universe are left out.
    """
    peak: float
    """Highest equity seen at any check so far."""
    day_start: float
    """Equity at the first check of the trading day."""
    time: float
    """Time of the check, in seconds since 1970."""
    hour: float
    """Time of day in hours UTC: 13.5 is 13:30."""
    weekday: int
    """Day of the week, from 0 for Monday to 6 for Sunday."""


class Cap(NamedTuple):
    """What a `@risk_check` returns to reduce or refuse an entry, as in `Cap(5_000, "thin market")`."""

    notional: float
    """Largest size that the entry may have, in the book's currency. 0 or less refuses the entry."""
    reason: str
    """Your explanation, for the log."""


class Halt(NamedTuple):
    """What a `@breaker` returns to cancel open entry orders and block new ones. It closes no position."""

    reason: str
    """Your explanation, for the log."""
    minutes: float | None = None
    """How long the halt lasts. With None, it lasts until an operator resumes the book."""


@dataclass(frozen=True)
class Check:
    """A user's function that was decorated with `@risk_check` or `@breaker`."""

    role: Literal["risk_check", "breaker"]
    function: Callable[..., object]


def risk_check(function: Callable[[Entry, Account], Cap | None]) -> Check:
    """Mark a function as a pre-trade check, which may reduce or refuse each entry.

    Put it in the file that the setting `risk.code` names. If several checks return a cap, the lowest applies. If a
    check raises an exception, the entry is refused: a backtest ends, and a live book halts.

    Args:
        function: A function `(entry, account)` of an `Entry` and an `Account`. It returns a `Cap`, or None to allow the
            entry as it is.

    Returns:
        The marked check.

    Raises:
        TypeError: The function's parameters are not exactly `entry, account`.

    Example:
        @risk_check
        def needs_stop(entry, account):
            return Cap(0, "no stop") if entry.stop is None else None
    """
    return _with_parameters(Check("risk_check", function), "entry", "account")


def breaker(function: Callable[[Account], Halt | None]) -> Check:
    """Mark a function as a circuit breaker, which may halt all entries.

    Put it in the file that the setting `risk.code` names. It is called before each entry, after each fill, whenever
    equity is recorded, and at the end and start of each day. It does not see the prices in between.

    Args:
        function: A function `(account)` of an `Account`. It returns a `Halt`, or None to let trading continue.

    Returns:
        The marked breaker.

    Raises:
        TypeError: The function does not have exactly one parameter, named `account`.

    Example:
        @breaker
        def bad_day(account):
            return Halt("down 2 % today", minutes=240) if account.equity < 0.98 * account.day_start else None
    """
    return _with_parameters(Check("breaker", function), "account")


def _with_parameters(check: Check, *names: str) -> Check:
    code = check.function.__code__
    if code.co_varnames[: code.co_argcount + code.co_kwonlyargcount] != names:
        raise TypeError(f"a @{check.role} must have exactly these parameters: {', '.join(names)}")
    return check


def checks_in(defined: Mapping[str, object]) -> list[Check]:
    """Return the risk checks and breakers among what a file defines, in its order."""
    return [each for each in defined.values() if isinstance(each, Check)]
