"""The candles of a chosen timeframe, against a plain loop over the bars in their market's local time."""

import asyncio
import math
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import NamedTuple
from zoneinfo import ZoneInfo

import pytest

from quorum.api.chart.indicators import ChartIndicators
from quorum.api.chart.view import chart_of
from quorum.market.periods import MONTH_S, WEEK_S
from quorum.projection.timeline.run_loader import read_timeline
from quorum.projection.timeline.timeline import Timeline
from quorum.reports.pages.chart import Chart
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.zones import DAY_S, HOUR_S
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, import_text, summary_of, write_book

pytestmark = pytest.mark.slow
ID = "X/USD@x"
BAR_S = 1_800
NEW_YORK = ZoneInfo("America/New_York")
START_S = int(datetime(2024, 2, 25, tzinfo=UTC).timestamp())
BARS = 48 * 21
"""Three weeks with the end of a month, and the start of daylight saving time."""


def coin_day(at: datetime) -> date:
    return at.astimezone(UTC).date()


def stock_day(at: datetime) -> date | None:
    return at.date() if at.weekday() < 5 and (9, 30) <= (at.hour, at.minute) < (16, 0) else None


def future_day(at: datetime) -> date | None:
    day = (at + timedelta(hours=6)).date()
    return day if day.weekday() < 5 and at.hour != 17 else None


MARKETS: dict[str, tuple[str, Callable[[datetime], date | None]]] = {
    "coin": ("", coin_day),
    "stock": ("09:30-16:00", stock_day),
    "future": ("18:00-17:00", future_day),
}
"""The session of each in New York, and the trading day of a bar that begins at some time there."""


class Market(NamedTuple):
    timeline: Timeline
    indicators: ChartIndicators
    bars: list[tuple[int, float, float, float, float, float]]
    day_of: Callable[[datetime], date | None]

    def chart(self, interval_s: int) -> Chart:
        chart = chart_of(self.timeline, ID, *self.timeline.priced, 5_000, interval_s=interval_s)
        asyncio.run(self.indicators.draw(self.timeline, chart))
        return chart

    def candle_of(self, bar_s: int, interval_s: int) -> int | None:
        if interval_s < DAY_S:
            return bar_s - bar_s % interval_s
        if (day := self.day_of(datetime.fromtimestamp(bar_s, NEW_YORK))) is None:
            return None
        first = {DAY_S: day, WEEK_S: day - timedelta(day.weekday()), MONTH_S: day.replace(day=1)}[interval_s]
        return (first - date(1970, 1, 1)).days * DAY_S


@pytest.fixture(scope="module", params=MARKETS)
def market(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Market:
    """A run on half hours. The stock has bars from 4:00 to 20:00, and the rule trades at many times of day."""
    folder = tmp_path_factory.mktemp("run")
    session, day_of = MARKETS[request.param]
    bars = []
    for n in range(BARS):
        at = START_S + n * BAR_S
        first, last = (round(100 + 5 * math.sin(k / 4.1), 2) for k in (n, n + 1))
        local = datetime.fromtimestamp(at, NEW_YORK)
        if day_of(local) or (day_of is stock_day and local.weekday() < 5 and 4 <= local.hour < 20):
            bars.append((at, first, max(first, last) + n % 7, min(first, last) - n % 5, last, 1e6 + n))
    import_text(folder, ID, "time,open,high,low,close,volume\n" + "".join(f"{','.join(map(str, x))}\n" for x in bars))
    hours = {"own": {"zone": NEW_YORK.key, "sessions": [session]}} if session else {}
    settings = {"instruments": [{"id": ID, "calendar": "own" if session else ""}], "calendars": hours}
    parameters = "gain=roc(1), daily=roc(1).every('1d')"
    summary_of(
        write_book(folder, [ID], "LONG if gain > 0 else FLAT", parameters, features={"bar_s": BAR_S}, **settings)
    )
    assert quorum("strategy", "trust", folder / "rule.py").code == 0
    timeline = read_timeline(folder / "run")
    return Market(timeline, ChartIndicators(timeline, ID, is_live=False), bars, day_of)


@pytest.mark.parametrize("interval_s", [BAR_S, 4 * HOUR_S, DAY_S, WEEK_S, MONTH_S])
def test_candles_and_fills_equal_a_plain_resampling(market: Market, interval_s: int) -> None:
    expected: dict[int, tuple[float, ...]] = {}
    for at, first, high, low, last, volume in market.bars:
        if (time_s := market.candle_of(at, interval_s)) is not None:
            old = expected.get(time_s, (first, high, low, last, 0.0))
            expected[time_s] = old[0], max(old[1], high), min(old[2], low), last, old[4] + volume
    chart = market.chart(interval_s)
    found = chart.candles
    assert (chart.interval_s, found.time_s) == (interval_s, list(expected))
    assert list(zip(found.open, found.high, found.low, found.close, found.volume, strict=True)) == [*expected.values()]
    assert chart.view[0] <= found.time_s[0] <= found.time_s[-1] < chart.view[1]
    fills = [(x.occurred_at // NS_PER_S // BAR_S * BAR_S, x.side) for x in market.timeline.of(OrderFilled)]
    marked = [(x.time_s, x.kind) for x in chart.markers for _ in range(x.count)]
    assert len(fills) > 10
    assert sorted(marked) == sorted((market.candle_of(at, interval_s) or 0, side) for at, side in fills)


def test_a_daily_indicator_changes_with_the_last_bar_of_its_day(market: Market) -> None:
    days = market.chart(DAY_S)
    bars = market.chart(BAR_S)
    daily, by_bar = (next(x.values for x in each.lines if x.pane == "ROC 1 (1D)") for each in (days, bars))
    closes = days.candles.close
    assert daily[1:] == pytest.approx([100 * (closes[n] / closes[n - 1] - 1) for n in range(1, len(closes))])
    last_bars = {market.candle_of(at, DAY_S): n for n, at in enumerate(bars.candles.time_s)}
    for n, day in list(enumerate(days.candles.time_s))[2:]:
        assert by_bar[last_bars[day] - 1 : last_bars[day] + 1] == daily[n - 1 : n + 1]


def test_the_view_of_a_chart_gives_the_same_chart_again(market: Market) -> None:
    days = market.chart(DAY_S).candles.time_s
    start = days[2] * NS_PER_S + 1
    end = (days[7] + DAY_S) * NS_PER_S
    chart = chart_of(market.timeline, ID, start, end, 500, interval_s=DAY_S)
    assert (chart.view, chart.candles.close) == ((days[2], days[7] + DAY_S), market.chart(DAY_S).candles.close[2:8])


def test_too_many_candles_are_cut_to_the_last_or_those_around_the_focus(market: Market) -> None:
    timeline = market.timeline
    times = market.chart(BAR_S).candles.time_s
    for focus, expected in ((None, times[-50:]), (times[100] * NS_PER_S + 1, times[75:125]), (1, times[:50])):
        chart = chart_of(timeline, ID, *timeline.priced, 50, interval_s=BAR_S, focus=focus)
        assert (chart.candles.time_s, len(chart.notes)) == (expected, 1)


def test_daily_bars_allow_only_days_weeks_and_months(tmp_path: Path) -> None:
    days = [day for day in dates("2024-01-02", 70) if date.fromisoformat(day).weekday() < 5]
    import_bars(tmp_path, ID, days, range(100, 100 + len(days)))
    summary_of(write_book(tmp_path, [ID], instruments=[{"id": ID, "calendar": "XNYS"}]))
    timeline = read_timeline(tmp_path / "run")
    hours, months = (chart_of(timeline, ID, *timeline.priced, 500, interval_s=each) for each in (HOUR_S, MONTH_S))
    assert (hours.timeframes, hours.interval_s, len(hours.notes)) == ([DAY_S, WEEK_S, MONTH_S], DAY_S, 1)
    assert months.candles.close == [100 + days.index(day) for day in ("2024-01-31", "2024-02-29", days[-1])]


def test_each_monthly_bar_is_the_candle_of_its_month(tmp_path: Path) -> None:
    months = [f"{2020 + n // 12}-{n % 12 + 1:02}-01" for n in range(40)]
    import_bars(tmp_path, ID, months, range(100, 140))
    summary_of(write_book(tmp_path, [ID], features={"bar_s": 31 * DAY_S}))
    timeline = read_timeline(tmp_path / "run")
    candles = chart_of(timeline, ID, *timeline.priced, 500).candles
    assert [datetime.fromtimestamp(each, UTC).date().isoformat() for each in candles.time_s] == months
