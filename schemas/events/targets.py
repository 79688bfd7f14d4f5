"""What a strategy wants. Targets are inputs like a model's verdicts, so the desk never runs a user's code."""

from typing import Annotated, Literal

from msgspec.structs import force_setattr

from quorum.schemas.base import Event, Record
from quorum.schemas.events.execution import Auction, Side
from quorum.schemas.fields import (
    FEW,
    PER_INSTRUMENT,
    Count,
    Name,
    Note,
    Percentage,
    Price,
    PriceOrZero,
    Size,
    TimeOrZero,
)

Unit = Literal["fraction", "weight"]
"""What a size counts: parts of the full position that the book's `risk` settings give, or shares of equity."""
HOST_PREFIX = "host/"
"""Begins the ids of a live risk file's answers. Another program must not use one first, to suppress that answer."""


class Levels(Record, frozen=True, kw_only=True):
    """The stop-loss and take-profit of a position. Null leaves a level unchanged, and 0 removes it."""

    stop: PriceOrZero | None = None
    """Stop-loss price."""
    stop_pct: Percentage | None = None
    """Alternative to `stop`: its distance from the average fill price, in percent."""
    take_profit: PriceOrZero | None = None
    """Take-profit price."""
    take_profit_pct: Price | None = None
    """Alternative to `take_profit`: its distance from the average fill price, in percent."""
    trail_pct: Percentage | None = None
    """Distance at which the stop follows the price, in percent."""

    def over(self, earlier: Levels | None) -> Levels:
        """Return these exit levels, taking any unset stop, take-profit or trailing stop from `earlier`."""
        if earlier is None:
            return self
        stop = earlier if self.stop is None and self.stop_pct is None else self
        profit = earlier if self.take_profit is None and self.take_profit_pct is None else self
        return Levels(
            stop=stop.stop,
            stop_pct=stop.stop_pct,
            take_profit=profit.take_profit,
            take_profit_pct=profit.take_profit_pct,
            trail_pct=earlier.trail_pct if self.trail_pct is None else self.trail_pct,
        )


class Leg(Record, frozen=True, kw_only=True):
    """One step of a target: the total position to hold once a price is reached.

    A leg without a price or an auction is traded at once.
    """

    size: float
    """The total position after this leg, not the quantity to trade. It is in the `unit` of the `TargetsStated`, and
    negative for a short position."""
    limit: Price | None = None
    """Limit price; null for a market order."""
    trigger: Price | None = None
    """For a stop entry: the price that the market must reach before the leg trades."""
    reduces: bool = False
    """True if a leg with a limit may only reduce the position. Without this, "hold half a position at 110" would buy if
    less than half is held."""
    levels: Levels | None = None
    """Stop-loss and take-profit that apply to the whole position once this leg is reached."""
    at: Auction | None = None
    """For a leg without a price: trade at the next open or close of the trading day, instead of at once."""

    @property
    def waits(self) -> bool:
        """Whether execution waits for a limit price, a trigger price or an auction."""
        return bool(self.limit or self.trigger or self.at)


class Target(Record, frozen=True, kw_only=True):
    """The position that a strategy wants in one instrument.

    It replaces the instrument's previous target, including any legs that still wait for a price.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    legs: Annotated[tuple[Leg, ...], FEW]
    """The steps toward the position. At most one leg may be immediate, and the others must wait for a price or an
    auction. Without an immediate leg, the current position is kept for now. An immediate leg of size 0 closes the
    position before the other legs are placed."""
    until: TimeOrZero = 0
    """When the position is closed; 0 sets no time limit."""
    reason: Note = ""
    """The strategy's explanation, for the log."""
    full_quantity: Size | None = None
    """For the unit `fraction`: the number of shares, coins or contracts that a size of 1 stands for. With null, the
    book's `risk` settings size a full position."""


class TargetsStated(Event, frozen=True, kw_only=True):
    """A strategy states the positions that it wants.

    An instrument that is not listed keeps its previous target.

    `saw` or `bar_end` tells the book how recent the strategy's information was. If a stop has closed a position since
    then, this event does not reopen it.
    """

    targets: Annotated[tuple[Target, ...], PER_INSTRUMENT]
    """The wanted positions, one for each instrument."""
    unit: Unit = "fraction"
    """Unit of the sizes. With `fraction`, 1 is a full position as the book's `risk` settings size it. With `weight`, 1
    is all of the book's equity."""
    saw: Count = 0
    """`seq` of the last journal record that the strategy had read. A program that does not read the journal sets
    `bar_end` instead."""
    bar_end: TimeOrZero = 0
    """`occurred_at` of the newest bar or tick that the strategy had seen. If that is more than two bars ago, the
    targets can only reduce positions."""
    epoch: Count = 0
    """A number that the sending program increases at each start. The book ignores targets with a lower epoch than it
    has seen, so an old process cannot overrule its successor."""
    tolerance_pct: Percentage | None = None
    """No-trade band, in percent of equity. A position that is within this distance of its weight is not resized."""
    bars_needed: Count = 0
    """Number of bars that must still close before the strategy can decide on every instrument."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.unit == "fraction":
            force_setattr(self, "unit", "fraction")


class StrategyFailed(Event, frozen=True, kw_only=True):
    """The book's strategy has raised an exception or given an invalid answer. The book opens nothing until resumed."""

    file: Name
    """Name of the strategy file."""
    error: Note
    """The error message."""


class StrategyWarned(Event, frozen=True, kw_only=True):
    """A warning from the process that runs the strategy. The book raises an alert and keeps trading."""

    text: Note
    """The warning."""


class CheckRequested(Event, frozen=True, kw_only=True):
    """An entry has passed the built-in limits, and waits for the user's own checks in `risk.code`.

    `key` is the instrument.
    """

    side: Side
    """Whether the book buys or sells."""
    price: Price
    """Price at which the entry is expected to fill."""
    notional: float
    """Notional of the entry, in the book's currency."""
    stop_price: float | None = None
    """The entry's stop-loss price; null if it has none."""


class EntryCap(Record, frozen=True, kw_only=True):
    """A cap that one of the user's own risk checks puts on the size of an entry."""

    check: Name
    """Name of the check."""
    notional: float
    """Largest notional that the check allows. 0 rejects the entry."""
    reason: Note = ""
    """The explanation that the check gave."""


class EntryChecked(Event, frozen=True, kw_only=True):
    """The result of running the user's own risk checks (`risk.code`) on an entry."""

    request: Name
    """Id of the `CheckRequested`."""
    caps: Annotated[tuple[EntryCap, ...], FEW] = ()
    """The caps that the checks put on the entry; empty if none restricts it."""


class HaltRequested(Event, frozen=True, kw_only=True):
    """The user's risk file (`risk.code`) blocks all entries, because a breaker in it tripped or a function failed."""

    reason: Note
    """The breaker's explanation, or the error."""
    until: TimeOrZero = 0
    """When the halt ends. With 0, it lasts until an operator resumes the book."""
    is_failure: bool = False
    """True if a function failed, and false if a breaker tripped."""
