"""Quantities computed independently, for 100,000 of equity and a price of 100."""

from typing import Any

import pytest

from quorum.agents.state.memory import Totals
from quorum.schemas.base import Event
from quorum.schemas.book.hours import WEEKDAYS
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.targets import Leg
from tests.support.agents.answers import vote
from tests.support.agents.builders import bar
from tests.support.agents.scene import Scene, only
from tests.support.agents.stating import ask, holding, leg, reach, trades

FREE = {"taker_bps": 0.0, "slippage_bps": 0.0}


def clamps(events: list[Event]) -> list[tuple[str, float, float, float]]:
    return [(x.limit, float(x.value), float(x.before), float(x.after)) for x in only(TradeApproved, events).clamps]


def at_risk(order_pct: float = 200.0, **venue: float) -> Scene:
    """Return a book that risks 1,000 a trade, with an ATR of 5."""
    risk = {"sizing": "risk_per_trade", "risk_per_trade_pct": 1.0, "order_pct": order_pct}
    scene = holding(risk=risk, venue=FREE | venue)
    scene.send(*(bar(minute, 100.0, 102.5, 97.5) for minute in (2, 3)))
    return scene


@pytest.mark.parametrize(
    ("wanted", "expected"),
    [
        (leg(1, trigger=125), "entry 80 at 125"),
        (leg(-1, trigger=80), "entry 125 at 80"),
        (leg(-1, 125), "entry 80 at 125"),
        (leg(1, 80), "entry 100 at 80"),
        (leg(1, 125), "entry 100 at 125"),
    ],
)
def test_an_entry_is_sized_at_its_trigger_or_for_a_short_at_its_limit(wanted: Leg, expected: str) -> None:
    assert trades(ask(holding(), wanted)) == [expected]


def test_what_rounding_takes_from_a_step_goes_to_the_next() -> None:
    scene = holding(0, {"lot_size": "1"}, risk={"order_quantity": "10"})
    events = ask(scene, leg(0.25), leg(0.5, 95), leg(1, 90))
    assert trades(events) == ["entry 2", "entry 3 at 95", "entry 5 at 90"]


@pytest.mark.parametrize(("held", "size", "expected"), [(0, 1.5, 1500), (0, -3, 3000), (0.5, 3, 2500), (2, 2.5, 500)])
def test_a_book_without_an_order_size_takes_leverage_from_the_target(held: float, size: float, expected: int) -> None:
    assert trades(ask(holding(held, risk={"order_pct": None}), leg(size))) == [f"entry {expected}"]


@pytest.mark.parametrize(
    ("risk", "full", "quantity", "expected"),
    [
        ({"order_pct": None}, 3_000.0, 1500, []),
        ({}, 200.0, 100, []),
        ({}, 300.0, 100, [("order_pct", 10, 15_000, 10_000)]),
        ({"order_quantity": "40"}, 50.0, 25, []),
        ({"order_quantity": "40"}, 300.0, 40, [("order_quantity", 40, 15_000, 4_000)]),
    ],
)
def test_a_stated_quantity_is_capped_by_the_order_size_of_the_book(
    risk: dict[str, Any], full: float, quantity: int, expected: list[object]
) -> None:
    events = ask(holding(risk=risk), leg(0.5), full_quantity=full)
    assert (trades(events), clamps(events)) == ([f"entry {quantity}"], expected)


@pytest.mark.parametrize(
    ("wanted", "venue", "expected"),
    [
        (leg(1), {}, 100),  # two ATRs
        (leg(-1, stop=104), {}, 250),
        (leg(1, stop=99), {}, 400),  # half an ATR
        (leg(1, stop=96), {"buy_tax_bps": 100.0}, 200),
        (leg(1, stop=96), {"sell_tax_bps": 100.0}, 200),
        (leg(1, stop=96), {"slippage_bps": 50.0}, 200),
    ],
)
def test_the_risk_of_a_trade_is_its_stop_and_the_costs_of_both_fills(
    wanted: Leg, venue: dict[str, float], expected: int
) -> None:
    assert trades(ask(at_risk(**venue), wanted)) == [f"entry {expected}"]


@pytest.mark.parametrize(("stop", "expected"), [(96, "entry 75"), (80, "entry 37.5")])
def test_a_nearer_stop_does_not_enlarge_an_add_but_a_wider_one_shrinks_it(stop: float, expected: str) -> None:
    scene = at_risk()
    reach(scene, leg(0.25, stop=90))
    reach(scene, leg(0.25, stop=stop))
    assert trades(ask(scene, leg(1))) == [expected]


def test_each_clamp_records_the_notional_before_and_after_it() -> None:
    events = ask(at_risk(20.0), leg(0.25, stop=96))
    assert clamps(events) == [("order_pct", 20, 25_000, 20_000), ("fraction", 0.25, 20_000, 5_000)]


@pytest.mark.parametrize(("size", "expected"), [(0.25, "exit 20"), (1, "entry 40")])
def test_a_position_that_a_vote_has_scaled_stays_scaled(size: float, expected: str) -> None:
    scene = holding(models=3)
    scene.send(vote(1, "BUY", confidence=0.8))
    reach(scene, leg(0.5))
    assert scene.held() == 40
    assert trades(ask(scene, leg(size))) == [expected]


@pytest.mark.parametrize(
    ("bar_s", "instrument", "expected"),
    [
        (86_400, {}, 62.994),  # 10 % / (10 % * sqrt(252 days)), of 1,000 units
        (86_400, {"calendar": "brief"}, 62.994),
        (3_600, {}, 12.858),  # 252 * 24 hours
        (3_600, {"calendar": "brief"}, 13.135),  # 252 * 23 hours
        (7 * 86_400, {}, 138.484),  # 365 / 7 weeks
    ],
)
def test_volatility_is_annualized_by_the_bars_in_a_year(
    bar_s: int, instrument: dict[str, Any], expected: float
) -> None:
    risk = {"sizing": "volatility", "target_volatility_pct": 10.0, "order_pct": 100.0, "max_price_age_s": 10**7}
    calendars = {"brief": {"sessions": ["00:00-23:00"], "days": WEEKDAYS}} if instrument else {}
    scene = holding(0, instrument, risk=risk, periods_per_year=252, features={"bar_s": bar_s}, calendars=calendars)
    scene.send(*(bar((i + 1) * bar_s / 60, 100 / 1.1 ** (20 - i), interval_s=bar_s) for i in range(21)))
    assert trades(ask(scene, leg(1))) == [f"entry {expected}"]


@pytest.mark.parametrize(
    ("totals", "reason"),
    [
        (Totals(wins=20, losses=9, won_pct=40.0, lost_pct=9.0), "29 of 30"),
        (Totals(wins=10, losses=20, won_pct=10.0, lost_pct=20.0), "too little edge"),
        (Totals(wins=31, won_pct=31.0), "no loss yet"),
    ],
)
def test_kelly_says_why_it_trades_only_a_tenth(totals: Totals, reason: str) -> None:
    scene = holding(risk={"sizing": "kelly"})
    scene.desk.memory.totals = totals
    events = ask(scene, leg(1))
    assert clamps(events) == [("kelly_fraction", 0.25, 10_000, 1_000)]
    assert reason in only(TradeApproved, events).clamps[0].reason


@pytest.mark.parametrize("size", [1, 0.5])
@pytest.mark.parametrize(("instrument", "expected"), [({"min_notional": 2_000}, 21), ({"lot_size": "15"}, 15)])
def test_the_least_size_of_kelly_is_one_that_the_venue_takes(
    size: float, instrument: dict[str, Any], expected: int
) -> None:
    scene = holding(0, {"lot_size": "1"} | instrument, risk={"sizing": "kelly"})
    assert trades(ask(scene, leg(size))) == [f"entry {expected}"]


def test_an_add_is_sized_by_the_wider_stop_that_comes_with_it() -> None:
    scene = at_risk()
    reach(scene, leg(0.25, stop=90))
    assert trades(ask(scene, leg(1, stop=80))) == ["entry 37.5"]  # three quarters of 1,000 / 20
