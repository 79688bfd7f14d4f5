"""Evaluates a rule ahead of the desk, so that a scan can run up to the next row on which the rule changes its mind.

The rule still sees one bar at a time. If anything changes what it would have seen, such as a stop that fills, the work
ahead is dropped and the state goes back to the desk's row.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping

import numpy as np

from quorum.agents.common.actions import per_shares
from quorum.agents.frame import Floats, Frame
from quorum.agents.series import bars as b
from quorum.agents.series.evaluate import BAR, REASON, SHOWN, WANTED, Evaluate, Results
from quorum.agents.series.graph import Graph, Wanted

FEWEST_ROWS, MOST_ROWS = 128, 32_768
"""Bounds of the span that is evaluated at once. It doubles when fully used, and shrinks when it is dropped."""
_NOTHING = Results(np.empty((0, SHOWN)), [])


class Ahead:
    """A rule's state as of the desk's row, and its results for the rows that follow."""

    def __init__(self, graph: Graph, evaluate: Evaluate, tone: Callable[[int, int], tuple[int, float]]) -> None:
        """`tone` returns the number of texts and their sentiment for an instrument and a time."""
        self.graph, self._evaluate, self._tone = graph, evaluate, tone
        self._span = FEWEST_ROWS
        self._shares: dict[int, float] = {}
        self._unsplit: tuple[Frame, Frame] | None = None
        """The last frame, and the same as the rule sees it."""
        self.restart(graph.initial(), graph.nothing_forming())

    def restart(self, values: Floats, forming: Floats) -> None:
        """Continue from this state of the graph and these forming bars."""
        self._before = self._after = values, forming
        self._wanted = values[:, self.graph.offsets[-2] :].copy()
        self._frame: Frame | None = None
        self._lo = self._at = self._hi = 0
        self._keep(np.empty((0, b.WIDTH)), _NOTHING)

    def rewind(self) -> tuple[Floats, Floats]:
        """Drop the work ahead, and return the arguments of `restart` as of the desk's row."""
        state = self._after
        if self._frame is not None and self._at < self._hi:
            state = self._before
            closed = self._closed(self._frame, self._lo, self._at, state[1])
            self._evaluate(self._bars[: len(closed)], state[0])
            self._span = max(FEWEST_ROWS, self._span // 4)
        self.restart(*state)
        return state

    def use_shares(self, shares: Mapping[str, float], index_of: Mapping[str, int]) -> None:
        """Show the rule the price of so many shares of these instruments, from the desk's row on."""
        self.rewind()
        self._shares, self._unsplit = {index_of[key]: n for key, n in shares.items() if key in index_of}, None

    def next_row(self, frame: Frame, lo: int, *, any_change: bool) -> int:
        """Return the first row from `lo` on that the desk must not skip.

        That is where the rule turns to another side (with `any_change`, changes anything), fails, or was not evaluated.
        """
        if frame is not self._frame or lo != self._at or lo == self._hi:
            self._run(frame, lo)
        rows = self._rows if any_change else self._turns
        found = bisect_left(rows, lo)
        return min(rows[found] if found < len(rows) else self._hi, self._fails_at)

    def advance(self, row: int) -> None:
        """Note that the desk has applied all rows before `row`."""
        lo, hi = bisect_left(self._rows, self._at), bisect_left(self._rows, row)
        if lo < hi:
            self._wanted[self._instruments[lo:hi]] = self._results.table[lo:hi, WANTED:SHOWN]
        self._at = row

    def wanted(self, k: int) -> Wanted:
        """Return what the rule wants for an instrument, as of the desk's row."""
        wanted = Wanted(*self._wanted[k].tolist())
        if shares := self._shares.get(k):
            return wanted._replace(
                stop=wanted.stop / shares, target=wanted.target / shares, limit=wanted.limit / shares
            )
        return wanted

    def changes(self) -> Iterator[tuple[int, str, list[float]]]:
        """Yield instrument, reason and shown values of each change on the row that the desk has just applied."""
        for i in range(bisect_left(self._rows, self._at - 1), bisect_left(self._rows, self._at)):
            row = self._results.table[i].tolist()
            yield self._instruments.item(i), self._results.reasons[int(row[REASON])], row[SHOWN:]

    def failure(self) -> str:
        """Return why the rule failed on the row that the desk has just applied, or an empty string."""
        return self._results.failure if self._fails_at == self._at - 1 else ""

    def _closed(self, frame: Frame, lo: int, hi: int, forming: Floats) -> Floats:
        if self._shares:
            if self._unsplit is None or self._unsplit[0] is not frame:
                shares = np.array([self._shares.get(k, 1.0) for k in range(self.graph.instruments)])
                self._unsplit = frame, per_shares(frame, shares[frame.instrument])
            frame = self._unsplit[1]
        return self.graph.closed_bars(frame.columns, lo, hi, forming)

    def _run(self, frame: Frame, lo: int) -> None:
        if self._hi - self._lo == self._span and self._at == self._hi:
            self._span = min(2 * self._span, MOST_ROWS)
        values, forming = self.rewind()
        self._frame, self._lo, self._at, self._hi = frame, lo, lo, min(lo + self._span, len(frame))
        values, forming = self._after = values.copy(), forming.copy()
        bars = self._closed(frame, lo, self._hi, forming)
        for bar in bars if self.graph.reads_texts else ():
            now = frame.observed_at.item(int(bar[b.ROW]))
            bar[b.TEXTS], bar[b.SENTIMENT] = self._tone(int(bar[b.INSTRUMENT]), now)
        self._keep(bars, self._evaluate(bars, values) if len(bars) else _NOTHING)

    def _keep(self, bars: Floats, results: Results) -> None:
        """Keep the results with the rows on which they change, turn and fail."""
        self._bars, self._results = bars, results
        self._fails_at = int(bars[results.failed_at, b.ROW]) if results.failure else self._hi
        self._rows: list[int] = []
        self._turns: list[int] = []
        if len(results.table):
            changed = results.table[:, BAR].astype(np.int64)
            rows, self._instruments = (bars[changed, column].astype(np.int64) for column in (b.ROW, b.INSTRUMENT))
            order = self._instruments.argsort(kind="stable")
            own, sides = self._instruments[order], np.sign(results.table[order, WANTED])
            before = np.where(np.diff(own, prepend=-1), np.sign(self._wanted[own, 0]), np.roll(sides, 1))
            self._rows, self._turns = rows.tolist(), rows[np.sort(order[sides != before])].tolist()
