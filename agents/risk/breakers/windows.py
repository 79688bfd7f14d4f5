"""What each market event measures for the breakers: the move over minutes, the spread, and the loss over 24 hours.

A rolling window is a ring of slots, each with the high and the low of a sixtieth of its length. It therefore reaches
back its full length, and at most a sixtieth more.
"""

from __future__ import annotations

from math import inf
from typing import NamedTuple

import numpy as np

from quorum.agents.common.frame import BAR, QUOTE, Columns, Floats, Ints
from quorum.agents.common.kernels import Specialized, in_place, inlined
from quorum.agents.common.limits import (
    are_all_priced,
    ends_moment,
    equity_with,
    fall_pct,
    keeps_equity,
    last_moment,
    latest,
)
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.risk import ROLLING, Constraint, Windows
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book

MIN_ROWS_AHEAD, MAX_ROWS_AHEAD = 256, 32_768
"""Bounds on the rows to check before a scan. Within them, twice as many are checked as the last scan applied."""
PARTS = 60
LOSS_SLOT_NS = NS_PER_DAY // PARTS
RING = 3 * (PARTS + 1)
"""Length of a ring. A slot has its number since 1970, its high and its low."""
MOVE, SPREAD, LOSS = range(3)
"""Columns of what is kept per breaker of ROLLING. The loss is the whole book's, and uses the first row."""


class Breaches(NamedTuple):
    """Limits, and the last breach of each. All but `limits` have a row per instrument."""

    limits: Floats
    is_open: Ints
    at: Ints
    """0 if there was none."""
    values: Floats
    bounds: Floats
    """Room for `measure`: the slot from which its bounds hold, their high and their low."""


@inlined
def remember(rings: Floats, k: int, slot: int, high: float, low: float) -> None:
    """Add a high and a low to a slot of the `k`-th ring, unless the ring has moved past it."""
    j = 3 * (slot % (PARTS + 1))
    stored, highest, lowest = rings[k, j], rings[k, j + 1], rings[k, j + 2]
    if stored < slot:
        stored, highest, lowest = slot, high, low
    elif stored == slot:
        highest, lowest = max(highest, high), min(lowest, low)
    rings[k, j], rings[k, j + 1], rings[k, j + 2] = stored, highest, lowest


@in_place
def extremes(rings: Floats, k: int, slot: int, last: int, value: float) -> tuple[float, float]:
    """Return the highest and the lowest of `value` and all windows that end with a slot from `slot` to `last`."""
    high = low = value
    for j in range(0, RING, 3):
        if slot - PARTS <= rings[k, j] <= last:
            high, low = max(high, rings[k, j + 1]), min(low, rings[k, j + 2])
    return high, low


@in_place
def move_pct(rings: Floats, k: int, slot: int, prices: tuple[float, float, float, float]) -> float:
    """Return the largest fall or rise within the window that ends in a new bar.

    A tick is a bar with one price. A bar does not say whether its high or its low came first, so its range counts as
    a fall, which is the smaller percentage.
    """
    first, high, low, close = prices
    highest, lowest = extremes(rings, k, slot, slot, first)
    return max(fall_pct(low, max(highest, high)), -fall_pct(high, lowest), -fall_pct(close, low))


@inlined
def last_observed(seen: Ints) -> int:
    """Return when the last price of any instrument was observed."""
    at = 0
    for k in range(len(seen)):
        at = max(at, seen[k, 0])
    return at


@inlined
def is_calm(high: float, low: float, limit_pct: float) -> bool:
    """Return whether no fall or rise between these bounds can break a limit, with room to spare for rounding."""
    return 100.001 * (high - low) < limit_pct * low


@in_place
def is_new_breach(breaches: Breaches, k: int, column: int, now: int, value: float) -> bool:
    """Record a value that is beyond its limit, and return whether that trips a breaker."""
    breaches.at[k, column], breaches.values[k, column] = now, value
    return not breaches.is_open[k, column]


@in_place
def measure(
    frame: Columns,
    lo: int,
    hi: int,
    windows: Windows,
    slot_ns: int,
    account: tuple[Floats, Ints, int, float, Floats],
    found: Breaches,
) -> int:
    """Apply rows up to and including the first that trips a breaker. Return its index, or `hi` if none does.

    Searching a ring costs far more than the rest. So each search leaves bounds on all later windows, each row widens
    them, and the next search comes when they no longer rule out a breach. A call starts without bounds.
    """
    kind, instrument, _, occurred_at, observed_at, values = frame
    moves, prices, seen, equities, last = windows
    exposures, fills_at, ended_moment, cash, foreign = account
    max_move, max_spread, max_loss = found.limits[MOVE], found.limits[SPREAD], found.limits[LOSS]
    bounds = found.bounds
    bounds.fill(inf)
    found.at.fill(0)
    peak_from, peak, whole, equity, moment = NEVER, inf, False, 0.0, 0
    for i in range(lo, hi):
        k, now, trips = instrument[i], observed_at[i], False
        began = ended = min(occurred_at[i], now)  # a time in the future would block its slot
        price = 0.5 * (values[i, 0] + values[i, 1]) if kind[i] == QUOTE else values[i, 0]
        first = high = low = close = price
        if kind[i] == BAR:
            began, high, low, close = ended - int(values[i, 5]), values[i, 1], values[i, 2], values[i, 3]
            price = close if occurred_at[i] >= seen[k, 1] else prices[k]
        elif kind[i] == QUOTE:
            spread = 10_000.0 * (values[i, 1] - values[i, 0]) / abs(price) if price != 0.0 else 0.0
            trips = spread > max_spread and is_new_breach(found, k, SPREAD, now, spread)
        if max_move < inf:
            slot = ended // slot_ns
            top, bottom = max(bounds[k, 1], high), min(bounds[k, 2], low)
            if slot < bounds[k, 0] or not is_calm(top, bottom, max_move):
                move = move_pct(moves, k, slot, (first, high, low, close))
                trips |= move > max_move and is_new_breach(found, k, MOVE, now, move)
                bounds[k, 0], (top, bottom) = slot, extremes(moves, k, slot, NEVER, first)
            bounds[k, 1], bounds[k, 2] = max(top, high), min(bottom, low)
            remember(moves, k, began // slot_ns, high, low)
            remember(moves, k, slot, close, close)
        before, moment = moment, occurred_at[i]
        is_same = i > lo and keeps_equity(k, moment, before, exposures, foreign)
        whole = whole if is_same else max_loss < inf and are_all_priced(k, moment, seen, exposures, fills_at)
        if max_loss < inf and (
            whole or (not is_same and ends_moment(k, moment, seen, last_moment(seen, k), ended_moment))
        ):
            own = price if whole else prices[k]
            equity = equity if is_same else equity_with(k, own, prices, exposures, cash, foreign)
            if not whole and are_all_priced(-1, latest(seen), seen, exposures, fills_at):
                last[0] = max(last[0], equity)  # these prices were checked, but fills may have come since
            else:
                slot = (now if whole else last_observed(seen)) // LOSS_SLOT_NS
                remember(equities, 0, slot - 1, last[0], last[0])  # it held until just before, even over a weekend
                remember(equities, 0, slot, equity, equity)
                last[0], peak = equity, max(peak, equity, last[0])
                if slot < peak_from or not is_calm(peak, equity, max_loss):
                    loss = fall_pct(equity, extremes(equities, 0, slot, slot, equity)[0])
                    trips |= loss > max_loss and is_new_breach(found, 0, LOSS, now, loss)
                    peak_from, peak = slot, extremes(equities, 0, slot, NEVER, equity)[0]
        prices[k], seen[k, 0], seen[k, 1] = price, now, max(moment, seen[k, 1])
        if trips:
            return i
    return hi


class Search:
    """What a search of the windows keeps between calls. None of it is state."""

    def __init__(self, book: Book) -> None:
        """Take the limits and the window from a book."""
        self.slot_ns = book.breakers.move_window_min * NS_PER_MIN // PARTS
        limits = np.array([book.breakers.limit(breaker) or inf for breaker in ROLLING], np.float64)
        shape, bounds = (len(book.instruments), len(ROLLING)), np.zeros((len(book.instruments), 3))
        self.found = Breaches(limits, np.zeros(shape, np.int64), np.zeros(shape, np.int64), np.zeros(shape), bounds)
        self.measure, self.rows_ahead = Specialized(measure), MIN_ROWS_AHEAD
        self.open: list[tuple[tuple[int, int], Constraint]] = []
        """The breakers that `found.is_open` marks, each with its row and column."""
        self.before: tuple[Ints | slice, list[bytes]] = slice(0), []
        """From before the last look ahead: the instruments in its rows, and the windows with only their rings."""
        self.applied_to: int | None = None
        """Where the last look ahead ended, if nothing tripped."""
