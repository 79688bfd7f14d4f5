"""When each breaker trips, and with which value."""

from random import Random

from msgspec.structs import replace

from quorum import LONG, Want
from quorum.agents.breakers.windows import SLOTS, highest, remember
from quorum.agents.state.breakers import Peaks
from quorum.market.frame import QUOTE
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from tests.support.agents.backtested.runs import (
    BY,
    MINUTE,
    SECOND,
    Replayed,
    at,
    daily_book,
    days,
    event,
    quote,
    refusing,
    replayed,
    scripted,
)
from tests.support.simulation.hostile import Row

FAST_MOVE = {"max_move_pct": 5, "responses": {"fast_move": "stop"}}


def trips(done: Replayed) -> list[tuple[int, str, float]]:
    return [(each.observed_at, each.rule, round(each.value, 2)) for each in done.of(BreakerTripped)]


def test_a_window_equals_the_maximum_of_a_plain_list() -> None:
    random = Random(0)
    peaks = Peaks()
    seen = []
    slot = 0
    for _ in range(1_000):
        slot += random.choice([0, 0, 1, 9])
        seen.append((slot, random.random()))
        remember(peaks, *seen[-1])
        assert highest(peaks, slot) == max(value for when, value in seen if when >= slot - SLOTS)


def test_a_fall_trips_only_if_it_lies_within_the_window() -> None:
    market = [quote(n * MINUTE, price) for n, price in ((1, 104), (4, 100), (7, 97), (9, 94))]
    assert trips(replayed(daily_book(breakers=FAST_MOVE), scripted(), market)) == [(at(9 * MINUTE), "fast_move", 6)]


def test_a_split_is_no_move() -> None:
    split = event(CorporateActionTaken, 2, "A/USD@x", action="split", per_share=2.0)
    book = daily_book(breakers=FAST_MOVE | {"move_window_min": 1_440, "flash_move_pct": 5})
    done = replayed(book, scripted(), days(100, 100, 50, 45), [split])
    assert trips(done) == [(at(4), "fast_move", 10), (at(4), "flash_move", 10)]


def test_a_lasting_breach_logs_little_and_ends_a_cooldown_after_its_last_quote() -> None:
    wide = [Row(t := at(n * MINUTE), QUOTE, 0, t, t, (99, 101, 1, 1, 0, 0)) for n in range(1, 31)]
    done = replayed(daily_book(breakers={"max_spread_bps": 50}), scripted(), wide)
    assert trips(done) == [(at(MINUTE), "spread", 200), (at(61 * MINUTE), "spread", 200)]
    assert [each.observed_at for each in done.of(BreakerReset)] == [at(90 * MINUTE)]


def test_the_rolling_loss_forgets_a_peak_after_24_hours() -> None:
    book = daily_book(risk={"order_pct": 100}, breakers={"max_rolling_loss_pct": 5})
    done = replayed(book, scripted(LONG), days(100, 100, 96, 92, 90, 81))
    assert trips(done) == [(at(6), "rolling_loss", 10)]


def test_a_gap_in_the_data_trips_without_waiting_for_the_next_bar() -> None:
    done = replayed(daily_book(breakers={"max_data_gap_s": 86_400}), scripted(), days(100, 100, None, 100, 100))
    assert trips(done)[0] == (at(3 + SECOND), "data_gap", 86_401)
    assert [each.observed_at for each in done.of(BreakerReset)] == [at(4 + SECOND)]


def test_only_a_worse_price_is_slippage() -> None:
    book = daily_book(breakers={"max_slippage_bps": 50})
    done = replayed(book, scripted(Want(LONG, stop=90)), days(100, 95, 81))
    assert trips(done) == [(at(3), "slippage", 1_000)]


def test_rejections_count_against_a_full_window_and_the_goal_outlasts_the_cooldown() -> None:
    book = daily_book(breakers={"max_rejected_orders_pct": 10})
    done = replayed(book, scripted(LONG), days(100, 100, 100), exchange=refusing("entry", 1.01))
    assert (trips(done), done.held()) == ([(at(1 + 2 * SECOND), "rejected_orders", 15)], {"A": 100})


def test_a_book_with_operators_ignores_an_unsigned_command() -> None:
    book = replace(daily_book(), operators={"ann": "her key"})
    kill = event(KillSwitchPulled, 2, **BY)
    assert replayed(book, scripted(LONG), days(100, 100, 100), [kill]).held() == {"A": 100}
