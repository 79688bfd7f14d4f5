"""Checks who has sent a command, and passes it on."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorum.agents.commands import halts, manual_trades, positions
from quorum.agents.consensus import chart, questions
from quorum.agents.desk import Desk
from quorum.agents.ingestion import indicators, texts
from quorum.agents.memory import lessons
from quorum.market.bars import Candle
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.control import (
    AnalysisRequested,
    BookPaused,
    BookResumed,
    Command,
    HistoryGiven,
    KillSwitchPulled,
    RulesChanged,
    RulesProposed,
    TextAccepted,
    TextRejected,
    TradeConfirmed,
    TradeDeclined,
    TradeRequested,
    TradeWithdrawn,
    UnlockRequested,
    WriteOffRequested,
)
from quorum.schemas.events.lessons import LessonApproved, LessonDismissed, ReviewRequested


def is_allowed(desk: Desk, command: Command) -> bool:
    """Return whether an operator's command is authorized, and raise a critical alert if it is not.

    A book that lists operators accepts only commands that one of them has signed, and each command only once.
    """
    if reason := desk.breakers.authority.refuse(desk.book, command):
        desk.refuse(f"{type(command).__name__} in the name of {command.operator} has no effect: {reason}", "critical")
    return not reason


def _review_text(desk: Desk, command: TextAccepted | TextRejected) -> None:
    for vetted in texts.review(desk, command):
        questions.ask_on_news(desk, vetted)


def _learn_history(desk: Desk, event: HistoryGiven) -> None:
    """Start indicators, candles and series from the past, unless the book has seen as many bars, or enough."""
    holding, bar_s = desk.holdings.get(event.instrument), desk.bar_s
    if holding and event.interval_ns == bar_s * NS_PER_S:
        starts = [bar.opened_at // NS_PER_S for bar in event.bars]
        bars = [
            Candle(start, start + bar_s, bar.open or 0.0, bar.high, bar.low, bar.close, bar.volume or 0.0)
            for start, bar in zip(starts, event.bars, strict=True)
        ]
        if not holding.market.seen_at:
            holding.market.adjusted_until = holding.market.adjusted_until or event.adjusted_until
        if holding.market.bars < min(len(bars), indicators.bars_needed(desk.book)):
            indicators.learn(desk, holding.market, bars)
            desk.touch(holding)
        chart.learn(desk, holding, [bar for bar in bars if bar.open and 0 < bar.start * NS_PER_S < desk.now])
    for reading in event.readings:
        if reading.observed_at <= desk.now:
            chart.publish(desk, reading)


COMMANDS: dict[type[Event], Callable[[Desk, Any], None]] = {
    BookPaused: halts.pause,
    KillSwitchPulled: halts.kill,
    BookResumed: halts.resume,
    RulesChanged: halts.change_limits,
    RulesProposed: halts.propose_limits,
    TradeRequested: manual_trades.request,
    TradeWithdrawn: manual_trades.withdraw,
    TradeConfirmed: manual_trades.answer,
    TradeDeclined: manual_trades.answer,
    UnlockRequested: positions.unlock,
    WriteOffRequested: positions.write_off,
    TextAccepted: _review_text,
    TextRejected: _review_text,
    AnalysisRequested: questions.ask_on_request,
    HistoryGiven: _learn_history,
    ReviewRequested: lambda desk, _: lessons.review_now(desk),
    LessonApproved: lessons.approve,
    LessonDismissed: lessons.dismiss,
}
"""The one function that follows each command. `running` changes settings, and `record` a model's stage."""
