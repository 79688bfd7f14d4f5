"""What each kind of target trades. The figures are computed independently: a full position is worth 10,000."""

from itertools import permutations

import msgspec
import pytest

from quorum import FLAT, LONG, SHORT, Bar, Want, rule
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.code import Code
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerTripped, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from quorum.series.define import Position, position
from tests.support.agents.backtests import at, daily_book, days, event, replayed, scripted, trades, weighted
from tests.support.simulation.hostile import Row


def test_a_reversal_closes_and_opens_at_the_same_open() -> None:
    done = replayed(daily_book(), scripted(LONG, SHORT), days(100, 100, 101))
    assert done.fills() == [(1, "A", 100, 100), (2, "A", -100, 101), (2, "A", -100, 101)]


def test_a_repeated_target_is_not_sized_again() -> None:
    assert trades(replayed(daily_book(), scripted(*[LONG] * 5), days(100, 100, 50, 200, 100))) == [(100, 100)]


def test_a_grid_buys_each_step_down_and_sells_it_one_step_up() -> None:
    @rule
    def grid(bar: Bar, last: float, held: Position = position) -> list[Want]:
        steps = round(4 * held.fraction)
        buys = [Want(n / 4, limit=100 - 2 * n) for n in range(steps + 1, 5)]
        return buys + [Want(n / 4, limit=100 - 2 * n) for n in range(steps)]

    market = days(100, (100, 100, 95.5, 96), (96, 98.5, 96, 98), (98, 98, 95.5, 96), (96, 101, 96, 100))
    done = replayed(daily_book(risk={"order_quantity": 100}), grid, market)
    assert trades(done) == [(25, 98), (25, 96), (-25, 98), (25, 96), (-25, 98), (-25, 100)]
    assert done.loop.desk.accounts.cash == 100_150
    assert not done.of(CancelRequested), "the other steps keep their places in the queue"


def test_of_two_stop_entries_the_first_to_fill_cancels_the_other() -> None:
    both = [Want(LONG, trigger=125), Want(SHORT, trigger=80)]
    assert trades(replayed(daily_book(), scripted(both), days(100, (100, 130, 100, 130), 70, 70))) == [(80, 125)]


def test_a_trailing_stop_follows_the_closes_and_never_retreats() -> None:
    done = replayed(daily_book(), scripted(Want(LONG, trail_pct=10)), days(100, 100, 120, 110, (110, 110, 90, 90)))
    assert trades(done) == [(100, 100), (-100, 108)]


def test_a_new_signal_does_not_inherit_the_take_profit_of_a_position_that_is_half_closed() -> None:
    market = [*days(100, 100), *days(None, None, 100, volume=500), *days(*[None] * 3, 120, 120, 120)]
    done = replayed(daily_book(venue={"max_volume_pct": 10}), scripted(Want(LONG, take_profit=110), FLAT, LONG), market)
    assert trades(done) == [(100, 100), (-50, 100), (-50, 120), (84, 120)]


@pytest.mark.parametrize("symbols", ["AZ", "ZA"])
def test_a_rotation_gets_its_full_size_whatever_the_names(symbols: str) -> None:
    market = [*days(*[100] * 5), *days(*[100] * 5, of=1)]
    book = daily_book(symbols, risk={"order_pct": 90})
    assert replayed(book, scripted(LONG, FLAT, second=(FLAT, LONG)), market).held() == {symbols[1]: 900}


@pytest.mark.parametrize("symbols", [*map("".join, permutations("ABC"))])
@pytest.mark.parametrize(
    ("limits", "held"),
    [
        ({"max_exposure_pct": 60}, (200, 200, 200)),
        ({"min_cash_pct": 25}, (250, 250, 250)),
        ({"max_net_exposure_pct": 45}, (150, 150, 150)),
        ({"groups": {"g": {"instruments": ["A/USD", "B/USD"], "max_exposure_pct": 20}}}, (100, 100, 300)),
        ({"max_quantity": {"A/USD": 100}, "max_exposure_pct": 70}, (100, 300, 300)),
    ],
)
def test_the_entries_of_one_moment_share_the_room(symbols: str, limits: dict[str, object], held: tuple[int]) -> None:
    book = daily_book(symbols, risk={"order_pct": 30, "max_position_pct": 30, **limits})
    done = replayed(book, scripted(LONG, b=[LONG], c=[LONG]), [bar for k in range(3) for bar in days(100, 100, of=k)])
    assert done.held() == dict(zip("ABC", held, strict=True))


def test_a_rebalance_under_all_limits_keeps_each_of_them_at_every_fill() -> None:
    group = {"g": {"instruments": ["A/USD", "B/USD"], "max_exposure_pct": 50}}
    limits = {"max_position_pct": 50, "max_exposure_pct": 90, "max_net_exposure_pct": 70, "min_cash_pct": 10}
    book = daily_book("ABCD", risk={**limits, "groups": group, "max_quantity": {"D/USD": 300}})
    weights = weighted({"A": 0.5, "C": 0.3, "D": -0.1}, None, None, {"B": 0.5, "C": -0.1, "D": 0.3})
    done = replayed(book, weights, [bar for k in range(4) for bar in days(*[100] * 9, of=k)])
    held = dict.fromkeys("ABCD", 0.0)
    for _, symbol, quantity, _ in done.fills():
        held[symbol] += quantity
        if quantity * held[symbol] > 0:
            assert sum(map(abs, held.values())) <= 900
            assert held["A"] + held["B"] <= 500
            assert sum(held.values()) <= 700
    assert held == {"A": 0, "B": 500, "C": -100, "D": 300}


def test_a_portfolios_stop_keeps_it_out_until_the_next_rebalance() -> None:
    weights = weighted({"A": Want(0.5, stop_pct=10)}, None, None, None, {"A": 0.5})
    done = replayed(daily_book(), weights, days(100, 100, (100, 100, 80, 80), 80, 95, 95))
    assert done.fills() == [(1, "A", 500, 100), (3, "A", -500, 90), (5, "A", 500, 95)]


def test_the_loss_on_one_leg_of_a_hedge_trips_no_breaker() -> None:
    book = daily_book("AB", breakers={"max_drawdown_pct": 2})
    market = [*days(100, 100, 90, 80)]
    done = replayed(book, weighted({"A": 0.4, "B": -0.4}), [*market, *days(100, 100, 90, 90, of=1)])
    assert [(each.observed_at, each.value) for each in done.of(BreakerTripped)] == [(at(4), 4.0)]


def test_a_roll_carries_the_quantity_and_the_distance_of_the_stop_to_the_next_contract() -> None:
    near = {"id": "H/USD@x", "kind": "future", "lot_size": 1, "expiry": "2024-01-05T00:00:00Z", "roll_to": "M/USD@x"}
    far = {"id": "M/USD@x", "kind": "future", "lot_size": 1, "expiry": "2024-06-01T00:00:00Z"}
    market = [*days(*[100] * 4), *days(*[104] * 6, (104, 104, 80, 80), of=1)]
    done = replayed(daily_book(instruments=[near, far]), scripted(Want(LONG, stop=90), far=()), market)
    assert done.fills() == [(1, "H", 100, 100), (3, "H", -100, 100), (4, "M", 100, 104), (7, "M", -100, 94)]


def test_a_split_restates_the_position_and_its_orders_without_a_new_one() -> None:
    ladder = [Want(0.5, stop=80), Want(1, limit=90)]
    split = {"action": "split", "per_share": 2.0}
    market = days(100, 100, 50, (50, 50, 44, 44), (44, 44, 30, 30))
    done = replayed(daily_book(), scripted(ladder), market, [event(CorporateActionTaken, 2, "A/USD@x", **split)])
    assert trades(done) == [(50, 100), (100, 45), (-100, 40), (-100, 40)]
    assert {each.observed_at for each in done.of(OrderRequested)} == {at(1)}


def test_hours_count_from_the_open_and_end_at_the_break() -> None:
    @rule
    def flip(bar: Bar, last: float) -> float:
        return FLAT if last else LONG

    # In Shanghai.
    quarter = 15 * NS_PER_MIN
    midnight = at(1 - 8 / 24)
    starts = [midnight + n * quarter for n in (*range(38, 46), *range(52, 60), 96 + 38)]
    market = [Row(x + quarter, BAR, 0, x, x + quarter, (10, 11, 9, 10, 1e9, quarter)) for x in starts]
    done = replayed(daily_book("A", {"calendar": "XSHG"}, features={"bar_s": 3_600}), flip, market)
    assert [(each.occurred_at - midnight) / (4 * quarter) % 24 for each in done.of(OrderFilled)] == [10.5, 13, 14, 9.5]


def test_an_add_of_less_than_a_lot_is_rejected_once() -> None:
    done = replayed(daily_book(), scripted(0.5, None, 0.75), days(*[5_000] * 6))
    assert done.held() == {"A": 1}
    assert [(each.reason, each.limit, each.adds) for each in done.of(TradeRejected)] == [
        ("too small", "lot_size", True)
    ]


@pytest.mark.parametrize(("stop", "is_stopped"), [(96, False), (80, True)])
def test_a_wider_stop_must_pass_the_risk_file(stop: int, is_stopped: bool) -> None:
    source = """from quorum import Cap, risk_check
@risk_check
def loss_at_stop(entry, account):
    return Cap(500 * entry.price / (entry.price - entry.stop), "at most 500 are lost")
"""
    book = daily_book(risk={"code": msgspec.to_builtins(Code.of("risk.py", source))})
    done = replayed(book, scripted(Want(1, stop=99), Want(1, stop=stop)), days(100, 100, 100, 98, 98))
    assert done.held() == ({} if is_stopped else {"A": 100})
    assert [each.limit for each in done.of(TradeRejected)] == ["loss_at_stop"] * is_stopped
