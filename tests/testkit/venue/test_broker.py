"""The test venue as a stock broker, through Alpaca's wire format, around Thanksgiving 2024."""

from datetime import date
from decimal import Decimal
from typing import Any

import msgspec
import pytest

from quorum.testkit.venue.alpaca import Alpaca
from quorum.testkit.venue.broker import Broker, TradingDay, stock, time_on
from quorum.testkit.venue.faults import Faults
from quorum.testkit.venue.server import HttpRequest

WEDNESDAY = date(2024, 11, 27)
HOLIDAY = date(2024, 11, 28)
HALF_DAY = date(2024, 11, 29)
MONDAY = date(2024, 12, 2)
CLOSES = {WEDNESDAY: 16, HALF_DAY: 13, MONDAY: 16}
KEYS = {"apca-api-key-id": Alpaca.key, "apca-api-secret-key": Alpaca.secret}


class Client:
    """An account that has bought 25 A at 100, of 10,000 dollars. B costs the same, and is fractionable."""

    def __init__(self, multiplier: int = 1) -> None:
        self.now = time_on(WEDNESDAY, 10)
        markets = [stock("A"), stock("B", Decimal("0.001"))]
        days = [TradingDay(time_on(day, 9, 30), time_on(day, hour)) for day, hour in CLOSES.items()]
        self.broker = Broker(markets, {"USD": Decimal(10_000)}, lambda: self.now, sessions=days, multiplier=multiplier)
        self.wire = Alpaca(self.broker, Faults(self.broker))
        self.at(WEDNESDAY, 10, A=100, B=100)
        self.order("buy 25 A")

    def at(self, day: date, hour: int, **prices: int) -> None:
        self.now = time_on(day, hour)
        for name, price in prices.items():
            self.broker.set_price(f"{name}@alpaca", Decimal(price))

    def ask(self, url: str, body: str = "") -> Any:
        path, _, query = url.partition("?")
        response = self.wire.answer(HttpRequest("POST" if body else "GET", path, query, KEYS, body))
        assert response
        return msgspec.json.decode(msgspec.json.encode(response.body))

    def order(self, what: str, **more: Any) -> Any:
        terms = dict(zip(("side", "qty", "symbol"), what.split(), strict=True), time_in_force="gtc")
        return self.ask("/v2/orders", msgspec.json.encode(terms | more).decode())

    def rows(self, url: str, *fields: str) -> list[str]:
        return [" ".join(str(row.get(name)) for name in fields) for row in self.ask(url)]


def test_the_clock_and_the_calendar_know_holidays_and_half_days() -> None:
    client = Client()
    client.at(HOLIDAY, 12)
    clock = client.ask("/v2/clock")
    assert (clock["is_open"], clock["next_open"][:16]) == (False, "2024-11-29T14:30")
    assert client.rows("/v2/calendar?start=2024-11-28&end=2024-12-01", "date", "close") == ["2024-11-29 13:00"]
    assert client.ask("/v2/stocks/quotes/latest?symbols=A")["quotes"]["A"]["t"][:16] == "2024-11-27T15:00"


def test_orders_wait_for_the_open_and_day_orders_expire_at_the_close() -> None:
    client = Client()
    client.order("sell 25 A", stop_price=95)
    client.at(WEDNESDAY, 18, A=80)
    for limit in 105, 50:
        client.order("buy 1 B", limit_price=limit, time_in_force="day")
    client.at(HOLIDAY, 12, A=80, B=40)
    assert client.rows("/v2/orders", "status") == ["accepted"] * 3
    client.at(HALF_DAY, 10, A=90, B=102)
    assert client.rows("/v2/orders", "limit_price") == ["50"]
    client.at(HALF_DAY, 13)
    ended = client.rows("/v2/orders?status=closed", "status", "filled_avg_price")
    assert ended == ["filled 100", "filled 90", "filled 102", "expired None"]


def test_open_orders_hold_buying_power_and_shares() -> None:
    client = Client()
    client.order("buy 50 B", limit_price=60)
    client.order("sell 20 A", limit_price=110)
    account = client.ask("/v2/account")
    assert [Decimal(account[name]) for name in ("cash", "equity", "buying_power")] == [7_500, 10_000, 4_500]
    assert "buying power" in client.order("buy 46 B")["message"]
    assert "qty available" in client.order("sell 6 A")["message"]
    assert "wash trade" in client.order("buy 1 A")["message"]
    assert [client.order(each)["status"] for each in ("sell 5 A", "buy 50 B")] == ["filled"] * 2


@pytest.mark.parametrize(
    ("what", "more", "words"),
    [
        *(("buy 1 A", {"time_in_force": each}, "not enabled") for each in ("ioc", "fok", "opg", "cls")),
        ("buy 0.5 B", {}, "must be DAY"),
        ("sell 0.5 B", {"time_in_force": "day"}, "sold short"),
        ("sell 26 A", {}, "qty available"),
        ("buy 1 A", {"limit_price": "99.995"}, "sub-penny"),
        ("buy 176 B", {}, "buying power"),
        ("sell 170 B", {}, "buying power"),
    ],
)
def test_an_ordinary_margin_account_is_refused(what: str, more: dict[str, str], words: str) -> None:
    assert words in Client(2).order(what, **more)["message"]


@pytest.mark.parametrize(
    ("new", "old", "orders", "activities"),
    [
        (4, 1, ["replaced 25 90", "new 100 22.50"], ["SPLIT -25 0", "SPLIT 100 0"]),
        (1, 10, ["canceled 25 90"], ["SPLIT -25 0", "SPLIT 2 0", "CIL None 500.00"]),
    ],
)
def test_a_split_changes_shares_and_orders_but_not_equity(new: int, old: int, orders: Any, activities: Any) -> None:
    client = Client()
    price = 100 * old // new
    client.order("sell 25 A", stop_price=90)
    client.broker.split("A@alpaca", HALF_DAY, new, old)
    client.at(HALF_DAY, 10, A=price)
    assert client.rows("/v2/orders?status=all", "status", "qty", "stop_price")[1:] == orders
    assert client.rows("/v2/account/activities?direction=asc", "activity_type", "qty", "net_amount")[1:] == activities
    assert client.broker.equity == 10_000
    for adjustment, first in ("raw", 100), ("split", price):
        bars = client.ask(f"/v2/stocks/bars?symbols=A&timeframe=1Day&start=2024-11-27&adjustment={adjustment}")["bars"]
        assert [(bar["t"][8:13], bar["c"]) for bar in bars["A"]] == [("27T05", first), ("29T05", price)]


def test_a_dividend_is_paid_later_to_whoever_held_the_shares_before_the_ex_date() -> None:
    client = Client()
    client.broker.dividend("A@alpaca", HALF_DAY, Decimal("0.4"), MONDAY)
    (listed,) = client.ask("/v1/corporate-actions?symbols=A&end=2024-12-31")["corporate_actions"]["cash_dividends"]
    assert (listed["ex_date"], listed["rate"]) == ("2024-11-29", 0.4)
    client.at(HALF_DAY, 10, A=100)
    client.order("sell 25 A")
    assert client.ask("/v2/account/activities/DIV") == []
    client.at(MONDAY, 10)
    assert client.rows("/v2/account/activities/DIV", "date", "net_amount") == ["2024-12-02 10.00"]
    assert client.broker.cash == 10_010
