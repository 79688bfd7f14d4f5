"""The intervals, retry limits and advice that several modules of the executor share."""

from decimal import Decimal

from quorum.schemas.base import NS_PER_MIN, NS_PER_S

SEND_WITHIN_NS = 5 * NS_PER_S
"""A placement must be sent within this time of being logged, or not at all."""
POLL_NS = 10 * NS_PER_S
"""Orders, trades and prices are read at this interval while something rests at the venue."""
FAST_POLL_NS = 2 * NS_PER_S
"""Prices are read at this interval while a trigger does not rest at the venue. An earlier read is not used."""
RECONCILE_NS = NS_PER_MIN
"""Book and venue are compared at this interval while nothing is in doubt."""
READ_OVERLAP_NS = 5 * NS_PER_MIN
"""Each read of trades or funding starts this long before the last one, for late records and clock skew."""
BALANCE_TOLERANCE = Decimal("0.0001")
"""The balance may drift by this fraction of the account in a day, since venues round amounts in their own ways."""
MIN_FRACTION_AFTER_FEES = Decimal("0.98")
"""At least this fraction of a spot entry is assumed to be left at its stop, after fees and slippage."""

MAX_FAILURES = 3
"""After this many failures in a row, an order or a read is given up, or a stop closes what the book has bought."""
MAX_LOST_CLOSES = 2
"""After this many undelivered placements of a closing order in a row, the stop is no longer canceled for it at once."""
MAX_CANCELS = 5
"""After this many cancels without effect, a position is closed although its reduce-only stop still rests."""
MAX_RAPID_RETRIES = 60
"""For this many failures in a row, a missing stop waits at most a second. Venues ban clients that never relent."""

WRITE_OFF_COMMAND = "`quorum control write-off BOOK INSTRUMENT --price PRICE`"
CLOSE_BY_HAND = f"Close it at the venue now. If the book still shows it then, run {WRITE_OFF_COMMAND}."
