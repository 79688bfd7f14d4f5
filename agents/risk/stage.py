"""The risk stage decides how much of each wanted entry may be placed. It never holds back an exit.

Receives:  order intents, portfolio weights, wider stops, and the answers of the user's own risk checks.
Owns:      `state/risk.py`: why entries are held back, the pending approvals, and the count of today's orders.
Emits:     `TradeProposed`, and then `TradeApproved` or `TradeRejected`; `ConfirmationRequested` and `CheckRequested`.

An entry goes through `screen` (halts and lessons), `check` (the table in `checks.py`) and `approve` (the table in
`limits.py`). The goal is then told the size that was approved, or that its entry was refused for good.
"""

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.risk import approvals
from quorum.agents.risk.approvals import drop_unused_check
from quorum.agents.risk.decisions import approve_exit
from quorum.agents.risk.entries import approve, check, log_increases, screen
from quorum.agents.risk.reviews import allows_wider_stop, oversized, scale_weights
from quorum.agents.risk.routing import route
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.targets import EntryChecked

__all__ = [
    "allows_wider_stop",
    "approve",
    "approve_exit",
    "check",
    "drop_unused_check",
    "end_wait",
    "log_increases",
    "on_decision",
    "on_event",
    "on_instrument_settings",
    "on_settings",
    "oversized",
    "route",
    "scale_weights",
    "screen",
]


def on_event(desk: Desk, event: Event) -> None:
    """Take the answer of the user's risk checks, or a corporate action that makes the pending questions obsolete."""
    instrument = desk.instruments.get(event.key)
    match event:
        case EntryChecked() if instrument:
            approvals.record_check(desk, instrument, event)
        case CorporateActionApplied() if instrument and event.action != "dividend":
            approvals.end_all(desk, instrument, "the position has changed since")


def on_decision(desk: Desk, instrument: InstrumentState) -> None:
    """End an instrument's pending approvals that have timed out, or whose entries are no longer wanted."""
    pending = instrument.pending
    if pending.confirmations or pending.risk_file_checks or pending.manual_trade:
        approvals.end_obsolete(desk, instrument)


def end_wait(desk: Desk, instrument: InstrumentState) -> None:
    """Forget why an instrument's entries were held back, now that it lacks none. A postponed one still waits."""
    if instrument.name not in desk.postponed:
        instrument.deferral = None


def on_settings(desk: Desk) -> None:
    """Stop waiting for the user's risk file, which the new settings may have replaced."""
    desk.risk_state.current_check = None


def on_instrument_settings(desk: Desk, instrument: InstrumentState, old: Book) -> None:
    """End an instrument's pending approvals, so that nothing is approved on the old terms."""
    approvals.end_all(desk, instrument, "new settings")
    if old.features.bar_s != desk.bar_s:  # a wait counts bars
        instrument.deferral = None
