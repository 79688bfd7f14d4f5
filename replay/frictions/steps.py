"""The frictions in the order in which they are added, and how each is taken out of a replay."""

from collections.abc import Callable
from decimal import Decimal
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.costs import Fees
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled, RulesChanged

FINEST_LOT = Decimal("1E-8")
HALTS: frozenset[type[Event]] = frozenset({BookPaused, BookResumed, KillSwitchPulled})
COMMANDS = HALTS | {RulesChanged}
"""The operators' commands that are frictions."""
NOT_LIMITS = (
    *("order_pct", "order_quantity", "sizing", "target_volatility_pct", "risk_per_trade_pct"),
    *("kelly_fraction", "min_kelly_trades", "confidence_threshold", "scale_by_conviction"),
    *("max_price_age_s", "max_order_delay_s", "confirm_within_s", "manual_trades", "log_checks"),
)
"""The settings of `risk` that size a trade or guard against faults. The others are limits, and are off by default."""


class FrictionSetup(Struct, frozen=True):
    """The setup of one backtest in the analysis of frictions: the book, and whether funding, spreads and commands
    apply.
    """

    book: Book
    pays_funding: bool = True
    pays_quoted_spread: bool = True
    commands: frozenset[type[Event]] = COMMANDS
    """Those of `COMMANDS` that are obeyed."""


def votes_are_strategy(book: Book) -> bool:
    """Return whether the models' votes are the book's only source of signals, so that it would not trade
    without them.
    """
    return bool(book.asked) and book.strategy.rule in ("none", "portfolio_vote")


def _without_lots(given: FrictionSetup) -> FrictionSetup:
    listed = given.book.instruments
    divisible = tuple(replace(x, lot_size=min(x.lot_size, FINEST_LOT), min_notional=Decimal(0)) for x in listed)
    return replace(given, book=replace(given.book, instruments=divisible))


def _without_fees(given: FrictionSetup) -> FrictionSetup:
    venue = replace(_free_of(given.book.venue, *Fees.__struct_fields__), debit_pct=0.0, interest={})
    return replace(given, book=replace(given.book, venue=venue), pays_funding=False)


def _without_spread(given: FrictionSetup) -> FrictionSetup:
    venue = replace(_free_of(given.book.venue, "spread_bps"), slippage_bps=0.0, stop_overrun_pct=0.0)
    listed = tuple(replace(each, tick_size=None, tick_size_before={}) for each in given.book.instruments)
    return replace(given, book=replace(given.book, venue=venue, instruments=listed), pays_quoted_spread=False)


def _free_of[F: Fees](venue: VenueSettings, *costs: str) -> VenueSettings:
    def free(fees: F) -> F:
        return replace(
            fees, **{name: Decimal(0) if isinstance(getattr(fees, name), Decimal) else 0.0 for name in costs}
        )

    return replace(free(venue), fees={name: free(each) for name, each in venue.fees.items()})


def _without_delay(given: FrictionSetup) -> FrictionSetup:
    book = given.book
    # Voters are asked shortly before a market opens. At the close before, their answers would know the night's news.
    is_asked_later = book.asked and book.calendars and book.execution.at != "same_close"
    execution = replace(book.execution, at="now" if is_asked_later else "same_close", style="market")
    return replace(given, book=replace(book, execution=execution, venue=replace(book.venue, latency_ms=0)))


def _without_limits(given: FrictionSetup) -> FrictionSetup:
    book = given.book
    unlimited = replace(
        book,
        risk=RiskSettings(**{name: getattr(book.risk, name) for name in NOT_LIMITS}),
        rag=None,
        lessons=replace(book.lessons, learn=False, trust=False, avoid=()),
        venue=replace(book.venue, max_volume_pct=None),
        instruments=tuple(replace(each, price_limits_pct=(), same_day_sale=True) for each in book.instruments),
    )
    return replace(given, book=unlimited, commands=given.commands - {RulesChanged})


def _without_breakers(given: FrictionSetup) -> FrictionSetup:
    off = replace(given.book.breakers, responses={}, resets={}, **{row.setting: None for row in BREAKERS.values()})
    return replace(given, book=replace(given.book, breakers=off), commands=given.commands - HALTS)


def _without_votes(given: FrictionSetup) -> FrictionSetup:
    book = given.book
    if votes_are_strategy(book):
        return given
    alone = replace(
        book,
        analysts=replace(book.analysts, models=(), screen=""),
        rollout=replace(book.rollout, candidates=()),
        strategy=replace(book.strategy, mode="advisory"),
    )
    return replace(given, book=alone)


class Friction(NamedTuple):
    """One friction, such as fees or slippage.

    `remove` takes it out of a backtest, after all later frictions are out.
    """

    name: str
    label: str
    remove: Callable[[FrictionSetup], FrictionSetup]


FRICTIONS = (
    Friction("lots", "Whole lots", _without_lots),  # first, or a minimum fee would be paid on orders of a few cents
    Friction("fees", "Fees and financing", _without_fees),
    Friction("slippage", "Spread and slippage", _without_spread),
    Friction("delay", "Delay", _without_delay),
    Friction("limits", "Limits", _without_limits),
    Friction("breakers", "Breakers", _without_breakers),
    Friction("votes", "Models' votes", _without_votes),
)


def chain_to(real: FrictionSetup) -> list[FrictionSetup]:
    """Return the setups from a frictionless backtest to the `real` one, adding one of `FRICTIONS` at a time."""
    chain = [real]
    for friction in reversed(FRICTIONS):
        chain.insert(0, friction.remove(chain[0]))
    return chain
