"""The types and decorators with which a strategy file is written: `Bar`, `Want`, `Series`, `@rule` and others.

A series, such as `rsi(14)`, only describes how to compute a value on every bar. A function asks for that value by
making the series the default of a parameter. The function receives only the current value, so it cannot see the future.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from math import copysign, isfinite
from typing import Any, Literal, NamedTuple, NoReturn, Self, overload

from quorum.market.periods import MONTH_S, WEEK_S

LONG = 1.0
"""What a rule returns to hold a full long position. The setting `risk.order_pct` says how large that is."""
FLAT = 0.0
"""What a rule returns to hold no position."""
SHORT = -1.0
"""What a rule returns to hold a full short position. It counts as `FLAT` unless the instrument is `shortable`."""
REMOVE = -1e300
"""Cancels a position's `stop`, `take_profit` or `trail_pct`, as in `Want(LONG, stop=REMOVE)`."""
MAX_WINDOW = 5_000
_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": WEEK_S, "mo": MONTH_S}
Function = Callable[..., Any]


class Bar(NamedTuple):
    """The price bar that has just closed. A rule or an indicator receives it as its first argument.

    Prices are in the instrument's quote currency. The fields from `month` on follow the instrument's trading calendar.
    Without a calendar, days end at midnight UTC and weeks end on Sunday.
    """

    open: float
    """First price of the bar."""
    high: float
    """Highest price of the bar."""
    low: float
    """Lowest price of the bar."""
    close: float
    """Last price of the bar."""
    volume: float
    """Quantity traded during the bar, in units of the instrument, such as shares or coins."""
    time: float
    """When the bar opened, in seconds since 1970.

    With a calendar, a daily or longer bar has 0:00 UTC of its local date.
    """
    hour: float
    """Time of day of `time`, in hours UTC: 13.5 is 13:30."""
    weekday: int
    """Day of the week of `time`, from 0 for Monday to 6 for Sunday."""
    instrument: int
    """Index of the instrument in the book's `instruments`, from 0."""
    month: int = 0
    """Month of the bar's first trading day, from 1 to 12. A bar after the close belongs to the next trading day."""
    day: int = 0
    """Day of the month of the bar's first trading day, from 1."""
    minutes_since_open: float = 0.0
    """Minutes from the trading day's open to the bar's close, including breaks; 0 or less before the open."""
    minutes_to_close: float = 0.0
    """Minutes from the bar's close to the end of the trading day: 0 on the day's last bar."""
    is_last_of_week: bool = False
    """Whether the bar lies in, or includes, the last trading day of a week."""
    is_last_of_month: bool = False
    """Whether the bar lies in, or includes, the last trading day of a month."""
    days_to_next_session: int = 0
    """Calendar days from the bar's last trading day to the next one: 3 before an ordinary weekend."""
    session_of_month: int = 0
    """Number of the bar's first trading day within its month: 1 on the month's first trading day."""
    sessions_left_in_month: int = 0
    """Number of trading days left in the month after this bar: 0 on the month's last trading day."""


class Terms(NamedTuple):
    """The fields of a `Want`: the position that a rule asks for, and the terms of its orders."""

    position: float
    """The whole position to hold: 1 is a full long position, 0 is none, and -0.5 is half a short position.

    Up to 10 is allowed as leverage, unless the book sets `order_pct`, `order_quantity` or `sizing`.
    """
    stop: float | None = None
    """Price of the stop-loss order that closes the position."""
    take_profit: float | None = None
    """Price of the take-profit order that closes the position."""
    limit: float | None = None
    """Limit price of the entry or exit that leads to `position`. Without it, the order is a market order."""
    minutes: float | None = None
    """Close the position this many minutes after the rule has set this term."""
    trigger: float | None = None
    """Price that the market must reach before an entry trades: a stop entry."""
    bars: float | None = None
    """Cancel an unfilled `limit` or `trigger` order after this many of the rule's bars. By default it stays open."""
    stop_pct: float | None = None
    """Distance of the stop from the position's average fill price, in percent."""
    take_profit_pct: float | None = None
    """Distance of the take-profit from the position's average fill price, in percent."""
    trail_pct: float | None = None
    """Distance of a trailing stop from the price, in percent."""
    reason: str = ""
    """Your explanation of the trade, for the log and the reports."""
    at: Literal["open", "close"] | None = None
    """Trade at the next open or close of the trading day, and not at once."""
    quantity: float | None = None
    """The number of shares, coins or contracts to hold in all, without a sign. `position` then only names the side."""


class Want(Terms):
    """A rule's answer with order terms: the position to hold, and a stop, a take-profit or a limit price.

    A stop or take-profit that you leave out stays where it is; pass `REMOVE` to cancel it. Beside a `quantity`, you may
    leave the position out: `Want(quantity=-3)` is short 3 contracts.

    Example:
        Want(LONG, limit=99.0, stop_pct=2, bars=5)  # bid 99 for five bars, with a stop 2 % below the fill
        Want(LONG, quantity=100)  # hold 100 shares
        Want(0.5, quantity=held.quantity / 2)  # sell half of a long position
    """

    __slots__ = ()

    def __new__(cls, *values: Any, **terms: Any) -> Self:
        """Take the `Terms`."""
        for old, new in ("target", "take_profit"), ("target_pct", "take_profit_pct"):
            if old in terms:
                raise TypeError(f"`{old}` is not a term of Want; write `{new}`")
        if not values and "position" not in terms and terms.get("quantity") is not None:  # its sign names the side
            terms["position"] = copysign(1.0, terms["quantity"])
            terms["quantity"] = abs(terms["quantity"])
        return Terms.__new__(cls, *values, **terms)


class Position(NamedTuple):
    """The position actually held in one instrument, according to the fills known at the bar's close.

    A rule receives it through a parameter such as `held=position`. Without a position, every field is 0.
    """

    side: float = 0.0
    """1 for a long position, -1 for a short position."""
    quantity: float = 0.0
    """Size in units of the instrument. It is positive for a short position too."""
    fraction: float = 0.0
    """Filled size as a fraction of a full position, without a sign."""
    entry: float = 0.0
    """Average fill price of the entries."""
    adds: float = 0.0
    """Number of times that the position has been increased."""
    opened: float = 0.0
    """Time of the first fill, in minutes of trading time since 1970."""
    minutes: float = 0.0
    """Whole minutes of trading time since the first fill."""
    profit_pct: float = 0.0
    """Gain from `entry` to the bar's close, in percent and before fees."""
    peak: float = 0.0
    """Best price since the first fill: the highest of a long position, the lowest of a short one."""
    bars: float = 0.0
    """Number of the book's bars that have closed since the first fill, including the bar of that fill."""


@dataclass(frozen=True)
class Constants:
    """A fixed table of numbers, such as a time zone's offsets, that is passed to a built-in indicator.

    Saved indicator state is matched by `name` alone, so updating the numbers does not discard that state.
    """

    name: str
    values: tuple[float, ...] = field(repr=False)


@dataclass(frozen=True)
class Definition:
    """A function that was decorated with `@rule`, `@indicator` or a similar decorator.

    Calling the definition, as in `rsi(14)`, does not run the function. It returns a `Series` with those arguments.
    """

    role: Literal["rule", "portfolio", "columns", "indicator", "formula"]
    function: Function
    every_s: int = 0
    reenters: bool | None = None
    """Whether a side may be entered again right after its trade has ended. With None, only by resting orders."""
    stored_as: str = field(default="", kw_only=True)
    """The name under which snapshots keep a built-in indicator's state; see `built_in`."""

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
        code = self.function.__code__
        values = self.function.__defaults__ or ()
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
class Series:  # noqa: PLW1641 - comparing one raises, and it has no hash
    """A description of a value to compute on every bar of every instrument, such as `rsi(14)` or `close`.

    A series holds no data. Make it the default of a rule's parameter, and the rule receives its current value. Series
    combine with each other and with numbers by `+`, `-`, `*` and `/`; a division by zero keeps the previous value. An
    attribute selects one output of an indicator that has several, as in `macd().line`.

    Raises:
        TypeError: The series itself is compared, indexed or used as a number, as in `rsi(14) < 30`.
    """

    definition: (
        Definition
        | Literal[
            "column", "position", "window", "average", "field", "every", "of", "across", "single", "score", "published"
        ]
    )
    arguments: tuple[Any, ...]

    def every(self, timeframe: str) -> Series:
        """Compute this series on longer bars: `ema(9).every("1h")` averages nine hourly closes.

        Args:
            timeframe: Length of the longer bars, such as `"30s"`, `"15m"`, `"4h"`, `"1d"`, `"1w"` or `"1mo"`.

        Returns:
            A series whose value is that of the last longer bar that has closed.

        Raises:
            ValueError: `timeframe` has another form.
        """
        return Series("every", (self, seconds_of(timeframe)))

    def of(self, instrument: str) -> Series:
        """Read this series from one fixed instrument, whichever instrument the rule is deciding on.

        Args:
            instrument: An instrument of the book, by its id or its base symbol, such as `"ETH"`.

        Returns:
            A series with that instrument's values.
        """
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

    __radd__ = __add__
    __rmul__ = __mul__
    __bool__ = __lt__ = __le__ = __gt__ = __ge__ = __eq__ = __getitem__ = __float__


@overload
def rule(function: Function, /) -> Definition: ...
@overload
def rule(*, every: str = "", reenter: bool | None = None) -> Callable[[Function], Definition]: ...
def rule(
    function: Function | None = None, /, *, every: str = "", reenter: bool | None = None
) -> Definition | Callable[[Function], Definition]:
    """Mark a function as a trading rule, which returns the position to hold after each bar.

    The rule is called once per bar and instrument, as soon as all its indicators have a value. It returns `LONG`,
    `FLAT`, `SHORT`, a fraction of a full position, a `Want`, or a list of up to 50 Wants. Returning `last` keeps the
    position and its open orders as they are. See docs/strategies.md.

    Args:
        function: A function `(bar, last, ...)`. `bar` is the `Bar` that has just closed, and `last` is the position
            that the rule wanted before, `FLAT` at first. The default of each further parameter says what it receives: a
            number is a setting, an indicator gives its current value, `history(n)` gives recent bars, and a named tuple
            or a mutable object is state that survives restarts.
        every: Call the rule on bars of this length, such as `"4h"`. Default: the book's bars.
        reenter: Whether the rule may enter the same side again right after a stop, a take-profit or a time limit. If
            false, it must first return something else for a bar. By default, only an answer with a `limit` or a
            `trigger`, such as a grid's, may.

    Returns:
        The marked rule, or a decorator if `function` is left out.

    Raises:
        TypeError: The parameters do not begin with `bar, last`, or include `*` or `**`.
        ValueError: `every` is not a timeframe.

    Example:
        @rule
        def wanted(bar, last, strength=rsi(14), buy=30.0):
            if strength < buy:
                return LONG
            return FLAT if strength > 55 else last
    """
    if function is None:
        return lambda decorated: Definition("rule", decorated, seconds_of(every) if every else 0, reenters=reenter)
    return Definition("rule", function)


def indicator(function: Function) -> Definition:
    """Define an indicator of your own, which is computed one bar at a time.

    Args:
        function: A function `(bar, last, ...)` that returns the value for this bar, or NaN while it has too little
            data. `last` is its previous result, and further parameters are settings or other indicators. To keep
            several numbers, give `last` a named tuple as its default and return such a tuple; the indicator is then
            ready once the first field is not NaN.

    Returns:
        An indicator. Call it with its settings to get a `Series`.

    Raises:
        TypeError: The parameters do not begin with `bar, last`, or include `*` or `**`.

    Example:
        @indicator
        def log_return(bar, last, closes=window(2)):
            return math.log(closes[-1] / closes[0])
    """
    return Definition("indicator", function)


def built_in(*, stored_as: str) -> Callable[[Function], Definition]:
    """Define an indicator that comes with Quorum. It works like `@indicator`, but states its name in snapshots.

    `stored_as` has the form `module.function`, and is only a name. Never change it, even if the function is moved or
    renamed: running books would lose the indicator's saved state.
    """
    return lambda function: Definition("indicator", function, stored_as=stored_as)


def formula(function: Function) -> Definition:
    """Define an indicator as a combination of other indicators.

    Args:
        function: A function that takes settings and returns a `Series`. A book or a sweep can change the settings.

    Returns:
        An indicator. Call it with its settings to get a `Series`.

    Raises:
        TypeError: The parameters include `*` or `**`.

    Example:
        @formula
        def stretch(period=20):
            return (close - ema(period)) / atr(period)
    """
    return Definition("formula", function)


def column(name: str) -> Any:
    """Return the series of one field of each bar, such as `close` or `volume`."""
    return Series("column", (name,))


close = column("close")
"""The series of each bar's last price."""
position: Any = Series("position", ("position",))
"""The position actually held in the instrument. A parameter `held=position` receives a `Position`."""


def single(of: object) -> Series:
    """Wrap a series that must have one number per bar, so that a window or a tuple in its place is reported as an
    error.
    """
    return Series("single", (of,))


def checked_period(period: object, least: int = 1, most: int = MAX_WINDOW) -> int:
    """Return `period` unchanged. Raises ValueError unless it is a whole number of bars from `least` to `most`."""
    if type(period) is not int or not least <= period <= most:
        hint = f", not {period!r}" if isinstance(period, int | float | str) else "; pass a series as `of=`"
        raise ValueError(f"a period must be a whole number from {least} to {most:,}{hint}")
    return period


@formula
def window(period: int = 20, of: Any = close) -> Series:
    """The last `period` values of a series, oldest first.

    Args:
        period: Number of bars in the window.
        of: The input series.

    Returns:
        A sequence of `period` floats on each bar. Index -1 is the current bar.
    """
    return Series("window", (single(of), checked_period(period)))


@formula
def across(of: Any = close) -> Series:
    """The values of a series for all instruments in the book's universe.

    Instruments that have no value yet are left out.

    Args:
        of: The series to compute for each instrument.

    Returns:
        For a rule, a sequence in the alphabetical order of the instruments' ids. For a portfolio, a dict by symbol.
    """
    return Series("across", (of,))


@formula
def series(name: object, default: float | None = None) -> Series:
    """An external number, such as a funding rate or inflation, as it was known when the bar closed.

    See docs/data.md for how to import or publish such numbers.

    Args:
        name: The name under which the numbers are published.
        default: The value until the first number is published. Without it, the series has no value until then.

    Returns:
        The latest published number.

    Raises:
        TypeError: `name` is not a string, or `default` is not finite.
    """
    if not isinstance(name, str) or not name.isprintable() or not (default is None or isfinite(default)):
        raise TypeError('series takes a name and, if wanted, a number: series("funding", default=0.0)')
    return Series("published", (name, default))


def seconds_of(timeframe: str) -> int:
    """Return the length in seconds of a timeframe such as `"15m"`. Raises ValueError for any other text."""
    found = re.fullmatch(r"([1-9][0-9]{0,3})([smhdw]|mo)", str(timeframe))
    if found is None:
        raise ValueError(f'{timeframe!r} is not a timeframe; write "30s", "15m", "4h", "1d", "1w" or "1mo"')
    return int(found[1]) * _SECONDS[found[2]]


def timeframe_of(seconds: int) -> str:
    """Return a length in seconds as a timeframe such as `"15m"`, in the largest unit that divides it."""
    unit = next(name for name, size in reversed(_SECONDS.items()) if seconds % size == 0)
    return f"{seconds // _SECONDS[unit]}{unit}"


@built_in(stored_as="quorum.series.define._add")
def _add(bar: Bar, last: float, left: float, right: float) -> float:
    return left + right


@built_in(stored_as="quorum.series.define._subtract")
def _subtract(bar: Bar, last: float, left: float, right: float) -> float:
    return left - right


@built_in(stored_as="quorum.series.define._multiply")
def _multiply(bar: Bar, last: float, left: float, right: float) -> float:
    return left * right


@built_in(stored_as="quorum.series.define._divide")
def _divide(bar: Bar, last: float, left: float, right: float) -> float:
    return left / right if right else last
