"""Runs the rule in the book's strategy file, and emits `PositionWanted` when it turns to another side.

A wanted position also ends when its stop or target has closed it, its time is up, or its entry is refused for good. The
rule then sees FLAT as its last position. A rule that fails opens nothing more, but the book keeps running, so that
stops, the kill switch and a corrected file still work.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from itertools import pairwise
from math import ceil, isnan, nan

import msgspec
import numpy as np

from quorum.agents.agent import NEVER, Agent, Handler, Moves, State
from quorum.agents.bulk.ahead import Ahead
from quorum.agents.features import Features
from quorum.agents.frame import Floats, Frame
from quorum.agents.orders import Orders
from quorum.agents.own_risk.define import checks_in
from quorum.agents.rules.sizing import When, proposed_again
from quorum.agents.series.define import Definition
from quorum.agents.series.evaluate import Runtime, described
from quorum.agents.series.graph import Graph, Wanted, rule_graph
from quorum.agents.series.score import in_words
from quorum.agents.series.warmup import adopt
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookResumed, ClockTicked, HistoryGiven
from quorum.schemas.events.decisions import NewsVetted, PositionWanted, RuleFailed, TradeRejected
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.fields import as_name

NOT_SHORTABLE = "it wanted short, but the instrument is not shortable"
NOT_AMENDED = (
    "The rule changed the size, stop or target of a position that was already open. An open position keeps those of"
    " its entry; to trail a stop, return FLAT when the price reaches it. With `exits.follow_rule: true`, the book"
    " follows its stop and its size."
)
TARGET_KEPT = (
    "The rule changed the target of a position that was already open. The position keeps the target of its entry; to"
    " leave at another price, set no target and return FLAT there."
)


class OwnRuleState(State, kw_only=True):
    """`due` is the time at which the next time limit ends."""

    series: dict[str, np.ndarray] = {}  # noqa: RUF012 - msgspec copies it
    """Values of the graph's nodes, and the forming bars, with one row per instrument. Written for snapshots only."""
    sides: list[int | None]
    """Side of the last `PositionWanted`, by instrument; None until the rule has answered."""
    reasons: list[str]
    ends_at: list[int]
    has_failed: bool = False
    has_warned: bool = False
    targets: dict[str, float] = msgspec.field(default_factory=dict)
    """With `exits.follow_rule`: the target that the rule last set, by instrument."""


class OwnRule(Agent[OwnRuleState]):
    """Decides which positions the book's own rule wants."""

    name = "rule"
    by_instrument = ("sides", "reasons", "ends_at")

    def __init__(self, book: Book, code: Code, runtime: Runtime, features: Features, orders: Orders) -> None:
        """Load the rule. Raises BookError if its file may not run, or does not fit the book."""
        n = len(book.instruments)
        super().__init__(book, OwnRuleState(sides=[None] * n, reasons=[""] * n, ends_at=[NEVER] * n))
        self._code, self._orders = code, orders
        self.graph = graph_of(book, code, runtime.load(code))
        self.ahead = Ahead(
            self.graph, runtime.evaluator(self.graph), lambda k, now: features.tone(features.instruments[k], now)
        )

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for whatever ends a wanted position, for texts, history and the operator's restart."""
        return {
            PositionChanged: self.on_position_changed,
            TradeRejected: self.on_trade_rejected,
            ClockTicked: self.on_clock_ticked,
            NewsVetted: self.on_news_vetted,
            HistoryGiven: self.on_history_given,
            BookResumed: self.on_book_resumed,
        }

    def wanted(self, k: int) -> Wanted:
        """Return what the rule wants for an instrument."""
        return self.ahead.wanted(k)

    # Market data

    def next_row(self, frame: Frame, lo: int) -> int:
        """Return the first row from `lo` on that may need an answer."""
        return self.ahead.next_row(frame, lo, any_change=self.book.exits.follow_rule or not self.state.has_warned)

    def answer(self, event: Event) -> list[Event]:
        """Return what the rule has decided on this market event. Exits come first, to make room for entries."""
        state = self.state
        if failure := self.ahead.failure():
            state.has_failed, state.sides = True, [None] * len(state.sides)
            self.ahead.restart(self.graph.initial(), self.graph.nothing_forming())
            return [self.emit(RuleFailed, event, file=self._code.file, error=printable(failure))]
        turns: list[PositionWanted] = []
        alerts: list[Event] = []
        for k, (reason, shown) in {k: (reason, shown) for k, reason, shown in self.ahead.changes()}.items():
            wanted = self.ahead.wanted(k)
            ignored = self._ignored(k, wanted)
            if wanted.position < 0.0 and not any(self.book.instruments[i].shortable for i in self.listings[k]):
                state.sides[k] = -1  # no stop or target would ever end it
                turns.append(self._end(event, k, NOT_SHORTABLE))
            elif side_of(wanted.position) != state.sides[k]:
                values = in_words(zip(dict(self.graph.shown), shown, strict=True))
                turns.append(self._turn(event, k, wanted, "; ".join(filter(None, (reason, values)))))
            elif ignored and not state.has_warned and wanted.position * self._orders.state.heading.item(k) > 0:
                state.has_warned = True
                alerts.append(self.emit(AlertRaised, event, severity="info", text=ignored))
        return [*sorted(turns, key=lambda turn: turn.position != 0), *alerts]

    def _ignored(self, k: int, wanted: Wanted) -> str:
        """Note a changed answer, and return what an open position would ignore of it, or an empty string."""
        if not self.book.exits.follow_rule:
            return NOT_AMENDED
        key, targets = self.book.instruments[k].id, self.state.targets
        before, targets[key] = targets.get(key, wanted.target), wanted.target + 0.0  # never -0.0; see `snapshot`
        return TARGET_KEPT if wanted.target != before else ""

    def _turn(self, cause: Event, k: int, wanted: Wanted, why: str) -> PositionWanted:
        state, key, side = self.state, self.book.instruments[k].id, side_of(wanted.position)
        reason = printable(f"{self._code.file} wants {('flat', 'long', 'short')[side]}{f': {why}' if why else ''}")
        state.sides[k], state.reasons[k] = side, reason
        state.ends_at[k] = cause.observed_at + ceil(wanted.minutes * NS_PER_MIN) if wanted.minutes else NEVER
        state.due = min(state.ends_at)
        return self.emit(PositionWanted, cause, key, instrument=key, position=wanted.position, reason=reason)

    # The end of a wanted position

    def on_position_changed(self, event: PositionChanged) -> Iterable[Event]:
        """End a position that its stop or target has closed."""
        k, side = self.lead_of[event.instrument], self._orders.side_protected_by(event.order)
        if event.quantity or not side or side != self.state.sides[k]:
            return ()
        return (self._end(event, k, self._orders.closed_by(event.order)),)

    def on_trade_rejected(self, event: TradeRejected) -> Iterable[Event]:
        """End a position whose entry will not be proposed again."""
        k = self.lead_of[event.instrument]
        is_final = proposed_again(event.reason) is When.NEW_GROUNDS
        if not self.state.sides[k] or event.request or event.adds or not is_final:
            return ()
        return (self._end(event, k, f"its entry was rejected: {event.reason}"),)

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """End positions whose time is up."""
        ended = [k for k, at in enumerate(self.state.ends_at) if at <= event.observed_at]
        return [self._end(event, k, "its time is up") for k in ended]

    def _end(self, cause: Event, k: int, why: str) -> PositionWanted:
        values, forming = self.ahead.settled()
        values[k, self.graph.offsets[-2] :] = wanted = Wanted(position=0.0, spent=self.state.sides[k] or 0.0)
        self.ahead.restart(values, forming)
        return self._turn(cause, k, wanted, why)

    # Other events

    def on_news_vetted(self, event: NewsVetted) -> Iterable[Event]:
        """Let the rule see the text from the next bar on."""
        if self.graph.reads_texts:
            self.ahead.settled()
        return ()

    def on_history_given(self, event: HistoryGiven) -> Iterable[Event]:
        """Start indicators that are still warming up from history. The rule is first called on the next bar."""
        if not event.series:
            return ()
        if self.state.has_failed:
            text = f"{self._code.file} has failed; correct it or resume the book, then send the history again"
            return (self.refusal(event, text),)
        try:
            adopt(self.graph, tuple(self.index_of), event.series, self.ahead.settled(), event.observed_at // NS_PER_S)
        except (ValueError, msgspec.DecodeError):
            text = f"the history was computed for other settings, so {self._code.file} warms up on live bars"
            return (self.refusal(event, text),)
        return ()

    def on_book_resumed(self, event: BookResumed) -> Iterable[Event]:
        """Restart a failed rule. Its state was reset when it failed."""
        self.state.has_failed = False
        return ()

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the state. Processors differ in the sign of a NaN, and compilers in that of a zero."""
        parts = self._parts(*self.ahead.settled())
        self.state.series = {key: np.where(np.isnan(part), nan, part + 0.0) for key, part in parts.items()}
        return super().snapshot()

    def _moved(self, saved: OwnRuleState, moves: Moves) -> OwnRuleState:
        """Keep every series that the rule still uses, so that an edit does not make it warm up again."""
        values, forming = self.graph.initial(), self.graph.nothing_forming()
        for key, part in self._parts(values, forming).items():
            if key in saved.series:
                moves.rows(saved.series[key], part)
        self.ahead.restart(values, forming)
        state = super()._moved(saved, moves)
        state.sides = [None if isnan(self.ahead.wanted(k).position) else side for k, side in enumerate(state.sides)]
        state.due = min(state.ends_at)
        return state

    def adapt(self, before: Book) -> None:
        """Start a failed rule again if it has changed."""
        self.state.has_failed &= before.strategy == self.book.strategy

    def _parts(self, values: Floats, forming: Floats) -> dict[str, Floats]:
        """Return views of the state's parts, by their keys."""
        graph = self.graph
        stages = [f"bars {graph.timeframes[0]}", f"in step {graph.in_step}", *map(str, graph.timeframes[1:])]
        nodes = (values[:, lo:hi] for lo, hi in pairwise(graph.offsets))
        return dict(zip((*graph.keys, *stages), (*nodes, *forming), strict=True))


def rule_in(code: Code, defined: Mapping[str, object]) -> Definition:
    """Return the rule among what a file defines. Raises BookError unless there is exactly one."""
    rules = [each for each in defined.values() if isinstance(each, Definition) and each.role == "rule"]
    if len(rules) != 1:
        raise BookError(f"{code.file}: has {len(rules)} functions marked with @rule; mark exactly one")
    return rules[0]


def graph_of(book: Book, code: Code, defined: Mapping[str, object]) -> Graph:
    """Return the graph of a file's rule for a book. Raises BookError if they do not fit."""
    if checks_in(defined) and code != book.risk.code:
        raise BookError(f"{code.file}: its @risk_check and @breaker functions run only if it is named as risk.code")
    rule, instruments = rule_in(code, defined), [each.id for each in book.instruments]
    try:
        return rule_graph(rule, book.strategy.settings, instruments, book.features.bar_s)
    except Exception as error:  # noqa: BLE001 - whatever a user's formula raises
        raise BookError(f"{code.file}: {described(error)}") from None


def side_of(position: float) -> int:
    """Return 1 for a long position, -1 for a short one, else 0."""
    return (position > 0.0) - (position < 0.0)


def printable(text: str) -> str:
    """Return a user's text as an event may hold it. The address of an object would differ in an audit."""
    return as_name(re.sub(r" at 0x[0-9a-fA-F]+", "", text))
