"""Reduces a book's events to its state. No agent and no strategy file runs: the log already has their decisions."""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from decimal import Decimal
from functools import lru_cache
from typing import Any, get_args

from msgspec.structs import replace

from quorum.agents.consensus import electorate, is_voided
from quorum.agents.rules.limits import fall_pct
from quorum.agents.rules.margin import Holding, liquidation_price
from quorum.agents.rules.money import ZERO, add, exact, multiply, plain, subtract, to_cent
from quorum.agents.rules.sizing import When, proposed_again
from quorum.reports.timeline.market import Market
from quorum.reports.timeline.resting import Placed, level_of, resting, track
from quorum.reports.timeline.state import (
    BookState,
    InstrumentState,
    Margin,
    OpenQuestion,
    QuestionEnd,
    Status,
    WorkingOrder,
)
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events import accounting, control, decisions, execution, lifecycle, operations, verdicts
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted
from quorum.schemas.events.predictions import PredictionExpired
from quorum.schemas.events.rollout import ModelStageChanged

decoded_book = lru_cache(maxsize=64)(book_of)
"""Return the book of some settings. Every query of a timeline passes the same changes of settings again."""


class Projection:
    """The state so far. Its dictionaries hold only immutable values, so `copy` is cheap."""

    def __init__(self, book: Book, market: Market) -> None:
        self.book, self._market = book, market
        self._cash = self._marked = book.cash
        self._peak, self._peak_seq = float(book.cash), 0
        self._midnight, self._pnl_at_midnight, self._cost_usd = 0, ZERO, ZERO
        self._halt: control.BookPaused | control.KillSwitchPulled | None = None
        self._failure: operations.ProcessingFailed | None = None
        self._is_retired = False
        self._limits: dict[str, float] = {}
        self._positions: dict[str, accounting.PositionChanged] = {}
        self._entry_prices: dict[str, tuple[str, Decimal]] = {}
        """The last entry that filled and its first price, by instrument."""
        self._orders: dict[str, WorkingOrder] = {}
        self._schedules: dict[str, decisions.TradeApproved] = {}
        self._placements: dict[str, Placed] | None = None
        self._breakers: dict[tuple[str, str], decisions.BreakerTripped] = {}
        self._questions: dict[str, OpenQuestion] = {}
        self._votes: dict[str, QuestionEnd] = {}
        self._signals: dict[str, decisions.ConsensusReached] = {}
        self._wanted: dict[str, decisions.PositionWanted] = {}
        self._refusals: dict[str, decisions.TradeRejected] = {}
        self._confirmations: dict[str, decisions.ConfirmationRequested] = {}
        self._flagged: dict[str, decisions.NewsFlagged] = {}

    def copy(self) -> Projection:
        """Return a projection that continues independently."""
        other = copy(self)
        vars(other).update({name: dict(value) for name, value in vars(self).items() if type(value) is dict})
        return other

    def apply(self, event: Event) -> None:
        """Apply the next event of the log. Leave out commands that the book refused."""
        if event.observed_at > self._midnight:
            self._begin_day(event.observed_at)
        if isinstance(event, _MOVES_EQUITY):
            self.track_peak(event.seq)
        if handler := _HANDLERS.get(type(event)):
            handler(self, event)

    def track_peak(self, seq: int) -> None:
        """Update the highest equity with the prices up to a journal entry."""
        exposures = {name: float(self._units(name)) for name in self._positions}
        highest = self._market.highest_value(exposures, self._peak_seq, seq)
        self._peak_seq = seq
        if highest is not None:
            self._peak = max(self._peak, float(self._cash) + highest)

    def _begin_day(self, now: int) -> None:
        began = (now - 1) // NS_PER_DAY * NS_PER_DAY  # the bar that closes at midnight belongs to the day before
        self._pnl_at_midnight = subtract(self._equity(self._market.seq_by(began)), self.book.cash)
        self._midnight, self._cost_usd = began + NS_PER_DAY, ZERO
        self._flagged = {text: each for text, each in self._flagged.items() if each.expires_at >= began}

    def _units(self, instrument: str) -> Decimal:
        multiplier = next((each.multiplier for each in self.book.instruments if each.id == instrument), Decimal(1))
        return multiply(self._positions[instrument].quantity, multiplier)

    def _equity(self, seq: int) -> Decimal:
        equity = self._cash
        for instrument in self._positions:
            price = self._market.price(instrument, seq)
            if price is None:
                return self._marked
            equity = add(equity, multiply(self._units(instrument), exact(price)))
        return equity

    def state(self, seq: int, now: int, clock: int) -> BookState:
        """Advance to a journal entry with no further events before it, and return the state there.

        `now` is the time of that entry, `clock` that of the last clock tick, which is when votes expire.
        """
        self._expire_signals(clock)
        if now > self._midnight:
            self._begin_day(now)
        self.track_peak(seq)
        if self._failure and seq > self._failure.seq:  # the desk was restarted and got past the entry
            self._failure = None
        book, equity = self.book, self._equity(seq)
        pnl = subtract(equity, book.cash)
        return BookState(
            book=book.name,
            seq=seq,
            at=now,
            status=self._status(),
            halt=self._halt,
            failure=f"agent {self._failure.agent} failed: {self._failure.error}" if self._failure else "",
            currency=book.currency,
            cash=plain(self._cash),
            equity=plain(equity),
            pnl=plain(pnl),
            pnl_today=plain(subtract(pnl, self._pnl_at_midnight)),
            drawdown_pct=max(0.0, fall_pct(float(equity), self._peak)),
            max_drawdown_pct=book.breakers.max_drawdown_pct,
            model_cost_today_usd=self._cost_usd,
            model_budget_today_usd=book.budget.per_day_usd,
            max_price_age_ns=int(self._limits.get("max_price_age_s", book.risk.max_price_age_s) * NS_PER_S),
            changed_limits=self._limits,
            instruments=[self._instrument(each.id, seq) for each in book.instruments],
            orders=[self._completed(each) for each in self._orders.values()],
            breakers=list(self._breakers.values()),
            questions=[each for each in self._questions.values() if each.deadline_at >= now],
            schedules=list(self._schedules.values()),
            confirmations=list(self._confirmations.values()),
            flagged=[each for each in self._flagged.values() if each.expires_at >= now],
        )

    def _expire_signals(self, now: int) -> None:
        oldest = now - self.book.strategy.bias_ttl_min * NS_PER_MIN
        self._signals = {name: each for name, each in self._signals.items() if each.observed_at > oldest}

    def _status(self) -> Status:
        if self._is_retired:
            return "retired"
        if self._failure:
            return "stopped"
        if isinstance(self._halt, control.KillSwitchPulled):
            return "closing" if self._positions or self._orders else "killed"
        halted = {each.key for each in self._breakers.values() if each.action in decisions.HALTING}
        is_halted = self.book.name in halted or all(each.id in halted for each in self.book.instruments)
        return "paused" if self._halt else "halted" if is_halted else "running"

    def _instrument(self, name: str, seq: int) -> InstrumentState:
        price, last = self._market.price(name, seq), self._market.last_event(name, seq, self.book.name)
        held, signal = self._positions.get(name), self._signals.get(name)
        gain = multiply(self._units(name), subtract(exact(price), held.average_price)) if held and price else None
        return InstrumentState(
            instrument=name,
            price=price,
            priced_at=last.occurred_at if last else None,
            quantity=held.quantity if held else ZERO,
            average_price=held.average_price if held else None,
            unrealised_pnl=None if gain is None else plain(gain),
            position_event=held.id if held else "",
            last_vote=self._votes.get(name),
            signal=signal,
            wanted=self._wanted.get(name),
            refusal=self._refusals.get(name),
            margin=self._margin(name, seq) if held and self.book.has_derivatives else None,
        )

    def _margin(self, name: str, seq: int) -> Margin | None:
        holdings = {each.id: self._holding(each, seq) for each in self.book.instruments if each.id in self._positions}
        held, rules = holdings[name], holdings[name].instrument
        if rules.kind == "spot":
            return None
        return Margin(
            kind=rules.kind,
            mode=rules.margin_mode,
            leverage=rules.leverage,
            initial=to_cent(held.margin),
            maintenance=to_cent(held.maintenance),
            liquidation_price=liquidation_price(held, self._cash, list(holdings.values())),
            expires_at=rules.expires_at or None,
        )

    def _holding(self, instrument: Instrument, seq: int) -> Holding:
        held, price = self._positions[instrument.id], self._market.price(instrument.id, seq)
        cost = multiply(self._units(instrument.id), held.average_price)
        return Holding(instrument, held.quantity, cost, exact(price) if price else held.average_price)

    def _completed(self, working: WorkingOrder) -> WorkingOrder:
        order = working.order
        entry, price = self._entry_prices.get(order.instrument, ("", None))
        at_venue = None if self._placements is None else resting(self._placements, order.id)
        return replace(working, level=level_of(order, price if entry == order.protects else None), resting=at_venue)

    # Settings and commands

    def on_book_changed(self, event: lifecycle.BookChanged) -> None:
        before, equity = self.book, float(self._equity(event.seq))
        self._expire_signals(event.observed_at - 1)  # a longer lifetime revives none
        self.book = decoded_book(event.settings)
        self._expire_signals(event.observed_at)
        paid = subtract(self.book.cash, before.cash)
        self._cash, self._marked = add(self._cash, paid), add(self._marked, paid)
        if before.breakers.max_drawdown_pct is None and self.book.breakers.max_drawdown_pct is not None:
            self._peak = equity
        if equity > 0.0:
            self._peak *= (equity + float(paid)) / equity
        is_same_vote = electorate(before) == electorate(self.book)
        voted_on = {each.id for each in self.book.instruments if is_same_vote}
        self._signals = {name: each for name, each in self._signals.items() if name in voted_on}
        self._questions = {id: each for id, each in self._questions.items() if each.instrument in voted_on}
        if before.strategy.rule != self.book.strategy.rule:
            self._wanted.clear()
        kept = [name for name in self._limits if getattr(before.risk, name) == getattr(self.book.risk, name)]
        self._limits = {name: self._limits[name] for name in kept}

    def on_rules_changed(self, event: control.RulesChanged) -> None:
        self._limits |= {name: value for name, value in event.changes.items() if hasattr(self.book.risk, name)}

    def on_book_retired(self, event: lifecycle.BookRetired) -> None:
        self._is_retired = True

    def on_processing_failed(self, event: operations.ProcessingFailed) -> None:
        self._failure = event

    def on_halted(self, event: control.BookPaused | control.KillSwitchPulled) -> None:
        if not isinstance(self._halt, control.KillSwitchPulled):
            self._halt = event

    def on_book_resumed(self, event: control.BookResumed) -> None:
        self._halt, self._peak = None, float(self._equity(event.seq))

    # Texts and votes

    def on_news_flagged(self, event: decisions.NewsFlagged) -> None:
        if event.expires_at:
            self._flagged[event.cause] = event

    def on_text_decided(self, event: decisions.NewsVetted | decisions.NewsDiscarded) -> None:
        self._flagged.pop(event.text, None)

    def on_verdict_requested(self, event: verdicts.VerdictRequested) -> None:
        if event.shadow:
            return
        asked = self._questions.get(event.question)
        self._questions[event.question] = OpenQuestion(
            request=asked.request if asked else event.id,
            instrument=event.instrument,
            deadline_at=event.deadline_at,
            waiting_for=(*(asked.waiting_for if asked else ()), event.model),
        )

    def on_verdict(self, event: verdicts.VerdictGiven | verdicts.VerdictFailed) -> None:
        self._cost_usd = add(self._cost_usd, event.cost_usd)
        if asked := self._questions.get(event.question):
            others = tuple(model for model in asked.waiting_for if model != event.model)
            self._questions[event.question] = replace(asked, waiting_for=others)

    def on_question_ended(self, event: QuestionEnd) -> None:
        self._questions.pop(event.question, None)
        self._votes[event.instrument] = event
        if isinstance(event, decisions.ConsensusReached):
            self._signals[event.instrument] = event

    def on_model_stage_changed(self, event: ModelStageChanged) -> None:
        self._signals = {name: each for name, each in self._signals.items() if not is_voided(each, event)}

    def on_position_wanted(self, event: decisions.PositionWanted) -> None:
        self._wanted[event.instrument] = event

    def on_prediction_expired(self, event: PredictionExpired) -> None:
        self._wanted.pop(event.key, None)

    def on_rule_failed(self, event: decisions.RuleFailed) -> None:
        self._wanted.clear()

    # Risk

    def on_confirmation_requested(self, event: decisions.ConfirmationRequested) -> None:
        self._confirmations[event.proposal] = event

    def on_trade_approved(self, event: decisions.TradeApproved) -> None:
        self._confirmations.pop(event.proposal, None)
        if not event.reduce_only:
            self._refusals.pop(event.instrument, None)
        if event.style:
            self._schedules[event.id] = event
        for route in event.routes:
            self._refusals.pop(route.instrument, None)

    def on_schedule_ended(self, event: decisions.ScheduleEnded) -> None:
        self._schedules.pop(event.approval, None)

    def on_trade_rejected(self, event: decisions.TradeRejected) -> None:
        self._confirmations.pop(event.proposal, None)
        if proposed_again(event.reason) is not When.NOT_REFUSED:
            self._refusals[event.instrument] = event

    def on_breaker_tripped(self, event: decisions.BreakerTripped) -> None:
        self._breakers[event.rule, event.key] = event

    def on_breaker_reset(self, event: decisions.BreakerReset) -> None:
        self._breakers.pop((event.rule, event.key), None)
        if event.rule == "drawdown" and event.reason != "operator":
            self._peak, self._peak_seq = float(self._equity(event.seq)), event.seq

    # Orders and money

    def on_order_requested(self, event: execution.OrderRequested) -> None:
        self._orders[event.id] = WorkingOrder(order=event)

    def on_cancel_requested(self, event: execution.CancelRequested) -> None:
        if working := self._orders.get(event.order):
            self._orders[event.order] = replace(working, is_canceling=True)

    def on_placement(self, event: PlacementStarted | PlacementChanged) -> None:
        self._placements = self._placements or {}
        track(self._placements, event)

    def on_order_answered(self, event: execution.OrderAnswer) -> None:
        if self._placements and isinstance(event, execution.OrderFilled):
            track(self._placements, event)
        working = self._orders.get(event.order)
        if working is None:
            return
        filled = working.filled
        if isinstance(event, execution.OrderFilled):
            last, _ = self._entry_prices.get(working.order.instrument, ("", None))
            siblings = (each.order for each in self._orders.values() if each.order.approval == working.order.approval)
            is_later_child = last and any(order.protects == last for order in siblings)
            if working.order.role == "entry" and not filled and not is_later_child and not self._adds(event):
                self._entry_prices[working.order.instrument] = event.order, event.price
            filled = add(filled, event.quantity)
        if execution.ends_order(event):
            del self._orders[event.order]
        else:
            self._orders[event.order] = replace(working, filled=filled, is_accepted=True)

    def _adds(self, fill: execution.OrderFilled) -> bool:
        return fill.key in self._positions and (self._positions[fill.key].quantity > 0) == (fill.side == "buy")

    def on_position_changed(self, event: accounting.PositionChanged) -> None:
        self._cash = event.cash
        if event.reason != "funding" or event.instrument not in self._positions:  # keep the link to its order
            self._positions[event.instrument] = event
        if not event.quantity:
            del self._positions[event.instrument]

    def on_equity_marked(self, event: accounting.EquityMarked) -> None:
        self._marked = event.equity
        if float(event.equity) > self._peak and not self._market.seq_by(event.observed_at):
            self._peak = float(event.equity)  # all that is known of the time before the first price


_MOVES_EQUITY = accounting.PositionChanged, lifecycle.BookChanged, control.BookResumed
_HANDLERS: dict[type[Event], Callable[[Projection, Any], None]] = {
    lifecycle.BookChanged: Projection.on_book_changed,
    lifecycle.BookRetired: Projection.on_book_retired,
    operations.ProcessingFailed: Projection.on_processing_failed,
    control.RulesChanged: Projection.on_rules_changed,
    control.BookPaused: Projection.on_halted,
    control.KillSwitchPulled: Projection.on_halted,
    control.BookResumed: Projection.on_book_resumed,
    decisions.NewsFlagged: Projection.on_news_flagged,
    decisions.NewsVetted: Projection.on_text_decided,
    decisions.NewsDiscarded: Projection.on_text_decided,
    verdicts.VerdictRequested: Projection.on_verdict_requested,
    verdicts.VerdictGiven: Projection.on_verdict,
    verdicts.VerdictFailed: Projection.on_verdict,
    **dict.fromkeys(get_args(QuestionEnd), Projection.on_question_ended),
    ModelStageChanged: Projection.on_model_stage_changed,
    decisions.PositionWanted: Projection.on_position_wanted,
    PredictionExpired: Projection.on_prediction_expired,
    decisions.RuleFailed: Projection.on_rule_failed,
    decisions.ConfirmationRequested: Projection.on_confirmation_requested,
    decisions.TradeApproved: Projection.on_trade_approved,
    decisions.ScheduleEnded: Projection.on_schedule_ended,
    decisions.TradeRejected: Projection.on_trade_rejected,
    decisions.BreakerTripped: Projection.on_breaker_tripped,
    decisions.BreakerReset: Projection.on_breaker_reset,
    execution.OrderRequested: Projection.on_order_requested,
    execution.CancelRequested: Projection.on_cancel_requested,
    **dict.fromkeys(get_args(execution.OrderAnswer), Projection.on_order_answered),
    **dict.fromkeys((PlacementStarted, PlacementChanged), Projection.on_placement),
    accounting.PositionChanged: Projection.on_position_changed,
    accounting.EquityMarked: Projection.on_equity_marked,
}
