"""Reviews the closed trades, proposes lessons, and keeps those in force for risk to check.

A lesson only ever refuses the strategy's entries. It always expires, because the trades that it refuses can no longer
prove it wrong.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.lessons.conditions import case_of, conditions_of
from quorum.agents.lessons.search import Case, matches, search
from quorum.agents.lessons.status import Lesson
from quorum.agents.memory.trades import Trades
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import Conditions, name_of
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


class LessonsState(State, kw_only=True):
    """`due` is the time of the next review or expiry."""

    lessons: dict[str, Lesson]
    """Open lessons by id."""
    dismissed: list[tuple[int, Conditions]]
    """Conditions that an operator has dismissed, each with the time until which it is not proposed again."""
    review_at: int = NEVER
    missing: int = 0
    """Number of trades that must still close before the next search."""


class Lessons(Agent[LessonsState]):
    """Learns which entries to refuse."""

    name = "lessons"

    def __init__(self, book: Book, trades: Trades) -> None:
        """`trades` is the book's memory."""
        super().__init__(book, LessonsState(lessons={}, dismissed=[]))
        self._trades, self._settings = trades, book.lessons

    def adapt(self, before: Book) -> None:
        """Allow a search at once under new settings, and cancel a review that they no longer call for."""
        if before.lessons != self._settings:
            self.state.missing = 0
        if not self._settings.learn or before.lessons.every_hours != self._settings.every_hours:
            self.state.review_at = NEVER
            self._reset_due()

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for commands and new settings and, if the book learns, for closed trades and the clock."""
        learning: dict[type[Event], Handler] = {TradeClosed: self.on_trade_closed, ClockTicked: self.on_clock_ticked}
        return {
            ReviewRequested: self.on_review_requested,
            LessonApproved: self.on_lesson_approved,
            LessonDismissed: self.on_lesson_dismissed,
            BookChanged: self.on_book_changed,
            **(learning if self._settings.learn else {}),
        }

    def against(self, k: int, side: int, now: int) -> tuple[str, str] | None:
        """Return name and conditions of the first lesson in force against an entry in the `k`-th instrument, if any."""
        present = conditions_of("long" if side > 0 else "short", self._trades.situation_now(k, side, now))
        for conditions in self._settings.avoid:
            if matches(conditions, present):
                return "lessons.avoid", name_of(conditions)
        for key, lesson in self.state.lessons.items():
            if lesson.status == "in force" and matches(lesson.proposal.conditions, present):
                return f"lesson {key}", name_of(lesson.proposal.conditions)
        return None

    def cases(self) -> list[Case]:
        """Return the trades that a search reads, oldest first."""
        closed = self._trades.closed
        return [case_of(closed[index]) for index in range(len(closed))[-self._settings.window_trades :]]

    # Reviews

    def on_trade_closed(self, event: TradeClosed) -> tuple[Event, ...]:
        """Schedule a review for the end of the current interval."""
        state = self.state
        state.missing = max(0, state.missing - 1)
        if self._settings.every_hours and state.review_at == NEVER:
            every = self._settings.every_hours * 60 * NS_PER_MIN
            state.review_at = (event.observed_at // every + 1) * every
            self._reset_due()
        return ()

    def on_clock_ticked(self, event: ClockTicked) -> list[Event]:
        """End the lessons that have expired, and review the trades if that is due."""
        now, state = event.observed_at, self.state
        if now < state.due:
            return []
        expired = [key for key, lesson in state.lessons.items() if lesson.proposal.expires_at <= now]
        answers = [self._end(event, key, "expired") for key in expired]
        if state.review_at <= now:
            state.review_at = NEVER
            answers += self._review(event)
        return answers

    def on_review_requested(self, event: ReviewRequested) -> list[Event]:
        """Review the trades now."""
        if not self._settings.learn:
            return [self.refusal(event, "the book does not learn; set `lessons.learn: true`")]
        return list(self._review(event))

    def _review(self, cause: Event) -> Iterator[Event]:
        returns = self._trades.state.closed.facts["return_pct"][-self._settings.window_trades :]
        missing = max(self.state.missing, self._settings.fewest_trades - len(returns))
        losses = len(returns[returns <= 0.0])
        yield self.emit(TradesReviewed, cause, trades=len(returns), losses=losses, missing=missing)
        if not missing:
            yield from self._search(cause, self.cases())
        self._reset_due()

    def _search(self, cause: Event, cases: list[Case]) -> Iterator[Event]:
        state = self.state
        state.missing = len(cases) * NEW_TRADES_PCT // 100
        state.dismissed = [(until, conditions) for until, conditions in state.dismissed if until > cause.observed_at]
        known = [*self._settings.avoid, *(conditions for _, conditions in state.dismissed)]
        known += [lesson.proposal.conditions for lesson in state.lessons.values()]
        tried, findings = search(cases, self._settings, known)
        passed = [finding for finding in findings if not finding.objection]
        yield self.emit(LossesSearched, cause, tried=tried, tested=len(findings), passed=len(passed))
        for conditions, samples, p_value, _ in passed:
            proposal = self.emit(
                LessonProposed,
                cause,
                conditions=conditions,
                samples=samples,
                p_value=p_value,
                expires_at=self._expiry(cause),
            )
            state.lessons[proposal.id] = Lesson(proposal)
            yield proposal
            if self._settings.trust:
                yield self._apply(cause, proposal.id)
            fate = "is in force" if self._settings.trust else "waits for approval"
            text = f"a lesson against {name_of(conditions)} {fate}; see `quorum control pending {self.book.name}`"
            yield self.emit(AlertRaised, cause, severity="info", text=text)

    # Operators

    def on_lesson_approved(self, event: LessonApproved) -> list[Event]:
        """Put a waiting lesson in force."""
        lesson = self.state.lessons.get(event.lesson)
        if lesson is None or lesson.status != "waiting" or lesson.proposal.expires_at <= event.observed_at:
            return [self.refusal(event, f"lesson {event.lesson} is in force already, has ended, or is unknown")]
        return [self._apply(event, event.lesson, event.operator)]

    def on_lesson_dismissed(self, event: LessonDismissed) -> list[Event]:
        """End a lesson, and keep it from being proposed again."""
        lesson = self.state.lessons.get(event.lesson)
        if lesson is None:
            return [self.refusal(event, f"lesson {event.lesson} has ended or is unknown")]
        self.state.dismissed.append((self._expiry(event), lesson.proposal.conditions))
        return [self._end(event, event.lesson, "dismissed")]

    def on_book_changed(self, event: BookChanged) -> list[Event]:
        """End all lessons if the book no longer learns."""
        return [] if self._settings.learn else [self._end(event, key, "turned off") for key in list(self.state.lessons)]

    def _apply(self, cause: Event, key: str, operator: str = "") -> Event:
        self.state.lessons[key].status = "in force"
        return self.emit(LessonApplied, cause, lesson=key, operator=operator)

    def _end(self, cause: Event, key: str, reason: Ending) -> Event:
        del self.state.lessons[key]
        self._reset_due()
        return self.emit(LessonEnded, cause, lesson=key, reason=reason)

    def _expiry(self, cause: Event) -> int:
        return min(cause.observed_at + self._settings.ttl_days * NS_PER_DAY, LATEST_NS - 1)

    def _reset_due(self) -> None:
        state = self.state
        state.due = min([state.review_at, *(lesson.proposal.expires_at for lesson in state.lessons.values())])
