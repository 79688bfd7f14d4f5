"""The vocabulary of a risk file: what its functions see, what they may answer, and the decorators that mark them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Literal, NamedTuple


class Entry(NamedTuple):
    """A position that is about to be opened."""

    instrument: str
    side: float
    """LONG or SHORT."""
    price: float
    """The last price, or the entry's limit if that is better."""
    notional: float
    """Size in the book's currency, after the built-in limits and before all risk checks."""
    stop: float | None


class Account(NamedTuple):
    """The book at the moment of a check. Amounts are in its currency."""

    equity: float
    cash: float
    positions: Mapping[str, float]
    """Notional by instrument, negative if short, as if all working entries had filled. It lists no future member."""
    peak: float
    """Highest equity at any check."""
    day_start: float
    """Equity at the first check of the trading day."""
    time: float
    """Seconds since 1970."""
    hour: float
    weekday: int


class Cap(NamedTuple):
    """A risk check's answer: the largest notional that the entry may have. 0 or less refuses it."""

    notional: float
    reason: str


class Halt(NamedTuple):
    """A breaker's answer: open nothing for some minutes or, without them, until an operator resumes the book."""

    reason: str
    minutes: float | None = None


@dataclass(frozen=True)
class Check:
    """A decorated function."""

    role: Literal["risk_check", "breaker"]
    function: Callable[..., object]


def risk_check(function: Callable[[Entry, Account], Cap | None]) -> Check:
    """Mark a function `(entry, account)` that may reduce or refuse an entry."""
    return _with_parameters(Check("risk_check", function), "entry", "account")


def breaker(function: Callable[[Account], Halt | None]) -> Check:
    """Mark a function `(account)` that may halt all entries."""
    return _with_parameters(Check("breaker", function), "account")


def _with_parameters(check: Check, *names: str) -> Check:
    code = check.function.__code__
    if code.co_varnames[: code.co_argcount + code.co_kwonlyargcount] != names:
        raise TypeError(f"a @{check.role} must have exactly these parameters: {', '.join(names)}")
    return check


def checks_in(defined: Mapping[str, object]) -> list[Check]:
    """Return the risk checks and breakers among what a file defines, in its order."""
    return [each for each in defined.values() if isinstance(each, Check)]
