"""A report takes the same bars and ticks for late as the book does, for any mix of feeds and any batches."""

from collections.abc import Iterator

import numpy as np
import pytest

from quorum.agents.desk import Desk
from quorum.agents.step import on_market_data
from quorum.market.frame import BAR, QUOTE, TRADE, Frame
from quorum.market.periods import WEEK_S
from quorum.reports.measures.instrument_rows import ByInstrument
from quorum.reports.measures.late_bars import LateBars
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.zones import DAY_S
from tests.support.agents.builders import T0, make_book

NAMES = ("A/USD@x", "B/USD@x")
ROWS = 200


def mixed_feeds(seed: int, bar_s: int, part_s: int) -> Frame:
    """Return bars, their parts, trades and quotes in random shares. Some come up to three bars late."""
    random = np.random.default_rng(seed)
    feeds = np.array([(BAR, bar_s), (BAR, part_s), (TRADE, 1), (QUOTE, 1)])
    kind, length_s = random.choice(feeds, ROWS, p=random.dirichlet([0.6, 0.4, 0.2, 0.2])).T
    now = T0 // NS_PER_S + random.integers(bar_s // 2, size=ROWS).cumsum()
    end = (now - random.integers(3 * bar_s, size=ROWS) * (random.random(ROWS) < 0.3)) // length_s * length_s
    values = np.ones((ROWS, 6)).cumsum(axis=0)  # each row has a price of its own
    values[:, 5] = (kind == BAR) * length_s * NS_PER_S
    times = (end - length_s) * NS_PER_S, end * NS_PER_S, now * NS_PER_S
    return Frame(NAMES, kind, random.integers(2, size=ROWS), *times, values)


def late_for_the_book(book: Book, frame: Frame) -> Iterator[int]:
    desk = Desk(book)
    for i, row in enumerate(frame.rows()):
        on_market_data(desk, row)
        if desk.instrument_list[row[1]].market.price != i + 1:
            yield i


@pytest.mark.parametrize("batch_rows", [3, ROWS])
@pytest.mark.parametrize(("bar_s", "part_s"), [(300, 60), (DAY_S, DAY_S // 4), (WEEK_S, DAY_S)])
def test_late_bars_are_those_that_the_book_ignores(bar_s: int, part_s: int, batch_rows: int) -> None:
    instruments = [{"id": NAMES[0]}, {"id": NAMES[1], "calendar": "C"}]
    book = make_book(instruments, calendars={"C": {"sessions": ["09:30-16:00"]}}, features={"bar_s": bar_s})
    for seed in range(12):
        frame = mixed_feeds(seed, bar_s, part_s)
        late_bars = LateBars(book)
        found = list[int]()
        for lo in range(0, ROWS, batch_rows):
            batch = frame.cut(lo, lo + batch_rows)
            rows = ByInstrument(batch.instrument)
            found.extend(lo + rows.order[late_bars.find(batch, rows)])
        assert sorted(found) == list(late_for_the_book(book, frame))
