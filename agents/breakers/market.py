"""Checks every market event for a fast move, a wide spread and the loss over 24 hours.

The measures are in `windows`. They run beside the desk's scan, so a book without these breakers pays nothing for them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf

import numpy as np

from quorum.agents.agent import Agent, Handler, State
from quorum.agents.breakers.board import Board, Trip
from quorum.agents.breakers.windows import LOSS, LOSS_SLOT_NS, PARTS, RING, Breaches, Windows, extremes, measure
from quorum.agents.frame import Frame
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.limits import fall_pct
from quorum.agents.rules.money import subtract
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BookResumed
from quorum.schemas.events.decisions import Breaker

MIN_ROWS_AHEAD, MAX_ROWS_AHEAD = 256, 32_768
"""Bounds on the rows to check before a scan. Within them, twice as many are checked as the last scan applied."""


class MarketState(State, kw_only=True):
    """The rolling windows."""

    moves: np.ndarray
    """float64[instruments, RING]: recent prices."""
    prices: np.ndarray
    """float64[instruments]: last prices."""
    seen: np.ndarray
    """int64[instruments, 2]: when the last price was observed, and when the newest occurred."""
    equities: np.ndarray
    """float64[RING]: equity over 24 hours."""
    equity: np.ndarray
    """float64[1]: the last equity that was checked."""


class MarketWatch(Agent[MarketState]):
    """Trips the breakers that need a rolling window or a quote."""

    name = "market_watch"
    by_instrument = ("moves", "prices", "seen")
    rules: tuple[Breaker, ...] = ("fast_move", "spread", "rolling_loss")
    """In the order of the columns MOVE, SPREAD and LOSS."""

    def __init__(self, book: Book, board: Board, portfolio: Portfolio) -> None:
        """Start with empty windows."""
        n = len(book.instruments)
        state = MarketState(
            moves=np.zeros((n, RING)),
            prices=np.zeros(n),
            seen=np.zeros((n, 2), np.int64),
            equities=np.zeros(RING),
            equity=np.zeros(1),
        )
        super().__init__(book, state)
        self._board, self._portfolio = board, portfolio
        self._slot_ns = book.breakers.move_window_min * NS_PER_MIN // PARTS
        self.limits = np.array([book.breakers.limit(rule) or inf for rule in self.rules], np.float64)
        shape = n, len(self.rules)
        self._found = Breaches(self.limits, np.zeros(shape, np.int64), np.zeros(shape, np.int64), np.zeros(shape))
        self._rows_ahead = MIN_ROWS_AHEAD
        self._checked: tuple[int, Windows] | None = None
        """Where `next_row` ended and the windows at that row, if nothing tripped."""

    def adapt(self, before: Book) -> None:
        """Keep the loss the same in percent when cash is deposited or withdrawn. Start a new window empty."""
        state, paid = self.state, float(subtract(self.book.cash, before.cash))
        equity = float(self._portfolio.equity())  # the portfolio books the payment after this
        state.prices[:] = self._portfolio.prices
        if before.breakers.move_window_min != self.book.breakers.move_window_min:
            state.moves.fill(0.0)
        if before.breakers.max_rolling_loss_pct is None or equity <= 0.0:
            self._measure_losses_from(equity + paid)
        else:
            state.equities.reshape(-1, 3)[:, 1:] *= (equity + paid) / equity
            state.equity *= (equity + paid) / equity

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return the handler for the operator's reset."""
        return {BookResumed: self.on_book_resumed}

    def on_book_resumed(self, event: BookResumed) -> Iterable[Event]:
        """Measure moves and the loss from here on."""
        self.state.moves.fill(0.0)
        self._measure_losses_from(float(self._portfolio.equity()))
        return ()

    def _measure_losses_from(self, equity: float) -> None:
        self.state.equities.fill(0.0)
        self.state.equity[0] = equity

    def next_row(self, frame: Frame, lo: int, hi: int) -> int:
        """Return the first row from `lo` on that trips a breaker or was not checked. No state changes."""
        copies = Windows._make(array.copy() for array in self._windows())
        hi = min(hi, lo + self._rows_ahead)
        row = self._measure(frame, lo, hi, copies)
        self._checked = (hi, copies) if row == hi else None
        return row

    def pass_rows(self, frame: Frame, lo: int, hi: int) -> None:
        """Apply the rows that a scan has passed. `next_row` must have just checked them."""
        self._rows_ahead = min(max(2 * (hi - lo), MIN_ROWS_AHEAD), MAX_ROWS_AHEAD)
        if self._checked and self._checked[0] == hi:
            for array, checked in zip(self._windows(), self._checked[1], strict=True):
                array[:] = checked
            self._note_breaches()
        elif lo < hi:
            self.advance(frame, lo, hi)

    def advance(self, frame: Frame, lo: int, hi: int) -> bool:
        """Apply rows of which only the last may trip a breaker. Return whether it does; `trip` must then follow."""
        trips = self._measure(frame, lo, hi, self._windows()) < hi
        self._note_breaches()
        return trips

    def _note_breaches(self) -> None:
        found = self._found
        for cell, trip in self._open():
            if found.at[cell]:
                trip.again = found.at.item(cell), found.values.item(cell)

    def trip(self, event: Event) -> list[Event]:
        """Trip the breakers whose limits `event`, the row that was just applied, has broken."""
        answers: list[Event] = []
        for k, column in np.argwhere(self._found.at).tolist():
            value, instrument = self._found.values.item(k, column), "" if column == LOSS else event.key
            answers += self._board.breach(event, self.rules[column], value, instrument)
        return answers

    def check(self, cause: Event, equity: float) -> list[Event]:
        """Check an equity between two prices against the limit on the loss over 24 hours."""
        limit, slot = self.book.breakers.max_rolling_loss_pct, cause.observed_at // LOSS_SLOT_NS
        if limit is None:
            return []
        loss = fall_pct(equity, extremes(self._windows().equities, 0, slot, slot, self.state.equity.item(0))[0])
        return self._board.breach(cause, "rolling_loss", loss) if loss > limit else []

    def _windows(self) -> Windows:
        state = self.state
        return Windows(state.moves, state.prices, state.seen, state.equities.reshape(1, RING), state.equity)

    def _open(self) -> Iterable[tuple[tuple[int, int], Trip]]:
        """Yield this agent's open breakers, each with its row and column."""
        for trip in self._board.state.open:
            k = self.index_of.get(trip.instrument) if trip.instrument else 0
            if k is not None and trip.rule in self.rules and self._board.find(trip.rule, trip.instrument):
                yield (k, self.rules.index(trip.rule)), trip

    def _measure(self, frame: Frame, lo: int, hi: int, windows: Windows) -> int:
        found, portfolio = self._found, self._portfolio
        found.at.fill(0)
        found.is_open.fill(0)
        for cell, _ in self._open():
            found.is_open[cell] = 1
        return measure(frame.columns, lo, hi, windows, self._slot_ns, portfolio.exposures, portfolio.cash_float, found)
