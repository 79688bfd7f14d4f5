"""The reasons for which risk rejects a trade, and when the desk proposes it again."""

from enum import Enum
from typing import Literal, cast

import msgspec

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import Checked

Reason = Literal[
    "breaker",
    "paused",
    "kill switch",
    "stale price",
    "no exchange rate",
    "volatility is not measured yet",
    "the price stands still",
    "waiting for an exit to make room",
    "the position has changed since",
    "new settings",
    "the instrument is closing",
    "price below one tick",
    "too many orders",
    "restricted",
    "the venue is closed",
    "the trading day is ending",
    "too many open orders",
    "too many positions",
    "no room for a whole position",
    "outside the price collar",
    "too little reward for the risk",
    "the stop is too wide",
    "too close to liquidation",
    "too small",
    "no equity is left",
    "risk rule",
    "not shortable",
    "not the current contract",
    "not in the universe",
    "the price has passed the stop",
    "the price has passed the take-profit",
    "too few similar trades",
    "similar trades lost",
    "losing pattern",
    "declined",
    "not confirmed in time",
    "a newer proposal takes its place",
    "another request awaits confirmation",
    "withdrawn",
    "vetoed",
    "already flat",
]
"""Why risk rejects a trade."""
WAITING_FOR_EXITS: Reason = "waiting for an exit to make room"
NO_ROOM: Reason = "no room for a whole position"
DAY_IS_ENDING: Reason = "the trading day is ending"
EXPIRING = "the contract is about to expire"
NOT_CURRENT = "not the current contract"
NO_MEMBER: Reason = "not in the universe"
NOT_SHORTABLE = "its short is left out, since the instrument is not shortable"
NO_LONGER_FITS = "newer prices have left too little room"
"""Why an approved entry is canceled and proposed again."""
VETOED: Reason = "vetoed"
"""Why an entry is canceled, or no longer awaits a person, once a vote is against it."""
MAX_LAG_NS = 5 * NS_PER_S
"""The most that a venue's price may lag the newest that it is compared with. In a trend, an old price looks cheap."""
EXIT_BARS = 3
"""The number of bars for which an entry waits for an exit. An exit fills within two, and its bar may be read last."""
RETRY_S = 3600
"""The seconds until a trade is proposed again after a rejection that may pass with time."""


class Rejection(msgspec.Struct, frozen=True):
    """Why the risk checks reject an entry or a wider stop: the reason, the limit, and the value that broke it."""

    reason: Reason
    limit: str = ""
    limit_value: str = ""
    value: str = ""
    checks: tuple[Checked, ...] = ()
    """Every check that has failed, if `risk.log_checks` is on."""


class When(Enum):
    """When a rejected trade is proposed again, if the strategy still wants it."""

    NEXT_BAR = "with the next bar"
    EXIT = "once a position has been reduced, or after three bars"
    LATER = "after an hour, or once a position has changed"
    EVENT = "once a position has changed, a breaker resets, an operator resumes the book, or a limit changes"
    OPEN = "once the venue is open"
    NEW_SIGNAL = "once the rule has turned in between, or there is a new vote"
    NOT_REFUSED = "nothing was refused"


RECONSIDERED: dict[Reason, When] = {
    "breaker": When.EVENT,
    "paused": When.EVENT,
    "kill switch": When.EVENT,
    "stale price": When.NEXT_BAR,
    "no exchange rate": When.NEXT_BAR,
    "volatility is not measured yet": When.NEXT_BAR,
    "the price stands still": When.NEXT_BAR,
    "waiting for an exit to make room": When.EXIT,
    "the position has changed since": When.NEXT_BAR,
    "new settings": When.NEXT_BAR,
    "the instrument is closing": When.NEXT_BAR,
    "price below one tick": When.LATER,
    "too many orders": When.LATER,
    "restricted": When.EVENT,
    "the venue is closed": When.OPEN,
    "the trading day is ending": When.NEXT_BAR,
    "too many open orders": When.NEXT_BAR,
    "too many positions": When.LATER,
    "no room for a whole position": When.LATER,
    "outside the price collar": When.NEXT_BAR,
    "too little reward for the risk": When.LATER,
    "the stop is too wide": When.NEXT_BAR,
    "too close to liquidation": When.LATER,
    "too small": When.LATER,
    "no equity is left": When.LATER,
    "risk rule": When.NEXT_BAR,
    "not the current contract": When.LATER,
    "not in the universe": When.NEXT_BAR,
    "not shortable": When.NEW_SIGNAL,
    "the price has passed the stop": When.NEW_SIGNAL,
    "the price has passed the take-profit": When.NEW_SIGNAL,
    "too few similar trades": When.NEW_SIGNAL,
    "similar trades lost": When.NEW_SIGNAL,
    "losing pattern": When.NEW_SIGNAL,
    "declined": When.NEW_SIGNAL,
    "not confirmed in time": When.NEW_SIGNAL,
    "a newer proposal takes its place": When.NOT_REFUSED,
    "another request awaits confirmation": When.NOT_REFUSED,
    "withdrawn": When.NOT_REFUSED,
    "vetoed": When.NOT_REFUSED,
    "already flat": When.NOT_REFUSED,
}
"""When a rejected trade is proposed again, by the reason. Every reason has an entry."""


def when_retried(reason: str) -> When:
    """Return when a trade that was rejected for this reason is tried again. An unknown reason gives `When.LATER`."""
    return RECONSIDERED.get(cast("Reason", reason), When.LATER)


def retry_bars(bar_s: int) -> int:
    """Return how many bars to wait before a rejected trade is proposed again: those in an hour, and at least one."""
    return max(1, RETRY_S // bar_s)
