"""What a pre-trade check declares: its test, and the reason, retry and wording of its rejections."""

from enum import Enum
from typing import NamedTuple

LAST = 1_000


class When(Enum):
    """When a rejected trade is proposed again, if the strategy still wants it."""

    NEXT_BAR = "with the next bar"
    EXIT = "once a position has been reduced, or after three bars"
    LATER = "after an hour, or once a position has changed"
    EVENT = "once a position has changed, a breaker resets, an operator resumes the book, or a limit changes"
    OPEN = "once the venue is open"
    NEW_SIGNAL = "once the rule has turned in between, or there is a new vote"
    NOT_REFUSED = "nothing was refused"


class Reason(NamedTuple):
    """Why risk rejects a trade."""

    code: str
    """The `reason` of a `TradeRejected`. Programs read it, so it never changes."""
    retry: When
    clause: str = ""
    """The same in words that can follow "because", if the code cannot."""
    needs: str = ""
    """What the entry would have needed, other than a looser limit."""


class CheckRow(NamedTuple):
    """A pass-or-fail check on an entry, which a smaller size could not satisfy."""

    function: str
    """Name of its test in `agents/risk/checks.py`."""
    reason: Reason
    rank: int = LAST
    """Checks run in this order, and the first that fails gives the rejection."""
    counts: bool = False
    """Whether it counts entries, without the new one. Such a check runs last, as each entry is approved."""
    findings: str | None = None
    """If it compares facts and has no limit to set: the words for its `{limit}` and its `{value}`."""
    limit: str = ""
    """Name of its limit in the log. That is the setting which it annotates, and which turns it off if empty."""
