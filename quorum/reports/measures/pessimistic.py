"""The return with pessimistic fills, and when it deserves a caveat. See docs/reference/simulated-exchange.md."""

from __future__ import annotations

from collections.abc import Iterator

from quorum.display.formats import number
from quorum.reports.measures.caveat import Caveat
from quorum.reports.measures.metrics import PESSIMISTIC
from quorum.schemas.book.book import Book

DOUBTFUL_SHARE = 0.25
DOUBTFUL_PCT = 1.0
"""Pessimistic fills get a caveat if they take both this share of the return and this many percentage points."""
TOTAL_LOSS_PCT = -100


def pessimistic_return_pct(book: Book, end_equity: float, extra_cost: float) -> float | None:
    """Return the total return if the fills had cost `extra_cost` more, in the book's currency. None if that is 0."""
    return round(((end_equity - extra_cost) / float(book.cash) - 1) * 100, 6) if extra_cost else None


def pessimistic_caveat(total_pct: float, pessimistic_pct: float | None, whose: str = "the") -> Iterator[Caveat]:
    """Yield a caveat if much of a return depends on fill prices that the bars do not show. `whose` names the run."""
    if pessimistic_pct is None or total_pct - pessimistic_pct <= max(DOUBTFUL_SHARE * abs(total_pct), DOUBTFUL_PCT):
        return
    remedy = "repeat the backtest on shorter bars"
    if pessimistic_pct < TOTAL_LOSS_PCT:
        remedy += ". A loss can exceed 100 % here, because the trades keep their sizes"
    finding = (
        f"{PESSIMISTIC.label}, {whose} return is {number(pessimistic_pct)} % instead of {number(total_pct)} %. The bars"
        " do not show at what price these orders would have filled"
    )
    yield Caveat.of("pessimistic", finding, remedy, pessimistic_pct=pessimistic_pct, total_pct=round(total_pct, 6))
