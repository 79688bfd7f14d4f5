"""Random weights, long and short, beside a plain loop that sizes at the close and trades at the next open."""

import json
from collections import Counter
from fractions import Fraction
from random import Random
from typing import Any

import pytest

from quorum.market.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.schemas.base import NS_PER_DAY
from tests.support.agents.builders import T0, bar
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.portfolios import portfolio_file
from tests.support.strategies.rules import FREE, rule_book

NAMES = tuple(f"{name}/USD@x" for name in "ABCD")
DAYS = 20
CASH = 100_000
ROOMY: dict[str, Any] = {
    "features": {"bar_s": 86_400},
    "risk": {"max_position_pct": 100, "max_exposure_pct": 400, "max_price_age_s": 172_800},
}
Table = list[list[int]]
"""By day and instrument."""


def plain_loop(sixteenths: Table, opens: Table, closes: Table, every: int) -> Counter[tuple[int, str, int]]:
    """Return the signed quantities that trade, by day, instrument and price."""
    cash = CASH
    held = [0] * len(NAMES)
    trades = Counter[tuple[int, str, int]]()
    for day in range(0, DAYS - 1, every):
        equity = cash + sum(quantity * price for quantity, price in zip(held, closes[day], strict=True))
        for k, name in enumerate(NAMES):
            change = int(Fraction(sixteenths[day][k], 16) * equity / closes[day][k]) - held[k]
            trades[day + 1, name, opens[day + 1][k]] = change
            cash = cash - change * opens[day + 1][k]
            held[k] = held[k] + change
    return trades


@pytest.mark.parametrize("every", [1, 2, 5])
@pytest.mark.parametrize("latency_ms", [0, 50])
@pytest.mark.parametrize("kind", [{}, {"kind": "perpetual", "leverage": 5}], ids=["spot", "perpetual"])
def test_with_room_every_change_of_weight_trades_at_the_next_open(every: int, latency_ms: int, kind: Any) -> None:
    rng = Random(f"{every} {latency_ms} {kind}")
    sixteenths, opens, closes = (
        [[rng.randint(*span) for _ in NAMES] for _ in range(DAYS)] for span in ((-3, 3), (95, 105), (95, 105))
    )
    rule = portfolio_file(f"return [x / 16 for x in {sixteenths}[day.day - 1]]", terms=f'every="{every} bars"')
    venue = FREE | {"latency_ms": latency_ms}
    book = rule_book(rule, [{"id": name, "lot_size": 1, **kind} for name in NAMES], venue=venue, **ROOMY)
    bars = [
        bar(1440 * (day + 1), closes[day][k], open=opens[day][k], high=110, low=90, key=name, interval_s=86_400)
        for day in range(DAYS)
        for k, name in enumerate(NAMES)
    ]
    log = MemoryLog()
    trades = Counter[tuple[int, str, int]]()
    Backtest(book, Data([Frame.of_events(bars, NAMES)], ()), sink=log).complete()
    for fill in (json.loads(line) for line in log.lines["journal"] if b'"OrderFilled"' in line):
        change = int(fill["quantity"]) * (1 if fill["side"] == "buy" else -1)
        trades[(fill["occurred_at"] - T0) // NS_PER_DAY, fill["key"], int(fill["price"])] += change
    assert trades == plain_loop(sixteenths, opens, closes, every)
