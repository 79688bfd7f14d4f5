"""Follows a run's events: what it held, and what that cost. Its `folds` follow the rest of what caveats need.

A stored log and a sweep process the same events in the same order, so they give the same answer.
"""

from collections import defaultdict
from decimal import Decimal
from functools import partial

from quorum.ledger.money import subtract
from quorum.projection.handlers import handlers_of
from quorum.projection.wording.reasons import because
from quorum.reports.measures.halts import Halts
from quorum.reports.measures.position_history import PositionHistory
from quorum.reports.measures.shortfalls import Shortfalls
from quorum.reports.measures.surprises import Surprises
from quorum.reports.spool import Scratch
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.events.execution import PAYMENTS, FundingPaid, OrderExpired, OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.migrations.codes import code_of


class TradingWatch:
    """Tracks a book's positions and payments."""

    def __init__(self) -> None:
        self.halts = Halts()
        self.shortfalls = Shortfalls()
        self.surprises = Surprises()
        self.holdings: dict[str, PositionHistory] = defaultdict(partial(PositionHistory, Scratch()))
        self.actions: dict[str, list[CorporateActionApplied]] = {}
        """Corporate actions by instrument."""
        self.first_order_at = 0
        """When the first trade was approved; 0 if none was."""
        self.dividends = self.funding_paid = Decimal(0)
        self.overnight: dict[str, float] = {}
        """What nights have cost, by the reason."""
        self.is_live = False
        self._occurred_at: dict[str, int] = {}
        """Times of the fills and payments that are not booked yet. A book may learn of them only when a bar closes."""

    @property
    def folds(self) -> tuple[object, ...]:
        """All that have `on_…` methods for the events."""
        return self, self.halts, self.shortfalls, self.surprises

    def apply(self, event: Event) -> None:
        """Process the next event; other types are ignored."""
        if type(event) in _HANDLED:
            for fold in self.folds:
                if handler := _HANDLERS[type(fold)].get(type(event)):
                    handler(fold, event)

    def on_book_changed(self, event: BookChanged) -> None:
        self.is_live = True

    def on_order_requested(self, event: OrderRequested) -> None:
        if event.auction:
            self.holdings[event.instrument].auctions.add(event.auction)

    def on_order_filled(self, event: OrderFilled) -> None:
        self.holdings[event.key].fills += 1
        self._occurred_at[event.id] = event.occurred_at

    def on_funding_paid(self, event: FundingPaid) -> None:
        if not event.reason:
            self._occurred_at[event.id] = event.occurred_at

    def on_position_changed(self, event: PositionChanged) -> None:
        occurred_at = self._occurred_at.pop(event.cause, event.observed_at)
        if event.reason == "funding":
            self.funding_paid = subtract(self.funding_paid, event.realised_pnl)
            self.holdings[event.instrument].funded_at.append(occurred_at)
        elif event.reason == "dividend":
            self.dividends += event.realised_pnl
        elif event.reason and event.reason in PAYMENTS:
            self.overnight[event.reason] = self.overnight.get(event.reason, 0.0) - float(event.realised_pnl)
        else:
            self.holdings[event.instrument].book(event, occurred_at)

    def on_corporate_action_applied(self, event: CorporateActionApplied) -> None:
        self.actions.setdefault(event.key, []).append(event)

    def on_order_expired(self, event: OrderExpired) -> None:
        self.holdings[event.key].expired_at.append(event.observed_at)

    def on_alert_raised(self, event: AlertRaised) -> None:
        if code_of(event) == "action_not_applied":
            self.holdings[event.key].unapplied_at.append(event.observed_at)

    def on_trade_approved(self, event: TradeApproved) -> None:
        self.first_order_at = self.first_order_at or event.observed_at
        self.holdings[event.instrument].approve(event)

    def on_trade_rejected(self, event: TradeRejected) -> None:
        if self.halts.is_refusal(event):
            self.holdings[event.instrument].refused[because(event.reason, event.limit)] += 1


_FOLDS: tuple[type, ...] = TradingWatch, Halts, Shortfalls, Surprises
_HANDLERS = {fold: handlers_of(fold) for fold in _FOLDS}
_HANDLED = {kind for handlers in _HANDLERS.values() for kind in handlers}
