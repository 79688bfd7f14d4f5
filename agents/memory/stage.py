"""The memory stage keeps the book's closed trades, and searches them for conditions under which it loses.

Receives:  fills, finished round trips, and an operator's answer to a proposed lesson. `risk` shows it each approval.
Owns:      `state/memory.py`: the closed trades with their market conditions, and the lessons.
Emits:     `TradeClosed`, `TradesRecalled`, `LessonProposed`, `LessonApplied` and `LessonEnded`.
"""

from quorum.agents.desk import Desk
from quorum.agents.memory import lessons, trades
from quorum.agents.memory.lessons import on_timer
from quorum.agents.memory.trades import on_round_trip
from quorum.agents.state.memory import Memory
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.lessons import LessonApproved, LessonDismissed, ReviewRequested

__all__ = ["on_event", "on_round_trip", "on_settings", "on_timer"]


def on_event(desk: Desk, event: Event) -> None:
    """Record a fill in the memory of trades, or carry out an operator's command about learned lessons."""
    match event:
        case OrderFilled():
            trades.record_fill(desk, desk.instruments[event.key], event.order)
        case ReviewRequested():
            lessons.review_on_request(desk)
        case LessonApproved():
            lessons.approve(desk, event)
        case LessonDismissed():
            lessons.dismiss(desk, event)


def on_settings(desk: Desk, old_book: Book) -> None:
    """Forget the closed trades if the new settings have no use for them, and adapt the lessons."""
    if not desk.keeps_trades:
        desk.memory = Memory(lessons=desk.memory.lessons)
    lessons.on_settings(desk, old_book)
