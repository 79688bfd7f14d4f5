"""Each model's record in a journal whose answers carry the times at which they really arrived.

A call is a BUY or a SELL. It is scored from the open of the first daily bar that begins after the answer, to the close
of the last day of the book's horizon. Both prices came after the answer, so no model can have remembered them. Of
several answers before one open, as on a weekend, only the last counts.

Following a model means to put a stake on each of its calls for that time, and to pay the costs of a round trip. The
stake is the book's order size divided by the days of the horizon, so that daily calls add up to one full position.
Holding means to be long with the same stake after every answer, including HOLD, and to pay nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from decimal import Decimal
from math import ceil, fsum

import msgspec
import numpy as np

from quorum.market.calendar import Calendar, calendars
from quorum.reports.measures.confidence_intervals import effective_size, wilson
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.book.parse import DAY_MIN
from quorum.schemas.currencies import money_of
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven

FEWEST_TO_JUDGE = 30
"""Independent calls. With fewer, even a model that is right two times in three cannot be told from a coin."""


class TrackRecord(msgspec.Struct, frozen=True, kw_only=True):
    """How one model's calls have turned out. Money is in the book's currency, except for the bill."""

    calls: int
    """Number of BUY and SELL answers whose horizon has ended."""
    open_calls: int
    right: int
    hit_rate: float | None
    """From 0 to 1; None without calls."""
    interval: tuple[float, float] | None
    """The 95 % interval of the hit rate (Wilson), for the number of independent calls."""
    independent_calls: float
    """What the calls are worth: those that overlap in time tend to be right or wrong together."""
    is_too_few: bool
    bill_usd: Decimal
    """What all its answers have cost, including those that were no call."""
    following: float
    """Profit of following its calls, after trading costs and, if the book is in dollars, after the bill."""
    holding: float
    """Profit of holding the same stakes after each of its answers."""


@dataclass
class _Answer:
    """An answer on its way to a score."""

    verdict: VerdictGiven
    days_left: int
    stake: float
    round_trip: float
    """Costs, as a fraction of the stake."""
    is_shortable: bool
    started_at: int = 0
    ended_at: int = 0
    start_price: float = 0.0
    change: float = 0.0
    """Return since the start, as a fraction, including dividends."""

    @property
    def side(self) -> int:
        return SIDES[self.verdict.action]

    @property
    def profit(self) -> float:
        """Of following it. A SELL stays out of an instrument that cannot be sold short."""
        is_traded = self.side > 0 or (self.side < 0 and self.is_shortable)
        return self.stake * (self.side * self.change - self.round_trip) if is_traded else 0.0


class TrackRecords:
    """Scores the answers among a daily book's events, which must be in the order of its journal."""

    def __init__(self, events: Iterable[Event]) -> None:
        """`events` are the journal's records, with the `BookChanged` and `CorporateActionApplied` that they led to."""
        self._book: Book | None = None
        self._calendars: Mapping[str, Calendar | None] = {}
        self._open: dict[str, list[_Answer]] = {}
        self._scored: list[_Answer] = []
        self._bills: dict[str, Decimal] = {}
        self._identities: dict[str, tuple[object, ...]] = {}
        for event in events:
            self._follow(event)

    def _follow(self, event: Event) -> None:
        match event:
            case BookChanged():
                self._book = book_of(event.settings)
                self._forget_replaced_models(self._book)
                ids = (each.id for each in self._book.instruments)
                self._calendars = dict(zip(ids, calendars(self._book), strict=True))
            case VerdictGiven() | VerdictFailed() if not event.repeats:
                self._bills[event.model] = self._bills.get(event.model, Decimal(0)) + event.cost_usd
                if isinstance(event, VerdictGiven) and self._book and not event.is_second_round:
                    self._open.setdefault(event.instrument, []).append(_answer(self._book, event))
            case CorporateActionApplied() if event.action != "delisting":
                for each in self._open.get(event.instrument, ()):
                    each.start_price *= event.factor
            case BarClosed() if event.key in self._open:
                self._add_bar(event)

    def _forget_replaced_models(self, book: Book) -> None:
        """Start a new record for a name that now stands for another model."""
        for name, model in book.models.items():
            identity = model.kind, model.model_id, model.file and model.file.sha256
            if self._identities.setdefault(name, identity) == identity:
                continue
            self._identities[name] = identity
            self._bills.pop(name, None)
            for answers in (self._scored, *self._open.values()):
                answers[:] = [each for each in answers if each.verdict.model != name]

    def _add_bar(self, bar: BarClosed) -> None:
        opened_at = bar.occurred_at - bar.interval_ns
        if calendar := self._calendars.get(bar.key):
            opened_at, _ = calendar.span_of_bar(opened_at, bar.occurred_at, bar.interval_ns)

        answers = self._open[bar.key]
        starting = [each for each in answers if not each.started_at and each.verdict.observed_at < opened_at]
        latest = {each.verdict.model: each.verdict.id for each in starting}
        superseded = {each.verdict.id for each in starting} - set(latest.values())
        answers = [each for each in answers if each.verdict.id not in superseded]

        for each in (each for each in answers if each.verdict.observed_at < opened_at):
            if not each.started_at:
                each.started_at = opened_at
                each.start_price = bar.open
            each.days_left -= 1
            each.change = bar.close / each.start_price - 1.0
            each.ended_at = bar.occurred_at

        self._scored += [each for each in answers if not each.days_left]
        self._open[bar.key] = [each for each in answers if each.days_left]

    def of(self, model: str) -> TrackRecord:
        """Return a model's record over all instruments."""
        answers = [each for each in self._scored if each.verdict.model == model]
        calls = [each for each in answers if each.side]
        waiting = [x for own in self._open.values() for x in own if x.verdict.model == model and x.side]
        right = sum(each.side * each.change > 0.0 for each in calls)

        independent = 0.0
        if calls:
            starts = np.array([each.started_at for each in calls])
            independent = effective_size(starts, np.array([each.ended_at for each in calls]))

        bill = self._bills.get(model, Decimal(0))
        is_in_dollars = self._book is not None and money_of(self._book.currency) == "USD"
        return TrackRecord(
            calls=len(calls),
            open_calls=len(waiting),
            right=right,
            hit_rate=right / len(calls) if calls else None,
            interval=wilson(right / len(calls), independent) if calls else None,
            independent_calls=independent,
            is_too_few=independent < FEWEST_TO_JUDGE,
            bill_usd=bill,
            following=fsum(each.profit for each in calls) - (float(bill) if is_in_dollars else 0.0),
            holding=fsum(each.stake * each.change for each in answers),
        )


def horizon_days(book: Book) -> int:
    """Return the number of trading days over which a book's calls are scored."""
    return ceil(book.strategy.bias_ttl_min / DAY_MIN)


def stake_of(book: Book) -> float:
    """Return what is put on each call, in the book's currency."""
    return float(book.cash) * (book.risk.order_pct or 100.0) / 100 / horizon_days(book)


def _answer(book: Book, verdict: VerdictGiven) -> _Answer:
    fees = book.venue.at(verdict.instrument)
    round_trip_bps = 2 * (fees.taker_bps + book.venue.slippage_bps) + fees.spread_bps
    round_trip_bps += fees.buy_tax_bps + fees.sell_tax_bps
    is_shortable = any(each.shortable for each in book.instruments if each.id == verdict.instrument)
    return _Answer(verdict, horizon_days(book), stake_of(book), round_trip_bps / 10_000, is_shortable)
