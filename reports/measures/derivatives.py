"""Adds up a run's funding and forced closes, and finds the funding times for which it had no rate."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

import msgspec

from quorum import formats
from quorum.agents.common.money import ZERO
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import forced_by

FUNDING_NS = 8 * 60 * NS_PER_MIN
"""Most venues charge funding at 00:00, 08:00 and 16:00 UTC, and some in between as well."""


class Derivatives(msgspec.Struct, kw_only=True):
    """What the venue did to a run's perpetuals and futures."""

    funding_paid: float
    """Negative if the book received more than it paid."""
    funding_payments: int
    liquidations: int
    settlements: int


class DerivativesWatch:
    """Follows the changes of a run's positions."""

    def __init__(self) -> None:
        self._paid, self._payments = ZERO, 0
        self.forced: list[PositionChanged] = []
        self._held_since: dict[str, int] = {}
        self._held: dict[str, list[range]] = defaultdict(list)
        """Funding times, in multiples of FUNDING_NS, at which each instrument was held."""
        self._funded: set[tuple[str, int]] = set()

    def apply(self, event: PositionChanged) -> None:
        """Add the next change."""
        name, at = event.instrument, event.observed_at
        if event.reason == "funding":
            self._paid, self._payments = self._paid - event.realised_pnl, self._payments + 1
            self._funded.add((name, (at + FUNDING_NS // 2) // FUNDING_NS))
        elif event.quantity:
            self._held_since.setdefault(name, at)
        else:
            if times := _funding_times(self._held_since.pop(name, at), at):
                self._held[name].append(times)
            if forced_by(event.order):
                self.forced.append(event)

    def totals(self, book: Book) -> Derivatives | msgspec.UnsetType:
        """Return the totals, unless the book trades only spot."""
        if not book.has_derivatives:
            return msgspec.UNSET
        forced = [forced_by(event.order) for event in self.forced]
        return Derivatives(
            funding_paid=float(self._paid),
            funding_payments=self._payments,
            liquidations=forced.count("liquidation"),
            settlements=forced.count("settlement"),
        )

    def caveats(self, book: Book, end: int) -> Iterator[str]:
        """Yield each forced close, and each perpetual that was held for free. `end` is the end of the run, in ns."""
        for event in self.forced:
            at = formats.moment(event.observed_at)
            yield (
                f"The venue closed {event.instrument} by {forced_by(event.order)} at {at} UTC,"
                f" with a result of {event.realised_pnl - event.fee:,.2f} {book.currency}."
            )
        yield from self.unfunded(book, end).values()

    def unfunded(self, book: Book, end: int) -> dict[str, str]:
        """Return a sentence for each perpetual that was held at a funding time without a rate."""
        found = {}
        for name in (each.id for each in book.instruments if each.kind == "perpetual"):
            spans = *self._held[name], _funding_times(self._held_since.get(name, end), end)
            held = [time for span in spans for time in span]
            if free := [time for time in held if (name, time) not in self._funded]:
                found[name] = (
                    f"{name} had no funding rate at {len(free):,} of the {len(held):,} funding times at which it was"
                    f" held, first at {formats.moment(free[0] * FUNDING_NS)} UTC, and paid nothing then; add rates with"
                    " `quorum data download funding` or `quorum import funding`."
                )
        return found


def _funding_times(opened_at: int, closed_at: int) -> range:
    """Return the funding times during a position. Within a minute of a fill, latency decides whether it was held."""
    return range((opened_at + NS_PER_MIN) // FUNDING_NS + 1, (closed_at - NS_PER_MIN) // FUNDING_NS + 1)
