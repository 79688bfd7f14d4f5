"""Goals where two features meet: adds, partial fills, halts, rolls and splits. A full position is worth 10,000."""

import pytest

from quorum import FLAT, LONG, SHORT, Bar, Want, rule
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerTripped
from quorum.series.define import Position, position
from tests.support.agents.backtests import (
    BY,
    at,
    daily_book,
    days,
    event,
    quote,
    replayed,
    scripted,
    trades,
    weighted,
)

HUNDRED = {"order_quantity": 100}


def futures(near: str = "H", far: str = "M") -> list[dict[str, object]]:
    """Return two contracts. The first is closed at day 3."""
    both = {"kind": "future", "lot_size": 1}
    return [
        {"id": f"{near}/USD@x", "expiry": "2024-01-05T00:00:00Z", "roll_to": f"{far}/USD@x", **both},
        {"id": f"{far}/USD@x", "expiry": "2024-06-01T00:00:00Z", **both},
    ]


def test_a_daily_loss_at_noon_does_not_halt_the_next_day_too() -> None:
    book = daily_book(breakers={"max_daily_loss_pct": 1})
    market = [*days(100, 100, 80, 80, 80), quote(2.5, 80)]
    done = replayed(book, scripted(Want(LONG, stop=85)), market)
    assert [(each.observed_at - at(0)) / (at(1) - at(0)) for each in done.of(BreakerTripped)] == [2.5]


def test_a_stop_in_percent_counts_from_the_average_price_after_an_add_at_the_market() -> None:
    script = scripted(Want(0.5, stop_pct=10), *[Want(1, stop_pct=10)] * 3)
    done = replayed(daily_book(risk=HUNDRED), script, days(100, (100, 120, 100, 120), 120, (120, 120, 80, 80)))
    assert trades(done) == [(50, 100), (50, 120), (-50, 99), (-50, 99)]


def test_a_take_profit_in_percent_counts_from_the_average_price_after_an_add_at_the_market() -> None:
    script = scripted(Want(0.5, take_profit_pct=10), *[Want(1, take_profit_pct=10)] * 3)
    done = replayed(daily_book(risk=HUNDRED), script, days(100, (100, 100, 80, 80), 80, (80, 105, 80, 105)))
    assert trades(done) == [(50, 100), (50, 80), (-50, 99), (-50, 99)]


def test_a_position_that_the_rule_leaves_during_its_roll_is_forgotten() -> None:
    script = scripted(Want(LONG, stop=90), far=(None, None, None, FLAT, None, LONG))
    done = replayed(daily_book(instruments=futures()), script, [*days(*[100] * 4), *days(*[100] * 4, *[200] * 3, of=1)])
    assert done.held() == {"M": 50}


def test_a_rule_sees_no_position_after_it_has_left_one_during_its_roll() -> None:
    @rule
    def three_bars(bar: Bar, last: float, held: Position = position) -> float:
        return FLAT if held.bars >= 3 else LONG

    done = replayed(daily_book(instruments=futures()), three_bars, [*days(*[100] * 4), *days(*[100] * 7, of=1)])
    assert done.fills() == [(1, "H", 100, 100), (3, "H", -100, 100), (5, "M", 100, 100)]


@pytest.mark.parametrize("near", ["A", "Z"])
def test_a_roll_hands_on_the_goal_whatever_the_names(near: str) -> None:
    book = daily_book(instruments=futures(near, "H"))
    market = [*days(*[100] * 4), *days(*[100] * 7, of=1)]
    commands = [event(BookPaused, 0.5, **BY), event(BookResumed, 3, **BY)]
    assert replayed(book, scripted(*[LONG] * 7, far=[LONG] * 7), market, commands).held() == {"H": 100}


def test_a_ladder_that_is_repeated_after_a_split_keeps_its_add() -> None:
    script = scripted(*[[Want(0.5), Want(1, limit=90)]] * 6)
    split = {"action": "split", "per_share": 2.0}
    market = days(100, 100, 50, (50, 50, 44, 46), 46, 46)
    done = replayed(daily_book(), script, market, [event(CorporateActionTaken, 2, "A/USD@x", **split)])
    assert trades(done) == [(50, 100), (100, 45)]


@pytest.mark.parametrize("full", [3, 10])
def test_a_ladder_reaches_the_full_position_although_its_steps_are_no_whole_lots(full: int) -> None:
    ladder = [Want(n / 4, limit=100 - n) for n in range(1, 5)]
    done = replayed(daily_book(risk={"order_quantity": full}), scripted(ladder), days(100, (100, 100, 90, 90), 90, 90))
    assert done.held() == {"A": full}


def test_a_reversal_at_a_trigger_does_not_inherit_the_time_limit_of_the_old_side() -> None:
    script = scripted(Want(LONG, minutes=4 * 1_440), Want(SHORT, trigger=95))
    done = replayed(daily_book(risk=HUNDRED), script, days(100, 100, (100, 100, 90, 90), *[90] * 4))
    assert done.held() == {"A": -100}


def test_a_stop_entry_that_is_moved_keeps_the_stop_that_it_leaves_out() -> None:
    script = scripted(Want(LONG, trigger=110, stop=95), Want(LONG, trigger=105))
    done = replayed(daily_book(risk=HUNDRED), script, days(100, 100, (100, 106, 100, 106), (106, 106, 80, 80)))
    assert trades(done) == [(100, 105), (-100, 95)]


def test_a_new_stop_applies_to_what_a_limit_entry_has_filled_so_far() -> None:
    script = scripted(Want(LONG, limit=100, stop=90), None, Want(LONG, limit=100, stop=105))
    market = [*days(101), *days(None, (101, 101, 99, 101), volume=500), *days(None, None, 110, (110, 110, 102, 102))]
    assert trades(replayed(daily_book(risk=HUNDRED), script, market)) == [(50, 100), (-50, 105)]


@pytest.mark.parametrize("entry", [Want(LONG, limit=101), [Want(0.5), Want(1, limit=101)]])
def test_what_a_limit_has_entered_is_entered_again_after_a_halt(entry: object) -> None:
    commands = [event(KillSwitchPulled, 3, **BY), event(BookResumed, 5, **BY)]
    assert replayed(daily_book(), scripted(entry), days(*[100] * 8), commands).held() == {"A": 100}


def test_a_wider_stop_is_judged_with_the_rest_of_the_entry_that_is_still_working() -> None:
    book = daily_book(risk={"sizing": "risk_per_trade", "risk_per_trade_pct": 0.5}, features={"atr": 2})
    script = scripted(None, Want(LONG, stop=95), Want(LONG, stop=60))
    bar = (100, 101, 99, 100)
    market = [*days(bar, bar, None, bar, (100, 100, 50, 50)), *days(None, None, bar, volume=100)]
    assert replayed(book, script, market).loop.desk.accounts.cash >= 99_500


def test_an_entry_outside_the_hours_is_placed_when_they_begin() -> None:
    book = daily_book(risk={"hours": {"x": {"zone": "UTC", "sessions": ["10:00-15:30"]}}})
    market = [*days(*[100] * 4), *(quote(1 + hour / 24, 100) for hour in range(1, 72))]
    assert replayed(book, scripted(LONG), market).held() == {"A": 100}


def test_without_reentry_a_stopped_side_stays_closed_although_it_is_named_second() -> None:
    @rule(reenter=False)
    def breakout(bar: Bar, last: float) -> object:
        return last or [Want(LONG, trigger=110, stop=100), Want(SHORT, trigger=90, stop=100)]

    down = (95, 95, 89, 89)
    up = (89, 101, 89, 95)
    assert trades(replayed(daily_book(risk=HUNDRED), breakout, days(100, down, up, down))) == [(-100, 90), (100, 100)]


def test_a_stop_entry_that_has_begun_to_fill_goes_on_below_its_trigger() -> None:
    market = [*days(100, None, 104, 104), *days(None, (100, 106, 100, 104), volume=500)]
    assert replayed(daily_book(risk=HUNDRED), scripted(Want(LONG, trigger=105, stop_pct=10)), market).held() == {
        "A": 100
    }


def test_a_weight_is_reached_in_several_orders_although_the_first_fills_a_cent_higher() -> None:
    done = replayed(daily_book(risk={"max_order_notional": 20_000}), weighted({"A": 0.9}), days(100, *[100.01] * 9))
    assert done.held() == {"A": 899}
