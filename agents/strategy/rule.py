"""Runs the rule in the book's strategy file, and emits `PositionWanted` when it turns to another side.

A wanted position also ends when its stop or target has closed it, its time is up, or its entry is refused for good. The
rule then sees FLAT as its last position. A rule that fails opens nothing more, but the book keeps running, so that
stops, the kill switch and a corrected file still work.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import ceil
from typing import cast

import msgspec

from quorum.agents.common.position import sign
from quorum.agents.common.sizing import ends_signal
from quorum.agents.common.snapshot import NEVER
from quorum.agents.frame import Frame
from quorum.agents.series.graph import Wanted
from quorum.agents.series.loading import printable
from quorum.agents.series.score import in_words
from quorum.agents.series.warmup import adopt
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.ahead import Ahead
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookResumed, ClockTicked, HistoryGiven
from quorum.schemas.events.decisions import NewsVetted, PositionWanted, TradeRejected
from quorum.schemas.events.operations import AlertRaised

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


def _ahead(strategy: Strategy) -> Ahead:
    return cast("Ahead", strategy.ahead)  # this module is on only in a book that has one


def next_row(strategy: Strategy, frame: Frame, lo: int) -> int:
    """Return the first row from `lo` on that may need an answer."""
    return _ahead(strategy).next_row(
        frame, lo, any_change=strategy.book.exits.follow_rule or not strategy.state.rule.has_warned
    )


def answer(strategy: Strategy, event: Event) -> list[Event]:
    """Return what the rule has decided on this market event. Exits come first, to make room for entries."""
    state, ahead = strategy.state.rule, _ahead(strategy)
    if failure := ahead.failure():
        ahead.restart(ahead.graph.initial(), ahead.graph.nothing_forming())
        return [strategy.fail(event, printable(failure))]
    turns: list[PositionWanted] = []
    alerts: list[Event] = []
    for k, (reason, shown) in {k: (reason, shown) for k, reason, shown in ahead.changes()}.items():
        wanted = ahead.wanted(k)
        ignored = _ignored(strategy, k, wanted)
        if wanted.position < 0.0 and not strategy.shortable[k]:
            state.sides[k] = -1  # no stop or target would ever end it
            turns.append(_end(strategy, event, k, NOT_SHORTABLE))
        elif sign(wanted.position) != state.sides[k]:
            values = in_words(zip(dict(ahead.graph.shown), shown, strict=True))
            turns.append(_turn(strategy, event, k, wanted, "; ".join(filter(None, (reason, values)))))
        elif ignored and not state.has_warned and wanted.position * strategy.view.orders.sides[k] > 0:
            state.has_warned = True
            alerts.append(strategy.emit(AlertRaised, event, severity="info", text=ignored))
    return [*sorted(turns, key=lambda turn: turn.position != 0), *alerts]


def _ignored(strategy: Strategy, k: int, wanted: Wanted) -> str:
    """Note a changed answer, and return what an open position would ignore of it, or an empty string."""
    if not strategy.book.exits.follow_rule:
        return NOT_AMENDED
    key, targets = strategy.book.instruments[k].id, strategy.state.rule.targets
    before, targets[key] = targets.get(key, wanted.target), wanted.target + 0.0  # never -0.0; see `snapshot`
    return TARGET_KEPT if wanted.target != before else ""


def _turn(strategy: Strategy, cause: Event, k: int, wanted: Wanted, why: str) -> PositionWanted:
    state, clock = strategy.state.rule, strategy.view.clocks[k]
    state.ends_at[k] = clock.after(cause.observed_at, ceil(wanted.minutes * NS_PER_MIN)) if wanted.minutes else NEVER
    state.due = min(state.ends_at)
    return strategy.turn(cause, k, wanted.position, why)


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """End a position that its stop or target has closed."""
    k, side = strategy.lead_of[event.instrument], strategy.view.orders.side_protected_by(event.order)
    if event.quantity or not side or side != strategy.state.rule.sides[k]:
        return ()
    return (_end(strategy, event, k, strategy.view.orders.closed_by(event.order)),)


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """End a position whose entry will not be proposed again."""
    k = strategy.lead_of[event.instrument]
    if not strategy.state.rule.sides[k] or not ends_signal(event):
        return ()
    return (_end(strategy, event, k, f"its entry was rejected: {event.reason}"),)


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """End positions whose time is up."""
    if event.observed_at < strategy.state.rule.due:
        return ()
    ended = [k for k, at in enumerate(strategy.state.rule.ends_at) if at <= event.observed_at]
    return [_end(strategy, event, k, "its time is up") for k in ended]


def _end(strategy: Strategy, cause: Event, k: int, why: str) -> PositionWanted:
    ahead = _ahead(strategy)
    values, forming = ahead.rewind()
    values[k, ahead.graph.offsets[-2] :] = wanted = Wanted(position=0.0, locked=strategy.state.rule.sides[k] or 0.0)
    ahead.restart(values, forming)
    return _turn(strategy, cause, k, wanted, why)


def on_news_vetted(strategy: Strategy, event: NewsVetted) -> Iterable[Event]:
    """Let the rule see the text from the next bar on."""
    if (ahead := _ahead(strategy)).graph.reads_texts:
        ahead.rewind()
    return ()


def on_history_given(strategy: Strategy, event: HistoryGiven) -> Iterable[Event]:
    """Start indicators that are still warming up from history. The rule is first called on the next bar."""
    if not event.series:
        return ()
    if strategy.state.rule.has_failed:
        text = f"{strategy.file} has failed; correct it or resume the book, then send the history again"
        return (strategy.refusal(event, text),)
    if strategy.state.rule.shares:
        text = f"{strategy.file} counts in shares from before a split, unlike history, so it warms up on live bars"
        return (strategy.refusal(event, text),)
    ahead = _ahead(strategy)
    try:
        adopt(ahead.graph, tuple(strategy.index_of), event.series, ahead.rewind(), event.observed_at // NS_PER_S)
    except (ValueError, msgspec.DecodeError):
        text = f"the history was computed for other settings, so {strategy.file} warms up on live bars"
        return (strategy.refusal(event, text),)
    return ()


def on_book_resumed(strategy: Strategy, event: BookResumed) -> Iterable[Event]:
    """Restart a failed rule. Its state was reset when it failed."""
    strategy.state.rule.has_failed = False
    return ()


def adapt(strategy: Strategy, before: Book) -> None:
    """Start a failed rule again if it has changed."""
    strategy.state.rule.has_failed &= before.strategy == strategy.book.strategy
