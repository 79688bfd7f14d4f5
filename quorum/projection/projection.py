"""Reduces a book's events to its state: positions, orders, halts, profit, and what waits for a person.

`quorum status`, alerts, reports, the API and the web UI all read this projection. It needs neither prices nor settings,
and runs no agent and no strategy file. `timeline.valuation` adds what depends on prices and settings.
"""

from collections.abc import Collection, Mapping
from copy import copy
from decimal import Decimal
from typing import NamedTuple

from msgspec.structs import replace

from quorum.ledger.corporate_actions import price_after_split, restated
from quorum.ledger.money import ZERO, add, plain, subtract
from quorum.ledger.triggers import level_of
from quorum.projection.handlers import handlers_of
from quorum.projection.resting_orders import RestingPlacement, resting, track
from quorum.projection.state import Status, WorkingOrder
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.check_row import When
from quorum.schemas.book.pre_trade import when_retried
from quorum.schemas.events import accounting, control, decisions, execution, lifecycle, operations
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import PAYMENTS
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted

Halt = control.BookPaused | control.KillSwitchPulled


class EquityPoint(NamedTuple):
    """Equity at one moment, and the profit after fees since the book began. Deposits are no profit."""

    at: int
    equity: Decimal
    profit: Decimal
    seq: int = 0

    @classmethod
    def of(cls, event: accounting.EquityMarked) -> EquityPoint:
        """Return the mark that an event records."""
        profit = subtract(add(event.realised_pnl, event.unrealised_pnl), event.fees)
        return cls(event.observed_at, event.equity, profit, event.seq)


class Projection:
    """A book's positions, orders and halts, built up from its events.

    It holds only immutable values, so `copy` is cheap.
    """

    def __init__(self) -> None:
        self.cash: Decimal | None = None
        self.mark: EquityPoint | None = None
        """The last equity mark, or a later fill that has closed the last position."""
        self.day: int | None = None
        """The current UTC day, counted from 1970."""
        self.profit_before_today: Decimal | None = ZERO
        """A reader that may have missed the start of the day sets this to None."""
        self.halts: dict[type[Halt], Halt] = {}
        """The first pause and the first kill since the book was last resumed."""
        self.is_retired = False
        self.positions: dict[str, accounting.PositionChanged] = {}
        self.orders: dict[str, WorkingOrder] = {}
        """By instrument: the newest approval of an entry that is sent step by step. Its time may be up."""
        self.backlog_until = 0
        self.breakers: dict[tuple[str, str], decisions.BreakerTripped] = {}
        """Open breakers, by name and by the instrument or the book that they apply to."""
        self.refusals: dict[str, decisions.TradeRejected] = {}
        """The last rejection since an entry was approved, by instrument."""
        self.confirmations: dict[str, decisions.ConfirmationRequested] = {}
        """Trades that wait for a person, by proposal."""
        self.flagged: dict[str, decisions.NewsFlagged] = {}
        """Texts that wait for review, by their id. Some may have expired."""
        self._failure: operations.ProcessingFailed | None = None
        self._entry_prices: dict[str, dict[str, Decimal]] = {}
        """By instrument: the first prices of its last entry and of those that are protected. Replaced, not changed."""
        self._placements: dict[str, RestingPlacement] | None = None

    def copy(self) -> Projection:
        """Return a projection that continues independently."""
        other = copy(self)
        vars(other).update({name: dict(value) for name, value in vars(self).items() if type(value) is dict})
        return other

    def apply(self, event: Event) -> None:
        """Apply the next event of the log. Leave out commands that the book refused."""
        if handler := _HANDLERS.get(type(event)):
            handler(self, event)

    def begin_day(self, at: int, profit: Decimal) -> None:
        """Start a new day's profit count if `at` is on a later UTC day. `profit` is the total since the book began."""
        day = at // NS_PER_DAY
        if self.day is None:
            self.day = day
        elif day > self.day:
            self.day = day
            self.profit_before_today = profit
            self.flagged = {text: each for text, each in self.flagged.items() if each.expires_at >= at}

    def profit_today(self, profit: Decimal) -> Decimal | None:
        """Return today's part of the profit since the book began; None if the start of the day is unknown.

        A day begins with the book's first equity mark at or after 00:00 UTC. No command
        resets this figure. The daily-loss breaker measures something else: the loss since then or since the book was
        last resumed, whichever is later.
        """
        return None if self.profit_before_today is None else plain(subtract(profit, self.profit_before_today))

    @property
    def halt(self) -> Halt | None:
        """The command that keeps the book from trading. A kill outranks a pause."""
        return self.halts.get(control.KillSwitchPulled) or self.halts.get(control.BookPaused)

    @property
    def halt_status(self) -> Status | None:
        """The status that a pause or a kill causes: "paused", "closing" (not yet flat) or "killed"; or else None."""
        if control.KillSwitchPulled in self.halts:
            return "closing" if self.positions or self.orders else "killed"
        return "paused" if self.halts else None

    def failure(self, processed: int) -> str:
        """Return the internal error that has stopped the book, or "" if there is none.

        `processed` is the last journal record that the desk has completed. A failure at or before it is over.
        """
        failed = self._failure
        if failed is None or processed >= failed.seq:
            return ""
        return f"agent {failed.agent} failed at record {failed.seq}: {failed.error}"

    def status(self, instruments: Collection[str], processed: int) -> Status:
        """Return the status of a book with these instruments, whose desk has `processed` this journal record."""
        if self.is_retired:
            return "retired"
        if self.failure(processed):
            return "stopped"
        halting = [each for each in self.breakers.values() if each.response in decisions.HALTING]
        has_all = instruments and {each.key for each in halting}.issuperset(instruments)
        return self.halt_status or ("halted" if has_all or any(e.key == e.book for e in halting) else "running")

    def working_orders(self, ticks: Mapping[str, Decimal | None]) -> list[WorkingOrder]:
        """Return the working orders, each with its price and with what rests at the venue. `ticks` are tick sizes."""
        return [self._completed(each, ticks.get(each.order.instrument)) for each in self.orders.values()]

    def _completed(self, working: WorkingOrder, tick: Decimal | None) -> WorkingOrder:
        order = working.order
        price = self._entry_prices.get(order.instrument, {}).get(order.protects)
        at_venue = None if self._placements is None else resting(self._placements, order.id)
        return replace(working, level=level_of(order, price, tick), resting=at_venue)

    # The book and its operators

    def on_book_changed(self, event: lifecycle.BookChanged) -> None:
        if event.seq == 1:
            self.day = event.observed_at // NS_PER_DAY
            self.profit_before_today = ZERO

    def on_book_retired(self, event: lifecycle.BookRetired) -> None:
        self.is_retired = True

    def on_processing_failed(self, event: operations.ProcessingFailed) -> None:
        if self._failure is None or event.seq >= self._failure.seq:
            self._failure = event

    def on_halted(self, event: Halt) -> None:
        self.halts.setdefault(type(event), event)

    def on_book_resumed(self, event: control.BookResumed) -> None:
        self.halts.clear()

    def on_backlog_found(self, event: control.BacklogFound) -> None:
        self.backlog_until = max(self.backlog_until, event.until)

    # Texts

    def on_news_flagged(self, event: decisions.NewsFlagged) -> None:
        if event.expires_at:
            self.flagged[event.cause] = event

    def on_text_decided(self, event: decisions.NewsVetted | decisions.NewsDiscarded) -> None:
        self.flagged.pop(event.text, None)

    # Risk

    def on_confirmation_requested(self, event: decisions.ConfirmationRequested) -> None:
        self.confirmations[event.proposal] = event

    def on_trade_confirmed(self, event: control.TradeConfirmed) -> None:
        for asked in [each for each in self.confirmations.values() if each.id == event.confirmation]:
            if asked.target == "flat":  # it needs no approval if it only cancels an entry
                del self.confirmations[asked.proposal]

    def on_trade_approved(self, event: decisions.TradeApproved) -> None:
        self._end_waits(event)
        if not event.reduce_only:
            self.refusals.pop(event.instrument, None)
        for route in event.routes:
            self.refusals.pop(route.instrument, None)

    def _end_waits(self, event: decisions.TradeApproved | decisions.TradeRejected) -> None:
        self.confirmations = {key: each for key, each in self.confirmations.items() if not each.is_about(event)}

    def on_trade_rejected(self, event: decisions.TradeRejected) -> None:
        self._end_waits(event)
        if when_retried(event.reason) is not When.NOT_REFUSED:
            self.refusals[event.instrument] = event

    def on_breaker_tripped(self, event: decisions.BreakerTripped) -> None:
        self.breakers[event.rule, event.key] = event

    def on_breaker_reset(self, event: decisions.BreakerReset) -> None:
        self.breakers.pop((event.rule, event.key), None)

    # Orders and money

    def on_order_requested(self, event: execution.OrderRequested) -> None:
        self.orders[event.id] = WorkingOrder(order=event)

    def on_cancel_requested(self, event: execution.CancelRequested) -> None:
        if working := self.orders.get(event.order):
            self.orders[event.order] = replace(working, is_canceling=True)

    def on_placement(self, event: PlacementStarted | PlacementChanged) -> None:
        self._placements = self._placements or {}
        track(self._placements, event)

    def on_order_answered(self, event: execution.OrderAnswer) -> None:
        if self._placements and isinstance(event, execution.OrderFilled):
            track(self._placements, event)
        working = self.orders.get(event.order)
        if working is None:
            return
        filled = working.filled
        if isinstance(event, execution.OrderFilled):
            if working.order.role == "entry" and not filled:
                known = self._entry_prices.get(event.key, {})
                guarded = (x.order.protects for x in self.orders.values())
                kept = {entry: known[entry] for entry in guarded if entry in known}
                self._entry_prices[event.key] = kept | {event.order: event.price}
            filled = add(filled, event.quantity)
        if execution.ends_order(event):
            del self.orders[event.order]
        else:
            self.orders[event.order] = replace(working, filled=filled, is_accepted=True)

    def on_corporate_action_applied(self, event: CorporateActionApplied) -> None:
        if event.action != "split":
            return
        for name, working in self.orders.items():
            if working.order.instrument == event.key and working.order.seq < event.seq:
                order, filled = restated(working.order, working.filled, event)
                self.orders[name] = replace(working, order=order, filled=filled)
        if entered := self._entry_prices.get(event.key):
            self._entry_prices[event.key] = {
                id: price_after_split(price, event) or ZERO for id, price in entered.items()
            }

    def on_position_changed(self, event: accounting.PositionChanged) -> None:
        self.cash = event.cash
        if event.reason not in PAYMENTS or event.instrument not in self.positions:  # keep the link to its order
            self.positions[event.instrument] = event
        if not event.quantity:
            del self.positions[event.instrument]
        if (mark := self.mark) and event.seq > mark.seq:
            profit = subtract(event.total_realised_pnl, event.total_fees)
            if subtract(event.cash, profit) == subtract(mark.equity, mark.profit):  # only cash is left
                self.mark = EquityPoint(event.observed_at, event.cash, profit, event.seq)

    def on_equity_marked(self, event: accounting.EquityMarked) -> None:
        if self.mark is None or event.seq >= self.mark.seq:
            self.cash = event.cash
            self.mark = EquityPoint.of(event)
            self.begin_day(event.observed_at, self.mark.profit)


_HANDLERS = handlers_of(Projection)
PROJECTED = frozenset(_HANDLERS)
"""The types of events that change the projection."""
