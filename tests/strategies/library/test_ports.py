"""The library's ports trade as they say, on a few bars. `make ports` compares them with their originals on real data.

A full position is 8 units, and nothing costs anything. Expected fills are `bar:quantity@price`, computed independently.
"""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.market.frame import Frame
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import decode
from quorum.schemas.events.execution import OrderFilled
from quorum.strategies.library import library
from tests.support.agents.builders import BTC, bar
from tests.support.agents.scene import all_of
from tests.support.replay.market import engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.ports import DAY, PORTS, Fill, differences, merged
from tests.support.strategies.rules import FREE, rule_book

MONDAY = 1_704_067_200
CALM = [100] * 110
DIP = [*CALM, 99]
"""The fast averages are below the slow ones, so the next rise is a cross."""
RALLY = [100 + day / 2 for day in range(111)]


def traded(name: str, before: Sequence[float], closes: Sequence[float], bar_s: int) -> str:
    """Return the fills on bars that move straight from close to close. The first of `closes` is bar 1."""
    risk = {"order_quantity": "8", "max_price_age_s": 2 * bar_s}
    book = rule_book(library()[name], venue=FREE, risk=risk, features={"bar_s": bar_s}, mark_every_min=1_440)
    prices = [*before, *closes]
    bars = []
    log = MemoryLog()
    for n, (a, b) in enumerate(zip([prices[0], *prices], prices, strict=False), 1):
        end = (MONDAY + n * bar_s) * NS_PER_S
        bars.append(
            replace(
                bar(n, b, max(a, b), min(a, b), open=a), occurred_at=end, observed_at=end, interval_ns=bar_s * NS_PER_S
            )
        )
    list(engine_of(book, log).run([Frame.of_events(bars, (BTC,))], []))
    fills = merged(
        Fill(x.observed_at // NS_PER_S, "", float(x.quantity if x.side == "buy" else -x.quantity), float(x.price))
        for x in all_of(OrderFilled, [decode(line) for line in log.lines["journal"]])
    )
    return " ".join(f"{(x.time - MONDAY) // bar_s - len(before)}:{x.quantity:g}@{x.price:g}" for x in fills)


@pytest.mark.parametrize(
    ("name", "bar_s", "before", "closes", "expected"),
    [
        ("sma_cross", 60, DIP, [105, 90, 90], "2:8@105 3:-8@90"),
        ("sma_reversal", 60, DIP, [105, 90, 90], "2:8@105 3:-16@90"),
        ("ema_margin", 60, CALM, [100.1, 101, 90, 90], "3:8@101 4:-8@90"),
        ("atr_trailing", 60, DIP, [105, 123.5, 123.25, 100], "2:8@105 4:-8@122.99"),
        ("weekly_rsi", DAY, RALLY, [156, 155.5, 140], "3:-8@143.06 3:8@155.5"),
        ("weekly_rsi", DAY, RALLY, [156, 155.5, 148, 148], "3:8@155.5 4:-8@148"),
        ("bracket", DAY, DIP, [200, 200, 200, 198, 210], "4:8@199 5:-8@203"),
        ("bracket", DAY, DIP, [200, 190, 180], "2:8@199 3:-8@190"),
        ("bracket", DAY, DIP, [200, 200, 200, 200, 198], ""),
        ("bollinger_rsi", 60, CALM, [80, 50, 60], "2:-8@60 2:8@80 3:-8@55 3:8@50"),
        ("bollinger_dip", 60, CALM, [99, 90, 100], "3:-8@90.9 3:8@90"),
        ("adx_momentum", 60, [*CALM, 101, 102, 103], [104, 110, 120], "2:-8@105.04 2:8@104 3:-8@111.1 3:8@110"),
        ("heikin_ashi_cross", 300, DIP, [200, *[207] * 7], "2:8@200 8:-8@207"),
        ("market_filter", 300, CALM, [200, *[201] * 12, 203], "2:8@200 14:-8@202"),
        ("dca", 60, [101] * 20, [100, 97, 101], "2:1@98 2:1@100 3:-2@100.49"),
        ("dca", 60, [101] * 20, [100, 80], "2:-8@85 2:1@98 2:1@100 2:2@96 2:4@94"),
        ("grid", 60, [], [100, 95, 99, 95], "2:2@96 2:2@98 3:-2@98 4:2@96"),
        ("turtle", 60, [104, 100, 96, *[100, 96] * 9], [92, 88, 110], "1:-2@96 2:-2@92 3:-2@88 3:6@100"),
        ("opening_range", 300, [100, 102, 98, 100, 100, 100], [103, 90, 110], "1:8@102 2:-8@98"),
        ("opening_range", 300, [100, 102, 98, 100, 100, 100], [97] * 283, "1:-8@98 282:8@97"),
    ],
)
def test_a_port_trades_as_it_says(name: str, bar_s: int, before: Any, closes: Any, expected: str) -> None:
    assert traded(name, before, closes, bar_s) == expected


def test_no_port_is_longer_than_20_lines() -> None:
    assert [port.name for port in PORTS if library()[port.name].source.count("\n") > 20] == []


@pytest.mark.parametrize("change", [{"time": 60}, {"symbol": "B"}, {"quantity": -1}, {"price": 100.000001}])
def test_the_comparison_sees_any_difference(change: dict[str, Any]) -> None:
    fill = Fill(0, "A", 1, 100)
    other = fill._replace(**change)
    assert set(differences([fill, fill], [other, fill])) == {(fill, "ours"), (other, "theirs")}
