"""A rejection by risk, the reasons that several stages name, and how long a rejected trade waits."""

import msgspec

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import Checked

WAITING_FOR_EXITS = "waiting for an exit to make room"
NO_ROOM = "no room for a whole position"
DAY_IS_ENDING = "the trading day is ending"
EXPIRING = "the contract is about to expire"
NOT_CURRENT = "not the current contract"
NO_MEMBER = "not in the universe"
NOT_SHORTABLE = "its short is left out, since the instrument is not shortable"
NO_LONGER_FITS = "newer prices have left too little room"
"""Why an approved entry is canceled and proposed again."""
VETOED = "vetoed"
"""Why an entry is canceled, or no longer awaits a person, once a vote is against it."""
MAX_LAG_NS = 5 * NS_PER_S
"""The most that a venue's price may lag the newest that it is compared with. In a trend, an old price looks cheap."""
EXIT_BARS = 3
"""The number of bars for which an entry waits for an exit. An exit fills within two, and its bar may be read last."""
RETRY_S = 3600
"""The seconds until a trade is proposed again after a rejection that may pass with time."""


class Rejection(msgspec.Struct, frozen=True):
    """Why the risk checks reject an entry or a wider stop: the reason, the limit, and the value that broke it."""

    reason: str
    """The code of one of the `REASONS` in `schemas.book.pre_trade`."""
    limit: str = ""
    limit_value: str = ""
    value: str = ""
    checks: tuple[Checked, ...] = ()
    """Every check that has failed, if `risk.log_checks` is on."""


def retry_bars(bar_s: int) -> int:
    """Return how many bars to wait before a rejected trade is proposed again: those in an hour, and at least one."""
    return max(1, RETRY_S // bar_s)
