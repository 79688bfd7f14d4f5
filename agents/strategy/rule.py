"""Runs the rule in the book's strategy file, and emits `PositionWanted` when it turns to another side.

A wanted position also ends when its stop or target has closed it, its time is up, or its entry is refused for good. The
rule then sees FLAT as its last position. A rule that fails opens nothing more, but the book keeps running, so that
stops, the kill switch and a corrected file still work.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import ceil
from typing import cast

import msgspec
import numpy as np

from quorum.agents.common.order import SIGN
from quorum.agents.common.position import sign
from quorum.agents.common.rejections import ends_signal
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series.define import Position
from quorum.agents.series.graph import Wanted
from quorum.agents.series.loading import printable
from quorum.agents.series.published import ABOUT
from quorum.agents.series.score import in_words
from quorum.agents.series.warmup import adopt
from quorum.agents.strategy import exits, ladders
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.runner import Answer, RuleRunner
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookResumed, ClockTicked, HistoryGiven
from quorum.schemas.events.decisions import NewsVetted, PositionWanted, TradeRejected
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.operations import AlertRaised

NOT_SHORTABLE = "its short is left out, since the instrument is not shortable"
SAME_TRADE_BARS = 3
"""Number of bars by which a signal may come earlier in the next future, and still begin the same trade."""
_NEW_WITH_EACH_BAR = "the price has passed the stop", "the price has passed the target"
"""Rejections for good that do not lock the side, since the rule's next answer may have other levels."""


def _runner(strategy: Strategy) -> RuleRunner:
    return cast("RuleRunner", strategy.runner)  # this module is on only in a book that has one


def answer(strategy: Strategy, event: Event) -> list[Event]:
    """Return what the rule has decided on this market event. Exits come first, to make room for entries."""
    runner = _runner(strategy)
    if failure := runner.failure():
        runner.start_afresh()
        return [strategy.fail(event, printable(failure))]
    answers = sorted(runner.answers(), key=lambda each: strategy.view.instruments[each.k])
    turns = {each.k: turn for each in answers if (turn := _follow(strategy, event, each))}
    return [*sorted(turns.values(), key=lambda turn: turn.position != 0)]


def _follow(strategy: Strategy, cause: Event, answer: Answer) -> PositionWanted | None:
    """Make an answer the instrument's ladder, and announce it if it is on another side."""
    k, wants, state, notes = answer.k, answer.ladder, strategy.state.rule, list[str]()
    ladder = strategy.state.ladders.of[k]
    ladders.count_bar(strategy, k)
    if wants is None:
        if answer.last == ladder.last and sign(answer.last) == state.sides[k]:
            return None
        wants = [(Wanted(answer.last), "")]
    if not strategy.shortable[k] and any(want.position < 0.0 for want, _ in wants):
        if all(want.position <= 0.0 for want, _ in wants):
            return end(strategy, cause, k, NOT_SHORTABLE, locked=-1)  # no stop or target would ever end it
        wants, notes = [each for each in wants if each[0].position > 0.0], [NOT_SHORTABLE]
    is_waiting = strategy.view.risk.constraint("roll", strategy.view.instruments[k])
    turned_from, ladder.last = state.sides[k] if is_waiting and _needs_no_fills(strategy, answer) else None, answer.last
    position = ladders.restate(strategy, k, wants)
    is_turn, minutes = sign(position) != state.sides[k], max([0.0, *[want.minutes for want, _ in wants]])
    if is_turn or minutes not in (0.0, ladder.minutes):
        _limit_time(strategy, cause, k, minutes if position else 0.0)
    if not is_turn:
        return None
    values = in_words(zip(dict(_runner(strategy).graph.shown), answer.shown, strict=True))
    turn = strategy.turn(cause, k, position, "; ".join(filter(None, (wants[0][1] if wants else "", *notes, values))))
    strategy.state.signals[k].turned_from = turned_from
    return turn


def _needs_no_fills(strategy: Strategy, answer: Answer) -> bool:
    """Return whether an answer, and the one before, mean the same in a future that is not traded yet."""
    ladder = strategy.state.ladders.of[answer.k]
    wants = [each.want for each in ladder.rungs] + [want for want, _ in answer.ladder or ()]
    has_lapsed, rests = answer.last == ladder.last, any(each.limit or each.trigger for each in wants)
    return _runner(strategy).graph.position is None and not (rests or has_lapsed)


def hand_over(strategy: Strategy, cause: Event, old: int, new: int, spread: float) -> Iterator[Event]:
    """Carry the rule's signal over to the next futures contract, whose price is higher by `spread`.

    Prices in the rule's `state` cannot be identified and shifted, so a contract in the same trade keeps its own state.
    """
    state, runner, view = strategy.state.rule, _runner(strategy), strategy.view
    side = state.sides[old] or 0
    early = view.clocks[new].age(*(strategy.state.signals[k].turned_at for k in (new, old)))
    is_same = (
        state.sides[new] == side
        and runner.graph.position is None
        and early <= SAME_TRADE_BARS * runner.bar_s * NS_PER_S
    )
    runner.hand_over(old, new, spread, with_state=not is_same)
    if runner.graph.memory is not None and side and spread and not is_same:
        text = f"{strategy.file} takes its `state` from {view.instruments[old]}; prices in it are off by {-spread:+g}"
        yield strategy.emit(AlertRaised, cause, view.instruments[new], severity="warning", text=text)
    ladders.hand_over(strategy, old, new, spread)
    state.ends_at[new] = state.ends_at[old]
    state.due = min(state.ends_at)
    position = side * (abs(strategy.state.ladders.of[new].last) or 1.0)
    why = f"as in {strategy.view.instruments[old]}, with prices moved by {spread:+g}"
    if side or state.sides[new] != side:
        yield strategy.turn(cause, new, position, why)


def _limit_time(strategy: Strategy, cause: Event, k: int, minutes: float) -> None:
    state, clock = strategy.state.rule, strategy.view.clocks[k]
    strategy.state.ladders.of[k].minutes = minutes
    if minutes or state.ends_at[k] < NEVER:
        state.ends_at[k] = clock.after(cause.observed_at, ceil(minutes * NS_PER_MIN)) if minutes else NEVER
        state.due = min(state.ends_at)


def show_book(strategy: Strategy, entry: Event) -> Iterable[Event]:
    """Bring the rule's `position` and `last` up to date with what a journal entry has changed."""
    runner = _runner(strategy)
    for k in strategy.view.changed:
        ladder = strategy.state.ladders.of[k]
        if runner.graph.position is not None:
            runner.show(k, _position(strategy, k))
        if strategy.state.rule.sides[k] is None:
            continue
        last, lapsing = ladders.last_of(strategy, k), [each for each in ladder.rungs if each.bars_left]
        if last != ladder.last or (lapsing and not all(each.want.bars for each in lapsing)):
            ladder.last = last
            runner.set_last(k, Wanted(last, bars=max((each.bars_left for each in lapsing), default=0)))
    return ()


def _position(strategy: Strategy, k: int) -> Position:
    """Return the position at any listing, or the one that is being rolled here.

    If the position was opened before the book had this rule, its last fill counts as its opening time.
    """
    view, carried = strategy.view, strategy.state.signals[k].carried
    at = next(filter(view.portfolio.quantity, view.listings[k]), None)
    if at is not None:
        known = strategy.state.exits.positions.get(view.instruments[at]) or exits.unmanaged(strategy, at)
        quantity, entry = view.portfolio.quantity(at), view.entry_price(known)
    elif carried:
        known, quantity, entry = carried.position, carried.quantity, carried.entry
    else:
        return Position()
    return Position(
        side=known.side,
        quantity=abs(float(quantity)),
        fraction=known.fraction,
        entry=float(entry),
        adds=known.increases,
        opened=view.clocks[k].minutes(np.array([known.opened_at])).item(),
    )


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """End a position that its stop, its target or a limit exit has closed. A stop entry against it goes on.

    If a halt or a vote has closed it, and no entry is left that would open it again, the rule decides afresh.
    """
    k, view, orders = strategy.lead_of[event.instrument], strategy.view, strategy.view.orders
    if event.quantity or not (order := orders.known(event.order)) or -SIGN[order.side] != strategy.state.rule.sides[k]:
        return ()
    ladder, side = strategy.state.ladders.of[k], -SIGN[order.side]
    if (against := ladder.first(-side)) and order.protects:
        ladders.keep_side(ladder, against)
        _limit_time(strategy, event, k, against.want.minutes)
        return (strategy.turn(event, k, against.want.position, "its stop entry reverses the position"),)
    if order.exit_kind == "limit_exit":
        return (end(strategy, event, k, orders.closing_reason(event.order), locked=0),)
    if orders.side_closed_by(event.order):
        return (end(strategy, event, k, orders.closing_reason(event.order)),)
    is_plain_exit = order.role == "exit" and not (view.is_left_alone(k) or event.key in view.risk.expiry.rolls)
    if is_plain_exit and ((first := ladder.first(side)) is None or ladders.has_lapsed(strategy, first)):
        return (end(strategy, event, k, "its position was closed, and it has no entry left", locked=0),)
    return ()


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """End a position whose entry will not be proposed again. One refused stop entry leaves the other side as it is."""
    k = strategy.lead_of[event.instrument]
    if not (side := strategy.state.rule.sides[k]) or not ends_signal(event):
        return ()
    locked = None if event.reason in _NEW_WITH_EACH_BAR else side
    signal, ladder = strategy.state.signals[k], strategy.state.ladders.of[k]
    other = -signal.proposed
    holds_other = other == side == _position(strategy, k).side
    may_enter_other = locked and ladder.first(other) and signal.locked != other
    if holds_other or may_enter_other:
        return ()
    return (end(strategy, event, k, f"its entry was rejected: {event.reason}", locked),)


def on_overdue(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """Let a rule that compares instruments decide without the bars that are overdue."""
    if event.observed_at < (runner := _runner(strategy)).due:
        return ()
    runner.close_step(event.observed_at)
    return answer(strategy, event)


def on_joined(strategy: Strategy, event: Event) -> Iterable[Event]:
    """Forget what the rule wanted of an instrument before it left the universe."""
    changed = map(strategy.index_of.__getitem__, strategy.view.risk.universe.changed)
    back = [k for k in changed if strategy.state.rule.sides[k] and strategy.view.is_member(k)]
    return [end(strategy, event, k, "the instrument has joined the universe again", locked=0) for k in back]


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """End positions whose time is up. The rule first sees a bar that ends with them, or it could enter again on it."""
    state, now = strategy.state.rule, event.observed_at
    if now < state.due:
        return ()
    for k, at in enumerate(state.ends_at):
        if at <= now:
            state.ends_at[k] = strategy.view.bar_due(k, now) or at
    state.due, ended = min(state.ends_at), [k for k, at in enumerate(state.ends_at) if at <= now]
    return [end(strategy, event, k, "its time is up") for k in sorted(ended, key=strategy.view.instruments.__getitem__)]


def end(strategy: Strategy, cause: Event, k: int, why: str, locked: int | None = None) -> PositionWanted:
    """Make the rule want nothing. Unless `locked` is given, its side is locked if it does not re-enter."""
    runner, side = _runner(strategy), strategy.state.rule.sides[k] or 0
    if locked is None:
        locked = 0 if runner.graph.reenters else side
    first = strategy.state.ladders.of[k].first_side or side
    runner.set_last(k, Wanted(0.0, locked=locked))
    strategy.state.ladders.of[k].last = ladders.restate(strategy, k, [(Wanted(0.0), "")])
    _limit_time(strategy, cause, k, 0.0)
    turn = strategy.turn(cause, k, 0.0, why)
    if not locked:
        _free(strategy, k, first)
    return turn


def unlock(strategy: Strategy, cause: Event, k: int) -> Iterable[Event]:
    """Let the rule's next answer count, whatever its side."""
    if side := _runner(strategy).locked_sides()[k]:
        _runner(strategy).set_last(k, Wanted(0.0))
        _free(strategy, k, side)
    return ()


def _free(strategy: Strategy, k: int, side: int) -> None:
    if strategy.book.risk.manual_trades:  # only an operator's `flat` asks
        bars = ceil(_runner(strategy).bar_s / strategy.book.features.bar_s)
        strategy.state.signals[k].freed = side, strategy.view.bars(k) + bars


def freed_side(strategy: Strategy, k: int) -> int:
    """Return the side that has ended or was unlocked since the rule's last bar, which it may return again; else 0."""
    side, until_bar = strategy.state.signals[k].freed or (0, 0)
    return side if strategy.view.bars(k) < until_bar else 0


def on_news_vetted(strategy: Strategy, event: NewsVetted) -> Iterable[Event]:
    """Let the rule see the text from the next bar on."""
    if (runner := _runner(strategy)).graph.reads_texts:
        runner.rewind()
    return ()


def on_published(strategy: Strategy, event: SeriesPublished | FundingSettled) -> Iterable[Event]:
    """Let the rule see the number from the next bar on, if it reads its series."""
    if event.name in dict((runner := _runner(strategy)).graph.series):
        runner.graph.publish(event, strategy.index_of, runner.rewind().forming)
    return ()


def on_book_changed(strategy: Strategy, event: Event) -> Iterable[Event]:
    """Name the series of which a live book has no value. A misspelled one would otherwise go unnoticed."""
    if not (runner := _runner(strategy)).graph.series:
        return ()
    missing = [name for name, known in runner.graph.known(runner.rewind().forming).items() if not known[:, ABOUT].any()]
    text = (
        f"{strategy.file} has no value of the series {', '.join(missing)[:500]} yet; unless history brings one, send it"
    )
    return [strategy.emit(AlertRaised, event, severity="info", text=text)] if missing else ()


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
    runner = _runner(strategy)
    try:
        adopt(runner.graph, tuple(strategy.index_of), event.series, runner.rewind(), event.observed_at // NS_PER_S)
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
