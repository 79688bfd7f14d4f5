"""How a book manages its open positions. The section `exits` is also the table of exits."""

from typing import Annotated, Literal, NamedTuple

from quorum.schemas.book.settings import AverageRanges, Minutes, Section, rows_of, within

Part = Annotated[float, within(0.001, 99)]
"""In percent."""


class ExitRow(NamedTuple):
    """Links a setting in the section `exits`, such as a trailing stop, to the function that implements it."""

    function: str
    """`file.function` in `agents/goals/`. It takes the open position and the setting's value, and yields moves."""
    needs_stop: bool = False
    """Whether a book that uses it must set a stop-loss, unless its own rule can set one."""
    plans_ahead: bool = False
    """Whether it states the price or time of every move in advance. A replay then skips the prices that reach none,
    which is far faster."""


class ExitSettings(Section, frozen=True, kw_only=True):
    """The stop-loss and take-profit in percent, trailing stops, and time limits.

    Null turns a setting off. A gain is the price move since the position's first fill, in multiples of the average true
    range (ATR) at that fill. For a long position bought at 100 with an ATR of 2, a gain of 3 ATRs is a price of 106.
    """

    stop_pct: Part | None = None
    """Distance of the stop-loss from the position's first fill, in percent. With 5, a long position bought at 100 is
    stopped at 95. If the rule, a vote or `strategy.stop_atr` sets a stop too, the nearest counts."""
    take_profit_pct: Annotated[float, within(0.001, 10_000)] | None = None
    """Distance of the take-profit from the position's first fill, in percent. With 10, a long position bought at 100 is
    sold at 110. A take-profit from the rule or a vote takes its place. If `strategy.take_profit_atr` is set too, the
    nearer counts. A short position cannot gain 100 % or more, so it gets no take-profit from such a value."""
    follow: Literal["closes", "ticks"] = "closes"
    """Which prices move trailing and break-even stops, including a rule's `trail_pct`. With `closes`, only the
    closes of bars do, so a live book acts exactly like its backtest. With `ticks`, every price does, and a backtest on
    bars has to estimate the path inside each bar."""
    trail_atr: Annotated[AverageRanges | None, ExitRow("moves.trail_by_atr", needs_stop=True, plans_ahead=True)] = None
    """Distance at which a trailing stop follows the price, in ATRs."""
    trail_pct: Annotated[Part | None, ExitRow("moves.trail_by_percent", needs_stop=True, plans_ahead=True)] = None
    """Distance at which a trailing stop follows the price, in percent of the price. If `trail_atr` is set too, the
    nearer stop counts."""
    trail_after_atr: AverageRanges | None = None
    """Gain that a position needs before its stop starts to trail, in ATRs. With null, the stop trails from the
    start."""
    break_even_atr: Annotated[
        AverageRanges | None, ExitRow("moves.break_even_stop", needs_stop=True, plans_ahead=True)
    ] = None
    """Gain at which the stop moves to the average entry price plus fees, in ATRs."""
    min_step_atr: AverageRanges = 0.25
    """Smallest step by which a trailing stop is moved, in ATRs. A larger step means fewer replaced orders."""
    max_hold_min: Annotated[Minutes | None, ExitRow("moves.time_limit", plans_ahead=True)] = None
    """Maximum holding time, after which a position is closed at the market, in minutes. Only time in which the market
    is open counts."""
    min_resize_pct: Part | None = None
    """Smallest change of a position's size that is worth a market order, in percent of a full position. With 10,
    nothing is traded when a rule or a model goes from 50 % to 55 % of a full position. Null trades every change."""

    @property
    def in_use(self) -> dict[str, object]:
        """The values of the exits in `EXITS` that are on, by setting. Null and false are off; zero is a value."""
        values = {setting: getattr(self, setting) for setting in EXITS}
        return {setting: value for setting, value in values.items() if value is not False and value is not None}


EXITS = rows_of(ExitSettings, ExitRow)
"""Every exit that acts while a position is open, by its setting."""
