"""What pre-trade risk remembers between decisions: why entries are deferred, and which approvals it awaits.

The *risk file* is the user's own code of risk checks, `risk.code`. It runs outside the desk, and answers through the
journal, as a person does.
"""

from decimal import Decimal
from typing import NamedTuple

from msgspec import Struct, field

from quorum.agents.state.goals import LegKey
from quorum.ledger.money import ZERO
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.targets import EntryCap


class Deferral(Struct):
    """Why an instrument's entries were rejected at its last decision, although they are still wanted."""

    goal_cause: str = field(name="cause")
    """The id of the event behind the goal whose entries wait."""
    relog_bar_by_reason: dict[str, int] = field(default_factory=dict, name="reasons")
    """Maps each reason to the count of closed bars from which the same rejection is logged again."""
    awaits_exits_since: int = field(default=0, name="for_exits_since")
    """When the entries began to wait for other instruments' exits to free headroom; 0 if they do not."""


class PendingApproval(Struct, kw_only=True):
    """A request to allow an entry, sent to a person or to the user's risk file, with its answer."""

    id: str
    leg_key: LegKey = field(name="leg")
    max_quantity: Decimal = field(name="quantity")
    """The quantity that was asked about. The answer allows no more."""
    position_when_asked: Decimal = field(name="adds_to")
    """The position on the entry's side, with its working entries, at the time of the request."""
    quantity_to_close: Decimal = field(default=ZERO, name="closes")
    """For a manual trade: the position on the other side, which the person was told that it would close."""
    expires_at: int
    proposal_id: str = field(default="", name="proposal")
    is_answered: bool = False
    caps: tuple[EntryCap, ...] = ()
    """The risk file's answer: the largest notional that each of its checks allows."""
    goal_cause: str = field(default="", name="goal")
    """The cause of the goal that the risk file was asked about. A newer target may have another stop."""
    bars_when_answered: int = field(default=0, name="bars")
    """The count of closed bars when the risk file answered. Its rejection stands until the next bar closes."""


class PendingManualTrade(NamedTuple):
    """An operator's request for a trade, and the confirmation that it waits for."""

    request: TradeRequested
    confirmation: PendingApproval


class PendingApprovals(Struct):
    """An instrument's pending requests to a person and to the user's risk file."""

    confirmations: list[PendingApproval] = []
    """The requests to a person about the goal's entries."""
    risk_file_checks: list[PendingApproval] = field(default_factory=list, name="checks")
    manual_trade: PendingManualTrade | None = field(default=None, name="manual")
    """A manual trade that changes nothing until a person confirms it."""


class RiskFileCheck(NamedTuple):
    """Identifies a request to the user's risk file."""

    instrument_name: str
    request_id: str


class RiskState(Struct):
    """The risk stage's state for the whole book."""

    day_end: int = 0
    """When the day ends in which `entries_today` were approved."""
    entries_today: int = field(default=0, name="count")
    next_review_at: int = field(default=0, name="review_at")
    """When the working entries are next checked against all limits."""
    current_check: RiskFileCheck | None = field(default=None, name="checking")
    """The entry that the risk file is checking. It gets one at a time, because each must see those before it."""
