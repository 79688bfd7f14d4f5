"""What a signal, a quantity and the cash make of a position, from frames to fills, against plain loops."""

# ruff: noqa: ARG005 - every rule takes `bar` and `last`

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import quorum
from quorum import FLAT, LONG, SHORT, Want, rule
from quorum.indicators import position
from tests.support.research.sizes import CASH, FREE, Row, answering, bars_of, quantities, replayed, trades
from tests.support.tiers import sized

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def rebalancing(*rows: Sequence[float] | None) -> Any:
    """Return a portfolio that has one row of weights a day."""
    return quorum.portfolio(every="bar")(lambda day, left=[*rows]: left.pop(0) if left else None)


def cash_of(run: quorum.Run) -> float:
    fees = sum(each["fee"] for each in run.fills.to_pylist())
    return CASH - float(fees) - sum(quantity * price for _, quantity, price in trades(run))


# A signal


def plain_loop(closes: Sequence[float], signal: Sequence[float]) -> float:
    """Return the final equity. docs/python.md shows this loop."""
    cash = float(CASH)
    shares = 0.0
    last = 0.0
    for price, value in zip(closes, signal, strict=True):
        if value != last:
            wanted = value * (cash + shares * price) / price
            cash -= (wanted - shares) * price
            shares = wanted
            last = value
    return cash + shares * closes[-1]


@pytest.mark.parametrize("seed", range(sized(20, nightly=200)))
def test_a_random_signal_equals_the_plain_loop(seed: int) -> None:
    random = np.random.default_rng(seed)
    closes = (100 * np.exp(random.normal(0, 0.04, 60).cumsum())).round(2).tolist()
    values = random.choice([0, 1, -1, 2, *random.uniform(-2, 3, 4), *random.uniform(0, 1, 4)], 60)
    signal = values.repeat(random.integers(1, 4, 60))[:60].tolist()
    instruments = [{"id": "A@file", "lot_size": 1e-6, "shortable": True}]
    run = quorum.backtest(
        bars=bars_of(closes, "A").select(["date", "symbol", "close"]),
        signal=signal,
        instruments=instruments,
        execution={"at": "same_close"},
        venue=FREE,
    )
    equity = CASH * (1 + run.metrics["total_return_pct"] / 100)
    assert equity == pytest.approx(plain_loop(closes, signal), rel=1e-6)


@pytest.mark.parametrize(
    ("closes", "signal", "traded"),
    [
        ([100, 100, 200, 200, 200], [0.5, 0.5, 0.6], [500, -50]),  # a higher value sells
        ([100, 100, 50, 50, 50], [0.5, 0.5, 0.4], [500, 100]),  # and a lower one buys
        ([100, 100, 50, 50, 50], [-0.5, -0.5, -0.4], [-500, -500]),
        ([100, 100, 200, 200, 200], [2, 2, 1], [2_000, -500]),
        ([100, 100, 200, 50, 50], [0.5, 0.5, 0.5, 0.5], [500]),
    ],
)
def test_a_changed_value_is_that_share_of_equity(closes: list[Row], signal: list[float], traded: list[int]) -> None:
    assert quantities(replayed(answering(signal), closes)) == traded


def test_a_changed_value_counts_in_the_books_full_position() -> None:
    run = replayed(answering([1, 1, 0.5]), [100, 100, 200, 200, 200], risk={"order_pct": 20})
    assert quantities(run) == [200, -140]  # 10 % of 120,000 are 60 shares


def test_a_new_stop_resizes_nothing() -> None:
    run = replayed(answering([0.5, 0.5, Want(0.5, stop=90)]), [100, 100, 200, 200, 200])
    assert quantities(run) == [500]


def test_a_limit_exit_sells_its_part_of_the_position() -> None:
    run = replayed(answering([[Want(0.5), Want(0.25, limit=190)]]), [100, 100, (100, 200), 200])
    assert quantities(run) == [500, -250]


# A quantity


def test_a_rule_sells_half() -> None:
    @rule
    def wanted(bar: Any, last: float, held: Any = position) -> Any:
        return Want(0.25, quantity=held.quantity / 2) if bar.day == 3 else last or 0.5

    assert quantities(replayed(wanted, [100, 100, 200, 200, 300, 300])) == [500, -250]


@pytest.mark.parametrize(
    ("answers", "traded"),
    [
        ([Want(LONG, quantity=300), Want(LONG, quantity=301), Want(LONG, quantity=7)], [300, 1, -294]),
        ([Want(quantity=3), Want(quantity=-5), Want(SHORT, quantity=2), Want(quantity=0)], [3, -8, 3, 2]),
        ([Want(LONG, quantity=30), Want(LONG, stop=50), LONG], [30]),
        ([Want(LONG, quantity=30), 0.5], [30, 425]),
    ],
)
def test_a_rule_holds_the_quantity_that_it_asks_for(answers: list[Any], traded: list[int]) -> None:
    run = replayed(answering(answers), [100, (100, 110), 110, 120, 120, 120])
    by_day: dict[Any, float] = {}
    for fill, quantity in zip(run.fills.to_pylist(), quantities(run), strict=True):
        by_day[fill["timestamp"]] = by_day.get(fill["timestamp"], 0) + quantity
    assert [*by_day.values()] == traded


def test_a_ladder_takes_quantities() -> None:
    ladder = [Want(LONG, quantity=100), Want(LONG, quantity=300, limit=90), Want(LONG, quantity=50, limit=120)]
    run = replayed(answering([ladder]), [100, 100, (100, 89), (89, 121), 121])
    assert trades(run) == [("A", 100, 100), ("A", 200, 90), ("A", -50, 120), ("A", -200, 120)]


@pytest.mark.parametrize(("risk", "bought"), [({"order_pct": 10}, 100), ({"order_quantity": 40}, 40), ({}, 1_000)])
def test_a_quantity_keeps_to_the_size_that_the_book_states_and_to_the_cash(risk: dict[str, int], bought: int) -> None:
    assert quantities(replayed(answering([Want(LONG, quantity=5_000)]), [100] * 3, risk=risk)) == [bought]


@pytest.mark.parametrize(
    "answer",
    [Want(LONG, quantity=-1), Want(FLAT, quantity=5), [Want(LONG, quantity=5), Want(0.5, limit=120)]],
)
def test_a_quantity_that_makes_no_sense_is_refused(answer: Any) -> None:
    with pytest.raises(quorum.QuorumError, match="quantity"):
        replayed(answering([answer]), [100] * 3)


# An exit and the next entry in one answer

BREAKOUTS: list[Row] = [(100, 101, 99, 100), (100, 104, 99.5, 103), (103, 108, 102.5, 107), (107, 107.5, 106, 107), 107]


@pytest.mark.parametrize("step", ["D", "m"])
def test_a_breakout_sells_at_the_open_and_buys_again_in_the_same_bar(step: str) -> None:
    breakout = rule(lambda bar, last: [FLAT, Want(0.5, trigger=bar.close + 0.5 * (bar.high - bar.low))])
    run = replayed(breakout, BREAKOUTS, step=step)
    assert [(quantity > 0, price) for _, quantity, price in trades(run)] == [
        (True, 101),
        (False, 103),
        (True, 105.25),
        (False, 107),
    ]


def test_the_entry_after_an_exit_may_have_a_limit_and_is_a_trade_of_its_own() -> None:
    answers = [Want(0.5, stop=92), None, [FLAT, Want(0.5, limit=95)], None, FLAT]
    run = replayed(answering(answers), [100, 100, 100, (100, 90), 90, 90, 90])
    assert trades(run) == [("A", 500, 100), ("A", -500, 100), ("A", 500, 95), ("A", -500, 90)]
    assert "wants flat, then long" in run.trades.to_pylist()[0]["exit_reason"]


# The cash

GAP: list[Row] = [100, 110, 110]


@pytest.mark.parametrize("venue", [FREE, {}, {"min_fee": 500}])
def test_a_gap_borrows_nothing(venue: dict[str, int]) -> None:
    run = replayed(answering([LONG]), GAP, venue=venue)
    assert len(run.fills) == 1
    assert 0 <= cash_of(run) < 111


@pytest.mark.parametrize(("opening", "count"), [(105, 0), (125, 1)])
def test_only_a_large_cut_gets_a_caveat(opening: int, count: int) -> None:
    run = replayed(answering([LONG]), [100, opening, opening])
    said = [each for each in run.caveats if each.code == "lacked_cash"]
    assert len(said) == count
    assert all("A/USD@x on 2024-03-02" in each for each in said)


@pytest.mark.parametrize("entry", [Want(LONG, trigger=101), Want(LONG, at="close")])
def test_no_kind_of_entry_borrows(entry: Want) -> None:
    assert quantities(replayed(answering([entry]), GAP)) == [909]


@pytest.mark.parametrize(
    ("strategy", "settings", "traded"),
    [
        (answering([1.5]), {}, 1_500),
        (rebalancing([1.5]), {}, 1_500),
        (answering([LONG]), {"risk": {"order_pct": 150}}, 1_500),
        (answering([SHORT]), {}, -1_000),
        (answering([1.5]), {"risk": {"min_cash_pct": 0}}, 909),
    ],
)
def test_more_than_one_asks_for_a_loan(strategy: Any, settings: dict[str, Any], traded: int) -> None:
    assert quantities(replayed(strategy, GAP, **settings)) == [traded]


def test_a_position_that_has_grown_leaves_the_next_only_the_cash() -> None:
    run = replayed(answering([LONG], [FLAT, FLAT, LONG]), [100, 100, 200, 200, 200], [100] * 5)
    assert trades(run) == [("A", 500, 100), ("B", 500, 100)]


@pytest.mark.parametrize(
    "risk",
    [
        {},
        {"min_cash_pct": 0},
        {"max_exposure_pct": 100, "order_pct": 26},
        {"max_net_exposure_pct": 100, "order_pct": 26},
        {"groups": {"all": {"instruments": ["A/USD", "B/USD", "C/USD", "D/USD"], "max_exposure_pct": 100}}},
    ],
)
def test_simultaneous_entries_are_cut_alike(risk: dict[str, Any]) -> None:
    assert quantities(replayed(answering(*[[LONG]] * 4), *[GAP] * 4, risk=risk)) == [227] * 4


def test_the_spare_room_under_a_limit_is_shared_too() -> None:
    run = replayed(answering([0.5], [0.5]), [100, 150, 150], [100, 150, 150], risk={"max_exposure_pct": 60})
    assert quantities(run) == [200, 200]


def test_nothing_is_cut_if_the_cash_pays_for_all() -> None:
    assert quantities(replayed(answering([LONG], [LONG]), GAP, [100, 90, 90])) == [500, 500]


@pytest.mark.parametrize("at", ["now", "open", "close"])
@pytest.mark.parametrize("order", [lambda both: both, lambda both: both[::-1]])
def test_a_sale_at_the_same_time_pays_for_a_purchase(at: str, order: Callable[[Any], Any]) -> None:
    weights = rebalancing(order([1.0, 0.0]), None, order([0.0, 1.0]))
    prices = order([[100, 100, 100, 90, 90], [100, 100, 100, 120, 150]])
    run = replayed(weights, *prices, execution={"at": at})
    assert [fill[1:] for fill in trades(run)] == [(1_000, 100), (-1_000, 90), (750, 120)]


@pytest.mark.parametrize("order", [lambda both: both, lambda both: both[::-1]])
def test_a_stop_later_in_the_bar_pays_for_nothing_at_the_open(order: Callable[[Any], Any]) -> None:
    answers = order([[Want(LONG, stop=95)], [FLAT, FLAT, LONG]])
    run = replayed(answering(*answers), *order([[100, 100, 100, (100, 90), 90], [100, 100, 100, 125, 125]]))
    assert sorted(quantities(run)) == [-500, 400, 500]


@pytest.mark.parametrize("seed", range(sized(6, nightly=60)))
def test_random_weights_equal_a_loop_that_sells_first_and_cuts_all_purchases_alike(seed: int) -> None:
    random = np.random.default_rng(seed)
    opens, closes = random.uniform(90, 110, (2, 20, 4)).round(2)
    weights = random.dirichlet(np.ones(4), 20)
    prices = [[*zip(opens[:, k].tolist(), closes[:, k].tolist(), strict=True)] for k in range(4)]
    run = replayed(rebalancing(*weights.tolist()), *prices, lot=1e-6)

    cash = float(CASH)
    shares = np.zeros(4)
    for wanted, close, price in zip(weights, closes, opens[1:], strict=False):
        change = wanted * (cash + shares @ close) / close - shares
        sales = np.minimum(change, 0)
        purchases = np.maximum(change, 0)
        cash -= sales @ price
        purchases *= min(1, cash / (purchases @ price))
        cash -= purchases @ price
        shares += sales + purchases
    assert cash_of(run) >= 0
    assert CASH * (1 + run.metrics["total_return_pct"] / 100) == pytest.approx(cash + shares @ closes[-1], rel=1e-6)


@pytest.mark.parametrize(("old", "new"), [("target", "take_profit"), ("target_pct", "take_profit_pct")])
def test_a_want_with_a_target_is_told_the_name_of_a_take_profit(old: str, new: str) -> None:
    with pytest.raises(TypeError, match=f"`{new}`"):
        Want(LONG, **{old: 110.0})
