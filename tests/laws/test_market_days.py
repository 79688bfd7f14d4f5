"""The end of a market's day comes from its data or its instrument, or is asked for. A frame is read like its file."""

from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import quorum
from quorum import FLAT, LONG, Want, rule
from quorum.cli.live.book_files import load_live_book
from quorum.indicators import close
from quorum.research.frames import bars as frame_imports
from quorum.runs.caveat import RefusedRunError
from quorum.schemas.errors import ArchiveError, BookError
from tests.support.cli.commands import quorum as command
from tests.support.system.bugs import Bug, planted

pytestmark = pytest.mark.filterwarnings("ignore::quorum.research.backtest.CaveatWarning")

NEW_YORK = ZoneInfo("America/New_York")
BUGS = {
    "no-pause-is-seen": Bug("", 0, "reports.measures.unmodeled", "is_daily = count > 1", "is_daily = count < 1"),
    "a-weekend-is-a-pause": Bug("", 0, "reports.measures.unmodeled", "and 3 * count >=", "and 30 * count >="),
    "orders-are-not-watched": Bug("", 0, "reports.measures.trading_watch", "if event.auction:", "if not event:"),
    "frames-are-utc": Bug("", 0, "research.frames.bars", "may_assume_utc=bool(naive),", 'tz="UTC",'),
    "signals-are-utc": Bug("", 0, "research.frames.cells", ".on_clock(self.clock)", ""),
}


def sessions(opens: str, hours: float, days: int = 19, step_min: int = 30, week: int = 5) -> list[datetime]:
    """Return local times without a zone, over a change to summer time. An evening's session is the next day's."""
    start = time.fromisoformat(opens)
    dates = [date(2024, 2, 26) + timedelta(n) for n in range(days) if n % 7 < week]
    firsts = [datetime.combine(day - timedelta(start.hour >= 17), start) for day in dates]
    return [first + timedelta(minutes=n) for first in firsts for n in range(0, int(hours * 60), step_min)]


def table(times: list[datetime], zone: Any = None) -> pa.Table:
    closes = (100 * np.exp(np.random.default_rng(1).normal(0, 0.001, len(times)).cumsum())).round(2)
    opens = np.r_[closes[0], closes[:-1]]
    prices = {"open": opens, "high": np.maximum(opens, closes), "low": np.minimum(opens, closes), "close": closes}
    return pa.table({"time": [at.replace(tzinfo=zone) for at in times], **prices, "volume": np.full(len(times), 1e7)})


FUTURE = sessions("18:00", 23)
STOCK = sessions("09:30", 6.5)
IN_FRANKFURT = sessions("09:00", 8.5)
AUCTION = "close"


@rule
def leaves_at_the_close(bar, last):
    """Names its auction only when it runs."""
    if last:
        return Want(FLAT, at=AUCTION)
    return LONG if bar.hour == 15 else FLAT


@rule
def counts_minutes(bar, last):
    return LONG if bar.minutes_to_close > 60 else FLAT


@rule
def reads_days(bar, last, day=close.every("1d")):  # noqa: B008
    return LONG if bar.close > day else FLAT


USES: dict[str, dict[str, Any]] = {
    "a rule's close": {"rule": leaves_at_the_close},
    "the book's close": {"rule": "buy_and_hold", "execution": {"at": "close"}},
    "the book's open": {"rule": "buy_and_hold", "execution": {"at": "open"}},
    "minutes": {"rule": counts_minutes},
    "days": {"rule": reads_days},
    "a daily limit": {"rule": "buy_and_hold", "breakers": {"max_daily_loss_pct": 2}},
}


def refusal_code(run: Callable[[], object]) -> str:
    try:
        run()
    except RefusedRunError as error:
        return error.caveat.code if error.caveat else "?"
    return ""


def check_asked(use: str) -> None:
    assert refusal_code(lambda: quorum.backtest(bars=table(FUTURE, NEW_YORK), **USES[use])) == "unknown_close"


def check_unasked(bars: pa.Table, use: str) -> None:
    assert refusal_code(lambda: quorum.backtest(bars=bars, **USES[use])) == ""


@pytest.mark.parametrize("use", USES)
def test_a_market_that_pauses_daily_is_asked_for_its_calendar(use: str) -> None:
    check_asked(use)
    assert quorum.backtest(bars={"ESH24": table(FUTURE, NEW_YORK)}, **USES[use]).fills


def test_with_the_calendar_every_exit_is_at_the_close() -> None:
    instruments = [{"id": "bars", "calendar": "CME"}]
    run = quorum.backtest(bars=table(FUTURE, NEW_YORK), rule=leaves_at_the_close, instruments=instruments)
    exits = [trade["closed_at"].astimezone(NEW_YORK) for trade in run.trades.to_pylist() if trade["closed_at"]]
    assert len(exits) >= 14
    assert all(time(16, 30) <= at.time() <= time(17) for at in exits)


def test_a_sweep_asks_too() -> None:
    swept = quorum.sweep(vary={"execution.at": ["now", "close"]}, bars=table(FUTURE, NEW_YORK), workers=1)
    assert swept.best == {"execution.at": "now"}
    assert "calendar" in str(swept.results.to_pylist())


WEEKDAYS_ALL_DAY = table(sessions("00:00", 24), UTC)


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize(
    "bars", [table(sessions("00:00", 24, week=7), UTC), WEEKDAYS_ALL_DAY, table(sessions("00:00", 1, 60, 60))]
)
def test_a_market_without_a_daily_pause_and_daily_bars_are_not_asked(bars: pa.Table, use: str) -> None:
    check_unasked(bars, use)


@pytest.mark.parametrize("use", ["the book's open", "days", "a daily limit"])
def test_a_pause_over_midnight_leaves_only_the_close_unknown(use: str) -> None:
    bars = table(IN_FRANKFURT, ZoneInfo("Europe/Berlin"))
    check_unasked(bars, use)
    assert refusal_code(lambda: quorum.backtest(bars=bars, **USES["the book's close"])) == "unknown_close"


@pytest.mark.parametrize(
    ("instrument", "bar_s", "is_asked"),
    [
        ("{id: ACME@x}", 900, True),
        ("{id: ACME@x, calendar: XNYS}", 900, False),
        ("{id: ACME@x, calendar: 24/7}", 900, False),
        ("{id: ACME@x}", 86_400, False),
        ("{id: BTC/USD@x}", 900, False),
    ],
)
def test_a_live_book_is_asked_before_it_starts(tmp_path: Path, instrument: str, bar_s: int, is_asked: bool) -> None:
    file = tmp_path / "book.yaml"
    file.write_text(f"name: b\ninstruments: [{instrument}]\nfeatures: {{bar_s: {bar_s}}}\nexecution: {{at: close}}\n")
    if is_asked:
        with pytest.raises(BookError) as refused:
            load_live_book(file, None, is_simulated=True)
        assert refused.value.code == "unknown_close"
    else:
        load_live_book(file, None, is_simulated=True)


def fills(run: quorum.Run) -> list[list[object]]:
    return [[x for x in fill.values() if isinstance(x, float | datetime)] for fill in run.fills.to_pylist()]


def check_like_file(folder: Path, symbol: str, times: list[datetime]) -> None:
    pq.write_table(table(times), folder / "bars.parquet")
    archive = folder / "archive"
    assert command("import", folder / "bars.parquet", "--instrument", f"{symbol}@file", "--into", archive).code == 0
    book = {"name": "b", "instruments": [{"id": f"{symbol}@file"}], "features": {"bar_s": 1800}, "cash": 1e7}
    of_file = fills(quorum.backtest(book | {"archive": str(archive)}, rule="sma_cross", report=False))
    assert of_file
    assert fills(quorum.backtest(book, bars={symbol: table(times)}, rule="sma_cross")) == of_file


@pytest.mark.parametrize(
    ("symbol", "times"),
    [
        ("WREN", STOCK),
        ("WREN", [at + timedelta(minutes=30) for at in STOCK]),
        ("WREN", sessions("09:15", 6.25)),
        ("BTC/USD", sessions("00:00", 24, week=7)),
    ],
    ids=["New York", "by their closes", "Mumbai", "a coin"],
)
def test_a_frame_without_a_zone_has_the_fills_of_its_file(tmp_path: Path, symbol: str, times: list[datetime]) -> None:
    check_like_file(tmp_path, symbol, times)


def signalled(zone: Any) -> list[list[object]]:
    signal = pa.table({"time": [datetime(2024, 3, 5, 11, tzinfo=zone)], "value": [1.0]})
    return fills(quorum.backtest(bars=table(STOCK, zone), signal=signal, execution={"at": "close"}))


def check_signal() -> None:
    assert signalled(None) == signalled(NEW_YORK) != []


def test_a_signal_without_a_zone_is_on_the_clock_of_the_bars() -> None:
    check_signal()


@pytest.mark.parametrize(
    ("times", "changes"),
    [
        (IN_FRANKFURT, {"instruments": [{"id": "bars", "calendar": "XETR"}]}),
        (FUTURE, {"instruments": [{"id": "bars", "calendar": "CME"}]}),
        (sessions("10:00", 4), {"instruments": [{"id": "bars", "calendar": "CME"}], "execution": {"at": "close"}}),
        (IN_FRANKFURT, {"risk": {"hours": {"file": {"zone": "Europe/Berlin", "sessions": ["10:00-12:00"]}}}}),
    ],
)
def test_a_zone_that_nothing_shows_is_asked_for_only_where_it_decides(times: list[datetime], changes: Any) -> None:
    assert quorum.backtest(bars=table(times), rule="buy_and_hold").fills
    with pytest.raises(ArchiveError) as refused:
        quorum.backtest(bars=table(times), rule="buy_and_hold", **changes)
    assert refused.value.facts["option"] == "tz"


def test_frames_with_and_without_a_zone_are_not_mixed() -> None:
    with pytest.raises(BookError, match="give both a zone"):
        quorum.backtest(bars={"A": table(STOCK), "B": table(STOCK, NEW_YORK)})


@pytest.mark.parametrize("bug", BUGS)
def test_the_laws_catch_a_planted_bug(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    def check_all() -> None:
        check_asked("a rule's close")
        check_unasked(WEEKDAYS_ALL_DAY, "the book's close")
        check_like_file(tmp_path, "WREN", STOCK)
        check_signal()

    monkeypatch.setattr(frame_imports, "_imports", {})  # a remembered import would hide the bug, or keep it
    with planted(bug, BUGS), pytest.raises((AssertionError, BookError)):
        check_all()
