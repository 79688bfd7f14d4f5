"""A future without an expiry."""

from pathlib import Path
from typing import Any

import pytest

from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError
from tests.support.cli.markets import dates, import_bars, summary_of, write_book

ES = {"id": "ES=F@x", "kind": "future", "multiplier": 50, "lot_size": 1, "tick_size": 0.25, "leverage": 10}
LIMITS = dict.fromkeys(("max_order_notional", "max_position_notional", "max_daily_loss", "max_orders_per_day"), 1)


def test_it_is_held_without_a_roll_or_funding(tmp_path: Path) -> None:
    import_bars(tmp_path, "ES=F@x", dates("2024-01-01", 101), range(5000, 5101))
    risk = dict.fromkeys(("order_pct", "max_position_pct", "max_exposure_pct"), 600)
    summary = summary_of(write_book(tmp_path, [], instruments=[ES], risk=risk))
    assert (summary["end_equity"], summary["metrics"]["fills"]) == (100_000 + 2 * 50 * 100, 1)
    assert "funding" not in str(summary["caveats"])


@pytest.mark.parametrize(
    "settings",
    [
        {"instruments": [ES | {"expiry": "2024-02-31T00:00:00Z"}]},
        {"instruments": [ES | {"roll_to": "M@x"}, ES | {"id": "M@x", "expiry": "2024-06-21T00:00:00Z"}]},
        {"instruments": [ES], "accounts": {"x": {"kind": "ccxt", "exchange": "binance", **LIMITS}}},
    ],
)
def test_a_roll_and_a_real_account_need_a_valid_expiry(settings: dict[str, Any]) -> None:
    with pytest.raises(BookError, match=r"instruments\[0\].expiry"):
        parse_book({"name": "b", **settings})
