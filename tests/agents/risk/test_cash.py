"""A purchase may cost its share of the cash. Equity is 100,000, prices are 100, and a spot trade costs 0.2 %."""

from decimal import Decimal
from typing import Any

import pytest

from quorum.ledger.rates import MAX_RATE_AGE_NS
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.targets import Leg, Target
from tests.support.agents.answers import filled, stated, wants, wants_weights
from tests.support.agents.builders import BTC, ETH, bar, clock, target_book
from tests.support.agents.pretrade import SOL, outcome
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import LOOSE_LIMITS, orders_in, risk_scene, set_position

PERP = "PERP/USDT@x"
SAP = "SAP@x"
EURO = "EUR/USD@x"


def with_costs(*names: str, **risk: Any) -> Scene:
    instruments: list[Any] = [{"id": PERP, "kind": "perpetual", "leverage": 10} if x == PERP else x for x in names]
    scene = Scene(target_book(instruments, risk=LOOSE_LIMITS | risk, venue={"taker_bps": 15, "slippage_bps": 5}))
    scene.send(clock(0), *(bar(1, 100.0, key=key) for key in names))
    return scene


def max_costs(answers: list[Event]) -> dict[str, Decimal | None]:
    return {each.instrument: each.max_cost for each in all_of(TradeApproved, answers)}


@pytest.mark.parametrize(
    ("held", "working", "cash"),
    [
        pytest.param(0, [], 100_000, id="nothing"),
        pytest.param(0, [wants(1, 1, ETH)], 89_980, id="a market purchase"),
        pytest.param(0, [wants(1, 1, ETH, limit=90)], 90_982, id="a purchase at its limit"),
        pytest.param(0, [wants(1, 1, ETH, trigger=110)], 88_978, id="a purchase at its trigger"),
        pytest.param(0, [wants(1, 1, ETH, limit=90), wants(1, 0, ETH)], 100_000, id="not one that is being canceled"),
        pytest.param(0, [wants(1, -1, ETH)], 109_980, id="a short sale at the market"),
        pytest.param(0, [wants(1, -1, ETH, limit=110)], 100_000, id="not a short sale that rests"),
        pytest.param(1, [wants(1, 0, ETH)], 99_980, id="a sale at the market"),
        pytest.param(1, [wants(1, 0, ETH, limit=110)], 90_000, id="not a sale that rests"),
        pytest.param(-1, [wants(1, 0, ETH)], 99_980, id="a cover at the market"),
        pytest.param(-1, [wants(1, 0, ETH, limit=90)], 110_000, id="not a cover that rests"),
        pytest.param(0, [wants(1, 1, PERP)], 100_000, id="not a perpetual"),
    ],
)
def test_working_orders_count_towards_the_cash(held: int, working: list[Event], cash: int) -> None:
    scene = with_costs(BTC, ETH, PERP, order_quantity="100")
    if held:
        set_position(scene, held, key=ETH)
    scene.send(*working)
    assert max_costs(scene.send(wants(1, "long"))) == {BTC: cash}


def test_a_perpetual_counts_with_its_profit_and_not_its_notional() -> None:
    scene = with_costs(BTC, PERP)
    set_position(scene, "long", key=PERP)
    assert max_costs(scene.send(bar(2, 110.0, key=PERP), wants(2, "long"))) == {BTC: 101_000}


@pytest.mark.parametrize(
    ("weights", "expected"),
    [
        ({BTC: 0.3, ETH: 0.1}, [75_000, 25_000]),
        ({BTC: 0.3, ETH: 0.1, SOL: -0.2}, [89_970, 29_990, None]),  # the sale brings 19,960
        ({BTC: 0.3, ETH: 0.1, PERP: -0.2}, [75_000, 25_000, None]),
        ({BTC: 0.3, ETH: 0.1, PERP: 0.9}, [75_000, 25_000, None]),
        ({BTC: 0.6, ETH: 0.4}, [60_000, 40_000]),
        ({BTC: 0.6, ETH: 0.401}, [None, None]),
        ({BTC: 0.9, ETH: -0.2}, [119_960, None]),
    ],
    ids=str,
)
def test_purchases_divide_the_cash_unless_they_ask_for_a_loan(weights: dict[str, float], expected: list[Any]) -> None:
    costs = max_costs(with_costs(*weights).send(wants_weights(1, weights)))
    assert [costs[key] for key in weights] == expected


@pytest.mark.parametrize("leg", [Leg(size=-1.0, limit=110.0), Leg(size=-1.0, trigger=90.0)], ids=["limit", "trigger"])
def test_a_simultaneous_short_sale_that_rests_brings_no_cash(leg: Leg) -> None:
    both = stated(1, Target(instrument=BTC, legs=(Leg(size=1.0),)), Target(instrument=ETH, legs=(leg,)))
    assert max_costs(with_costs(BTC, ETH).send(both)) == {BTC: 100_000, ETH: None}


@pytest.mark.parametrize(
    ("risk", "cash"),
    [({"order_pct": 50}, 50_000), ({"order_pct": 50.1}, None), ({"order_pct": 60, "min_cash_pct": 0}, 40_000)],
    ids=str,
)
@pytest.mark.parametrize("later", [[], [wants(1, 0.5, ETH, limit=120)]], ids=["held", "held until a limit"])
def test_a_position_counts_towards_a_loan(risk: dict[str, Any], cash: int | None, later: list[Event]) -> None:
    scene = risk_scene(100.0, BTC, ETH, **risk)
    set_position(scene, "long", key=ETH)
    scene.send(*later)
    assert max_costs(scene.send(wants(1, "long"))) == {BTC: cash}


def test_a_book_that_is_in_debt_gives_a_purchase_next_to_nothing() -> None:
    scene = with_costs(BTC, ETH, order_pct=50)
    entry = orders_in(scene.send(wants(1, "long", ETH)))["entry"]
    scene.send(filled(entry, 100.0, fee="50001"))
    assert 0 < (max_costs(scene.send(wants(1, "long")))[BTC] or 0) < 0.01


def abroad(foreign_cash: str = "exchange") -> Scene:
    """Return a dollar book with a stock at 100 euros, and the euro at 1.25."""
    instruments = [{"id": SAP, "currency": "EUR"}, {"id": EURO}]
    scene = Scene(target_book(instruments, currency="USD", foreign_cash=foreign_cash))
    scene.send(clock(0), bar(1, 1.25, key=EURO), bar(1, 100.0, key=SAP))
    return scene


@pytest.mark.parametrize(("foreign_cash", "max_cost"), [("exchange", 80_000), ("borrow", None)])
def test_a_foreign_purchase_is_bounded_in_its_own_currency(foreign_cash: str, max_cost: int | None) -> None:
    entry = only(TradeApproved, abroad(foreign_cash).send(wants(1, "long", SAP)))
    assert entry.quantity == 80
    assert entry.max_notional == 20_000
    assert entry.max_cost == max_cost


@pytest.mark.parametrize(("later", "expected"), [(1, "80"), (2, "no exchange rate: ")])
def test_an_exchange_rate_may_be_one_bar_older_than_its_limit(later: int, expected: str) -> None:
    minute = 1 + MAX_RATE_AGE_NS // NS_PER_MIN + later
    answers = abroad().send(bar(minute, 100.0, key=SAP), wants(minute, "long", SAP), clock(minute + 0.5))
    assert outcome(answers) == expected
