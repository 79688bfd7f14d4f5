import math
from typing import Any

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from quorum.archive.column_checks import faults
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.checks import LATEST_NS, check
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.fields import PRICE

NUMBERLESS = (math.nan, math.inf, -math.inf)
NOW = 1_700_000_000 * NS_PER_S
VALUES = st.sampled_from((1.0, 1.5, 2.0, 0.0, -1.0, 1e-18, 9e-19, 1e-300, 1e12, 1.1e12, 1e18, 2e18, 1e300, *NUMBERLESS))
TIMES = st.sampled_from((NOW, NOW + NS_PER_S, NOW + NS_PER_S + 1, NOW + 3 * NS_PER_S, 0, -5, LATEST_NS))


def rows(*fields: str) -> st.SearchStrategy[dict[str, float]]:
    return st.fixed_dictionaries({"occurred_at": TIMES, "observed_at": TIMES} | dict.fromkeys(fields, VALUES))


def agree(kind: str, cls: type[Event], row: dict[str, float], **fixed: int) -> bool:
    return all(agree_on(key, kind, cls, row, fixed) for key in ("CL@x", "BTC/USD@x", "EURUSD@x"))


def agree_on(key: str, kind: str, cls: type[Event], row: dict[str, float], fixed: dict[str, int]) -> bool:
    columns = {name: np.array([value]) for name, value in (row | {"side": 1} | fixed).items()}
    broken = any(mask[0] for _, mask in faults(kind, columns, lambda: np.array([key == "CL@x"])))
    fields: dict[str, Any] = {**row, **fixed}
    event = cls(id="i", key=key, **fields)
    try:
        check(event)
    except RefusedError:
        return broken
    return not broken


@given(rows("open", "high", "low", "close", "volume"))
def test_column_checks_agree_with_event_checks_on_bars(row: dict[str, float]) -> None:
    assert agree("bars", BarClosed, row, interval_ns=NS_PER_MIN)
    assert agree("bars", BarClosed, row, interval_ns=0)


@given(rows("price", "size"))
def test_column_checks_agree_with_event_checks_on_trades(row: dict[str, float]) -> None:
    assert agree("trades", TradeTicked, row)


@given(st.integers(-128, 127))
def test_rejects_a_side_other_than_buy_sell_or_unknown(side: int) -> None:
    columns = {name: np.array([NOW]) for name in ("occurred_at", "observed_at")} | {
        "price": np.ones(1),
        "size": np.ones(1),
        "side": np.array([side], np.int8),
    }
    assert [rule.field for rule, _ in faults("trades", columns)] == ([] if side in (-1, 0, 1) else ["side"])


@given(rows("bid", "ask", "bid_size", "ask_size"))
def test_column_checks_agree_with_event_checks_on_quotes(row: dict[str, float]) -> None:
    assert agree("quotes", QuoteTicked, row)


@given(st.lists(VALUES, max_size=5))
def test_one_bad_value_among_good_ones_is_found(prices: list[float]) -> None:
    columns = {name: np.full(len(prices), NOW) for name in ("occurred_at", "observed_at")}
    columns |= {"price": np.array(prices), "size": np.ones(len(prices)), "side": np.ones(len(prices), np.int8)}
    found = [row for _, broken in faults("trades", columns) for row in np.flatnonzero(broken)]
    assert found == [row for row, price in enumerate(prices) if not PRICE.low <= price <= PRICE.high]
