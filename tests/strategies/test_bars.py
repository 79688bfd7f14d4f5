"""The bars that a rule sees, and the market event on which each appears."""

from collections.abc import Sequence
from itertools import groupby, pairwise
from operator import attrgetter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorum.agents.desk import Desk
from quorum.agents.step import step
from quorum.indicators import across, close
from quorum.market.frame import Frame
from quorum.schemas.base import NS_PER_S, Event
from quorum.series import bars as b
from quorum.strategies.host.inputs import Parameters
from quorum.strategies.host.playback import Playback
from tests.support.agents.builders import BTC, ETH, T0, bar, make_book, quote, trade


def closed(events: Sequence[Event], *timeframes: int, in_step: bool = False) -> list[tuple[float, ...]]:
    """Return the longest bars: open, high, low, close, volume, opening minute, instrument, index of the event."""
    book = make_book((BTC, ETH) if in_step else (BTC,), 0, features={"bar_s": timeframes[0]})
    playback = Playback(book, Parameters({"closes": across(close) if in_step else close}, timeframes[-1]))
    frame = Frame.of_events(events, playback.desk.instrument_ids)
    found = []
    cuts = [i + 1 for i in range(len(events)) if not (in_step and events[i].observed_at in frame.observed_at[i + 1 :])]
    for lo, hi in pairwise([0, *cuts]):
        bars = playback.play([frame.cut(lo, hi)])
        found += [(*each[:5], (each.time - T0 // NS_PER_S) / 60, each.instrument, hi - 1) for each in bars]
    return [*found]


def test_trades_build_a_bar_that_the_first_later_trade_closes() -> None:
    events = [trade(0.1, 5, 1), trade(0.2, 9, 2), quote(0.3, 1, 2, 1), trade(0.9, 4, 3), trade(3, 7, 4)]
    assert closed(events, 60) == [(5, 9, 4, 4, 3, 0, 0, 4)]


def test_repeated_late_and_longer_bars_are_ignored() -> None:
    assert closed([bar(2, 5), bar(2, 6), bar(1, 7), bar(5, 8, interval_s=300)], 60) == [(5, 5, 5, 5, 1, 1, 0, 0)]


def test_a_bar_and_its_parts_count_once() -> None:
    events = [bar(1, 5), bar(2, 6), bar(2, 6, interval_s=120), bar(3, 7), bar(4, 8), bar(4, 8, interval_s=120)]
    assert [(each[b.TIME], each[b.CLOSE]) for each in closed(events, 120)] == [(0, 6), (2, 8)]


def test_trades_take_over_while_the_feed_of_bars_is_silent() -> None:
    events = [bar(1, 1), *(trade(n + 0.5, 10 * n, n) for n in range(1, 7)), bar(6, 5), trade(7.1, 70, 7), bar(7, 6)]
    assert [(each[b.TIME], each[b.CLOSE]) for each in closed(events, 60)] == [(0, 1), (4, 40), (5, 50), (6, 6)]


def test_a_feed_of_bars_that_lags_behind_the_trades_does_not_interrupt_them() -> None:
    events = [each for n in range(5, 10) for each in (trade(n + 0.5, 10 * n, n), bar(n - 4, 1))]
    assert [each[b.CLOSE] for each in closed(events[:1] + events[2:], 60)] == [50, 60, 70, 80]


def test_a_week_closes_on_sunday_night() -> None:
    days = [bar(1440 * day, day, interval_s=86_400) for day in range(1, 10)]
    assert closed(days, 86_400, 604_800) == [(1, 7, 1, 7, 7, 0, 0, 6)]


def test_a_missing_bar_repeats_the_last_close_and_never_shows_a_later_one() -> None:
    events = [bar(1, 1), bar(1, 10, key=ETH), bar(2, 2), bar(3, 30, key=ETH), bar(3, 3)]
    found = [(each[b.ROW], each[b.CLOSE], each[b.VOLUME]) for each in closed(events, 60, in_step=True)]
    assert found == [(1, 1, 1), (1, 10, 1), (2, 2, 1), (2, 10, 0), (4, 30, 1), (4, 3, 1)]


@pytest.mark.slow
@settings(max_examples=40)
@given(st.dictionaries(st.integers(0, 28), st.integers(90, 110)))
def test_longer_bars_are_the_same_for_a_timeframe_for_the_book_and_for_its_features(prices: dict[int, int]) -> None:
    minutes = sorted((prices | {29: 100}).items())
    events = [bar(minute + 1, price) for minute, price in minutes]
    expected = []
    seen = 0
    for number, group in groupby(minutes, key=lambda each: each[0] // 5):
        times, closes = zip(*group, strict=True)
        seen += len(closes)
        row = seen - 1 if times[-1] % 5 == 4 else seen
        expected.append((closes[0], max(closes), min(closes), closes[-1], len(closes), 5 * number, 0, row))
    assert closed(events, 60, 300) == closed(events, 300) == expected
    from_parts, from_bars = (Desk(make_book(features={"bar_s": 300})) for _ in range(2))
    for event in events:
        step(from_parts, event)
    for _, high, low, last, _, start, _, _ in expected:
        step(from_bars, bar(start + 5, last, high, low, interval_s=300))
    measured = attrgetter("bars", "close", "atr", "variance", "ema_fast", "ema_slow", "gain", "loss", "peak")
    assert measured(from_parts.instrument_list[0].market) == measured(from_bars.instrument_list[0].market)
