"""Follows a run's events: what it held, what the venue did to it, and when and why it stopped trading.

A stored log and a sweep process the same events in the same order, so they give the same answer.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from decimal import Decimal
from functools import partial
from itertools import chain
from typing import NamedTuple

import msgspec

from quorum.agents.ingestion.corporate_actions import NOT_APPLIED
from quorum.agents.policy.rejections import NOT_SHORTABLE, STOP_WAITS, VETOED, When, proposed_again
from quorum.agents.policy.sizing import SCALINGS
from quorum.display.formats import day, iso, moment, parse_iso
from quorum.ledger.money import subtract
from quorum.projection.handlers import handlers_of
from quorum.projection.projection import Projection
from quorum.reports.explain.reasons import because
from quorum.reports.measures.caveat import Caveat
from quorum.reports.measures.surprises import Surprises
from quorum.reports.spool import Column, Scratch
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.risk import NUMERIC_LIMITS
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import (
    HALTING,
    BreakerReset,
    BreakerTripped,
    PositionWanted,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.execution import (
    AT_LIMIT,
    NO_CASH,
    PASSED,
    PAYMENTS,
    FundingPaid,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    forced_by,
)
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.weights import PortfolioScaled, WeightsWanted
from quorum.schemas.fields import LATEST_NS

FUNDING_NS = 8 * 60 * NS_PER_MIN
"""Most venues charge funding at 00:00, 08:00 and 16:00 UTC, and some in between as well."""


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


def _funding_times(opened_at: int, closed_at: int) -> range:
    """Return the funding times during a position. Within a minute of a fill, latency decides whether it was held."""
    return range((opened_at + NS_PER_MIN) // FUNDING_NS + 1, (closed_at - NS_PER_MIN) // FUNDING_NS + 1)


class HeldSpan(msgspec.Struct, gc=False):
    """A position between two fills. Times are in ns, and `cost` is signed and without the multiplier."""

    since: int
    cost: float
    until: int


class PositionHistory:
    """The history of a run's positions in one instrument. Times are in ns."""

    def __init__(self, file: Scratch) -> None:
        times = partial(Column[int], "q", file)
        self.since = times()
        self.cost = Column[float]("d", file)
        self.until = times()
        """The columns of `held`. An open position has no `until`."""
        self.turns = times()
        """Times at which it stopped being flat and was flat again at the venue, alternately."""
        self.approved_at = times()
        self.expired_at = times()
        self.funded_at = times()
        self.unapplied_at: list[int] = []
        """Times of the corporate actions that the book could not apply."""
        self.refused = Counter[str]()
        """Numbers of refused entries, by reason and limit."""
        self.fills = 0
        self.exit_at = 0
        """When the oldest market exit that is not filled yet was approved; 0 if there is none."""
        self.has_levels = False
        """Whether a trade had a stop, a take-profit, a limit or a trigger."""
        self._size = Decimal(0)
        self._size_after_exit = Decimal(0)
        self._size_after_entry = Decimal(0)

    @property
    def is_far_short(self) -> bool:
        """Whether the position is well below what its last approved entry was to make of it."""
        return self._size < CUT_BELOW * self._size_after_entry

    def approve(self, trade: TradeApproved) -> None:
        """Record when a trade was approved and, for an exit without a limit price, that the exit is under way."""
        self.approved_at.append(trade.observed_at)
        prices = (trade.stop_price, trade.take_profit_price, trade.limit_price, trade.trigger_price)
        self.has_levels |= any((*prices, trade.stop_distance, trade.take_profit_distance))
        if not trade.reduce_only:
            self._size_after_entry = (trade.adds_to or 0) + trade.quantity
        if trade.reduce_only and self._size and not trade.limit_price:
            self.exit_at = self.exit_at or trade.observed_at
            self._size_after_exit = self._size - trade.quantity

    def book(self, change: PositionChanged, traded_at: int) -> None:
        """Record a change of the position's size. `traded_at` is when the trade occurred, in ns."""
        if self._size:
            self.until.append(change.observed_at)
        if bool(change.quantity) != bool(self._size):
            self.turns.append(traded_at)
        self._size = abs(change.quantity)
        if not self._size or self._size <= self._size_after_exit:
            self.exit_at = 0
        if change.quantity:
            self.since.append(change.observed_at)
            self.cost.append(float(change.quantity) * float(change.average_price))

    @property
    def held(self) -> Iterator[HeldSpan]:
        """The positions, in order."""
        return map(HeldSpan, self.since, self.cost, chain(self.until, [LATEST_NS]))

    def was_held(self, at: int) -> bool:
        """Return whether a position was open just after a time."""
        ends = chain(self.until, [LATEST_NS])
        return any(since <= at < until for since, until in zip(self.since, ends, strict=False))


IDLE_SHARE = 0.1
"""Share of a run, at its end, that refusals must last for the book to count as stopped by them."""
SCALED_BELOW = 0.99
CUT_BELOW = Decimal("0.9")
"""Shares of a portfolio's weights, and of an increase, below which a limit's effect is reported."""
FORCED_NAMED = 3
REASONS_NAMED = 3
"""Maximum number of refusal reasons in a sentence, most frequent first."""


class Stop(msgspec.Struct, frozen=True, kw_only=True):
    """When and why a book stopped trading before the end of its run."""

    at: str
    why: str
    idle_days: float
    """Days up to the end of the run in which it held nothing and could open nothing."""

    @property
    def day(self) -> str:
        """The date of `at`. Midnight belongs to the day that it ends, as on a chart."""
        return day(parse_iso(self.at) - 1)


class _Halt(NamedTuple):
    at: int
    why: str


class TradingWatch:
    """Tracks what a book trades and what keeps it from trading."""

    def __init__(self) -> None:
        """Start without positions, refusals or halts."""
        self.refused: Counter[tuple[str, str]] = Counter()
        """Entries refused since the last approved one, by reason and limit (empty if none is named)."""
        self.denied = Counter[str]()
        """Entries that a limit refused, and refused changes to open positions, by limit or else by reason."""
        self.expired = self.expired_in_part = 0
        """Numbers of entries that expired, and of those among them that had begun to fill."""
        self.unfinished = 0
        """Number of entries that had filled only in part when the book canceled them."""
        self.missed = self.crowded_out = 0
        """Numbers of entries that were canceled beyond their stop or take-profit, and that the exposure limit cut."""
        self.capped = Counter[str]()
        """Entries that any other limit cut, by limit."""
        self.not_shorted = 0
        """Number of shorts that the rule wanted and could not have."""
        self.cut_at_fill = 0
        """Number of entries that would have broken a limit at the price of their fill."""
        self.lacked_cash = 0
        """Number of purchases that the cash has left far short of the wanted position."""
        self.vetoed = 0
        """Number of entries that a vote has canceled."""
        self.first_order_at = 0
        """When the first trade was approved; 0 if none was."""
        self.stop_waits = ""
        """The first alert that a rule's stop did not cover its position yet."""
        self.scaled: Counter[str] = Counter()
        """Number of times that a limit has taken over 1 % from a portfolio's weights, or 10 % from its increases."""
        self.waited = self.unheld = 0
        """Numbers of rebalances whose increases waited, and of weights that had no position by the next rebalance."""
        self.first: dict[str, tuple[str, int]] = {}
        """The instrument and time of the first of what is counted above, by a name for the count."""
        self.surprises = Surprises()
        self._weights: dict[str, float] = {}
        self._has_waited = False
        self._cut_by = set[str]()
        """What has been counted for the present rebalance."""
        self.holdings: dict[str, PositionHistory] = defaultdict(partial(PositionHistory, Scratch()))
        self.actions: dict[str, list[CorporateActionApplied]] = {}
        """Corporate actions by instrument."""
        self._filling: dict[str, str] = {}
        """The entry that filled last, by instrument."""
        self._occurred_at: dict[str, int] = {}
        """Times of the fills and payments that are not booked yet. A book may learn of them only when a bar closes."""
        self._refused_from = 0
        self._last_fill = self._longest_pause = 0
        self._projection = Projection()
        self._dividends = self._funding = Decimal(0)
        self._forced: list[PositionChanged] = []
        self.overnight: dict[str, float] = {}
        """What nights have cost, by the reason."""

    def apply(self, event: Event) -> None:
        """Process the next event; other types are ignored."""
        if handler := _HANDLERS.get(type(event)):
            handler(self, event)

    def on_halt(self, event: BreakerTripped | BreakerReset | BookPaused | KillSwitchPulled | BookResumed) -> None:
        self._projection.apply(event)

    def on_order_filled(self, event: OrderFilled) -> None:
        self.holdings[event.key].fills += 1
        self._occurred_at[event.id] = event.occurred_at

    def on_funding_paid(self, event: FundingPaid) -> None:
        if not event.reason:
            self._occurred_at[event.id] = event.occurred_at

    def on_position_changed(self, event: PositionChanged) -> None:
        if event.reason == "funding":
            self._funding = subtract(self._funding, event.realised_pnl)
            self.holdings[event.instrument].funded_at.append(self._occurred_at.pop(event.cause, event.observed_at))
        elif event.reason == "dividend":
            self._dividends += event.realised_pnl
        elif event.reason and event.reason in PAYMENTS:
            self.overnight[event.reason] = self.overnight.get(event.reason, 0.0) - float(event.realised_pnl)
        else:
            if not event.quantity and forced_by(event.order):
                self._forced.append(event)
            at = event.observed_at
            self.holdings[event.instrument].book(event, self._occurred_at.pop(event.cause, at))
            if not self._projection.positions and self._last_fill:
                self._longest_pause = max(self._longest_pause, at - self._last_fill)
            before = self._projection.positions.get(event.instrument)
            self._last_fill = at
            if before is None or abs(event.quantity) > abs(before.quantity):
                self._filling[event.instrument] = event.order
        self._projection.on_position_changed(event)

    def on_corporate_action_applied(self, event: CorporateActionApplied) -> None:
        self.actions.setdefault(event.key, []).append(event)

    def on_order_expired(self, event: OrderExpired) -> None:
        self.holdings[event.key].expired_at.append(event.observed_at)
        self.expired += 1
        self.first.setdefault("expired", (event.key, event.observed_at))
        self.expired_in_part += self._filling.get(event.key) == event.order

    def on_order_canceled(self, event: OrderCanceled) -> None:
        if event.reason == PASSED:
            self.missed += 1
            self.first.setdefault("missed", (event.key, event.observed_at))
        self.vetoed += event.reason == VETOED
        if event.reason == AT_LIMIT:
            self.cut_at_fill += 1
            self.first.setdefault("cut_at_fill", (event.key, event.observed_at))
        if event.reason == NO_CASH and self.holdings[event.key].is_far_short:
            self.lacked_cash += 1
            self.first.setdefault("lacked_cash", (event.key, event.observed_at))
        if event.reason not in (AT_LIMIT, NO_CASH) and self._filling.get(event.key) == event.order:
            self.unfinished += 1
            self.first.setdefault("unfinished", (event.key, event.observed_at))

    def on_position_wanted(self, event: PositionWanted) -> None:
        if NOT_SHORTABLE in event.reason:
            self.not_shorted += 1
            self.first.setdefault("not_shorted", (event.instrument, event.observed_at))

    def on_weights_wanted(self, event: WeightsWanted) -> None:
        self.unheld += len(self._weights.keys() - event.held.keys())
        self._weights = event.weights
        self.surprises.want(event)
        self._has_waited = False
        self._cut_by = set()

    def on_portfolio_scaled(self, event: PortfolioScaled) -> None:
        if event.scale < SCALED_BELOW:
            self.scaled[event.limit] += 1

    def on_alert_raised(self, event: AlertRaised) -> None:
        if STOP_WAITS in event.text:
            self.stop_waits = self.stop_waits or event.text
        if NOT_APPLIED in event.text and event.key in event.text:
            self.holdings[event.key].unapplied_at.append(event.observed_at)

    def on_trade_approved(self, event: TradeApproved) -> None:
        self.first_order_at = self.first_order_at or event.observed_at
        self.holdings[event.instrument].approve(event)
        if not event.reduce_only:
            self.refused.clear()
            self.surprises.approve(event)
        for clamp in event.clamps:
            self.first.setdefault(f"cut by {clamp.limit}", (event.instrument, event.observed_at))
            if not self._weights:
                self.crowded_out += clamp.limit == "max_exposure_pct"
                if clamp.limit not in (*SCALINGS, "max_exposure_pct"):
                    self.capped[clamp.limit] += 1
            elif clamp.after < CUT_BELOW * clamp.before and clamp.limit in NUMERIC_LIMITS:
                self.scaled[clamp.limit] += clamp.limit not in self._cut_by
                self._cut_by.add(clamp.limit)

    def on_trade_rejected(self, event: TradeRejected) -> None:
        when = proposed_again(event.reason)
        if event.adds or (event.limit and when not in (When.EXIT, When.NOT_REFUSED)):
            why = because(event.reason, event.limit)
            self.denied[why] += 1
            self.first.setdefault(f"refused because {why}", (event.instrument, event.observed_at))
        if when is When.EXIT and self._weights:
            self.waited = self.waited + (not self._has_waited)
            self._has_waited = True
            return
        if when is When.NOT_REFUSED:
            return
        if not self.refused:
            self._refused_from = event.observed_at
        self.refused[event.reason, event.limit] += 1
        self.holdings[event.instrument].refused[because(event.reason, event.limit)] += 1

    def _halts(self) -> Iterator[_Halt]:
        """Yield the halts that forbid new risk until an operator lifts them."""
        for trip in self._projection.breakers.values():
            is_for_book = trip.rule not in BREAKERS or BREAKERS[trip.rule].scope == "book"
            if not trip.until and trip.response in HALTING and is_for_book:
                yield _Halt(trip.observed_at, self._why_tripped(trip))
        for command in self._projection.halts.values():
            by = f"{command.operator} ({command.reason})" if command.reason else command.operator
            if isinstance(command, BookPaused):
                yield _Halt(command.observed_at, f"{by} paused it, and nobody resumed it")
            else:
                yield _Halt(command.observed_at, f"{by} pulled the kill switch, and nobody resumed the book")

    def _why_tripped(self, trip: BreakerTripped) -> str:
        if trip.rule == "silent_strategy":
            return "its strategy stopped answering"
        if any(trip.cause in (each.id, each.cause) for each in self._forced):
            why = "the venue closed a position by force"
        elif trip.rule == "invariant":
            why = "a position broke an invariant (alerts.jsonl says which)"
        elif trip.rule == "rule":
            why = "its rule failed (alerts.jsonl says why)"
        elif trip.reason:
            why = f"risk.code halted it ({trip.reason})"
        else:
            unit = BREAKERS[trip.rule].unit if trip.rule in BREAKERS else ""
            measured = f"{trip.value:.2f}{unit} (limit {trip.limit:g}{unit})"
            return f"the {trip.rule.replace('_', ' ')} breaker tripped at {measured}, and only an operator can reset it"
        return f"{why}, and only an operator can resume the book"

    @property
    def has_traded(self) -> bool:
        """Whether any order was filled."""
        return self._last_fill > 0

    @property
    def why_halted(self) -> str:
        """Why the book opens nothing until an operator acts; empty if it is not halted."""
        return min(self._halts(), default=_Halt(0, "")).why

    def stopped_at(self, start: int, end: int) -> int | None:
        """Return when a stopped book became flat, `end` if it never did, or None if it could trade on."""
        halt = self._halt(start, end)
        if halt is None:
            return None
        return end if self._projection.positions else min(end, max(halt.at, self._last_fill))

    def stop(self, start: int, end: int) -> Stop | None:
        """Return what stopped the book before `end`, or None if it could trade to the end or never traded."""
        halt = self._halt(start, end)
        at = self.stopped_at(start, end)
        if halt is None or at is None:
            return None
        return Stop(at=iso(halt.at), why=halt.why, idle_days=round((end - at) / NS_PER_DAY, 6))

    def _halt(self, start: int, end: int) -> _Halt | None:
        """Return what kept the book from opening positions up to `end`; None if nothing did, or if it never traded."""
        if not self.has_traded:
            return None
        if halt := min(self._halts(), default=None):
            return halt
        pause = end - self._last_fill
        if (
            self._projection.positions
            or not self.refused
            or pause <= max(self._longest_pause, IDLE_SHARE * (end - start))
        ):
            return None
        return _Halt(self._refused_from, f"since then {self.refusals()}")

    def refusals(self) -> str:
        """Return how many entries were refused, and why."""
        most = [(because(*why), count) for why, count in self.refused.most_common(REASONS_NAMED)]
        if self.refused.total() == 1:
            return f"the only entry was refused because {most[0][0]}"
        if len(most) == 1:
            return f"{most[0][1]:,} entries were refused and none approved, because {most[0][0]}"
        reasons = ", ".join(f"{count:,} because {why}" for why, count in most)
        more = ", and others" if len(self.refused) > REASONS_NAMED else ""
        return f"{self.refused.total():,} entries were refused and none approved, {reasons}{more}"

    def derivatives(self, book: Book) -> Derivatives | msgspec.UnsetType:
        """Return the totals of funding, liquidations and settlements, or `UNSET` if the book trades only spot."""
        if not book.has_derivatives:
            return msgspec.UNSET
        forced = [forced_by(event.order) for event in self._forced]
        return Derivatives(
            funding_paid=float(self._funding),
            funding_payments=sum(len(each.funded_at) for each in self.holdings.values()),
            liquidations=forced.count("liquidation"),
            settlements=forced.count("settlement"),
        )

    def corporate_actions(self) -> ActionsOfRun | msgspec.UnsetType:
        """Return the totals of the corporate actions on held positions, or `UNSET` if there were none."""
        met = Counter(f"{each.action}s" for own in self.actions.values() for each in own if each.held)
        counts = {name: met[name] for name in ("dividends", "splits", "delistings")}
        return ActionsOfRun(dividends_received=float(self._dividends), **counts) if met else msgspec.UNSET

    def forced_closes(self, currency: str) -> Iterator[Caveat]:
        """Yield a caveat for each of the first positions that the venue closed, and one that counts the rest."""
        for event in self._forced[:FORCED_NAMED]:
            yield Caveat.of(
                "forced_close",
                "The venue closed {instrument} by {reason} at {at} UTC, with a result of {result:,.2f} {currency}",
                instrument=event.instrument,
                reason=forced_by(event.order),
                at=moment(event.observed_at),
                result=float(event.realised_pnl - event.fee),
                currency=currency,
            )
        if others := len(self._forced[FORCED_NAMED:]):
            yield Caveat.of("forced_close", "Other positions that the venue closed: {count:,}", count=others)

    def unfunded(self, book: Book, end: int) -> dict[str, Caveat]:
        """Return a warning, by instrument, for each perpetual that was held at a funding time with no funding rate.

        `end` is the end of the run, in ns.
        """
        found = {}
        for name in (each.id for each in book.instruments if each.kind == "perpetual"):
            funded = {(at + FUNDING_NS // 2) // FUNDING_NS for at in self.holdings[name].funded_at}
            turns = [*self.holdings[name].turns, end]
            held = [time for times in map(_funding_times, turns[::2], turns[1::2]) for time in times]
            if free := [time for time in held if time not in funded]:
                found[name] = Caveat.of(
                    "no_funding",
                    "{instrument} had no funding rate at {count:,} of the {held:,} funding times at which it was held,"
                    " first at {at} UTC. A whole day without one cost an assumed {funding_pct:g} % a year",
                    "add rates with `quorum import funding FILE`, or with"
                    " `quorum data download funding --exchange EXCHANGE --symbol SYMBOL --since DATE`",
                    instrument=name,
                    funding_pct=book.venue.at(name).funding_pct,
                    count=len(free),
                    held=len(held),
                    at=moment(free[0] * FUNDING_NS),
                )
        return found


_HANDLERS = handlers_of(TradingWatch)
