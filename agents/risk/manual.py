"""Turns an operator's requests into proposals, and keeps the strategy from undoing them.

Once risk approves a manual trade, the strategy stands aside on that instrument until the trade's orders have ended and
its position is closed. The kill switch still closes it. See docs/control.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from quorum.agents import features as f
from quorum.agents.agent import Agent, Handler, State
from quorum.agents.features import Features
from quorum.agents.orders import Orders
from quorum.agents.risk.agent import Risk
from quorum.agents.rules.levels import FARTHEST, atr_distance, nearest_stop
from quorum.agents.rules.order import SIGN
from quorum.agents.rules.sizing import SIDE_OF, entry_price
from quorum.agents.strategy import Strategy
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import Command, TradeRequested, TradeWithdrawn, WriteOffRequested
from quorum.schemas.events.decisions import ScheduleEnded, TradeApproved, TradeProposed
from quorum.schemas.events.execution import (
    OrderCanceled,
    OrderExpired,
    OrderRejected,
    PositionAdjusted,
    ReleaseRequested,
)
from quorum.schemas.fields import MAX_NOTE_CHARS

MAX_AGE_S = 60
"""Maximum time between a request, by its sender's clock, and its journal entry."""
TOO_OLD = f"the request is over {MAX_AGE_S} s off the book's time; check the sender's clock and send it again"


def _is_old(command: Command) -> bool:
    return abs(command.observed_at - command.occurred_at) > MAX_AGE_S * NS_PER_S


class ManualTrade(NamedTuple):
    """An approved request, and the side (1 long, -1 short, 0 flat) that it asked for."""

    request: str
    side: int


class ManualState(State, kw_only=True):
    """The manual trades that the strategy stands aside for, by instrument."""

    trades: dict[str, ManualTrade]


class Manual(Agent[ManualState]):
    """Proposes and withdraws manual trades."""

    name = "manual"

    def __init__(self, book: Book, features: Features, strategy: Strategy, risk: Risk, orders: Orders) -> None:
        """Start without manual trades."""
        super().__init__(book, ManualState(trades={}))
        self._features, self._strategy, self._risk, self._orders = features, strategy, risk, orders

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the commands and, if the book accepts manual trades, for their start and end."""
        handlers: dict[type[Event], Handler] = {
            TradeRequested: self.on_trade_requested,
            TradeWithdrawn: self.on_trade_withdrawn,
            WriteOffRequested: self.on_write_off_requested,
            PositionAdjusted: self.on_position_adjusted,
        }
        if self.book.risk.manual_trades:
            handlers[TradeApproved] = self.on_trade_approved
            for kind in (PositionChanged, OrderCanceled, OrderExpired, OrderRejected, ScheduleEnded):
                handlers[kind] = self.on_trade_progressed
        return handlers

    def adapt(self, before: Book) -> None:
        """Return manual positions to the strategy if no request could close them any more."""
        if not self.book.risk.manual_trades:
            for instrument in list(self.state.trades):
                self._end(instrument)

    # Commands

    def on_trade_requested(self, event: TradeRequested) -> Iterable[Event]:
        """Propose the trade with the book's stop and target, or say why the request makes no proposal."""
        if objection := self._objection(event):
            return self._refuse(event, f"nothing was traded for {event.operator}: {objection}")
        row, settings = self._features.state.rows[self.index_of[event.instrument]], self.book.strategy
        price, atr, side = row.item(f.PRICE), row.item(f.ATR), SIDE_OF[event.target]
        own = atr_distance(settings.stop_atr, atr, price) if side else None
        stop = nearest_stop(None, event.stop_price or 0.0, own, entry_price(price, event.limit_price, side), side)
        proposal = self.emit(
            TradeProposed,
            event,
            event.instrument,
            instrument=event.instrument,
            mode=settings.mode,
            target=event.target,
            conviction=1.0,
            price=price,
            reason=": ".join(filter(None, (f"requested by {event.operator}", event.reason)))[:MAX_NOTE_CHARS],
            stop_price=stop,
            target_price=event.target_price,
            stop_distance=own if stop is None else None,
            target_distance=atr_distance(settings.target_atr, atr, price) if side and not event.target_price else None,
            limit_price=event.limit_price,
            request=event.id,
            max_quantity=event.max_quantity,
            needs_confirmation=event.needs_confirmation,
        )
        return (proposal,)

    def _objection(self, event: TradeRequested) -> str:
        """Return why a request makes no proposal, or an empty string."""
        k = self.index_of.get(event.instrument)
        if not self.book.risk.manual_trades:
            return "the book accepts no manual trades; set `risk.manual_trades: true`"
        if k is None:
            return f"the book does not trade {event.instrument}; it trades {', '.join(self.index_of)}"
        if _is_old(event):
            return TOO_OLD
        if not self._features.state.rows.item(k, f.PRICE):
            return f"the book has no price of {event.instrument} yet; check its feed"
        if event.target != "flat":
            return self._entry_objection(event, k)
        has_terms = event.max_quantity or event.limit_price or event.stop_price or event.target_price
        return "`flat` closes the whole position at the market; leave out quantity and prices" if has_terms else ""

    def _entry_objection(self, event: TradeRequested, k: int) -> str:
        row, settings = self._features.state.rows[k], self.book.strategy
        price, missing = row.item(f.PRICE), self.book.features.atr - int(row.item(f.BARS))
        if self.book.instruments[k].closing:
            return f"{event.instrument} is set to `closing`"
        if self._orders.state.heading.item(k) == SIDE_OF[event.target]:
            return f"the book is already {event.target} and cannot add to a position; request `flat` first"
        if not event.stop_price and not settings.stop_atr:
            return "a manual position needs a stop; give a stop price, or set `strategy.stop_atr`"
        if missing > 0 and (settings.stop_atr or settings.target_atr):
            return f"the book's stop and target depend on the ATR, which needs {missing} more bars; try again then"
        for name, level in (("limit", event.limit_price), ("stop", event.stop_price), ("target", event.target_price)):
            if level and abs(level - price) > FARTHEST * price:
                return f"the {name} {level:g} is over {FARTHEST:.0%} away from the price {price:g}; give a nearer one"
        return ""

    def on_trade_withdrawn(self, event: TradeWithdrawn) -> Iterable[Event]:
        """End the request's wait for confirmation, or cancel its entry."""
        answers = self._risk.withdraw(event)
        for instrument, trade in self.state.trades.items():
            if trade.request == event.request:  # no other entry can be working on its instrument
                answers += self._orders.cancel_entries(event, "withdrawn", self.index_of[instrument])
        why = "it neither awaits confirmation nor has a working entry; to close a position, request `flat`"
        return answers or self._refuse(event, f"request {event.request} was not withdrawn: {why}")

    def on_write_off_requested(self, event: WriteOffRequested) -> Iterable[Event]:
        """Ask the executor to let go of a position. The book holds it until the executor has booked that."""
        key, k = event.instrument, self.index_of.get(event.instrument)
        if k is None:
            return self._refuse(event, f"the book does not trade {key}; it trades {', '.join(self.index_of)}")
        if not self.book.accounts:
            return self._refuse(event, f"the book trades on paper; send one more price of {key} to close it there")
        if _is_old(event):  # it could hit a position that was opened since
            return self._refuse(event, f"nothing was written off: {TOO_OLD}")
        release = self.emit(ReleaseRequested, event, key, instrument=key, price=event.price)
        return (*self._orders.cancel_entries(event, "written off", k), release)

    def on_position_adjusted(self, event: PositionAdjusted) -> Iterable[Event]:
        """Make a side that was written off wait for a new signal, as after its stop."""
        if event.reason == "write_off" and event.quantity:
            self._strategy.spend(self.lead_of[event.key], 1 if event.quantity < 0 else -1)
        return ()

    def _refuse(self, command: Command, text: str) -> Iterable[Event]:
        return (self.refusal(command, text[:MAX_NOTE_CHARS]),)

    # Who trades an instrument

    def on_trade_approved(self, event: TradeApproved) -> Iterable[Event]:
        """Take the instrument from the strategy. The entry of a reversal is approved after its exit."""
        if event.request:
            side = 0 if event.reduce_only else SIGN[event.side]
            self.state.trades[event.instrument] = ManualTrade(event.request, side)
            self._strategy.stand_aside(self.index_of[event.instrument])
        return ()

    def on_trade_progressed(self, event: Event) -> Iterable[Event]:
        """End a manual trade once it has neither a position nor a working entry or exit."""
        for instrument, (_, side) in list(self.state.trades.items()):
            k = self.index_of[instrument]
            if not self._orders.under_way(k) and not (side and self._orders.open_on(k, side)):
                self._end(instrument)
        return ()

    def _end(self, instrument: str) -> None:
        del self.state.trades[instrument]
        self._strategy.take_back(self.index_of[instrument])
