"""Blocks entries while the user's code fails, is silent, or asks for a halt. Positions keep their stops.

A live strategy answers every bar with targets. Until it has, the instrument's goal is not up to date.
"""

from bisect import bisect_right
from operator import attrgetter

from quorum.agents import agenda
from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.breakers import AwaitedAnswers, AwaitedBars, ClosedBar
from quorum.agents.state.goals import TargetWatermarks
from quorum.agents.state.snapshot import NEVER
from quorum.market.bars import LATE_BARS
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.targets import HaltRequested, StrategyFailed

SILENT_BREAKER = "silent_strategy"
STRATEGY_FAILED_BREAKER = "rule"
ANSWER_WITHIN_NS = 60 * NS_PER_S
"""A live strategy has this long to answer a bar, and a risk file to answer about an entry."""


def expect_answer(desk: Desk, instrument: InstrumentState) -> None:
    """Record that a live strategy must answer a bar that has just closed, and start the timeout unless one runs."""
    answers = desk.awaited_answers
    answers.bar_seq = desk.seq
    unanswered = answers.unanswered.setdefault(instrument.name, AwaitedBars(desk.now))

    # Bars whose answer would be too old to trade are dropped from the front. The list is never scanned, because a feed
    # that catches up can send thousands of bars before the first answer.
    while unanswered.bars and not _is_fresh(desk, unanswered.bars[0].closed_at):
        del unanswered.bars[0]
    unanswered.bars.append(ClosedBar(desk.seq, desk.now))
    unanswered.is_recent_bar_answered = False

    # A strategy that has already timed out or failed gets no new timeout. The backlog of an outage delays the start.
    if answers.overdue_at == NEVER and not desk.breakers.restrictions.keys() & {
        SILENT_BREAKER,
        STRATEGY_FAILED_BREAKER,
    }:
        answers.overdue_at = max(desk.now, desk.breakers.catching_up_until) + ANSWER_WITHIN_NS
        agenda.decide_by(desk, answers.overdue_at)


def record_answer(desk: Desk) -> None:
    """Stop waiting for the bars that the strategy's newest targets have answered, and move its timeout."""
    answers = desk.awaited_answers
    answered_seq = desk.target_watermarks.answered_seq

    # An instrument whose newest bar is answered waits no longer.
    answers.unanswered = {
        name: unanswered for name, unanswered in answers.unanswered.items() if unanswered.bars[-1].seq > answered_seq
    }

    # A strategy that lags a little never answers the newest bar. So its answer to a recent one is traded, and the wait
    # then counts from the oldest bar that is still unanswered.
    for unanswered in answers.unanswered.values():
        answered_count = bisect_right(unanswered.bars, answered_seq, key=attrgetter("seq"))
        if answered_count and _is_fresh(desk, unanswered.bars[answered_count - 1].closed_at):
            del unanswered.bars[:answered_count]
            unanswered.waiting_since = unanswered.bars[0].closed_at
            unanswered.is_recent_bar_answered = True

    # An answer can only postpone the timeout.
    deadlines = (unanswered.waiting_since + ANSWER_WITHIN_NS for unanswered in answers.unanswered.values())
    overdue_at = min(deadlines, default=NEVER)
    answers.overdue_at = max(answers.overdue_at, overdue_at)

    # A strategy that had timed out may enter again once no bar is overdue.
    if SILENT_BREAKER in desk.breakers.restrictions and overdue_at > desk.now:
        answers.overdue_at = overdue_at
        board.reset(desk, SILENT_BREAKER, None, "answered")
        desk.alert("strategy_answers_again")


def _is_fresh(desk: Desk, closed_at: int) -> bool:
    """Return whether the answer to a bar that came at this time may still be traded, although a newer bar has come."""
    # An answer may be as late as an order may be, or a few bars late. It is never fresh after the strategy's timeout.
    allowed_delay_ns = max(desk.limits.max_order_delay_s, LATE_BARS * desk.bar_s) * NS_PER_S
    max_age_ns = min(allowed_delay_ns, ANSWER_WITHIN_NS)

    is_from_backlog = closed_at < desk.breakers.catching_up_until
    return not is_from_backlog and desk.now - closed_at < max_age_ns


def is_answer_awaited(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether trading in an instrument waits for the strategy's answer to a bar."""
    answers = desk.awaited_answers
    if answers.overdue_at == NEVER:  # all is answered, or the strategy has timed out or failed
        return False

    # A strategy that lags may still owe its answer to the newest bar. Its answer to a recent bar is enough to trade.
    # A portfolio's weights depend on each other, so it waits for the answers to all instruments' bars.
    if desk.book.has_portfolio:
        return not all(unanswered.is_recent_bar_answered for unanswered in answers.unanswered.values())

    # Any other strategy waits only for this instrument: among many, some bar is nearly always unanswered.
    unanswered = answers.unanswered.get(instrument.primary.name)
    return unanswered is not None and not unanswered.is_recent_bar_answered


def on_silent_strategy(desk: Desk) -> None:
    """Alert that the strategy has timed out, and block entries until it answers. Exits that it requested continue."""
    desk.awaited_answers.overdue_at = NEVER
    desk.alert("strategy_silent")
    reason = "the strategy has not answered the last bar; check the log of its process"
    board.block_entries(desk, SILENT_BREAKER, reason)


def on_failure(desk: Desk, failure: StrategyFailed) -> None:
    """Alert that the user's strategy has failed, and block entries until an operator resumes the book."""
    desk.awaited_answers.overdue_at = NEVER  # no answer will come
    desk.alert("strategy_failed", file=failure.file, error=failure.error)
    board.block_entries(desk, STRATEGY_FAILED_BREAKER)


def on_halt_request(desk: Desk, request: HaltRequested) -> None:
    """Block entries because a breaker in the user's risk file asks for it or has failed. The longest halt applies."""
    if request.is_failure:
        desk.alert("risk_file_failed", error=request.reason)

    until = request.until or NEVER
    if until > desk.now:
        board.block_entries(desk, "custom_failed" if request.is_failure else "custom", request.reason, until)


def on_backlog(desk: Desk, backlog: BacklogFound) -> None:
    """Stop acting on the strategy's targets until the backlog from an outage is processed. Working orders stay."""
    # A book that is already catching up does not alert again.
    if desk.breakers.catching_up_until <= desk.now < backlog.until and not backlog.is_planned:
        desk.alert("backlog", backlog_s=(backlog.until - desk.now) / NS_PER_S)

    until = max(desk.breakers.catching_up_until, backlog.until)
    desk.breakers.catching_up_until = until

    # The strategy has the same backlog, so its timeout runs from the end of that.
    desk.awaited_answers.overdue_at = max(desk.awaited_answers.overdue_at, until + ANSWER_WITHIN_NS)


def restart_timeout(awaited_answers: AwaitedAnswers, target_watermarks: TargetWatermarks, now: int) -> None:
    """Give a strategy that still owes an answer its full time again, when an operator resumes the book."""
    if target_watermarks.answered_seq < awaited_answers.bar_seq:
        awaited_answers.overdue_at = now + ANSWER_WITHIN_NS


def forget_strategy(desk: Desk) -> None:
    """Stop waiting for the answers of a strategy that was replaced, and lift the halt for its silence."""
    desk.awaited_answers = AwaitedAnswers()
    if SILENT_BREAKER in desk.breakers.restrictions:
        board.reset(desk, SILENT_BREAKER, None, "operator")
