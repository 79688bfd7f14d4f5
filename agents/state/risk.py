"""What pre-trade risk remembers between decisions: the entries that it holds back, and the approvals that it awaits."""

from decimal import Decimal

from msgspec import Struct

from quorum.agents.state.goals import LegKey
from quorum.ledger.money import ZERO
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.targets import EntryCap


class Deferral(Struct):
    """Why an instrument's entries were held back at its last decision."""

    cause: str
    """That of the goal."""
    reasons: dict[str, int] = {}
    """Each with the number of closed bars from which it is logged again, if it lasts."""
    for_exits_since: int = 0
    """Since when they have waited for the headroom that other instruments' exits make; 0 if they do not."""


class PendingApproval(Struct, kw_only=True):
    """A request to clear an entry, sent to a person or to the user's risk file, with its answer."""

    id: str
    leg: LegKey
    quantity: Decimal
    """The most that the answer allows."""
    adds_to: Decimal
    """The position that it was asked about."""
    closes: Decimal = ZERO
    """For a manual trade: the position on the other side."""
    expires_at: int
    proposal: str = ""
    is_answered: bool = False
    caps: tuple[EntryCap, ...] = ()
    goal: str = ""
    """The cause of the goal that the risk file was asked about. A newer target may have another stop."""
    bars: int = 0
    """Number of closed bars when it was asked. The risk file's refusal stands until the next one."""


class PendingApprovals(Struct):
    """An instrument's pending requests for a person's confirmation, or for the user's custom risk checks."""

    confirmations: list[PendingApproval] = []
    checks: list[PendingApproval] = []
    manual: tuple[TradeRequested, PendingApproval] | None = None
    """A manual trade that changes nothing until a person confirms it."""


class ApprovalCounts(Struct):
    """The count of today's approved entries, for the daily limit, and when open entry orders are next checked again."""

    day_end: int = 0
    count: int = 0
    review_at: int = 0
    checking: tuple[str, str] | None = None
    """The instrument and the id of the one check that the risk file has. Each must see the entries before it."""
