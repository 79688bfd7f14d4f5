"""Random market data, with several instruments and feeds, gaps, late bars, jumps and extreme prices."""

from collections.abc import Iterable
from typing import Any, NamedTuple

import numpy as np
from hypothesis import strategies as st

from quorum.market.frame import BAR, QUOTE, TRADE, Frame
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from tests.support.agents.builders import T0, make_book

NAMES = ("BTC/USDT@x", "ETH/USDT@x", "SOL/USDT@y")
COLUMNS = ("kind", "instrument", "number", "occurred_at", "observed_at", "values")
PAUSES_S = (0, 0, 1, 5, 20, 20, 60, 60, 60, 600)


class Market(NamedTuple):
    """A market generated from its seed."""

    seed: int
    instruments: int = 1
    rows: int = 100
    kinds: tuple[int, ...] = (BAR,)
    roughness: int = 1
    """0 often stands still, 1 moves, 2 also jumps, 3 also switches between extreme prices."""

    def book(self, **sections: Any) -> Book:
        """Return a book on the market's instruments."""
        steps = {"lot_size": "0.0001", "tick_size": "0.000001", "min_notional": "1"}
        return make_book([{"id": name} | steps for name in NAMES[: self.instruments]], **sections)

    def frame(self) -> Frame:
        """Return all rows as one frame."""
        random = np.random.default_rng(self.seed)
        price = 10.0 ** random.uniform(-3, 6, self.instruments) if self.roughness == 3 else np.full(3, 100.0)
        now = T0 + int(random.integers(0, NS_PER_DAY))
        ints: list[tuple[int, ...]] = []
        values: list[tuple[float, ...]] = []
        for count in range(self.rows):
            k = int(random.integers(self.instruments))
            kind = int(random.choice(self.kinds))
            now += int(random.choice(PAUSES_S)) * NS_PER_S + (NS_PER_DAY if random.random() < 0.01 else 0)
            price[k] = self._moved(random, float(price[k]))
            number, occurred_at, row = self._row(random, kind, float(price[k]), now)
            ints.append((kind, k, count if number is None else number, occurred_at, now))
            values.append(row)
        columns = np.ascontiguousarray(np.array(ints, np.int64).T)
        a, b, c, d, e = columns
        return Frame(NAMES[: self.instruments], a, b, c, d, e, np.array(values))

    def _moved(self, random: np.random.Generator, price: float) -> float:
        luck = random.random()
        if luck < 0.2 or (self.roughness == 0 and luck < 0.7):
            return price
        if self.roughness == 3 and luck > 0.97:
            return float(10.0 ** random.uniform(-3, 6))
        if self.roughness >= 2 and luck > 0.9:
            return float(price * random.choice([0.5, 0.9, 1.1, 2.0]))
        return float(price * np.exp(random.normal(0, 0.005)))

    @staticmethod
    def _row(
        random: np.random.Generator, kind: int, price: float, now: int
    ) -> tuple[int | None, int, tuple[float, ...]]:
        size = float(random.integers(1, 1000)) / 10
        if kind == TRADE:
            return None, now - int(random.integers(0, NS_PER_S)), (price, size, float(random.integers(-1, 2)), 0, 0, 0)
        if kind == QUOTE:
            return None, now, (price * 0.9999, price * 1.0001, size, size, 0, 0)
        interval_ns = NS_PER_MIN if random.random() < 0.95 else 5 * NS_PER_MIN
        late = int(random.integers(1, 4)) if random.random() < 0.05 else 0
        opened_at = (now // interval_ns - 1 - late) * interval_ns
        high = price * (1 + 0.002 * random.random())
        low = price * (1 - 0.002 * random.random())
        row = (low + (high - low) * random.random(), high, low, price, size, float(interval_ns))
        return opened_at, opened_at + interval_ns, row


def frame_of(events: Iterable[Event], instruments: tuple[str, ...]) -> Frame:
    """Join market events into one frame, which stores only ids chosen by a producer."""
    rows = [Frame.of_events([event], instruments) for event in events]
    a, b, c, d, e, values = (np.concatenate([getattr(row, column) for row in rows]) for column in COLUMNS)
    ids = tuple("".join(row.ids) for row in rows)
    return Frame(instruments, a, b, c, d, e, values, ids if any(ids) else ())


@st.composite
def markets(draw: st.DrawFn, max_rows: int = 120) -> Market:
    """Draw a random market."""
    kinds = draw(st.lists(st.sampled_from([BAR, TRADE, QUOTE]), min_size=1, max_size=3, unique=True))
    return Market(
        seed=draw(st.integers(0, 2**32 - 1)),
        instruments=draw(st.integers(1, 3)),
        rows=draw(st.integers(1, max_rows)),
        kinds=tuple(sorted(kinds)),
        roughness=draw(st.integers(0, 3)),
    )
