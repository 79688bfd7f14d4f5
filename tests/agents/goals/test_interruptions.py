"""After any interruption, a book trades once towards its newest goal."""

from decimal import Decimal
from typing import Any

import pytest

from quorum import FLAT, LONG, Want, portfolio
from quorum.indicators import across, close
from quorum.schemas.events.control import BacklogFound, BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.weights import WeightsWanted
from tests.support.agents.backtests import (
    BY,
    MINUTE,
    SECOND,
    at,
    daily_book,
    days,
    event,
    late,
    quote,
    refusing,
    replayed,
    scripted,
    weighted,
)


def test_a_late_bar_is_traded_at_the_next_fresh_price() -> None:
    market = [late(days(100)[0], 1 + 3 * MINUTE), *(quote(1 + (185 + n) * SECOND, 125) for n in range(3))]
    [(day, *fill)] = replayed(daily_book(), scripted(LONG), market).fills()
    assert fill == ["A", 80, 125]
    assert day < 1 + 4 * MINUTE


@pytest.mark.parametrize(("newest", "quantities"), [(LONG, [100]), (FLAT, [100, -100])])
@pytest.mark.parametrize("is_backlog", [False, True])
def test_of_the_missed_bars_only_the_newest_trades(newest: float, quantities: list[int], *, is_backlog: bool) -> None:
    bars = days(100, 100, 103, 104)
    missed = bars[2:] if is_backlog else [late(bar, 4.4) for bar in bars[2:]]
    market = [*bars[:2], *missed, quote(4.41, 104), quote(4.42, 104)]
    backlog = [event(BacklogFound, 2.5, until=at(4.4))] * is_backlog
    done = replayed(daily_book(), scripted(LONG, LONG, FLAT, newest), market, backlog)
    assert [quantity for _, _, quantity, _ in done.fills()] == quantities
    assert len(done.of(OrderRequested)) == len(quantities)


def test_a_restart_at_night_keeps_the_entries_that_wait_for_the_open() -> None:
    book = daily_book("AB", {"calendar": "XNYS"})
    market = [*days(None, 100, 100), *days(None, 50, 50, of=1)]
    done = replayed(book, weighted(None, {"A": 0.6, "B": 0.4}), market, [event(BacklogFound, 2.1, until=at(2.2))])
    assert done.held() == {"A": 600, "B": 800}
    assert not done.of(CancelRequested)


def test_an_entry_is_sized_and_sent_again_once_a_busy_venue_answers() -> None:
    market = [*days(100), *(quote(1 + n * SECOND, 125) for n in range(1, 60))]
    done = replayed(daily_book(), scripted(LONG), market, exchange=refusing("entry", 1 + 18 * SECOND))
    assert done.held() == {"A": 80}
    assert [(each.observed_at - at(1)) // 10**9 for each in done.of(OrderRequested)] == [0, 0, 2, 6, 14, 30]


def test_an_exit_is_sent_within_a_minute_of_the_end_of_a_long_outage() -> None:
    done = replayed(daily_book(), scripted(LONG, FLAT), days(*[100] * 5), exchange=refusing("exit", 2.1))
    assert at(2.1) <= done.of(OrderRequested)[-1].observed_at <= at(2.1 + MINUTE)
    assert done.held() == {}


def test_a_stop_that_the_venue_keeps_refusing_halts_the_book_and_is_still_sent_again() -> None:
    rule = scripted(LONG, Want(LONG, stop=95))
    market = days(100, 100, 100, (100, 100, 90, 90))
    done = replayed(daily_book(), rule, market, exchange=refusing("stop", 2.1))
    assert [each.rule for each in done.of(BreakerTripped)] == ["invariant"]
    assert done.fills()[-1][2:] == (-100, 95)


def test_a_target_from_during_a_pause_is_sized_when_the_book_resumes() -> None:
    commands = [event(BookPaused, 0.5, **BY), event(BookResumed, 3, **BY)]
    assert replayed(daily_book(), scripted(LONG), days(100, 150, 200, 200), commands).fills() == [(3, "A", 50, 200)]


def test_the_kill_switch_closes_the_position_and_cancels_the_ladder() -> None:
    rule = scripted([Want(0.5, stop=50), Want(1, limit=90)])
    market = days(100, 100, 100, 80, 80)
    done = replayed(daily_book(), rule, market, [event(KillSwitchPulled, 2, **BY)])
    assert done.fills() == [(1, "A", 50, 100), (2, "A", -50, 100)]
    assert (done.loop.desk.active_instruments, done.loop.desk.accounts.cash) == ({}, Decimal(100_000))


@pytest.mark.parametrize(("comes_at", "bought"), [(3.3, "B"), (3.59, "A")])
def test_a_portfolio_waits_for_a_late_daily_bar_until_half_an_hour_before_the_open(
    comes_at: float, bought: str
) -> None:
    @portfolio(every="session")
    def dearest(day: Any, prices: Any = across(close)) -> object:  # noqa: B008
        return {max(prices, key=prices.get): 0.5} if day.day == 3 else None

    a = days(None, 100, 100, 100)
    b = days(None, 50, 200, 200, of=1)
    market = [a[0], b[0], late(a[1], 3 + MINUTE / 2), late(b[1], comes_at), a[2], b[2]]
    done = replayed(daily_book("AB", {"calendar": "XNYS"}), dearest, market)
    assert done.of(WeightsWanted)[0].weights == {f"{bought}/USD@x": 0.5}


def test_after_a_downtime_an_old_entry_waits_for_the_missed_bar() -> None:
    first, missed = days(100, 100)
    market = [late(first, 1 + 3 * MINUTE), quote(2.5 + SECOND, 100), late(missed, 2.5 + 5 * SECOND), quote(2.6, 100)]
    done = replayed(daily_book(), scripted(LONG, FLAT), market, [event(BacklogFound, 1.1, until=at(2.5))])
    assert done.of(OrderRequested) == []
