"""Reviews the closed trades, proposes lessons, and keeps those in force for risk to check.

A lesson only ever refuses the strategy's entries. It always expires, because the trades that it refuses can no longer
prove it wrong.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorum.agents.common.snapshot import NEVER
from quorum.agents.memory.agent import Memory
from quorum.agents.memory.conditions import case_of
from quorum.agents.memory.search import Case, search
from quorum.agents.memory.status import Lesson
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import name_of
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lessons import (
    Ending,
    LessonApplied,
    LessonApproved,
    LessonDismissed,
    LessonEnded,
    LessonProposed,
    LossesSearched,
    ReviewRequested,
    TradesReviewed,
)
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.trades import TradeClosed
from quorum.schemas.fields import LATEST_NS

NEW_TRADES_PCT = 10
"""Share of the trades that must be new for another search. Each search is another chance for a false lesson."""


def adapt(memory: Memory, before: Book) -> None:
    """Allow a search at once under new settings, and cancel a review that they no longer call for."""
    if before.lessons != memory.book.lessons:
        memory.state.lessons.missing = 0
    if not memory.book.lessons.learn or before.lessons.every_hours != memory.book.lessons.every_hours:
        memory.state.lessons.review_at = NEVER
        _reset_due(memory)


def cases(memory: Memory) -> list[Case]:
    """Return the trades that a search reads, oldest first."""
    closed = memory.state.history
    return [case_of(closed[index]) for index in range(len(closed))[-memory.book.lessons.window_trades :]]


# Reviews


def on_trade_closed(memory: Memory, event: TradeClosed) -> tuple[Event, ...]:
    """Schedule a review for the end of the current interval."""
    state = memory.state.lessons
    if not memory.book.lessons.learn:
        return ()
    state.missing = max(0, state.missing - 1)
    if memory.book.lessons.every_hours and state.review_at == NEVER:
        every = memory.book.lessons.every_hours * 60 * NS_PER_MIN
        state.review_at = (event.observed_at // every + 1) * every
        _reset_due(memory)
    return ()


def on_clock_ticked(memory: Memory, event: ClockTicked) -> list[Event]:
    """End the lessons that have expired, and review the trades if that is due."""
    now, state = event.observed_at, memory.state.lessons
    if now < state.due:
        return []
    expired = [key for key, lesson in state.lessons.items() if lesson.proposal.expires_at <= now]
    answers = [_end(memory, event, key, "expired") for key in expired]
    if state.review_at <= now:
        state.review_at = NEVER
        answers += _review(memory, event)
    return answers


def on_review_requested(memory: Memory, event: ReviewRequested) -> list[Event]:
    """Review the trades now."""
    if not memory.book.lessons.learn:
        return [memory.refusal(event, "the book does not learn; set `lessons.learn: true`")]
    return list(_review(memory, event))


def _review(memory: Memory, cause: Event) -> Iterator[Event]:
    returns = memory.state.trades.closed.facts["return_pct"][-memory.book.lessons.window_trades :]
    missing = max(memory.state.lessons.missing, memory.book.lessons.fewest_trades - len(returns))
    losses = len(returns[returns <= 0.0])
    yield memory.emit(TradesReviewed, cause, trades=len(returns), losses=losses, missing=missing)
    if not missing:
        yield from _search(memory, cause, cases(memory))
    _reset_due(memory)


def _search(memory: Memory, cause: Event, trades: list[Case]) -> Iterator[Event]:
    state = memory.state.lessons
    state.missing = len(trades) * NEW_TRADES_PCT // 100
    state.dismissed = [(until, conditions) for until, conditions in state.dismissed if until > cause.observed_at]
    known = [*memory.book.lessons.avoid, *(conditions for _, conditions in state.dismissed)]
    known += [lesson.proposal.conditions for lesson in state.lessons.values()]
    tried, findings = search(trades, memory.book.lessons, known)
    passed = [finding for finding in findings if not finding.objection]
    yield memory.emit(LossesSearched, cause, tried=tried, tested=len(findings), passed=len(passed))
    for conditions, samples, p_value, _ in passed:
        proposal = memory.emit(
            LessonProposed,
            cause,
            conditions=conditions,
            samples=samples,
            p_value=p_value,
            expires_at=_expiry(memory, cause),
        )
        state.lessons[proposal.id] = Lesson(proposal)
        yield proposal
        if memory.book.lessons.trust:
            yield _apply(memory, cause, proposal.id)
        fate = "is in force" if memory.book.lessons.trust else "waits for approval"
        text = f"a lesson against {name_of(conditions)} {fate}; see `quorum control pending {memory.book.name}`"
        yield memory.emit(AlertRaised, cause, severity="info", text=text)


# Operators


def on_lesson_approved(memory: Memory, event: LessonApproved) -> list[Event]:
    """Put a waiting lesson in force."""
    lesson = memory.state.lessons.lessons.get(event.lesson)
    if lesson is None or lesson.status != "waiting" or lesson.proposal.expires_at <= event.observed_at:
        return [memory.refusal(event, f"lesson {event.lesson} is in force already, has ended, or is unknown")]
    return [_apply(memory, event, event.lesson, event.operator)]


def on_lesson_dismissed(memory: Memory, event: LessonDismissed) -> list[Event]:
    """End a lesson, and keep it from being proposed again."""
    lesson = memory.state.lessons.lessons.get(event.lesson)
    if lesson is None:
        return [memory.refusal(event, f"lesson {event.lesson} has ended or is unknown")]
    memory.state.lessons.dismissed.append((_expiry(memory, event), lesson.proposal.conditions))
    return [_end(memory, event, event.lesson, "dismissed")]


def on_book_changed(memory: Memory, event: BookChanged) -> list[Event]:
    """End all lessons if the book no longer learns."""
    return (
        []
        if memory.book.lessons.learn
        else [_end(memory, event, key, "turned off") for key in list(memory.state.lessons.lessons)]
    )


def _apply(memory: Memory, cause: Event, key: str, operator: str = "") -> Event:
    memory.state.lessons.lessons[key].status = "in force"
    return memory.emit(LessonApplied, cause, lesson=key, operator=operator)


def _end(memory: Memory, cause: Event, key: str, reason: Ending) -> Event:
    del memory.state.lessons.lessons[key]
    _reset_due(memory)
    return memory.emit(LessonEnded, cause, lesson=key, reason=reason)


def _expiry(memory: Memory, cause: Event) -> int:
    return min(cause.observed_at + memory.book.lessons.ttl_days * NS_PER_DAY, LATEST_NS - 1)


def _reset_due(memory: Memory) -> None:
    state = memory.state.lessons
    state.due = min([state.review_at, *(lesson.proposal.expires_at for lesson in state.lessons.values())])
