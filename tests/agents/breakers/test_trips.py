"""When each breaker trips, and with which value."""

from random import Random

import pytest
from msgspec.structs import replace

from quorum import FLAT, LONG, Want
from quorum.agents.breakers.windows import SLOTS, add_to_window, slide_and_get_max
from quorum.agents.state.breakers import RollingMax
from quorum.market.frame import QUOTE
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped, TradeApproved
from tests.support.agents.backtests import (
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
    peaks = RollingMax()
    seen = []
    slot = 0
    for _ in range(1_000):
        slot += random.choice([0, 0, 1, 9])
        seen.append((slot, random.random()))
        add_to_window(peaks, *seen[-1])
        assert slide_and_get_max(peaks, slot) == max(value for when, value in seen if when >= slot - SLOTS)


def test_a_fall_trips_only_if_it_lies_within_the_window() -> None:
    market = [quote(n * MINUTE, price) for n, price in ((1, 104), (4, 100), (7, 97), (9, 94))]
    assert trips(replayed(daily_book(breakers=FAST_MOVE), scripted(), market)) == [(at(9 * MINUTE), "fast_move", 6)]


@pytest.mark.parametrize("limit", [row.setting for row in BREAKERS.values() if row.measures == "equity"])
def test_ending_a_pause_moves_no_baseline_of_a_loss(limit) -> None:
    book = daily_book(risk={"order_pct": 100}, breakers={limit: 5})
    market = [*days(100, 100), *(quote(2 + hour / 24, 100 - hour) for hour in range(1, 9))]
    pauses = [
        event(kind, 2 + hour / 24 + minutes * MINUTE, **BY)
        for hour in range(1, 9)
        for kind, minutes in ((BookPaused, 10), (BookResumed, 20))
    ]
    assert trips(replayed(book, scripted(LONG), market, pauses))[0] == trips(replayed(book, scripted(LONG), market))[0]


def test_a_resume_restarts_only_the_breaker_that_it_closes() -> None:
    book = daily_book(risk={"order_pct": 100}, breakers={"max_daily_loss_pct": 5, "max_drawdown_pct": 10})
    market = [*days(100, 100), quote(2.1, 94), quote(2.3, 92), quote(2.4, 89.5)]
    done = replayed(book, scripted(LONG), market, [event(BookResumed, 2.2, **BY)])
    assert trips(done) == [(at(2.1), "daily_loss", 6), (at(2.4), "drawdown", 10.5)]


@pytest.mark.parametrize(("halt", "reset_on"), [(BookPaused, 3.4), (KillSwitchPulled, 3.3)])
def test_the_end_of_a_pause_resets_no_breaker(halt, reset_on) -> None:
    book = daily_book(risk={"order_pct": 100}, breakers={"max_drawdown_pct": 5})
    commands = [event(halt, 3.2, **BY), event(BookResumed, 3.3, **BY), event(BookResumed, 3.4, **BY)]
    done = replayed(book, scripted(LONG), days(100, 100, 90, 90), commands)
    assert [each.observed_at for each in done.of(BreakerReset)] == [at(reset_on)]


def test_ending_a_pause_forgets_no_fast_move() -> None:
    market = [quote(1 * MINUTE, 100), quote(2 * MINUTE, 97), quote(4 * MINUTE, 94)]
    commands = [event(BookPaused, 2.5 * MINUTE, **BY), event(BookResumed, 3 * MINUTE, **BY)]
    done = replayed(daily_book(breakers=FAST_MOVE), scripted(), market, commands)
    assert trips(done) == [(at(4 * MINUTE), "fast_move", 6)]


def test_no_breaker_only_alerts_by_default() -> None:
    assert {row.response for row in BREAKERS.values()} == {"stop", "ask"}


@pytest.mark.parametrize(("responses", "entries"), [({}, 1), ({"rolling_loss": "alert"}, 2)])
def test_the_rolling_loss_blocks_entries_unless_it_is_to_alert(responses, entries) -> None:
    book = daily_book(risk={"order_pct": 100}, breakers={"max_rolling_loss_pct": 5, "responses": responses})
    done = replayed(book, scripted(LONG, FLAT, LONG), days(100, 100, 90, 90))
    is_early_entry = [not each.reduce_only and each.observed_at <= at(3) for each in done.of(TradeApproved)]
    assert sum(is_early_entry) == entries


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
