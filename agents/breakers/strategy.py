"""Blocks entries while the book's own code fails, is silent, or asks for a halt. Positions keep their stops."""

from bisect import bisect_right
from operator import itemgetter

from quorum.agents import agenda
from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.breakers import AwaitedAnswers, AwaitedBars, ClosedBar
from quorum.agents.state.snapshot import NEVER
from quorum.market.bars import LATE_BARS
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.targets import HaltRequested, StrategyFailed

SILENT = "silent_strategy"
ANSWER_WITHIN_NS = 60 * NS_PER_S
"""Time that a live strategy has for a bar, and a risk file for an entry."""


def expect_answer(desk: Desk, instrument: InstrumentState) -> None:
    """Start the timeout within which a live strategy must respond to a bar that has just closed."""
    answers = desk.awaited_answers
    answers.bar_seq = desk.seq
    awaited = answers.unanswered.setdefault(instrument.name, AwaitedBars(desk.now))

    # A feed that catches up can send thousands of bars before the first answer, so only the oldest are looked at.
    while awaited.bars and not _is_fresh(desk, closed_at=awaited.bars[0][1]):
        del awaited.bars[0]
    awaited.bars.append(ClosedBar(desk.seq, desk.now))
    awaited.has_fresh_answer = False

    # A strategy that has already timed out or failed gets no new timeout.
    if answers.overdue_at == NEVER and not desk.breakers.restrictions.keys() & {SILENT, "rule"}:
        answers.overdue_at = max(desk.now, desk.breakers.catching_up_until) + ANSWER_WITHIN_NS
        agenda.decide_by(desk, answers.overdue_at)


def note_answer(desk: Desk) -> None:
    """Clear the timeout of each instrument for whose newest bar the strategy has now responded.

    A strategy that lags a little never answers the newest bar. Its answer to a recent one is followed instead.
    """
    answers = desk.awaited_answers
    # The answer covers the journal up to this record. Each awaited bar is a pair of its record and its time.
    answered_seq = desk.target_watermarks.answered_seq
    answers.unanswered = {name: each for name, each in answers.unanswered.items() if each.bars[-1][0] > answered_seq}

    # After an answer to a recent bar, the wait counts from the oldest bar that is still unanswered.
    for awaited in answers.unanswered.values():
        answered = bisect_right(awaited.bars, answered_seq, key=itemgetter(0))
        if answered and _is_fresh(desk, closed_at=awaited.bars[answered - 1][1]):
            del awaited.bars[:answered]
            _, awaited.waiting_since = awaited.bars[0]
            awaited.has_fresh_answer = True

    # An answer can only postpone the timeout. It lifts the block for silence if no bar is overdue any more.
    overdue_at = min((each.waiting_since + ANSWER_WITHIN_NS for each in answers.unanswered.values()), default=NEVER)
    answers.overdue_at = max(answers.overdue_at, overdue_at)
    if SILENT in desk.breakers.restrictions and overdue_at > desk.now:
        answers.overdue_at = overdue_at
        board.reset(desk, SILENT, None, "answered")
        desk.alert("info", "the strategy answers again")


def _is_fresh(desk: Desk, closed_at: int) -> bool:
    """Return whether the answer to a bar that came at this time may still be traded, although a newer bar has come."""
    longest_ns = max(desk.limits.max_order_delay_s, LATE_BARS * desk.bar_s) * NS_PER_S
    return closed_at >= desk.breakers.catching_up_until and desk.now - closed_at < min(longest_ns, ANSWER_WITHIN_NS)


def is_answer_awaited(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether trading in an instrument waits for the strategy's response to a bar.

    Only a portfolio also waits for responses to other instruments' bars. A rule must not: with many instruments, some
    bar is nearly always unanswered.
    """
    answers = desk.awaited_answers
    if answers.overdue_at == NEVER:
        return False
    if desk.book.has_portfolio:
        return not all(each.has_fresh_answer for each in answers.unanswered.values())
    awaited = answers.unanswered.get(instrument.primary.name)
    return awaited is not None and not awaited.has_fresh_answer


def on_silent_strategy(desk: Desk) -> None:
    """Alert that the strategy has timed out, and block entries until it responds. Exits that it requested continue."""
    desk.awaited_answers.overdue_at = NEVER
    text = "Until it does, nothing is opened and positions keep their stops; check the log of the strategy's process"
    desk.alert("critical", f"the strategy has not answered the last bar. {text}", kind="breaker")
    board.block_entries(desk, SILENT, "the strategy has not answered the last bar; check the log of its process")


def record_failure(desk: Desk, event: StrategyFailed) -> None:
    """Alert that the user's strategy has failed, and block entries until an operator resumes the book."""
    desk.awaited_answers.overdue_at = NEVER
    text = (
        f"{event.file}: {event.error}. Open positions keep their stops, but the rule no longer closes them;"
        " apply a corrected file and resume the book, or kill it"
    )
    desk.alert("critical", text, kind="rule")
    board.block_entries(desk, "rule")


def record_halt(desk: Desk, event: HaltRequested) -> None:
    """Block entries because a breaker in the user's risk file asks for it or has failed.

    Of several halts, the longest applies.
    """
    if event.is_failure:
        text = "Nothing is opened until you apply a corrected file and resume the book; exits still work"
        desk.alert("critical", f"{event.reason}. {text}", kind="rule")

    until = event.until or NEVER
    if until > desk.now:
        board.block_entries(desk, "custom_failed" if event.is_failure else "custom", event.reason, until)


def catch_up(desk: Desk, backlog: BacklogFound) -> None:
    """Stop acting on the strategy's targets until the backlog from an outage is processed. Open orders stay."""
    if desk.breakers.catching_up_until <= desk.now < backlog.until:
        seconds = (backlog.until - desk.now) / NS_PER_S
        desk.alert("info", f"the book has a backlog of {seconds:,.0f} s, and opens nothing until it has caught up")

    until = max(desk.breakers.catching_up_until, backlog.until)
    desk.breakers.catching_up_until = until
    desk.awaited_answers.overdue_at = max(desk.awaited_answers.overdue_at, until + ANSWER_WITHIN_NS)


def restart_timeout(desk: Desk) -> None:
    """Give a strategy that still owes an answer its full time again, when an operator resumes the book."""
    if desk.target_watermarks.answered_seq < desk.awaited_answers.bar_seq:
        desk.awaited_answers.overdue_at = desk.now + ANSWER_WITHIN_NS


def forget_strategy(desk: Desk) -> None:
    """Stop waiting for the answers of a strategy that was replaced, and lift the halt for its silence."""
    desk.awaited_answers = AwaitedAnswers()
    if SILENT in desk.breakers.restrictions:
        board.reset(desk, SILENT, None, "operator")
