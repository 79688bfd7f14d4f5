"""What a strategy wants. Targets are inputs like a model's verdicts, so the desk never runs a user's code."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec.structs import force_setattr

from quorum.schemas.base import Event, Record
from quorum.schemas.events.execution import Auction, Side
from quorum.schemas.fields import FEW, PER_INSTRUMENT, Count, Name, Note, Percentage, Price, PriceOrZero, TimeOrZero

Unit = Literal["fraction", "weight"]
"""What a size counts: parts of the full position that the book's `risk` settings give, or shares of equity."""
HOST_PREFIX = "host/"
"""Begins the ids of a live risk file's answers. Another program must not use one first, to suppress that answer."""


class Levels(Record, frozen=True, kw_only=True):
    """Where a position is closed. Null leaves a level where it is, and 0 removes it."""

    stop: PriceOrZero | None = None
    stop_pct: Percentage | None = None
    """Alternative to `stop`: its distance from the average fill price, in percent."""
    take_profit: PriceOrZero | None = None
    take_profit_pct: Price | None = None
    """Alternative to `take_profit`: its distance from the average fill price, in percent."""
    trail_pct: Percentage | None = None
    """Distance at which the stop follows the price, in percent."""

    def over(self, earlier: Levels | None) -> Levels:
        """Return these levels, with the earlier ones where they leave one out."""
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
    """The whole position to hold once a price is reached, or at once if the leg has no price."""

    size: float
    """In the target's unit; negative for a short position."""
    limit: Price | None = None
    trigger: Price | None = None
    """Price that the market must reach before the leg enters."""
    reduces: bool = False
    """Whether a leg with a limit is an exit. Otherwise "half at 110" would buy if less than half is held."""
    levels: Levels | None = None
    """They apply to the whole position once the leg is reached."""
    at: Auction | None = None
    """For a leg without a price: it trades at the next open or close of the trading day, and not at once."""

    @property
    def waits(self) -> bool:
        """Whether it waits for a price or for an auction."""
        return bool(self.limit or self.trigger or self.at)


class Target(Record, frozen=True, kw_only=True):
    """What to hold of one instrument. It replaces the target before, with all its resting legs."""

    instrument: Name
    legs: Annotated[tuple[Leg, ...], FEW]
    """At most one waits for neither a price nor an auction. Without such a leg, the present position is kept."""
    until: TimeOrZero = 0
    """When the position is closed; 0 sets no time limit."""
    reason: Note = ""


class TargetsStated(Event, frozen=True, kw_only=True):
    """The strategy's answer to one moment. An instrument that it does not name keeps its target.

    It names what it saw, so that an answer which a stop has overtaken cannot open that position again.
    """

    targets: Annotated[tuple[Target, ...], PER_INSTRUMENT]
    unit: Unit = "fraction"
    saw: Count = 0
    """The last journal entry that the strategy knew. A program that does not read the journal gives `bar_end`."""
    bar_end: TimeOrZero = 0
    """The `occurred_at` of the newest bar or tick that it knew. If that is over two bars old, it can only reduce."""
    epoch: Count = 0
    """A number that the producer raises at each start. Answers with a lower one than the book has seen are ignored."""
    tolerance_pct: Percentage | None = None
    """A position that is this near to its weight, in percent of equity, is not resized."""
    bars_needed: Count = 0
    """Number of bars that must still close before the strategy can decide on every instrument."""

    def __post_init__(self) -> None:
        """Replace an equal string with the default object: msgspec leaves defaults off the wire by identity."""
        if self.unit == "fraction":
            force_setattr(self, "unit", "fraction")


class StrategyFailed(Event, frozen=True, kw_only=True):
    """The book's strategy has raised an exception or given an invalid answer. The book opens nothing until resumed."""

    file: Name
    error: Note


class StrategyWarned(Event, frozen=True, kw_only=True):
    """The strategy's host has noticed something that an operator should know. The book raises an alert, and goes on."""

    text: Note


class CheckRequested(Event, frozen=True, kw_only=True):
    """An entry has passed the book's limits, and waits for the checks in its risk file. The key is the instrument."""

    side: Side
    price: Price
    """At which it is expected to fill."""
    notional: float
    """In the book's currency."""
    stop_price: float | None = None


class EntryCap(Record, frozen=True, kw_only=True):
    """The largest notional that a check in the risk file allows an entry. 0 refuses it."""

    check: Name
    notional: float
    reason: Note = ""


class EntryChecked(Event, frozen=True, kw_only=True):
    """The risk file's answer to a `CheckRequested`."""

    request: Name
    caps: Annotated[tuple[EntryCap, ...], FEW] = ()


class HaltRequested(Event, frozen=True, kw_only=True):
    """A breaker in the book's risk file blocks all entries, or one of its functions has failed."""

    reason: Note
    until: TimeOrZero = 0
    """When the halt ends; 0 waits for an operator."""
    is_failure: bool = False
