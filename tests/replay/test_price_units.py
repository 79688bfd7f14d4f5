"""The unit of prices and of money changes no result."""

import csv
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.cli.markets import import_bars, import_text, summary_of, write_book
from tests.support.replay.actions import DAYS, STOCK, actions

BOOKS: dict[str, dict[str, Any]] = {
    "stops": {"risk": {"sizing": "risk_per_trade"}, "strategy": {"stop_atr": 2, "take_profit_atr": 3}},
    "exits": {
        "risk": {"order_pct": 20},
        "strategy": {"stop_atr": 2},
        "exits": {"trail_atr": 2, "break_even_atr": 1, "stop_pct": 4, "take_profit_pct": 5},
    },
    "limits": {"risk": {"sizing": "volatility", "min_cash_pct": 70}, "execution": {"style": "limit"}},
    "weights": {"risk": {"order_pct": None}},
}
WEIGHTS = "from quorum import portfolio\n@portfolio(every='bar')\ndef weights(day):\n    return {'%s': day.day / 70}\n"


def results(folder: Path, name: str, price: Decimal, money: Decimal) -> tuple[dict[str, Any], list[float]]:
    """Replay a stock with prices and money multiplied by these factors. Return the summary and the trades' returns."""
    folder.mkdir()
    random = Random(name)
    close = 8000
    lines = ["date,open,high,low,close,volume"]
    for n, day in enumerate(DAYS[:80]):
        first = (close * 2 // 3 if n == 50 else close) + random.randint(-30, 30)
        close = first + random.randint(-150, 160)
        ticks = first, max(first, close) + 20, min(first, close) - 20, close
        lines.append(",".join((day, *(f"{each * price / 100:f}" for each in ticks), "6000")))
    import_text(folder, STOCK, "\n".join(lines))
    paid = [(day, f"ACME,dividend,{price / 2:f}") for day in (30, 40, 60)]
    actions(folder, *paid, (50, "ACME,split,1.5"), (80, f"ACME,delisting,{55 * price:f}"))
    import_bars(folder, "LATER/USD@us", DAYS, [1] * 85)
    amounts = {"tick_size": price / 100, "multiplier": money / price, "min_notional": 1800 * money}
    stock = {"id": STOCK, "lot_size": 1} | {setting: f"{amount:f}" for setting, amount in amounts.items()}
    costs = {"taker_bps": 2, "slippage_bps": 3, "buy_tax_bps": 50, "borrow_pct": 4}
    settings = BOOKS[name] | {
        "instruments": [stock, {"id": "LATER/USD@us", "traded": False}],
        "cash": float(100_000 * money),
        "risk": BOOKS[name]["risk"] | {"max_order_notional": float(25_000 * money)},
        "venue": costs | {"fee_per_share": float(money / 100), "min_fee": float(3 * money)},
    }
    book = write_book(folder, [], "LONG if up > 0 else SHORT", "up=roc(5)", **settings)
    if name == "weights":
        (folder / "rule.py").write_text(WEIGHTS % STOCK)
    summary = summary_of(book)
    trips = csv.DictReader((folder / "run" / "round_trips.csv").read_text().splitlines())
    return summary, [float(each["return_pct"]) for each in trips]


@pytest.mark.slow
@pytest.mark.parametrize("name", BOOKS)
def test_pence_and_other_units_of_money_give_the_same_result(tmp_path: Path, name: str) -> None:
    expected, returns = results(tmp_path / "pounds", name, Decimal(1), Decimal(1))
    assert returns
    for price, money in (("100", "1"), ("1000", "1000"), ("0.01", "0.01")):
        found, others = results(tmp_path / price, name, Decimal(price), Decimal(money))
        assert others == pytest.approx(returns, abs=1e-5)
        assert found["end_equity"] == pytest.approx(expected["end_equity"] * float(money), rel=1e-8)
        assert len(found["caveats"]) == len(expected["caveats"])
        for part in ("metrics", "buy_and_hold"):
            same = {key: value for key, value in expected[part].items() if money == "1" or key.endswith("_pct")}
            assert {key: found[part][key] for key in same} == pytest.approx(same, abs=1e-5)
