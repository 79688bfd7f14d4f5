"""Bars built from trades that arrive unordered, twice or late, compared with a plain loop."""

import random

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.archive.column_checks import faults
from quorum.archive.layout import SCHEMAS
from quorum.lake.format.columns import bar_events
from quorum.lake.processed.bars import INTERVALS, LATENESS_NS, bars_of
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.checks import check
from tests.support.lake.processed.bars import by_hand
from tests.support.lake.processed.trades import AT, COLUMNS, Trade, table, trade

SPANS = st.integers(0, 3 * 60 * NS_PER_MIN)
TRADES = st.lists(
    st.builds(
        trade,
        st.sampled_from(["BTC/USDT@binance", "ETH/USDT@binance"]),
        st.integers(0, 40),
        SPANS,
        delay=st.sampled_from([0, NS_PER_S, LATENESS_NS - 1, LATENESS_NS, 2 * NS_PER_MIN]),
        price=st.floats(1e-6, 1e6),
        size=st.floats(1e-9, 1e9),
    ),
    max_size=60,
)


@pytest.mark.slow
@pytest.mark.parametrize("interval", INTERVALS)
@given(trades=TRADES, seed=st.integers(0, 99))
def test_bars_equal_those_of_a_plain_loop_for_trades_in_any_order(
    interval: str, trades: list[Trade], seed: int
) -> None:
    trades = list({(t.key, t.number, t.observed_at): t for t in trades}.values())
    shuffled = random.Random(seed).sample(trades, len(trades))
    built = bars_of(table(shuffled), INTERVALS[interval])
    bars, _ = by_hand(trades, INTERVALS[interval])
    assert built.to_pylist() == bars
    assert built.schema == SCHEMAS["bars"]
    numbers = {name: built[name].to_numpy() for name in built.column_names if name != "key"}
    assert not list(faults("bars", numbers))


def test_bar_events_are_valid_and_have_the_ids_of_a_feed() -> None:
    trades = [trade("BTC/USDT@binance", 1, 0, price=10.0, size=2.0), trade("BTC/USDT@binance", 2, 1, price=11.0)]
    (event,) = bar_events(bars_of(table(trades), NS_PER_MIN))
    check(event)
    assert event.id == f"BTC/USDT@binance/bar60/{AT}"
    assert (event.open, event.high, event.low, event.close, event.volume) == (10.0, 11.0, 10.0, 11.0, 3.0)
    assert event.occurred_at == AT + NS_PER_MIN


def test_bars_ignore_duplicate_and_late_trades() -> None:
    twice = trade("BTC/USDT@binance", 1, 0, size=2.0)
    late = trade("BTC/USDT@binance", 2, 0, delay=NS_PER_MIN + LATENESS_NS, size=9.0)
    in_time = trade("BTC/USDT@binance", 3, 0, delay=NS_PER_MIN + LATENESS_NS - 1)
    built = bars_of(table([twice, late, in_time, twice]), NS_PER_MIN)
    assert built["volume"].to_pylist() == [3.0]


def test_no_trades_make_no_bar() -> None:
    built = bars_of(pa.table({name: pa.array([], kind) for name, kind in COLUMNS.items()}), NS_PER_MIN)
    assert built.num_rows == 0
    assert built.schema == SCHEMAS["bars"]
