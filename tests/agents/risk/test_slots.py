"""`risk.max_positions`: a signal gets a whole position or none."""

from random import Random

import pytest

from quorum import FLAT, LONG, SHORT
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from tests.support.agents.backtests import daily_book, days, replayed, scripted, weighted


def run(risk, prices, *scripts, strategy=None):
    symbols = "ABCDEFGHIJ"[: len(prices)]
    book = daily_book(symbols, {"shortable": True}, risk={"order_pct": None, **risk})
    market = sorted(row for index, path in enumerate(prices) for row in days(*path, of=index))
    strategy = strategy or scripted(*scripts[0], **dict(zip(symbols[1:], scripts[1:], strict=True)))
    return replayed(book, strategy, market)


def opened(done):
    return [(each.key[0], int(each.quantity)) for each in done.of(TradeApproved) if not each.reduce_only]


def refused(done):
    return {(each.key[0], each.reason) for each in done.of(TradeRejected)}


def test_the_first_signals_get_whole_positions_and_the_next_takes_a_freed_slot() -> None:
    done = run({"max_positions": 2}, [[100] * 6] * 3, [LONG, LONG, FLAT], [LONG], [LONG])
    assert opened(done) == [("A", 500), ("B", 500), ("C", 500)]
    assert ("C", "too many positions") in refused(done)


def test_room_for_one_and_a_half_goes_to_one() -> None:
    done = run({"max_positions": 2, "order_pct": 40, "max_exposure_pct": 60}, [[100] * 3] * 2, [LONG], [LONG])
    assert (opened(done), refused(done)) == ([("A", 400)], {("B", "no room for a whole position")})


@pytest.mark.parametrize("limits", [{}, {"max_exposure_pct": 100}])
@pytest.mark.parametrize(("price", "has_room"), [(110, True), (200, False)])
def test_the_last_slot_is_used_unless_the_others_have_grown_over_it(limits, price, has_room) -> None:
    prices = [[100, 100, price, price, price], [100] * 5]
    done = run({"max_positions": 2, **limits}, prices, [LONG], [FLAT, FLAT, LONG])
    assert [symbol for symbol, _ in opened(done)] == ["A", "B"][: 1 + has_room]
    assert min(each.cash for each in done.of(PositionChanged)) >= 0


def test_a_limit_on_one_instrument_says_what_is_whole() -> None:
    done = run({"max_positions": 1, "max_position_pct": 30}, [[100] * 3] * 2, [LONG], [LONG])
    assert opened(done) == [("A", 300)]


def test_a_signal_that_cannot_be_traded_leaves_its_slot_to_the_next() -> None:
    done = run({"max_positions": 1}, [[1e6] * 3, [100] * 3], [LONG], [LONG])
    assert opened(done) == [("B", 1000)]


def test_an_add_and_a_reversal_keep_their_slot() -> None:
    done = run({"max_positions": 1, "order_pct": 10}, [[100] * 6] * 2, [0.5, LONG, SHORT], [FLAT, LONG])
    assert opened(done) == [("A", 50), ("A", 50), ("A", 100)]


def test_a_portfolio_holds_its_largest_weights() -> None:
    weights = weighted({"A/USD@x": 0.2, "B/USD@x": 0.5, "C/USD@x": 0.3})
    assert opened(run({"max_positions": 2}, [[100] * 3] * 3, strategy=weights)) == [("B", 500), ("C", 300)]


@pytest.mark.parametrize("seed", range(5))
def test_ten_stocks_fill_four_slots_and_no_more_without_a_loan(seed) -> None:
    random = Random(seed)
    prices = [[round(random.uniform(95, 105), 2) for _ in range(40)] for _ in range(10)]
    scripts = [[random.choice([None, None, None, LONG, LONG, FLAT]) for _ in range(40)] for _ in range(10)]
    done = run({"max_positions": 4, "order_pct": 25, "max_exposure_pct": 100}, prices, *scripts)

    positions = {}
    counts = []
    for change in done.of(PositionChanged):
        positions[change.key] = change.quantity
        counts.append(sum(map(bool, positions.values())))
        assert change.cash >= 0
    assert max(counts) == 4
    assert min(quantity for _, quantity in opened(done)) > 150
