"""Manages lessons: rules learned from closed trades that block a kind of entry which has lost repeatedly.

A lesson can only block the strategy's entries. It always expires, because blocked trades cannot prove it wrong.
"""

from quorum.agents.desk import Desk
from quorum.agents.memory.conditions import case_of
from quorum.agents.memory.recall import history_of
from quorum.agents.memory.search import LosingPattern, TradeCase, find_losing_patterns
from quorum.agents.state.memory import Dismissal, Lesson, LessonsState
from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import LessonSettings, name_of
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
"""This share of the trades must be new for another search. Each search is another chance for a false lesson."""


def on_settings(desk: Desk, old_book: Book) -> None:
    """Adapt the search for losing patterns to new settings, and end all learned lessons if learning is off."""
    state = desk.memory.lessons
    settings = desk.book.lessons

    # With other settings, the same trades may give another result, so a search need not wait for new ones.
    if old_book.lessons != settings:
        state.trades_until_search = 0

    # The next closed trade schedules a review again, if the new settings want one.
    if not settings.learn or old_book.lessons.every_hours != settings.every_hours:
        state.review_at = NEVER
        _reset_timer(state)

    if not settings.learn:
        for lesson_id in list(state.open_lessons):
            _end_lesson(desk, lesson_id, "turned off")


def trades_in_window(desk: Desk) -> list[TradeCase]:
    """Return the latest closed trades, which are searched for losing patterns, oldest first."""
    history = history_of(desk)
    latest_indices = range(len(history))[-desk.book.lessons.window_trades :]
    return [case_of(history[index]) for index in latest_indices]


# Reviews


def count_closed_trade(state: LessonsState, settings: LessonSettings, now: int) -> None:
    """Count a closed trade towards the next search for losing patterns, and schedule that for the interval's end."""
    if not settings.learn:
        return
    state.trades_until_search = max(0, state.trades_until_search - 1)
    if settings.every_hours and state.review_at == NEVER:
        interval_ns = settings.every_hours * 60 * NS_PER_MIN
        state.review_at = (now // interval_ns + 1) * interval_ns
        _reset_timer(state)


def on_timer(desk: Desk) -> None:
    """End the expired lessons (learned blocks on losing entries), and look for new ones if a review is due."""
    state = desk.memory.lessons
    for lesson_id, lesson in list(state.open_lessons.items()):
        if lesson.proposal.expires_at <= desk.now:
            _end_lesson(desk, lesson_id, "expired")
    if state.review_at <= desk.now:
        state.review_at = NEVER
        _review_trades(desk)


def review_on_request(desk: Desk) -> None:
    """Search the closed trades for losing patterns at an operator's request. Refuse if `lessons.learn` is off."""
    if desk.book.lessons.learn:
        _review_trades(desk)
    else:
        desk.refuse("lessons_off")


def _review_trades(desk: Desk) -> None:
    """Count the recent closed trades, and search them for losing patterns if there are enough, and enough new ones."""
    state = desk.memory.lessons
    settings = desk.book.lessons
    returns_pct = history_of(desk).stored.rows["return_pct"][-settings.window_trades :]
    loss_count = len(returns_pct[returns_pct <= 0.0])
    trades_needed = max(state.trades_until_search, settings.fewest_trades - len(returns_pct))
    desk.emit(
        TradesReviewed, desk.book.name, desk.cause, trades=len(returns_pct), losses=loss_count, missing=trades_needed
    )

    if trades_needed == 0:
        _search_for_lessons(desk, trades_in_window(desk))
    _reset_timer(state)


def _search_for_lessons(desk: Desk, trades: list[TradeCase]) -> None:
    """Search closed trades for losing patterns, and propose a lesson against each that passes the test."""
    state = desk.memory.lessons
    settings = desk.book.lessons

    # Each search is another chance for a false lesson, so the next one waits for new trades.
    state.trades_until_search = len(trades) * NEW_TRADES_PCT // 100

    # What is already avoided, dismissed or proposed is not proposed again.
    state.dismissed = [dismissal for dismissal in state.dismissed if dismissal.expires_at > desk.now]
    known_lessons = [
        *settings.avoid,
        *(dismissal.conditions for dismissal in state.dismissed),
        *(lesson.proposal.conditions for lesson in state.open_lessons.values()),
    ]

    groups_tried, patterns = find_losing_patterns(trades, settings, known_lessons)
    confirmed = [pattern for pattern in patterns if not pattern.objection]
    desk.emit(
        LossesSearched, desk.book.name, desk.cause, tried=groups_tried, tested=len(patterns), passed=len(confirmed)
    )
    for pattern in confirmed:
        _propose_lesson(desk, pattern)


def _propose_lesson(desk: Desk, pattern: LosingPattern) -> None:
    """Propose to block the entries of a losing pattern, and alert the operators. `lessons.trust` skips approval."""
    settings = desk.book.lessons
    proposal = desk.emit(
        LessonProposed,
        desk.book.name,
        desk.cause,
        conditions=pattern.conditions,
        samples=pattern.samples,
        p_value=pattern.p_value,
        expires_at=_expiry(settings, desk.now),
    )
    desk.memory.lessons.open_lessons[proposal.id] = Lesson(proposal)
    if settings.trust:
        _put_in_force(desk, proposal.id)

    code = "lesson_in_force" if settings.trust else "lesson_proposed"
    desk.alert(code, conditions=name_of(pattern.conditions), book=desk.book.name)


# Operators


def approve(desk: Desk, approval: LessonApproved) -> None:
    """Put a proposed lesson in force, so that the kind of losing entry that it describes is blocked from now on."""
    lesson = desk.memory.lessons.open_lessons.get(approval.lesson)
    if lesson is None or lesson.status != "waiting" or lesson.proposal.expires_at <= desk.now:
        desk.refuse("lesson_approval_refused", lesson=approval.lesson)
        return
    _put_in_force(desk, approval.lesson, approval.operator)


def dismiss(desk: Desk, command: LessonDismissed) -> None:
    """Discard a lesson (a learned block on a kind of losing entry), and keep it from being proposed again for now."""
    state = desk.memory.lessons
    lesson = state.open_lessons.get(command.lesson)
    if lesson is None:
        desk.refuse("lesson_dismissal_refused", lesson=command.lesson)
        return
    state.dismissed.append(Dismissal(_expiry(desk.book.lessons, desk.now), lesson.proposal.conditions))
    _end_lesson(desk, command.lesson, "dismissed")


def _put_in_force(desk: Desk, lesson_id: str, operator: str = "") -> None:
    """Start to block the losing entries that a lesson describes, and log which operator, if any, has approved it."""
    desk.memory.lessons.open_lessons[lesson_id].status = "in force"
    desk.emit(LessonApplied, desk.book.name, desk.cause, lesson=lesson_id, operator=operator)


def _end_lesson(desk: Desk, lesson_id: str, reason: Ending) -> None:
    """Remove a lesson (a learned block on a kind of losing entry), whether proposed or in force, and log why."""
    del desk.memory.lessons.open_lessons[lesson_id]
    _reset_timer(desk.memory.lessons)
    desk.emit(LessonEnded, desk.book.name, desk.cause, lesson=lesson_id, reason=reason)


def _expiry(settings: LessonSettings, now: int) -> int:
    """Return when a lesson or a dismissal that begins now expires, within the times that an event can carry."""
    return min(now + settings.ttl_days * NS_PER_DAY, LATEST_NS - 1)


def _reset_timer(state: LessonsState) -> None:
    """Set the timer to the next review of closed trades or the next expiry of a lesson, whichever comes first."""
    expiries = [lesson.proposal.expires_at for lesson in state.open_lessons.values()]
    state.due = min([state.review_at, *expiries])
