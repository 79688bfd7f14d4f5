"""Manages lessons: rules learned from closed trades that block a kind of entry which has lost repeatedly.

A lesson can only refuse the strategy's entries. It always expires, because blocked trades cannot prove it wrong.
"""

from quorum.agents.desk import Desk
from quorum.agents.memory.conditions import case_of
from quorum.agents.memory.recall import history_of
from quorum.agents.memory.search import TradeCase, search
from quorum.agents.state.memory import Lesson
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import name_of
from quorum.schemas.events.lessons import (
    Ending,
    LessonApplied,
    LessonApproved,
    LessonDismissed,
    LessonEnded,
    LessonProposed,
    LossesSearched,
    TradesReviewed,
)
from quorum.schemas.fields import LATEST_NS

NEW_TRADES_PCT = 10
"""Share of the trades that must be new for another search. Each search is another chance for a false lesson."""


def adapt(desk: Desk, before: Book) -> None:
    """Adapt the reviews of closed trades to new settings, and end all lessons if learning is off."""
    # With other settings, a search need not wait for new trades.
    if before.lessons != desk.book.lessons:
        desk.memory.lessons.missing = 0
    if not desk.book.lessons.learn or before.lessons.every_hours != desk.book.lessons.every_hours:
        desk.memory.lessons.review_at = NEVER
        _reset_due(desk)

    if not desk.book.lessons.learn:
        for key in list(desk.memory.lessons.lessons):
            _end(desk, key, "turned off")


def cases(desk: Desk) -> list[TradeCase]:
    """Return the closed trades that are searched for losing patterns, oldest first."""
    closed = history_of(desk)
    return [case_of(closed[index]) for index in range(len(closed))[-desk.book.lessons.window_trades :]]


# Reviews


def schedule_review(desk: Desk) -> None:
    """Count a closed trade towards the next search for losing patterns, and schedule that for the interval's end."""
    state = desk.memory.lessons
    if not desk.book.lessons.learn:
        return
    state.missing = max(0, state.missing - 1)
    if desk.book.lessons.every_hours and state.review_at == NEVER:
        every = desk.book.lessons.every_hours * 60 * NS_PER_MIN
        state.review_at = (desk.now // every + 1) * every
        _reset_due(desk)


def on_timer(desk: Desk) -> None:
    """Expire old lessons (learned blocks on losing entries), and search the closed trades for new ones
    if that is due.
    """
    state = desk.memory.lessons
    for key in [key for key, lesson in state.lessons.items() if lesson.proposal.expires_at <= desk.now]:
        _end(desk, key, "expired")
    if state.review_at <= desk.now:
        state.review_at = NEVER
        _review(desk)


def review_now(desk: Desk) -> None:
    """Search the closed trades for losing patterns at an operator's request. Refuse if `lessons.learn` is off."""
    if desk.book.lessons.learn:
        _review(desk)
    else:
        desk.refuse("the book does not learn; set `lessons.learn: true`")


def _review(desk: Desk) -> None:
    """Count the recent closed trades, and search them for losing patterns if there are enough, and enough new ones."""
    returns = history_of(desk).stored.facts["return_pct"][-desk.book.lessons.window_trades :]
    missing = max(desk.memory.lessons.missing, desk.book.lessons.fewest_trades - len(returns))
    losses = len(returns[returns <= 0.0])
    desk.emit(TradesReviewed, desk.book.name, desk.cause, trades=len(returns), losses=losses, missing=missing)
    if not missing:
        _search(desk, cases(desk))
    _reset_due(desk)


def _search(desk: Desk, trades: list[TradeCase]) -> None:
    """Search closed trades for losing patterns, and propose a lesson against each that passes the test."""
    state = desk.memory.lessons
    # This many trades must close before the next search.
    state.missing = len(trades) * NEW_TRADES_PCT // 100

    # What is already avoided, proposed or dismissed is not proposed again.
    state.dismissed = [(until, conditions) for until, conditions in state.dismissed if until > desk.now]
    known = [*desk.book.lessons.avoid, *(conditions for _, conditions in state.dismissed)]
    known += [lesson.proposal.conditions for lesson in state.lessons.values()]

    tried, findings = search(trades, desk.book.lessons, known)
    passed = [finding for finding in findings if not finding.objection]
    desk.emit(LossesSearched, desk.book.name, desk.cause, tried=tried, tested=len(findings), passed=len(passed))

    for conditions, samples, p_value, _ in passed:
        proposal = desk.emit(
            LessonProposed,
            desk.book.name,
            desk.cause,
            conditions=conditions,
            samples=samples,
            p_value=p_value,
            expires_at=_expiry(desk),
        )
        state.lessons[proposal.id] = Lesson(proposal)
        if desk.book.lessons.trust:
            _apply(desk, proposal.id)

        fate = "is in force" if desk.book.lessons.trust else "waits for approval"
        text = f"a lesson against {name_of(conditions)} {fate}; see `quorum control pending {desk.book.name}`"
        desk.alert("info", text)


# Operators


def approve(desk: Desk, event: LessonApproved) -> None:
    """Activate a proposed lesson, so that the kind of losing entry that it describes is refused from now on."""
    lesson = desk.memory.lessons.lessons.get(event.lesson)
    if lesson is None or lesson.status != "waiting" or lesson.proposal.expires_at <= desk.now:
        desk.refuse(f"lesson {event.lesson} is in force already, has ended, or is unknown")
        return
    _apply(desk, event.lesson, event.operator)


def dismiss(desk: Desk, event: LessonDismissed) -> None:
    """Discard a lesson (a learned block on a kind of losing entry), and keep it from being proposed again."""
    lesson = desk.memory.lessons.lessons.get(event.lesson)
    if lesson is None:
        desk.refuse(f"lesson {event.lesson} has ended or is unknown")
        return
    desk.memory.lessons.dismissed.append((_expiry(desk), lesson.proposal.conditions))
    _end(desk, event.lesson, "dismissed")


def _apply(desk: Desk, key: str, operator: str = "") -> None:
    desk.memory.lessons.lessons[key].status = "in force"
    desk.emit(LessonApplied, desk.book.name, desk.cause, lesson=key, operator=operator)


def _end(desk: Desk, key: str, reason: Ending) -> None:
    del desk.memory.lessons.lessons[key]
    _reset_due(desk)
    desk.emit(LessonEnded, desk.book.name, desk.cause, lesson=key, reason=reason)


def _expiry(desk: Desk) -> int:
    return min(desk.now + desk.book.lessons.ttl_days * NS_PER_DAY, LATEST_NS - 1)


def _reset_due(desk: Desk) -> None:
    state = desk.memory.lessons
    state.due = min([state.review_at, *(lesson.proposal.expires_at for lesson in state.lessons.values())])
