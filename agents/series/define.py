"""The vocabulary of a strategy file: bars, wanted positions, series, and the decorators that define them.

A series describes a value on every bar, and computes nothing. A function receives a series' current value by naming the
series as the default of a parameter. It never receives more than that, so it cannot see the future.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from math import isfinite
from typing import Any, Literal, NamedTuple, NoReturn, Self, overload

from quorum.agents.common.periods import MONTH_S, WEEK_S

LONG, FLAT, SHORT = 1.0, 0.0, -1.0
REMOVE = -1e300
"""As a `stop`, a `take_profit` or a `trail_pct`: the position is to have none. No price is computed to be this."""
MAX_WINDOW = 5_000
_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": WEEK_S, "mo": MONTH_S}
Function = Callable[..., Any]


class Bar(NamedTuple):
    """The bar that has just closed."""

    open: float
    high: float
    low: float
    close: float
    volume: float
    time: float
    """When the bar opened, in seconds since 1970. For a day or more with a calendar: its local date, at 0:00 UTC."""
    hour: float
    """The same as a time of day in UTC: 13.5 is 13:30."""
    weekday: int
    """0 is Monday."""
    instrument: int
    """Place of the instrument in the book, from 0."""
    month: int = 0
    """Month of the bar's first trading day, from 1. After the close, the next one; without a calendar, UTC's."""
    day: int = 0
    """Its day of the month, from 1."""
    minutes_since_open: float = 0.0
    """From that day's open to the bar's close, breaks included. It is 0 or less before the open."""
    minutes_to_close: float = 0.0
    """From the bar's close to the end of the trading day: 0 on the day's last bar."""
    is_last_of_week: bool = False
    """Whether the bar lies in, or includes, the last trading day of a week."""
    is_last_of_month: bool = False
    days_to_next_session: int = 0
    """Calendar days from the bar's last trading day to the next one: 3 before an ordinary weekend."""
    session_of_month: int = 0
    """Which trading day of its month the bar's first one is, from 1."""
    sessions_left_in_month: int = 0
    """Trading days of that month after the bar's last one: 0 on the month's last."""


class Terms(NamedTuple):
    """The fields of a `Want`."""

    position: float
    """-1 is a full short position, and 1 a full long one. More is leverage, unless the book states its size."""
    stop: float | None = None
    take_profit: float | None = None
    limit: float | None = None
    """Worst price at which to get there, by an entry or an exit. Without it, the order is a market order."""
    minutes: float | None = None
    """Time after which the position is no longer wanted."""
    trigger: float | None = None
    """Price that the market must reach before an entry trades: a stop entry."""
    bars: float | None = None
    """Number of the rule's bars after which an unfilled order lapses. Without it, the order stands."""
    stop_pct: float | None = None
    """Distance of the stop from the position's average fill price, in percent."""
    take_profit_pct: float | None = None
    """Distance of the take-profit from the same price, in percent."""
    trail_pct: float | None = None
    """Distance at which the stop follows the price, in percent."""
    reason: str = ""
    at: Literal["open", "close"] | None = None
    """Trade at the next open or close of the trading day, and not at once."""


class Want(Terms):
    """A position to hold, now or once a price is reached. A level that is left out stays where it is.

    `target` and `target_pct` are other names for `take_profit` and `take_profit_pct`.
    """

    __slots__ = ()

    def __new__(cls, *values: Any, **terms: Any) -> Self:
        """Take the `Terms`."""
        if "target" in terms:
            terms["take_profit"] = terms.pop("target")
        if "target_pct" in terms:
            terms["take_profit_pct"] = terms.pop("target_pct")
        return Terms.__new__(cls, *values, **terms)


class Position(NamedTuple):
    """What the book holds, from the fills that were observed by the bar's close. Without a position, all are 0."""

    side: float = 0.0
    quantity: float = 0.0
    """Not signed, and neither is `fraction`."""
    fraction: float = 0.0
    """Part of a full position that has filled."""
    entry: float = 0.0
    """Average price."""
    adds: float = 0.0
    """Number of times that it has been increased."""
    opened: float = 0.0
    """Minute of its first fill, counted in trading time since 1970."""
    minutes: float = 0.0
    """Whole minutes of trading time since then."""
    profit_pct: float = 0.0
    """Gain from `entry` to the bar's close, before fees."""
    peak: float = 0.0
    """Best price since the first fill: the highest of a long position, the lowest of a short one."""
    bars: float = 0.0
    """Number of the book's bars that have closed since then, including the one in which it filled."""


@dataclass(frozen=True)
class Constants:
    """Numbers that a built-in indicator receives as one sequence. Only the name is part of its state's identity."""

    name: str
    values: tuple[float, ...] = field(repr=False)


@dataclass(frozen=True)
class Definition:
    """A decorated function. Calling it with settings returns a series."""

    role: Literal["rule", "portfolio", "columns", "indicator", "formula"]
    function: Function
    every_s: int = 0
    reenters: bool = True

    def __post_init__(self) -> None:
        code = self.function.__code__
        if code.co_kwonlyargcount or code.co_flags & 0b1100:  # *args, **kwargs
            raise TypeError(f"{self.name} must have plain parameters, without `*` or `**`")
        if self.role == "portfolio":
            if code.co_varnames[: code.co_argcount][:1] != ("day",):
                raise TypeError(f"{self.name} must begin with the parameter `day`")
        elif self.role != "formula" and code.co_varnames[: code.co_argcount][1:2] != ("last",):
            raise TypeError(f"{self.name} must begin with the parameters `bar, last`")

    @property
    def name(self) -> str:
        """The function's name."""
        return self.function.__name__

    @property
    def parameters(self) -> tuple[str, ...]:
        """Names of the parameters that a caller may set."""
        code = self.function.__code__
        return code.co_varnames[{"formula": 0, "portfolio": 1}.get(self.role, 2) : code.co_argcount]

    @property
    def defaults(self) -> dict[str, Any]:
        """Default values by parameter."""
        code, values = self.function.__code__, self.function.__defaults__ or ()
        return dict(zip(code.co_varnames[code.co_argcount - len(values) : code.co_argcount], values, strict=True))

    def __call__(self, *values: Any, **named: Any) -> Any:
        """Return the series with these settings. It is typed as Any, so that it can be the default of a float."""
        names = self.parameters
        if len(values) > len(names) or any(name not in names[len(values) :] for name in named):
            raise TypeError(f"{self.name} takes these settings, each once: {', '.join(names) or 'none'}")
        given = self.defaults | dict(zip(names, values, strict=False)) | named
        for name in names:
            if name not in given:
                raise TypeError(f"{self.name} has no value for `{name}`; give it a default, or pass one")
        return Series(self, tuple(given[name] for name in names))


@dataclass(frozen=True, eq=False)
class Series:
    """A value on every bar of every instrument."""

    definition: (
        Definition
        | Literal[
            "column", "position", "window", "average", "field", "every", "of", "across", "single", "score", "published"
        ]
    )
    arguments: tuple[Any, ...]

    def every(self, timeframe: str) -> Series:
        """Return this series on longer bars, such as `"4h"`. Its value changes when such a bar closes."""
        return Series("every", (self, seconds_of(timeframe)))

    def of(self, instrument: str) -> Series:
        """Return this series for one instrument of the book, named by its id or its base: `"ETH"`."""
        return Series("of", (self, instrument))

    def __getattr__(self, name: str) -> Series:
        """Return one field of an indicator that has several."""
        if name.startswith("_"):
            raise AttributeError(name)
        return Series("field", (self, name))

    def __add__(self, other: Series | float) -> Series:
        return Series(_add, (self, other))

    def __sub__(self, other: Series | float) -> Series:
        return Series(_subtract, (self, other))

    def __rsub__(self, other: float) -> Series:
        return Series(_subtract, (other, self))

    def __mul__(self, other: Series | float) -> Series:
        return Series(_multiply, (self, other))

    def __truediv__(self, other: Series | float) -> Series:
        return Series(_divide, (self, other))

    def __rtruediv__(self, other: float) -> Series:
        return Series(_divide, (other, self))

    def __neg__(self) -> Series:
        return self * -1.0

    def __float__(self, *_: object) -> NoReturn:
        raise TypeError(
            "an indicator has a value only as a parameter; write `def wanted(bar, last, strength=rsi(14))` and use"
            " `strength`, or compute with it in an @indicator"
        )

    __radd__, __rmul__ = __add__, __mul__
    __bool__ = __lt__ = __le__ = __gt__ = __ge__ = __eq__ = __getitem__ = __float__


@overload
def rule(function: Function, /) -> Definition: ...
@overload
def rule(*, every: str = "", reenter: bool = True) -> Callable[[Function], Definition]: ...
def rule(
    function: Function | None = None, /, *, every: str = "", reenter: bool = True
) -> Definition | Callable[[Function], Definition]:
    """Mark the function `(bar, last, ...)` that returns the wanted position after each bar, or each bar of `every`.

    Without `reenter`, a side whose trade has ended counts as FLAT until the function has returned something else.
    """
    if function is None:
        return lambda decorated: Definition("rule", decorated, seconds_of(every) if every else 0, reenters=reenter)
    return Definition("rule", function)


def indicator(function: Function) -> Definition:
    """Define a series by a function `(bar, last, ...)` that returns its next value, or NaN while it has none.

    To keep several numbers, give `last` a named tuple as its default. It has a value once its first field has one.
    """
    return Definition("indicator", function)


def formula(function: Function) -> Definition:
    """Define a series by a function that builds it from other series. A book can change the function's settings."""
    return Definition("formula", function)


def column(name: str) -> Any:
    """Return a column of the closed bars as a series."""
    return Series("column", (name,))


close = column("close")
position: Any = Series("position", ("position",))


def single(of: object) -> Series:
    """Return the same series, which a graph refuses unless its values are single numbers."""
    return Series("single", (of,))


def checked_period(period: object, least: int = 1, most: int = MAX_WINDOW) -> int:
    """Return a number of bars. Raises ValueError if it is not a valid period."""
    if type(period) is not int or not least <= period <= most:
        hint = f", not {period!r}" if isinstance(period, int | float | str) else "; pass a series as `of=`"
        raise ValueError(f"a period must be a whole number from {least} to {most:,}{hint}")
    return period


@formula
def window(period: int = 20, of: Any = close) -> Series:
    """The last `period` values of a series, oldest first."""
    return Series("window", (single(of), checked_period(period)))


@formula
def across(of: Any = close) -> Series:
    """A series for all members that have a value, in the alphabetical order of their ids."""
    return Series("across", (of,))


@formula
def series(name: object, default: float | None = None) -> Series:
    """A number from outside, as it was known when the bar closed; `default` until the first one is published."""
    if not isinstance(name, str) or not name.isprintable() or not (default is None or isfinite(default)):
        raise TypeError('series takes a name and, if wanted, a number: series("funding", default=0.0)')
    return Series("published", (name, default))


def seconds_of(timeframe: str) -> int:
    """Return the length of a timeframe such as `"15m"`."""
    found = re.fullmatch(r"([1-9][0-9]{0,3})([smhdw]|mo)", str(timeframe))
    if found is None:
        raise ValueError(f'{timeframe!r} is not a timeframe; write "30s", "15m", "4h", "1d", "1w" or "1mo"')
    return int(found[1]) * _SECONDS[found[2]]


@indicator
def _add(bar: Bar, last: float, left: float, right: float) -> float:
    return left + right


@indicator
def _subtract(bar: Bar, last: float, left: float, right: float) -> float:
    return left - right


@indicator
def _multiply(bar: Bar, last: float, left: float, right: float) -> float:
    return left * right


@indicator
def _divide(bar: Bar, last: float, left: float, right: float) -> float:
    return left / right if right else last
