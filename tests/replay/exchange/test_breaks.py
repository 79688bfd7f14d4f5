"""A resting order gets a better open only after a break, and meets the bid or the ask of a bar that has both."""

from decimal import Decimal

import pytest
from msgspec.structs import replace

from quorum.archive.calendars import with_calendars
from quorum.market.frame import EventFrame
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, Event
from quorum.schemas.book.parse import parse_book
from quorum.schemas.checks import check
from quorum.schemas.codec import encode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import BarClosed
from tests.support.replay.venue import book_of, drive, order

MONDAY = 19_786 * NS_PER_DAY
"""2024-03-04, on which New York trades from 14:30 to 21:00 UTC."""
SPREADS = (0.4, 0.2, 1.0, 0.6)


def bar(key: str, start_h: int, hours: int, prices: str, spreads: tuple[float, ...] = ()) -> BarClosed:
    first, high, low, last = map(float, prices.split())
    start = MONDAY + start_h * NS_PER_HOUR
    end = start + hours * NS_PER_HOUR
    values = {"open": first, "high": high, "low": low, "close": last, "volume": 1e6, "spreads": spreads}
    return BarClosed(
        id=f"{key}/bar{3600 * hours}/{start}",
        key=key,
        occurred_at=end,
        observed_at=end,
        interval_ns=end - start,
        **values,
    )


def fills(bars: list[Event], commands: dict[int, list[OrderRequested]], calendar: str = "") -> list[Decimal]:
    """Return the prices of the fills, where bars are events and are skipped if they can be, as on paper."""
    key = bars[0].key
    book = parse_book(with_calendars({"name": "breaks", "instruments": [{"id": key, "calendar": calendar}]}))
    exchange = SimulatedExchange(replace(book, venue=book_of().venue))
    events = drive(exchange, [EventFrame([event], (key,)) for event in bars], commands, spans=True)
    return [event.price for event in events if type(event) is OrderFilled]


@pytest.mark.parametrize(
    ("key", "calendar", "starts", "hours", "has_break"),
    [
        ("BTC/USDT@binance", "", (15, 16, 17), 1, False),
        ("BTC/USDT@binance", "", (15, 16, 20), 1, False),
        ("BTC/USDT@binance", "", (0, 24, 48), 24, False),
        ("BTC/USDT@binance", "24/7", (15, 16, 40), 1, False),
        ("ACME@us", "", (15, 16, 17), 1, False),
        ("ACME@us", "", (15, 16, 39), 1, True),
        ("LTC@us", "", (0, 24, 48), 24, True),
        ("ACME@us", "XNYS", (15, 16, 19), 1, False),
        ("ACME@us", "XNYS", (15, 16, 39), 1, True),
        ("ACME@us", "XNYS", (0, 24, 48), 24, True),
    ],
)
@pytest.mark.parametrize("kind", ["limit", "take_profit"])
def test_only_a_break_gives_a_resting_order_a_better_open(
    kind: str, key: str, calendar: str, starts: tuple[int, ...], hours: int, has_break: bool
) -> None:
    prices = "100 101 99 100", "100 104 99 104", "112 113 111 112"
    bars = [bar(key, start, hours, each) for start, each in zip(starts, prices, strict=True)]
    resting = order("out", "sell", instrument=key, **{kind: "105"})
    assert fills(bars, {1: [resting]}, calendar) == [112 if has_break else 105]


@pytest.mark.parametrize(
    ("side", "terms", "price"),
    [
        ("buy", {}, "100.2"),
        ("sell", {}, "99.8"),
        ("buy", {"limit": "100.3"}, "100.2"),
        ("buy", {"limit": "98.6"}, "98.6"),
        ("buy", {"limit": "98.5"}, None),
        ("sell", {"limit": "101.8"}, "101.8"),
        ("sell", {"limit": "101.9"}, None),
        ("sell", {"stop": "97.5"}, "97.5"),
        ("sell", {"stop": "97.4"}, None),
        ("buy", {"stop": "102.1"}, "102.1"),
        ("buy", {"stop": "102.2"}, None),
        ("sell", {"take_profit": "101.9"}, "101.9"),
        ("sell", {"take_profit": "102"}, None),
    ],
)
def test_an_order_is_reached_by_the_side_that_it_trades_at(side, terms: dict[str, str], price: str | None) -> None:
    key = "ACME@us"
    bars = [bar(key, 15, 1, "100 100 100 100"), bar(key, 16, 1, "100 102 98 101", SPREADS)]
    assert fills(bars, {1: [order("a", side, instrument=key, **terms)]}) == ([Decimal(price)] if price else [])


def test_a_bar_without_spreads_keeps_its_bytes_and_one_with_too_few_is_refused() -> None:
    plain = bar("ACME@us", 15, 1, "100 102 98 101")
    assert b"spreads" not in encode(plain)
    check(replace(plain, spreads=SPREADS))
    for spreads in (SPREADS[:1], (*SPREADS[:3], -0.1)):
        with pytest.raises(RefusedError, match="spreads"):
            check(replace(plain, spreads=spreads))
