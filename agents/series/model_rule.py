"""Turns the answers of the book's `@model` into `PositionWanted`. The model runs elsewhere; its file is never loaded.

Only an answer with another side or, with `exits.follow_rule`, another size changes what is wanted, so a replay may
leave out the others. A live answer expires, so a model that falls silent opens nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from quorum.agents.agent import NEVER, Agent, Handler, Moves, State
from quorum.agents.features import BARS, Features
from quorum.agents.orders import Orders
from quorum.agents.own_rule import side_of
from quorum.agents.rules.sizing import When, proposed_again
from quorum.agents.series.graph import Wanted
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_sha256
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookResumed, ClockTicked, HistoryGiven
from quorum.schemas.events.decisions import PositionWanted, RuleFailed, TradeRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.predictions import PositionPredicted, PredictionExpired, PredictionFailed
from quorum.schemas.fields import as_name

MISSED_BARS = 2
"""Number of bars without an answer that raise an alert. The answer to the latest one may be on its way."""


class Answered(msgspec.Struct):
    """What is known of the model's answers for one instrument."""

    position: float = 0.0
    spent: int = 0
    """Side whose trade has ended. It counts as flat until the model answers something else."""
    bar_at: int = 0
    """When the bar of the last answer was observed."""
    bars: float = 0.0
    """Number of bars that the book had seen at the last answer."""
    due: int = NEVER
    """When the answer expires; after that, when to count the missed bars again."""
    is_warming_up: bool = False


class ModelRuleState(State, kw_only=True):
    """`due` is the earliest of `answers`."""

    model_sha256: str
    sides: list[int | None]
    """Side of the last `PositionWanted`, by instrument; None without a valid answer."""
    reasons: list[str]
    answers: list[Answered]
    has_failed: bool = False


class ModelRule(Agent[ModelRuleState]):
    """Decides which positions the book's model wants."""

    name = "model"
    by_instrument = ("sides", "reasons", "answers")

    def __init__(self, book: Book, code: Code, features: Features, orders: Orders) -> None:
        """Start without answers."""
        n, digest = len(book.instruments), model_sha256(book, code)
        answers = [Answered() for _ in range(n)]
        super().__init__(book, ModelRuleState(model_sha256=digest, sides=[None] * n, reasons=[""] * n, answers=answers))
        self._file, self._features, self._orders = code.file, features, orders

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for answers, for their absence, and for whatever ends a wanted position."""
        return {
            PositionPredicted: self.on_position_predicted,
            PredictionFailed: self.on_prediction_failed,
            BookChanged: self.on_started,
            HistoryGiven: self.on_started,
            BookResumed: self.on_book_resumed,
            ClockTicked: self.on_clock_ticked,
            PositionChanged: self.on_position_changed,
            TradeRejected: self.on_trade_rejected,
        }

    def wanted(self, k: int) -> Wanted:
        """Return the position to which the model last turned or, with `exits.follow_rule`, its latest."""
        return Wanted(self.state.answers[k].position if self.state.sides[k] else 0.0)

    # Answers

    def on_position_predicted(self, event: PositionPredicted) -> Iterable[Event]:
        """Follow an answer, unless it is another model's, has expired, or was overtaken."""
        state, k = self.state, self.index_of.get(event.key)
        if k is None or state.has_failed or event.model_sha256 != state.model_sha256:
            return ()
        last, expires_at = state.answers[k], event.expires_at or NEVER
        if event.occurred_at < last.bar_at or expires_at <= event.observed_at:
            return ()
        last.bar_at = event.occurred_at
        self._await(k, expires_at)
        was_warming_up, last.is_warming_up = last.is_warming_up, event.position is None
        if event.position is None:
            text = (
                f"{self._file} opens and closes nothing on {event.key} until all its features have a value"
                f" ({event.features}); `quorum live --warm-up` skips the wait"
            )
            alerts = [] if was_warming_up else [self.emit(AlertRaised, event, severity="warning", text=text)]
            return [*alerts, *self._expire(event, k)]
        if side_of(event.position) != last.spent:
            last.spent = 0
        position = 0.0 if last.spent else event.position
        if self.book.exits.follow_rule and side_of(position) == state.sides[k]:
            last.position = position
        return () if side_of(position) == state.sides[k] else (self._turn(event, k, position, event.features),)

    def on_prediction_failed(self, event: PredictionFailed) -> Iterable[Event]:
        """Ignore the model until it changes or an operator resumes the book."""
        state = self.state
        if state.has_failed or event.model_sha256 != state.model_sha256:
            return ()
        state.has_failed, state.sides = True, [None] * len(state.sides)
        for k in range(len(state.sides)):
            self._await(k, NEVER)
        return (self.emit(RuleFailed, event, file=self._file, error=event.error),)

    def _turn(self, cause: Event, k: int, position: float, why: str) -> Event:
        state, key, side = self.state, self.book.instruments[k].id, side_of(position)
        reason = as_name(f"{self._file} wants {('flat', 'long', 'short')[side]}: {why}".removesuffix(": "))
        state.sides[k], state.reasons[k], state.answers[k].position = side, reason, position
        return self.emit(PositionWanted, cause, key, instrument=key, position=position, reason=reason)

    # Missing answers

    def on_started(self, event: BookChanged | BookResumed | HistoryGiven) -> Iterable[Event]:
        """Await answers from now on, so that a model that never starts is noticed. None is owed for history."""
        for k, side in enumerate(self.state.sides):
            if side is None and not self.state.has_failed:
                self._await(k, event.observed_at + self.book.features.bar_s * NS_PER_S)
        return ()

    def on_book_resumed(self, event: BookResumed) -> Iterable[Event]:
        """Listen to a failed model again."""
        had_failed, self.state.has_failed = self.state.has_failed, False
        return self.on_started(event) if had_failed else ()

    def on_clock_ticked(self, event: ClockTicked) -> Iterator[Event]:
        """Drop expired answers. Alert once if bars keep closing; while the market is shut, no answer is owed."""
        state, now = self.state, event.observed_at
        for k, last in enumerate(state.answers):
            if last.due <= now:
                yield from self._expire(event, k)
                last.due = now + self.book.features.bar_s * NS_PER_S
                if (missed := self._features.state.rows.item(k, BARS) - last.bars) >= MISSED_BARS:
                    last.due = NEVER
                    text = (
                        f"{self._file} has not answered for {missed:.0f} bars of {self.book.instruments[k].id}."
                        " Until it does, it opens and closes nothing, and positions keep their stops; check the gateway"
                    )
                    yield self.emit(AlertRaised, event, severity="critical", text=text)
                state.due = min(each.due for each in state.answers)

    def _await(self, k: int, due: int) -> None:
        answers = self.state.answers
        answers[k].bars, answers[k].due = self._features.state.rows.item(k, BARS), due
        self.state.due = min(each.due for each in answers)

    def _expire(self, cause: Event, k: int) -> Iterable[Event]:
        side, self.state.sides[k] = self.state.sides[k], None
        return () if side is None else (self.emit(PredictionExpired, cause, self.book.instruments[k].id),)

    # The end of a wanted position

    def on_position_changed(self, event: PositionChanged) -> Iterable[Event]:
        """End a position that its stop or target has closed, even while the model is silent."""
        k, side = self.lead_of[event.instrument], self._orders.side_protected_by(event.order)
        if event.quantity or not side or side != side_of(self.state.answers[k].position):
            return ()
        return self._end(event, k, self._orders.closed_by(event.order))

    def on_trade_rejected(self, event: TradeRejected) -> Iterable[Event]:
        """End a position whose entry will not be proposed again."""
        k = self.lead_of[event.instrument]
        is_final = proposed_again(event.reason) is When.NEW_GROUNDS
        if not self.state.sides[k] or event.request or event.adds or not is_final:
            return ()
        return self._end(event, k, f"its entry was rejected: {event.reason}")

    def _end(self, cause: Event, k: int, why: str) -> Iterable[Event]:
        last = self.state.answers[k]
        last.spent = side_of(last.position)
        return (self._turn(cause, k, 0.0, why),) if self.state.sides[k] else ()

    def _moved(self, saved: ModelRuleState, moves: Moves) -> ModelRuleState:
        """Drop the answers of another model. A side that was stopped out stays spent."""
        state = super()._moved(saved, moves)
        if state.model_sha256 != self.state.model_sha256:
            state.model_sha256, state.has_failed = self.state.model_sha256, False
            state.sides = [None] * len(state.sides)
        state.due = min(each.due for each in state.answers)
        return state
