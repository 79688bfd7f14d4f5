"""Orders wait during a suspension, at a locked price limit and on the day of a purchase, and fill afterwards."""

from collections.abc import Sequence
from decimal import Decimal
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.market.calendar import calendar_of
from quorum.market.frame import BAR
from quorum.replay.exchange.market_rules import day_offset_ns
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.reports.measures.caveats.fills import of_exchange
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.codec import decode
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled, OrderRejected, Side
from quorum.schemas.zones import DAY_S, HOUR_S
from tests.support.agents.builders import BTC
from tests.support.agents.scene import all_of
from tests.support.replay.market import engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.replay.venue import (
    COIN,
    SPOT,
    T0,
    Command,
    Row,
    book_of,
    drive,
    frame_of,
    guard,
    order,
    quote,
    send,
    trade,
)
from tests.support.strategies.rules import rule_book, rule_file

STOCK = replace(SPOT, lot_size=Decimal(1), tick_size=Decimal("0.01"), min_notional=Decimal(0), shortable=True)
MIDNIGHT = -T0 % NS_PER_DAY // NS_PER_S
TOMORROW = MIDNIGHT + DAY_S


def day(number: int, *prices: float, volume: float = 1e6, length_s: int = DAY_S) -> Row:
    """Return a bar with one price, or with its open, high, low and close."""
    return Row(BAR, MIDNIGHT + (number + 1) * length_s, (*(4 * prices)[:4], volume, float(length_s * NS_PER_S)))


def hour(number: int, *prices: float) -> Row:
    return day(number, *prices, length_s=HOUR_S)


def fills(rows: Sequence[Row], commands: dict[int, list[Command]], pct: float | None = None, **settings: Any) -> str:
    """Return each fill as `quantity@price`. They must not depend on skipped rows or restarts."""
    book = book_of((replace(STOCK, **settings),), max_volume_pct=pct)
    events = drive(SimulatedExchange(book), [frame_of(rows)], commands, spans=True)
    restarted = []
    state = SimulatedExchange(book).snapshot()
    for count, row in enumerate(rows, 1):
        exchange = SimulatedExchange(book)
        exchange.restore(state)
        restarted += drive(exchange, [frame_of([row])], {1: commands.get(count, [])})
        state = exchange.snapshot()
    assert restarted == events
    return " ".join(f"{'-' * (x.side == 'sell')}{x.quantity}@{x.price}" for x in all_of(OrderFilled, events))


FIRST = day(0, 10, 10.1, 9.9, 10)


@pytest.mark.parametrize(
    ("volume", "row", "filled"),
    [
        ("units", day(1, 10, volume=600), "60@10"),
        ("notional", day(1, 10, volume=600), "3@10"),
        ("notional", trade(TOMORROW, 10, 600), "3@10"),
        ("notional", quote(TOMORROW, 5, 10, 1, 600), "3@10"),
        ("ticks", day(1, 10, volume=600), "100@10"),
        ("ticks", quote(TOMORROW, 9, 10, 1, 1), "100@10"),
        ("none", day(1, 10, volume=0), "100@10"),
        ("units", day(1, 10, 11, 9, 10, volume=0), "100@10"),
    ],
)
def test_the_volume_limit_follows_what_volume_counts(volume: str, row: Row, filled: str) -> None:
    assert fills([FIRST, row], {1: [order("a", "buy", "100")]}, 10, volume=volume, multiplier=Decimal(2)) == filled


@pytest.mark.parametrize(
    ("first", "price", "filled"),
    [(FIRST, 10, "1@9"), (FIRST, 9.9, "1@9"), (day(0, 10, volume=0), 10, "1@9"), (day(0, 10, volume=0), 11, "1@11")],
)
def test_a_suspension_differs_from_closes_that_never_had_volume(first: Row, price: float, filled: str) -> None:
    assert fills([first, day(1, price, volume=0), day(2, 9)], {1: [order("a", "buy")]}) == filled


LOCKS = {
    "a day at the upper limit": ([FIRST, day(1, 11)], "buy"),
    "a day at the lower limit": ([FIRST, day(1, 9)], "sell"),
    "days beyond the smallest limit": ([FIRST, day(1, 11.7), day(2, 13.4)], "buy"),
    "a thin day": ([FIRST, day(1, 10.3)], ""),
    "a day that opened up": ([FIRST, day(1, 11, 11, 10.8, 11)], ""),
    "closes between limits": ([day(0, 10), day(1, 10.7)], ""),
    "closes at a rounded limit": ([day(0, 2.05), day(1, 2.26)], "buy"),
    "adjusted closes": ([day(0, 2.05 * 31.7), day(1, 2.25 * 31.7)], "buy"),
    "an hour at the limit": ([hour(1, 9), hour(2, 10), hour(25, 10.8), hour(26, 11)], "buy"),
    "an hour between limits": ([hour(2, 9, 10, 9, 10), hour(25, 10.7)], ""),
    "an hour at yesterday's limit": ([hour(2, 10), hour(25, 11), hour(49, 11)], ""),
    "the first day": ([hour(1, 10), hour(2, 11)], ""),
    "a trade at the limit": ([FIRST, trade(TOMORROW + 1, 9.2), trade(TOMORROW + 2, 9)], "sell"),
    "a trade one tick away": ([FIRST, trade(TOMORROW + 1, 10.99)], ""),
    "a bid at the limit": ([FIRST, quote(TOMORROW + 1, 11, 11)], "buy"),
    "an ask at the upper limit": ([FIRST, quote(TOMORROW + 1, 10.99, 11)], ""),
}


@pytest.mark.parametrize("side", ["buy", "sell"])
@pytest.mark.parametrize(("rows", "locked"), LOCKS.values(), ids=list(LOCKS))
def test_a_locked_limit_holds_one_side(rows: list[Row], locked: str, side: Side) -> None:
    assert bool(fills(rows, {len(rows) - 1: [order("a", side)]}, price_limits_pct=(5, 10))) == (side != locked)


@pytest.mark.parametrize(("close", "waits"), [(9.9, True), (9.8, False)])
def test_a_close_is_locked_at_the_limit_of_an_ex_date(close: float, waits: bool) -> None:
    exchange = SimulatedExchange(book_of((replace(STOCK, price_limits_pct=(10,)),)))
    exchange.on_row(frame_of([FIRST]), 0)
    terms: dict[str, Any] = dict.fromkeys(("held", "quantity", "cash", "price"), Decimal(0))
    terms |= {"id": "d", "key": COIN, "occurred_at": FIRST.observed_at, "observed_at": FIRST.observed_at}
    exchange.on_action(
        CorporateActionApplied(instrument=COIN, action="dividend", factor=0.9, lot_size=Decimal(1), **terms)
    )
    send(exchange, order("a", "buy"), FIRST.observed_at + NS_PER_DAY // 2)
    assert bool(exchange.on_row(frame_of([day(1, 9, 9.9, 9, close)]), 0)) != waits
    assert exchange.lacking_data.get("waits") == ({COIN: {"price_limit": 1}} if waits else None)
    assert ("price_limits_pct" in str([*of_exchange(exchange.lacking_data)])) == waits


def test_only_older_shares_are_sold() -> None:
    rows = [hour(0, 10), hour(1, 10), hour(25, 11), hour(26, 12), hour(27, 13), hour(49, 14)]
    sent: dict[int, list[Command]] = {1: [order("a", "buy", "3")], 2: [order("b", "buy", "2")]}
    sent[3] = [order("out", "sell", "5", reduce=True)]
    assert fills(rows, sent, same_day_sale=False) == "3@10 2@11 -3@12 -2@14"


def test_a_target_sells_on_the_next_day() -> None:
    sent: dict[int, list[Command]] = {1: [order("in", "buy", "2"), guard("t", "sell", take_profit="11")]}
    assert fills([FIRST, day(1, 10, 12, 10, 11), day(2, 10.5)], sent, same_day_sale=False) == "2@10 -2@10.5"


@pytest.mark.parametrize(
    ("zone", "session", "hours"), [("Asia/Shanghai", "09:30-15:00", -7.75), ("America/Chicago", "17:00-16:00", -2)]
)
def test_days_change_while_the_market_is_closed(zone: str, session: str, hours: float) -> None:
    assert day_offset_ns(calendar_of(TradingHours(zone=zone, sessions=(session,)))) == hours * HOUR_S * NS_PER_S


def replayed(rule: str, rows: Sequence[Row]) -> list[tuple[int, str, float]]:
    """Return the row, side and price of each fill of a whole book, which must meet no rejection or breaker."""
    book = rule_book(
        rule_file(rule, "held=position"),
        features={"bar_s": int(rows[0].values[5]) // NS_PER_S},
        risk={"order_quantity": "100", "max_price_age_s": 10**6},
    )
    stock = replace(STOCK, id=BTC, shortable=False, price_limits_pct=(10,), same_day_sale=False)
    book = replace(book, instruments=(stock,), venue=book_of().venue)
    log = MemoryLog()
    list(engine_of(book, log).run([frame_of(rows, (BTC,))], ()))
    events = [decode(line) for lines in log.lines.values() for line in lines]
    assert not [*all_of(BreakerTripped, events), *all_of(OrderRejected, events)]
    assert {each.quantity for each in all_of(OrderFilled, events)} == {100}
    times = [row.observed_at for row in rows]
    return [(times.index(each.observed_at), each.side, float(each.price)) for each in all_of(OrderFilled, events)]


def test_a_trailing_stop_that_was_hit_sells_at_the_next_open() -> None:
    rows = [hour(0, 10), hour(1, 10, 10, 9, 10), *(hour(n, 10 + n / 10) for n in range(2, 27))]
    rule = "return Want(LONG, trail_pct=5) if bar.close == 10 else last"
    assert replayed(rule, rows) == [(1, "buy", 10), (24, "sell", 12.4)]


def random_market(seed: int, per_day: int) -> tuple[list[Row], list[str]]:
    """Return bars, and the state of the market in each. An odd volume tells the rule to be long."""
    random = Random(seed)
    rows = list[Row]()
    states = list[str]()
    price = 20.0
    for state in ["open", *random.choices(["open", "up", "down", "suspended"], [5, 1, 1, 1], k=60)]:
        price = round(price * {"up": 1.1, "down": 0.9}.get(state, 1), 2)
        for _ in range(per_day):
            prices = [price]
            volume = 0 if state == "suspended" else 1000 + (random.random() < 0.6)
            if state == "open":
                first, price = (round(price * random.uniform(0.98, 1.02), 2) for _ in range(2))
                prices = [first, max(first, price) + 0.01, min(first, price) - 0.01, price]
            rows.append(day(len(rows), *prices, volume=volume, length_s=DAY_S // per_day))
            states.append(state)
    return rows, states


@pytest.mark.parametrize("per_day", [1, 4])
@pytest.mark.parametrize("seed", range(4))
def test_a_book_trades_like_a_plain_loop(seed: int, per_day: int) -> None:
    rows, states = random_market(seed, per_day)
    expected = []
    bought_on = None
    for n in range(1, len(rows)):
        wants = rows[n - 1].values[4] % 2
        price = rows[n].values[0]
        today = n // per_day
        if bought_on is not None:
            if not wants and today > bought_on and states[n] in ("open", "up"):  # a sale that waits is called off
                expected.append((n, "sell", price))
                bought_on = None
        elif wants and states[n] in ("open", "down"):  # the book enters again only once it knows of the sale
            expected.append((n, "buy", price))
            bought_on = today
    assert replayed("return LONG if bar.volume % 2 else FLAT", rows) == expected
