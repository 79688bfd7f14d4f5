"""A report samples the prices that the agents saw, for any data and any batches."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.common.records import PRICE
from quorum.agents.desk import Desk
from quorum.agents.frame import Frame
from quorum.reports.measures.prices import PriceSampler
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from tests.agents.markets import Market, markets

Samples = dict[tuple[str, int], tuple[int, float]]


@pytest.fixture(scope="module")
def path(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("prices") / "prices.parquet"


def seen(book: Book, frame: Frame, every_ns: int) -> Samples:
    """Return each instrument's last price per interval, as the agents know it after the last event."""
    desk, samples = Desk(book), {}
    for row in range(len(frame)):
        desk.apply_row(frame, row, row)
        k, time = int(frame.instrument[row]), int(frame.observed_at[row])
        samples[frame.instruments[k], time // every_ns] = time, float(desk.market.state.rows[k, PRICE])
    return samples


@pytest.mark.slow
@given(markets(), st.sampled_from([1, 5, 60]), st.integers(0, 2**32 - 1))
def test_price_samples_match_the_prices_seen_by_the_agents(
    path: Path, market: Market, every_min: int, seed: int
) -> None:
    random, book, frame = Random(seed), market.book(mark_every_min=every_min), market.frame()
    sampler = PriceSampler(book)
    lo = 0
    while lo < len(frame):
        hi = min(len(frame), lo + random.choice([1, 2, 7, 40, 1000]))
        sampler.process(frame.cut(lo, hi), hi)
        lo = hi
    sampler.write(path)
    every_ns = every_min * NS_PER_MIN
    rows = pq.read_table(path).to_pylist()
    samples = {(row["instrument"], row["time"] // every_ns): (row["time"], row["price"]) for row in rows}
    assert samples == seen(book, frame, every_ns)
