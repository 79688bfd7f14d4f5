"""Exchange calendars, from an imported file to the fills. Times and holidays are the exchanges' published ones."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from quorum.archive import calendars
from quorum.archive.reader import archive
from quorum.books.files import load_book
from quorum.market.calendar import SessionClock, calendar_of
from quorum.market.frame import Frame
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.events.decisions import BreakerTripped, PositionWanted
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import TOPIC_OF
from tests.support.agents.scene import Scene
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.markets import dates, import_text, summary_of, write_book
from tests.support.replay import venue
from tests.support.runs.caveats import caveat_codes, caveat_instruments

STOCK = "ACME/USD@x"
OTHER = "ELSE/USD@x"
JANUARY = ["2024-01-10", "2024-01-11", "2024-01-12", "2024-01-16", "2024-01-17", "2024-01-18"]  # the 15th is a holiday
JULY_HOURS = [
    f"2024-07-0{day} {hour:02}:30-04:00" for day, end in ((2, 16), (3, 13), (5, 16)) for hour in range(9, end)
]
HOURLY: dict[str, Any] = {"features": {"bar_s": 3600}, "mark_every_min": 60}


def ns(utc: str) -> int:
    return int(datetime.fromisoformat(f"2024-{utc}Z").timestamp()) * NS_PER_S


def written(at: int) -> str:
    return f"{datetime.fromtimestamp(at / NS_PER_S, UTC):%m-%d %H:%M}"


def import_steps(folder: Path, times: list[str], name: str = STOCK) -> None:
    """Import bars of which the n-th opens at 100 + 2 n, and closes one higher."""
    rows = (f"{at},{100 + 2 * n},{101 + 2 * n},{100 + 2 * n},{101 + 2 * n},1e9\n" for n, at in enumerate(times))
    import_text(folder, name, "date,open,high,low,close,volume\n" + "".join(rows))


def book_on(folder: Path, calendar: str, wants: str = "LONG", parameters: str = "", **changes: Any) -> Path:
    usual = {"risk": {"order_pct": 10, "max_price_age_s": 300}, "venue": {"latency_ms": 100}}
    return write_book(
        folder, [], wants, parameters, **{"instruments": [{"id": STOCK, "calendar": calendar}]} | usual | changes
    )


def logged[E: Event](book: Path, kind: type[E]) -> list[E]:
    return list(RunDir(book.parent / "run").events("journal" if kind is OrderFilled else TOPIC_OF[kind], kind))


def fills_of(book: Path) -> list[tuple[str, float]]:
    summary_of(book)
    return [(written(each.occurred_at), float(each.price)) for each in logged(book, OrderFilled)]


@pytest.mark.parametrize("wants", ["Want(LONG, take_profit=103.5)", "Want(SHORT, limit=103.5)"])
@pytest.mark.parametrize(
    ("calendar", "hours", "price"),
    [
        ("24/7", JULY_HOURS[:3], 103.5),
        ("XNYS", JULY_HOURS[:3], 103.5),
        ("XNYS", JULY_HOURS[5:8], 104),
        ("24/7", [*JULY_HOURS[:2], JULY_HOURS[3]], 103.5),
        ("", JULY_HOURS[:3], 103.5),
        ("", JULY_HOURS[5:8], 104),
    ],
    ids=["never closes", "in a session", "overnight", "a missing bar", "adjoining bars", "unknown hours"],
)
def test_a_resting_order_gains_from_a_gap_only_if_trading_may_have_paused(
    tmp_path: Path, wants: str, calendar: str, hours: list[str], price: float
) -> None:
    import_steps(tmp_path, [*hours, *JULY_HOURS[8:11]])
    assert fills_of(book_on(tmp_path, calendar, f"{wants} if bar.open == 100 else last", **HOURLY))[-1][1] == price


def test_an_order_waits_over_a_holiday_and_the_audit_needs_no_calendar(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    import_steps(tmp_path, JANUARY)
    book = book_on(tmp_path, "NASDAQ", "bar.weekday == 4")
    assert fills_of(book) == [("01-16 14:30", 106), ("01-17 14:30", 108)]
    entry = logged(book, OrderRequested)[0]
    assert (entry.observed_at, entry.place_from) == (ns("01-12 21:00"), ns("01-16 14:30"))
    assert (entry.place_by, entry.expires_at) == (ns("01-16 14:30:10"), 0)  # it stands until the next target
    monkeypatch.delattr(calendars, "stored")
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py").code == 0


@pytest.mark.parametrize(
    ("calendar", "at", "on_news", "fill"),
    [
        ("XNYS", "03-07 22:00", True, ("03-08 14:30", 108)),
        ("XNYS", "03-08 15:00", True, ("03-08 21:00", 109)),
        ("XNYS", "03-10 12:00", True, ("03-11 13:30", 110)),
        ("XNYS", "03-07 22:00", False, ("03-08 14:30", 108)),
        ("XNYS", "03-09 12:00", False, ("03-11 13:30", 110)),
        ("XTKS", "03-07 05:00", False, ("03-08 00:00", 108)),
        ("XASX", "03-07 04:00", False, ("03-07 23:00", 108)),
    ],
)
def test_a_slow_vote_gets_the_first_price_after_it(
    tmp_path: Path, calendar: str, at: str, on_news: bool, fill: tuple[str, float]
) -> None:
    import_steps(tmp_path, dates("2024-03-04", 8, weekdays=True))
    (tmp_path / "text.csv").write_text(f"time,author,text\n2024-{at}Z,wire,ACME: great excellent wonderful results\n")
    assert quorum("import", "tweets", tmp_path / "text.csv", "--key", "ACME", "--into", tmp_path / "archive").code == 0
    voting: dict[str, Any] = {
        "features": {"ema_fast": 2, "ema_slow": 3},
        "text": {"window_min": 1440},
        "models": {"vader": {"kind": "vader", "latency_ms": 2000}},
        "analysts": {"models": ["vader"], "every_min": 1440, "on_news": on_news},
        "consensus": {"agree": 1},
        "strategy": {"rule": "none"},
        "risk": {"order_pct": 10, "max_price_age_s": 86_400},
    }
    assert fills_of(book_on(tmp_path, calendar, **voting)) == [fill]


def test_a_holding_time_counts_trading_days(tmp_path: Path) -> None:
    import_steps(tmp_path, JANUARY)
    book = book_on(tmp_path, "XNYS", exits={"max_hold_min": 3 * 1440})
    assert fills_of(book) == [("01-11 14:30", 102), ("01-17 14:30", 108), ("01-18 14:30", 110)]


def test_a_day_trader_is_flat_at_every_close_also_an_early_one(tmp_path: Path) -> None:
    import_steps(tmp_path, JULY_HOURS)
    book = book_on(tmp_path, "XNYS", strategy={"flat_before_close_min": 5}, venue={"latency_ms": 0}, **HOURLY)
    times = "07-02 14:30, 07-02 20:00, 07-03 13:30, 07-03 17:00, 07-05 13:30, 07-05 20:00".split(", ")
    assert fills_of(book) == list(zip(times, (102, 113, 114, 121, 122, 135), strict=True))


def test_a_day_trader_on_daily_bars_holds_from_open_to_close(tmp_path: Path) -> None:
    import_steps(tmp_path, JANUARY[:4])
    book = book_on(tmp_path, "XNYS", strategy={"flat_before_close_min": 5})
    assert [price for _, price in fills_of(book)] == [102, 103, 104, 105, 106, 107]
    assert "not_flat" not in caveat_codes(summary_of(book))


def test_a_day_trader_who_cannot_get_out_is_warned(tmp_path: Path) -> None:
    rows = (f"{at},100,100,100,100,{0 if '15:30' in at else 1e9}\n" for at in JULY_HOURS)
    import_text(tmp_path, STOCK, "date,open,high,low,close,volume\n" + "".join(rows))
    book = book_on(tmp_path, "XNYS", strategy={"flat_before_close_min": 5}, **HOURLY)
    assert caveat_instruments(summary_of(book), "not_flat") == {STOCK: "2024-07-02"}


def test_a_price_outside_the_sessions_fills_nothing_and_is_named(tmp_path: Path) -> None:
    import_steps(tmp_path, JANUARY)
    book = book_on(tmp_path, "XNYS", calendars={"XNYS": {"holidays": ["2024-01-11", "2024-01-12"]}})
    assert fills_of(book) == [("01-16 14:30", 106)]
    assert caveat_instruments(summary_of(book), "outside_sessions") == {STOCK: "2024-01-11 and 1 more"}


CME_HOURS = [str(datetime(2024, 1, 7, 23, tzinfo=UTC) + timedelta(hours=n)) for n in range(47)]
EASTER = [each for each in dates("2024-03-18", 15, weekdays=True) if each != "2024-03-29"]
RIYADH = [*dates("2024-03-03", 5), *dates("2024-03-10", 5)]


@pytest.mark.parametrize(
    ("calendar", "times", "bar_s", "every", "expected"),
    [
        ("CMES", CME_HOURS, 3600, "1d", [("01-08 22:00", 100, 145, 0), ("01-09 22:00", 148, 193, 1)]),
        ("CMES", CME_HOURS, 86_400, "1d", [("01-08 22:00", 100, 145, 0), ("01-09 22:00", 148, 193, 1)]),
        ("XNYS", JULY_HOURS[7:], 86_400, "1d", [("07-03 17:00", 100, 107, 2), ("07-05 20:00", 108, 121, 4)]),
        ("XNYS", EASTER[:10], 86_400, "1w", [("03-22 20:00", 100, 109, 0), ("03-28 20:00", 110, 117, 0)]),
        ("XNYS", EASTER[:10], 604_800, "1w", [("03-22 20:00", 100, 109, 0), ("03-28 20:00", 110, 117, 0)]),
        (
            "XNYS",
            dates("2024-03-18", 2, 7),
            604_800,
            "1w",
            [("03-22 20:00", 100, 101, 0), ("03-28 20:00", 102, 103, 0)],
        ),
        ("XSAU", RIYADH, 86_400, "1w", [("03-07 12:00", 100, 109, 0), ("03-14 12:00", 110, 119, 0)]),
        ("XNYS", EASTER, 86_400, "1mo", [("03-28 20:00", 100, 117, 4)]),
        ("", dates("2024-02-27", 6), 86_400, "1mo", [("03-01 00:00", 100, 105, 3)]),
    ],
)
def test_a_day_week_or_month_closes_with_its_last_session(
    tmp_path: Path, calendar: str, times: list[str], bar_s: int, every: str, expected: list[tuple[str, int, int, int]]
) -> None:
    import_steps(tmp_path, times)
    book = book_on(tmp_path, calendar, features={"bar_s": bar_s})
    answer = 'Want(1 - last, reason=f"{bar.open:.0f} {bar.close:.0f} {bar.weekday}")'
    source = f'from quorum import Want, rule\n@rule(every="{every}")\ndef wanted(bar, last):\n    return {answer}\n'
    (tmp_path / "rule.py").write_text(source)
    summary_of(book)
    turns = logged(book, PositionWanted)
    assert [(written(each.observed_at), *map(int, each.reason.split()[-3:])) for each in turns] == expected


def test_trades_make_one_bar_of_a_session_that_spans_midnight(tmp_path: Path) -> None:
    scene = Scene(load_book(book_on(tmp_path, "CMES", strategy={"rule": "ema_cross"})))
    for n, at in enumerate(map(ns, ("01-07 23:00", "01-08 21:59", "01-08 22:30", "01-08 23:00", "01-09 01:00"))):
        scene.send(TradeTicked(id=str(n), key=STOCK, occurred_at=at, observed_at=at, price=100.0 + n, size=1.0))
    market = scene.desk.instruments[STOCK].market
    assert (market.bars, market.close) == (1, 101)


@pytest.mark.parametrize("read_rows", [1, 3, 1000])
def test_bars_of_several_exchanges_come_in_the_order_of_their_closes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, read_rows: int
) -> None:
    rows = "".join(f"{at},{name},1,1,1,1,1\n" for at in JANUARY for name in ("ACME", "ELSE"))
    import_text(tmp_path, "{symbol}/USD@x", f"date,symbol,open,high,low,close,volume\n{rows}")
    listed = [{"id": STOCK, "calendar": "XNYS"}, {"id": OTHER, "calendar": "XTKS"}]
    monkeypatch.setattr(archive, "READ_ROWS", read_rows)
    book = load_book(book_on(tmp_path, "", instruments=listed))
    frames = archive.open_archive(tmp_path / "archive", book, ns("01-11 00:00"), ns("01-13 00:00")).frames()
    times = Frame.joined(frames, (STOCK, OTHER)).observed_at.tolist()
    assert list(map(written, times)) == ["01-11 06:00", "01-11 21:00", "01-12 06:00", "01-12 21:00"]


@pytest.mark.parametrize(
    ("name", "since", "minutes", "until"),
    [
        ("XNYS", "07-03 16:50", 10, "07-03 17:00"),
        ("XNYS", "07-03 16:50", 11, "07-05 13:31"),
        ("XNYS", "07-06 12:00", 390, "07-08 20:00"),
        ("XTKS", "11-01 02:00", 181, "11-05 00:01"),
        ("XTKS", "11-05 02:00", 181, "11-05 06:01"),  # Tokyo closes half an hour later from this day on
        ("FOREX", "01-05 21:00", 120, "01-07 23:00"),
    ],
)
def test_trading_time_passes_only_in_sessions(tmp_path: Path, name: str, since: str, minutes: int, until: str) -> None:
    clock = SessionClock(calendar_of(load_book(book_on(tmp_path, name)).calendars[name]), counts_days=False)
    assert clock.after(ns(since), minutes * NS_PER_MIN) == ns(until)
    assert clock.age(ns(since), ns(until)) == minutes * NS_PER_MIN


LONDON_HOLIDAYS = "01-01 03-29 04-01 05-06 05-27 08-26 12-25 12-26".split()


@pytest.mark.parametrize(
    ("name", "times", "expected"),
    [
        (STOCK, JANUARY, "XNYS"),
        (STOCK, ["2007-05-18", *JANUARY], "XNYS"),
        (STOCK, JULY_HOURS, "XNYS"),
        (STOCK, [each for each in dates("2024-01-01", 262, weekdays=True) if each[5:] not in LONDON_HOLIDAYS], "XLON"),
        ("ES/USD@cme", CME_HOURS[:23], "CMES"),
        ("EUR/USD@x", JANUARY[:3], "FOREX"),
        ("BTC/USD@x", JANUARY, ""),
        (STOCK, dates("2024-03-04", 10), ""),
        (STOCK, CME_HOURS, ""),
    ],
)
def test_a_new_book_gets_the_calendar_that_fits(tmp_path: Path, name: str, times: list[str], expected: str) -> None:
    import_steps(tmp_path, times, name)
    assert quorum("new", tmp_path / "new.yaml", "--archive", tmp_path / "archive").code == 0
    assert load_book(tmp_path / "new.yaml").instruments[0].calendar == expected


@pytest.mark.parametrize(
    ("calendar", "changes", "words"),
    [
        ("xlonn", {}, "XLON"),
        ("", {"strategy": {"flat_before_close_min": 5}}, "strategy.flat_before_close_min"),
        ("", {"calendars": {"mine": {"sessions": ["09:00-17:00"]}}}, "calendars.mine"),
        ("XNYS", {"calendars": {"XNYS": {"holidays": ["2024-02-30"]}}}, "2024-02-30"),
        ("XNYS", {"risk": {"hours": {"x": {"sessions": ["09:00-17:00"]}}}}, "risk.hours"),
    ],
)
def test_a_calendar_that_cannot_work_is_refused(
    tmp_path: Path, calendar: str, changes: dict[str, Any], words: str
) -> None:
    assert words in refusal("replay", book_on(tmp_path, calendar, **changes))


@pytest.mark.slow
def test_spy_has_a_bar_for_every_session_and_trades_as_in_lean(
    tmp_path: Path, shared_data: Callable[[str], Path]
) -> None:
    """Lean's BasicTemplateDailyAlgorithm buys for 99.75 % at the open after its first bar, and makes 4.486 %."""
    file = tmp_path / "equity/usa/daily/spy.zip"
    file.parent.mkdir(parents=True)
    file.write_bytes(shared_data("lean/equity/usa/daily/spy.zip").read_bytes())
    assert quorum("import", file, "--instrument", STOCK, "--into", tmp_path / "archive").code == 0
    path = book_on(tmp_path, "XNYS", risk={"order_pct": 99.75}, venue={"taker_bps": 0.35})
    book = load_book(path)
    times = Frame.joined(archive.open_archive(tmp_path / "archive", book).frames(), (STOCK,)).occurred_at
    closes = calendar_of(book.calendars["XNYS"]).day_closes
    assert times.tolist() == closes[(times[0] <= closes) & (closes <= times[-1])].tolist()
    summary = summary_of(path, "--from", "2013-10-08", "--to", "2013-10-18")
    assert [written(each.occurred_at) for each in logged(path, OrderFilled)] == ["10-09 13:30"]
    assert summary["metrics"]["total_return_pct"] == pytest.approx(4.486, abs=0.01)


@pytest.mark.parametrize(("at", "price"), [("01-10 20:59", 98), ("01-11 14:30", 90)])
def test_a_limit_gets_the_price_of_a_tick_only_at_the_opening(tmp_path: Path, at: str, price: int) -> None:
    import_steps(tmp_path, JANUARY)
    first, then = ((ns(each) - venue.T0) / NS_PER_S for each in ("01-10 20:58", at))
    rows = [venue.trade(first, 100), venue.trade(first + 1, 100), venue.trade(then, 90)]
    limit = venue.order("a", "buy", limit="98", instrument=STOCK)
    assert f"@ {price} " in venue.describe(venue.play(load_book(book_on(tmp_path, "XNYS")), rows, [(first, limit)])[-1])


def test_a_warm_up_has_every_session_before_the_start(tmp_path: Path) -> None:
    import_steps(tmp_path, JANUARY)
    book = book_on(tmp_path, "XNYS", "gain > 0", "gain=roc(3)")
    summary_of(book, "--from", "2024-01-16")
    assert written(logged(book, OrderFilled)[0].occurred_at) == "01-17 14:30"


@pytest.mark.parametrize(("first_hour", "fill"), [(8, ("07-02 14:00", 105)), (9, ("07-02 13:30", 102))])
def test_an_order_for_the_open_gets_no_price_from_before_it(
    tmp_path: Path, first_hour: int, fill: tuple[str, int]
) -> None:
    import_steps(tmp_path, ["2024-07-01 15:00-04:00", *(f"2024-07-02 {h:02}:00-04:00" for h in range(first_hour, 13))])
    assert fills_of(book_on(tmp_path, "XNYS", **HOURLY)) == [fill]


@pytest.mark.parametrize("gapped", [30, 300])
def test_a_fill_after_a_large_gap_does_not_halt_a_backtest(tmp_path: Path, gapped: int) -> None:
    rows = (f"{at}{f',{100 if n < 2 else gapped}' * 4},1e9\n" for n, at in enumerate(JANUARY[:4]))
    import_text(tmp_path, STOCK, "date,open,high,low,close,volume\n" + "".join(rows))
    book = book_on(tmp_path, "XNYS", "1 - last", replay={"allow": ["split"]})
    assert [price for _, price in fills_of(book)] == [100, gapped, gapped]


def test_a_daily_loss_counts_from_close_to_close(tmp_path: Path) -> None:
    """Midnight UTC is 11:00 in Sydney. The short loses 0.2 % an hour, so only a whole session breaks the limit."""
    import_steps(tmp_path, [f"2024-01-{day} {hour}:00+11:00" for day in (10, 11) for hour in range(10, 16)])
    book = book_on(tmp_path, "XASX", "SHORT", breakers={"max_daily_loss_pct": 1.1}, **HOURLY)
    summary_of(book)
    (trip,) = logged(book, BreakerTripped)
    assert (written(trip.observed_at), written(trip.until)) == ("01-11 05:00", "01-12 05:00")
