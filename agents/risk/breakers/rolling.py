"""Checks every market event for a fast move, a wide spread and the loss over 24 hours.

The measures are in `windows`. They run beside the desk's scan, so a book without these breakers pays nothing for them.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from quorum.agents.common.frame import Frame
from quorum.agents.common.limits import fall_pct
from quorum.agents.common.money import subtract
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.board import breach, find
from quorum.agents.risk.breakers.windows import LOSS_SLOT_NS, MAX_ROWS_AHEAD, MIN_ROWS_AHEAD, RING, extremes, remember
from quorum.agents.state.risk import ROLLING, Constraint
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BookResumed


def adapt(risk: Risk, before: Book) -> None:
    """Keep the loss the same in percent when cash is deposited or withdrawn. Start a new window empty."""
    state, paid = risk.state.rolling, float(subtract(risk.book.cash, before.cash))
    equity = float(risk.view.equity())  # the portfolio books the payment after this
    state.prices[:] = risk.view.market.prices
    if before.breakers.move_window_min != risk.book.breakers.move_window_min:
        state.moves.fill(0.0)
    if before.breakers.max_rolling_loss_pct is None or equity <= 0.0:
        _measure_losses_from(risk, equity + paid)
    else:
        state.equities.reshape(-1, 3)[:, 1:] *= (equity + paid) / equity
        state.equity *= (equity + paid) / equity


def on_book_resumed(risk: Risk, event: BookResumed) -> Iterable[Event]:
    """Measure moves and the loss from here on."""
    risk.state.rolling.moves.fill(0.0)
    _measure_losses_from(risk, float(risk.view.equity()))
    return ()


def _measure_losses_from(risk: Risk, equity: float) -> None:
    risk.state.rolling.equities.fill(0.0)
    risk.state.rolling.equity[0] = equity


def next_row(risk: Risk, frame: Frame, lo: int, hi: int) -> int:
    """Return the first row from `lo` on that trips a breaker or was not checked. `pass_rows` must follow.

    The rows are applied at once, because a scan usually passes them all.
    """
    search, windows = risk.search, risk.state.rolling.windows
    hi, moves = min(hi, lo + search.rows_ahead), windows.moves
    used = np.unique(frame.instrument[lo:hi]) if hi - lo < len(moves) // 2 else slice(None)  # rings are large
    search.before = used, [moves[used].tobytes(), *map(np.ndarray.tobytes, windows[1:])]
    row = _measure(risk, frame, lo, hi)
    search.applied_to = hi if row == hi else None
    return row


def pass_rows(risk: Risk, frame: Frame, lo: int, hi: int) -> None:
    """Keep the rows that a scan has passed, and undo the others that `next_row` has applied."""
    search = risk.search
    search.rows_ahead = min(max(2 * (hi - lo), MIN_ROWS_AHEAD), MAX_ROWS_AHEAD)
    if search.applied_to == hi:
        _note_breaches(risk)
        return
    windows, (used, (moves, *others)) = risk.state.rolling.windows, search.before
    windows.moves[used] = np.frombuffer(moves).reshape(-1, RING)
    for array, before in zip(windows[1:], others, strict=True):
        array.flat[:] = np.frombuffer(before, array.dtype)
    if lo < hi:
        advance(risk, frame, lo, hi)


def advance(risk: Risk, frame: Frame, lo: int, hi: int) -> bool:
    """Apply rows of which only the last may trip a breaker. Return whether it does; `on_row` must then follow."""
    trips = _measure(risk, frame, lo, hi) < hi
    _note_breaches(risk)
    return trips


def _note_breaches(risk: Risk) -> None:
    found = risk.search.found
    for cell, trip in risk.search.open:
        if found.at[cell]:
            trip.last_breach = found.at.item(cell), found.values.item(cell)


def on_row(risk: Risk, event: Event) -> list[Event]:
    """Trip the breakers whose limits `event`, the row that was just applied, has broken."""
    answers: list[Event] = []
    for k, column in np.argwhere(risk.search.found.at).tolist():
        answers += breach(risk, event, ROLLING[column], risk.search.found.values.item(k, column))
    return answers


def record_equity(risk: Risk, at: int, equity: float) -> None:
    """Put the equity of a moment that the scan skips into the window, so that its peak expires."""
    if risk.book.breakers.max_rolling_loss_pct:
        windows, slot = risk.state.rolling.windows, at // LOSS_SLOT_NS
        remember(windows.equities, 0, slot - 1, windows.equity.item(0), windows.equity.item(0))
        remember(windows.equities, 0, slot, equity, equity)
        windows.equity[0] = equity


def check_rolling_loss(risk: Risk, cause: Event, equity: float) -> list[Event]:
    """Check an equity between two prices against the limit on the loss over 24 hours."""
    limit, slot = risk.book.breakers.max_rolling_loss_pct, cause.observed_at // LOSS_SLOT_NS
    if limit is None:
        return []
    windows = risk.state.rolling.windows
    loss = fall_pct(equity, extremes(windows.equities, 0, slot, slot, windows.equity.item(0))[0])
    return breach(risk, cause, "rolling_loss", loss)


def _open(risk: Risk) -> Iterable[tuple[tuple[int, int], Constraint]]:
    """Yield this module's open breakers, each with its row and column."""
    for instrument in risk.state.tripped:
        k = risk.index_of.get(instrument) if instrument else 0
        for column, breaker in enumerate(ROLLING):
            if k is not None and (trip := find(risk, breaker, instrument)):
                yield (k, column), trip


def _measure(risk: Risk, frame: Frame, lo: int, hi: int) -> int:
    search, portfolio, windows = risk.search, risk.view.portfolio, risk.state.rolling.windows
    if search.open or risk.state.tripped:
        search.open = [*_open(risk)]
        search.found.is_open.fill(0)
        for cell, _ in search.open:
            search.found.is_open[cell] = 1
    ended = risk.state.fills.ended_moment.item()
    account = portfolio.exposures, risk.fills_at, ended, portfolio.cash_float, portfolio.foreign
    return search.measure.call(frame.columns, lo, hi, windows, search.slot_ns, account, search.found)
