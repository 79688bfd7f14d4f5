"""The breakers' limits: equity at each price, and the limits that a row breaks."""

from __future__ import annotations

from math import inf

from quorum.agents.common.frame import Floats, Ints
from quorum.agents.common.kernels import in_place, inlined
from quorum.agents.common.records import DAILY_LOSS, DRAWDOWN, Limits


@in_place
def _converted(k: int, price: float, prices: Floats, exposures: Floats, foreign: Floats) -> float:
    """Return what all positions and the cash in other currencies are worth in the book's."""
    total = 0.0
    for j in range(len(prices)):
        amount = foreign[j, 0] + exposures[j] * (price if j == k else prices[j])
        for column in range(1, 3):
            leg = int(foreign[j, column])
            if leg:
                rate = price if abs(leg) - 1 == k else prices[abs(leg) - 1]
                amount = 0.0 if rate <= 0.0 else amount * rate if leg > 0 else amount / rate
        total += amount
    return total


@inlined
def equity_with(k: int, price: float, prices: Floats, exposures: Floats, cash: float, foreign: Floats) -> float:
    """Return the book's equity with the `k`-th instrument at another price, summed in the order of instruments.

    See `PortfolioState` for the last three.
    """
    if len(foreign):
        return cash + _converted(k, price, prices, exposures, foreign)
    total = cash
    for j in range(len(prices)):
        if exposures[j] != 0.0:
            total += exposures[j] * (price if j == k else prices[j])
    return total


@inlined
def last_moment(seen: Ints, k: int) -> int:
    """Return when an instrument's last price occurred, the last column of `seen`."""
    at: int = seen[k, -1]
    return at


@inlined
def latest(seen: Ints) -> int:
    """Return the moment of the latest price of any instrument."""
    at = 0
    for k in range(len(seen)):
        at = max(at, last_moment(seen, k))
    return at


@inlined
def are_all_priced(k: int, now: int, seen: Ints, exposures: Floats, fills_at: Ints) -> bool:
    """Return whether no fill of the moment `now` is expected, and each position but the `k`-th has a price of it.

    Until then, equity mixes new prices with old ones, or lacks the fill of a hedge, and a loss may not be real. Bars
    of one time come in the order of their ids, which is mostly the book's, so the search starts at the end.
    """
    for j in range(len(exposures) - 1, -1, -1):
        if fills_at[j] == now or (j != k and exposures[j] != 0.0 and last_moment(seen, j) < now):
            return False
    return True


@inlined
def keeps_equity(k: int, now: int, before: int, exposures: Floats, foreign: Floats) -> bool:
    """Return whether a row leaves equity and `are_all_priced` as the row before did, whose moment is `before`.

    Both take a pass over all instruments, which most rows of a large universe then do not need.
    """
    return bool(now == before and exposures[k] == 0.0 and len(foreign) == 0)


@inlined
def ends_moment(k: int, now: int, seen: Ints, last_at: int, ended: int) -> bool:
    """Return whether a price is later than all others, unless a fill has already `ended` their moment.

    `last_at` is the moment of the `k`-th instrument's price before.
    """
    for j in range(len(seen)):
        if j != k:
            last_at = max(last_at, last_moment(seen, j))
        if last_at >= now:
            return False
    return last_at != ended


@inlined
def fall_pct(value: float, start: float) -> float:
    """Return how far `value` is below `start`, in percent."""
    return 100.0 * (start - value) / start if start > 0.0 else 0.0


@inlined
def losses(equity: float, peak: float, day_start: float, limits: Limits, until: tuple[int, ...], now: int) -> int:
    """Return the bits of the drawdown and the daily loss, if broken. Their breakers are open `until` these times.

    The clock tick that resets a breaker comes after the rows of the same time, so a breach at that time is a new one.
    """
    bits = 0
    if now >= until[0] and fall_pct(equity, peak) > limits.drawdown:
        bits |= DRAWDOWN
    if now >= until[1] and fall_pct(equity, day_start) > limits.daily_loss:
        bits |= DAILY_LOSS
    return bits


@inlined
def is_limited(limits: Limits) -> bool:
    """Return whether any limit is set. Without one, the highest equity is not maintained."""
    return limits.drawdown < inf or limits.daily_loss < inf or limits.move < inf
