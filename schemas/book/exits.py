"""How a book manages its open positions. The section `exits` is also the table of exits."""

from __future__ import annotations

from typing import Annotated, Literal, NamedTuple

from quorum.schemas.book.settings import AverageRanges, Minutes, Section, rows_of, within

Part = Annotated[float, within(0.001, 99)]
"""In percent."""


class ExitRow(NamedTuple):
    """An exit: a function that moves the stop of a position, adds to it or closes it. Its setting has this row."""

    function: str
    """`file.function` in `agents/goals/`. It takes the open position and the setting's value, and yields moves."""
    needs_stop: bool = False
    """Whether a book that uses it must set `strategy.stop_atr`, unless its own rule can set a stop."""
    plans_ahead: bool = False
    """Whether it states the price or time of every move in advance. A replay then skips the prices that reach none,
    which is far faster."""


class TakeProfit(Section, frozen=True, kw_only=True):
    """A gain at which part of a position is closed."""

    at_atr: AverageRanges
    """Gain at which the part is closed, in ATRs."""
    close_pct: Part
    """Part to close, in percent of the largest quantity that the position has had."""


class ExitSettings(Section, frozen=True, kw_only=True):
    """How open positions are managed. Null turns a setting off.

    Gains count from a position's first fill, and the ATR is the one at that fill.
    """

    follow: Literal["closes", "ticks"] = "closes"
    """The prices that these settings and a rule's `trail_pct` act on. With `closes`, a live book acts exactly as its
    backtest does. With `ticks`, it acts on every price, and a backtest estimates how stops trail inside bars."""
    trail_atr: Annotated[AverageRanges | None, ExitRow("moves.trail_by_atr", needs_stop=True, plans_ahead=True)] = None
    """Distance at which a trailing stop follows the price, in ATRs."""
    trail_pct: Annotated[Part | None, ExitRow("moves.trail_by_percent", needs_stop=True, plans_ahead=True)] = None
    """Distance at which a trailing stop follows the price, in percent of the price. If `trail_atr` is set too, the
    nearer stop counts."""
    trail_after_atr: AverageRanges | None = None
    """Gain from which the trailing stop follows the price, in ATRs; with null, it follows at once."""
    break_even_atr: Annotated[
        AverageRanges | None, ExitRow("moves.break_even_stop", needs_stop=True, plans_ahead=True)
    ] = None
    """Gain at which the stop moves to the average entry price plus fees, in ATRs."""
    min_step_atr: AverageRanges = 0.25
    """Smallest move of a trailing stop, in ATRs."""
    max_hold_min: Annotated[Minutes | None, ExitRow("moves.time_limit", plans_ahead=True)] = None
    """Trading time after which a position is closed, in minutes."""
    take_profits: Annotated[
        tuple[TakeProfit, ...], ExitRow("moves.take_profits", needs_stop=True, plans_ahead=True)
    ] = ()
    """Gains at which parts of a position are closed, as in `[{at_atr: 2, close_pct: 50}]`."""
    add_every_atr: Annotated[AverageRanges | None, ExitRow("moves.add_on_gain", needs_stop=True, plans_ahead=True)] = (
        None
    )
    """Add to a position each time it has gained this much, in ATRs."""
    add_pct: Annotated[float, within(0.001, 100)] = 50.0
    """Size of each addition by `add_every_atr`, in percent of the first entry."""
    max_adds: Annotated[int, within(0, 50)] = 3
    """Maximum number of additions to a position by `add_every_atr`. Each has its own stop order."""
    min_resize_pct: Part | None = None
    """Smallest change of a rule's or a model's fraction that is traded at the market, in percent of a full position."""

    @property
    def in_use(self) -> dict[str, object]:
        """The values of the exits that are on, by setting. Null, false and an empty list are off; zero is a value."""
        values = {setting: getattr(self, setting) for setting in EXITS}
        return {setting: value for setting, value in values.items() if value is not False and value not in (None, ())}


EXITS = rows_of(ExitSettings, ExitRow)
"""Every exit, by its setting."""
