"""What the venue did to a run's positions: funding, forced closes and corporate actions."""

from collections import Counter
from collections.abc import Iterator

import msgspec

from quorum.display.formats import moment
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.runs.caveat import Caveat
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import forced_by

FUNDING_NS = 8 * 60 * NS_PER_MIN
"""Most venues charge funding at 00:00, 08:00 and 16:00 UTC, and some in between as well."""
FORCED_NAMED = 3


class Derivatives(msgspec.Struct, kw_only=True):
    """The funding, liquidations and other events that the venue applied to a run's perpetuals and futures."""

    funding_paid: float
    """Negative if the book received more than it paid."""
    funding_payments: int
    liquidations: int
    settlements: int


class ActionsOfRun(msgspec.Struct, kw_only=True):
    """The splits, dividends and other corporate actions that occurred while a run held the instrument."""

    dividends_received: float
    """Negative if shorts paid more."""
    dividends: int
    splits: int
    delistings: int


def derivatives(book: Book, watch: TradingWatch) -> Derivatives | msgspec.UnsetType:
    """Return the totals of funding, liquidations and settlements, or `UNSET` if the book trades only spot."""
    if not book.has_derivatives:
        return msgspec.UNSET
    forced = [forced_by(event.order) for event in watch.halts.forced]
    return Derivatives(
        funding_paid=float(watch.funding_paid),
        funding_payments=sum(len(each.funded_at) for each in watch.holdings.values()),
        liquidations=forced.count("liquidation"),
        settlements=forced.count("settlement"),
    )


def corporate_actions(watch: TradingWatch) -> ActionsOfRun | msgspec.UnsetType:
    """Return the totals of the corporate actions on held positions, or `UNSET` if there were none."""
    met = Counter(f"{each.action}s" for own in watch.actions.values() for each in own if each.held)
    counts = {name: met[name] for name in ("dividends", "splits", "delistings")}
    return ActionsOfRun(dividends_received=float(watch.dividends), **counts) if met else msgspec.UNSET


def forced_closes(watch: TradingWatch, currency: str) -> Iterator[Caveat]:
    """Yield a caveat for each of the first positions that the venue closed, and one that counts the rest."""
    for event in watch.halts.forced[:FORCED_NAMED]:
        yield Caveat.of(
            "forced_close",
            "The venue closed {instrument} by {reason} at {at} UTC, with a result of {result:,.2f} {currency}",
            instrument=event.instrument,
            reason=forced_by(event.order),
            at=moment(event.observed_at),
            result=float(event.realised_pnl - event.fee),
            currency=currency,
        )
    if others := len(watch.halts.forced[FORCED_NAMED:]):
        yield Caveat.of("forced_close", "Other positions that the venue closed: {count:,}", count=others)


def unfunded(book: Book, watch: TradingWatch, end: int) -> Iterator[Caveat]:
    """Yield a warning for each perpetual that was held at a funding time with no funding rate.

    `end` is the end of the run, in ns.
    """
    for name in (each.id for each in book.instruments if each.kind == "perpetual"):
        funded = {(at + FUNDING_NS // 2) // FUNDING_NS for at in watch.holdings[name].funded_at}
        turns = [*watch.holdings[name].turns, end]
        held = [time for times in map(_funding_times, turns[::2], turns[1::2]) for time in times]
        if free := [time for time in held if time not in funded]:
            yield Caveat.of(
                "no_funding",
                "{instrument} had no funding rate at {count:,} of the {held:,} funding times at which it was held,"
                " first at {at} UTC. A whole day without one cost an assumed {funding_pct:g} % a year",
                "add rates with `quorum import funding FILE`, or with"
                " `quorum data download funding --source EXCHANGE --symbol SYMBOL --from DATE`",
                instrument=name,
                funding_pct=book.venue.at(name).funding_pct,
                count=len(free),
                held=len(held),
                at=moment(free[0] * FUNDING_NS),
            )


def _funding_times(opened_at: int, closed_at: int) -> range:
    """Return the funding times during a position. Within a minute of a fill, latency decides whether it was held."""
    return range((opened_at + NS_PER_MIN) // FUNDING_NS + 1, (closed_at - NS_PER_MIN) // FUNDING_NS + 1)
