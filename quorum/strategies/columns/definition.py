"""The `@columns` decorator, and what the parameters of such a function ask for."""

from annotationlib import Format
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from inspect import Parameter, signature
from typing import Any, Literal

from quorum.series.define import Bar, Definition, Function, Series
from quorum.series.parameters import with_settings
from quorum.strategies.columns.periods import KnownAt, check_known_at

OHLC = "open", "high", "low", "close"
PRICES = *OHLC, "volume"
DATES = Bar._fields[Bar._fields.index("month") :]
MISSING = ".missing"
"""Ends the name of a series that is 1 where another column is NaN. A published series has no gaps of its own."""
FEWEST_CUTS = 8
Library = Literal["pandas", "polars", "numpy"]


@dataclass(frozen=True)
class ColumnsDefinition(Definition):
    """A vectorized strategy: a function marked with `@columns`, with the options that the decorator was given."""

    weights: bool = False
    frame: Library = "pandas"
    tz: str | None = None
    is_naive: bool = False
    """Whether the frame shows the clock of `tz` without naming the zone, as the user's own bars do."""
    known_at: KnownAt | None = None
    warm_up: int = 1
    history: int | None = None
    cuts: int = 32
    files: Sequence[str] = ()
    load: Function | None = None
    series: Sequence[str] = ()
    flags: Collection[str] = ()
    """Those series that hold True or False."""
    spelling: Mapping[str, str] = field(default_factory=dict)
    """What the frame calls the prices, the time and the instruments, such as `Close` for `close`."""
    takes_closes: bool = False
    """Whether it receives only the closes, because the bars were passed as one series."""

    def __post_init__(self) -> None:
        if not self._signature:
            raise TypeError(f"{self.name} must take a frame of bars as its first parameter")
        if self.files and not callable(self.load):
            raise TypeError("@columns needs a function that loads its files, such as `load=joblib.load`")
        if self.frame not in ("pandas", "polars", "numpy"):
            raise ValueError(f'frame cannot be {self.frame!r}; write "pandas", "polars" or "numpy"')
        check_known_at(self.known_at)
        for name, least in {"warm_up": 1, "history": self.warm_up, "cuts": FEWEST_CUTS}.items():
            if (number := getattr(self, name)) is not None and (type(number) is not int or number < least):
                raise ValueError(f"{name} must be a whole number from {least} on, not {number!r}")
        for name in (*self.series, *(name for name, each in self.defaults.items() if isinstance(each, Series))):
            if name in Bar._fields and (name in (*PRICES, "time") or name not in self.series):
                raise TypeError(f"`{name}` is a column of the bars; give the series another name")

    @cached_property
    def _signature(self) -> list[Parameter]:
        found = signature(self.function, annotation_format=Format.FORWARDREF).parameters.values()
        return [each for each in found if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)]

    @property
    def name(self) -> str:
        """The function's name. A `partial` has none."""
        return getattr(self.function, "__name__", "strategy")

    @property
    def first(self) -> str:
        """Name of the parameter that receives the frame."""
        return self._signature[0].name

    @property
    def parameters(self) -> tuple[str, ...]:
        """Names of the parameters that have defaults."""
        return tuple(self.defaults)

    @property
    def defaults(self) -> dict[str, Any]:
        """Default values by parameter."""
        return {each.name: each.default for each in self._signature[1:] if each.default is not each.empty}

    @property
    def required(self) -> list[str]:
        """Names of the parameters without a default, except the first.

        Each names a column, or must be set by the book.
        """
        return [each.name for each in self._signature[1:] if each.default is each.empty]

    def values(self, settings: Mapping[str, float]) -> dict[str, object]:
        """Return the function's arguments by name: its defaults, overridden and completed by the book's `settings`.

        The frame and columns are not included. Raises TypeError or ValueError if a setting is missing or does not fit.
        """
        offered = (*PRICES, *DATES, *self.series, "fitted", *(() if self.weights else ("symbol",)))
        for name in self.required:
            if name not in offered and name not in settings:
                raise TypeError(f"{self.name} has no value for `{name}`; give it a default, or pass one")
        unset = [*self.required, *(name for name, each in self.defaults.items() if each is None)]
        given = {name: int(x) if float(x).is_integer() else x for name, x in settings.items() if name in unset}
        changed = with_settings(self(), {name: x for name, x in settings.items() if name not in given})
        return dict(zip(self.parameters, changed.arguments, strict=True)) | given


def columns(
    function: Function | None = None,
    /,
    *,
    weights: bool = False,
    series: Sequence[str] = (),
    frame: Library = "pandas",
    tz: str | None = None,
    known_at: KnownAt | None = None,
    warm_up: int = 1,
    history: int | None = None,
    cuts: int = 32,
    files: Sequence[str] = (),
    load: Function | None = None,
    spelling: Mapping[str, str] | None = None,
    flags: Collection[str] = (),
    takes_closes: bool = False,
) -> Any:
    """Mark a function as a vectorized strategy, which turns a data frame of bars into a signal for each row.

    A backtest also calls the function on truncated data, to check that no row depends on later rows. See
    docs/python.md.

    Args:
        function: A function whose first argument is one instrument's frame, with a row per bar. It returns, for the
            same rows, positions (1 is fully long, -1 fully short), a pair `(entries, exits)`, or a frame with such
            columns.
        weights: If true, the function takes the closes of all instruments, with the shape (bars, symbols), and returns
            fractions of equity in the same shape.
        series: Names of external series to add as columns, each as it was known at the bar's close.
        frame: The library of the frame: `"pandas"`, `"polars"`, or `"numpy"` for a dict of arrays.
        tz: Time zone of the frame's times. By default they are naive times in UTC.
        known_at: `"period_end"` if the function returns labels that start periods, as `resample("4h")` makes them, with
            values that use the whole period, and `"period_start"` after `label="right"`. By default a value counts at
            the close of the bar with its label.
        warm_up: Number of bars that the function needs. It is not called with fewer, and its signals for earlier rows
            are ignored.
        history: Number of bars that are kept for the function in live trading. Default: 5,000.
        cuts: About how many truncations a backtest tries in its check for look-ahead; at least 8.
        files: Paths of a trained model's files, relative to the strategy's Python file.
        load: A function such as `joblib.load`, called once with the paths of `files`. The strategy receives the result
            in its parameter `fitted`.
        spelling: What the frame calls the prices, the time and the instruments, as in `{"close": "Close"}`.
        flags: Those of the `series` that hold True or False.
        takes_closes: If true, the function takes one instrument's closes as a series, and not a frame.

    Returns:
        The marked strategy, or a decorator if `function` is left out.

    Raises:
        TypeError: The function has no parameter, `files` come without `load`, or a series has the name of a bar's
            column.
        ValueError: `frame` is unknown, or `warm_up`, `history` or `cuts` is too small.

    Example:
        @columns(warm_up=50)
        def above_average(bars):
            return (bars.close > bars.close.rolling(50).mean()).astype(float)
    """

    def mark(marked: Function) -> Definition:
        return ColumnsDefinition(
            "columns",
            marked,
            weights=weights,
            series=[series] if isinstance(series, str) else series,
            frame=frame,
            tz=tz,
            known_at=known_at,
            warm_up=warm_up,
            history=history,
            cuts=cuts,
            files=files,
            load=load,
            spelling=spelling or {},
            flags=flags,
            takes_closes=takes_closes,
        )

    return mark if function is None else mark(function)
