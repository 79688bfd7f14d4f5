"""What an import finds out about an instrument, and how books use that."""

import shutil
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from zipfile import ZipFile
from zoneinfo import ZoneInfo

import pytest

from quorum.archive.calendars import names
from quorum.archive.catalog import KEY
from quorum.books.definitions import definitions_in
from quorum.books.files import load_book
from quorum.cli.live.book_files import load_live_book
from quorum.importers.instruments.exchanges import BY_NAME, INDICES
from quorum.importers.instruments.futures import CONTRACTS
from quorum.importers.instruments.trading_hours import calendar_at
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.markets import dates
from tests.support.importers.instruments.user import FREE, JUNE, User, bars, sessions
from tests.support.runs.caveats import caveat_values

RATES = "calc_time,funding_interval_hours,last_funding_rate\n" + "".join(
    f"{1717372800000 + n * 28_800_000},8,0.001\n" for n in range(30)
)


@pytest.fixture
def user(tmp_path: Path) -> User:
    return User(tmp_path)


def shown(user: User, *facts: str) -> str:
    """Return the values of some facts, with a question mark after each that is assumed."""
    found = user.facts()
    return " ".join(found[name].value + "?" * (found[name].origin == "assumed") for name in facts)


@pytest.mark.parametrize(
    ("file", "symbol", "expected"),
    [
        ("7203.T.csv", "7203.T", "stock XTKS JPY 1"),
        ("2020.HK_daily.csv", "2020.HK", "stock XHKG HKD 1"),
        ("VOD.L_final.csv", "VOD.L", "stock XLON GBp? 1"),
        ("RELIANCE.NS.csv", "RELIANCE.NS", "stock XBOM INR 1"),
        ("sz000002.csv", "SZ000002", "stock XSHG CNY 1"),
        ("000001.SS.csv", "000001.SS", "index XSHG CNY 1"),
        ("^FTSE.csv", "^FTSE", "index XLON GBP 1"),
        ("TSE_DLY_7203, 1D.csv", "7203", "stock XTKS JPY 1"),
        ("OMXSTO_VOLV_B, 1D.csv", "VOLV_B", "stock XSTO SEK 1"),
        ("CME_MINI_DL_NQ1!, 1D.csv", "NQ1!", "future CMES USD 20"),
        ("BINANCE_SOLUSDT.P, 1D.csv", "SOLUSDT.P", "perpetual none USDT 1"),
        ("ES=F.csv", "ES=F", "future CMES USD 50"),
        ("CLZ24.csv", "CLZ24", "future CMES USD 1000"),
        ("XX=F.csv", "XX=F", "future none? none? 1?"),
        ("ES.csv", "ES", "future? CMES? USD? 50?"),
        ("CL.csv", "CL", "stock? XNYS? none? 1?"),
        ("Natural Gas Futures Historical Data.csv", "NATURAL-GAS-FUTURES", "future CMES? USD? 10000?"),
        ("Nikkei 225 Historical Data (1).csv", "NIKKEI-225", "index? XTKS? JPY? 1?"),
        ("Dados Históricos - Ibovespa.csv", "IBOVESPA", "index? BVMF? BRL? 1?"),
        ("USD_JPY Historical Data.csv", "USD/JPY", "forex FOREX JPY 1"),
        ("SIX2.DE.csv", "SIX2.DE", "stock XETR EUR 1"),
        ("D05.SI.csv", "D05.SI", "stock XSES SGD? 1"),
        ("SHFE_RB1!, 1D.csv", "RB1!", "future XSHG CNY 1?"),
        ("ELSEWHERE_SI1!, 1D.csv", "SI1!", "future none? none? 1?"),
        ("BRK.B.csv", "BRK.B", "stock? XNYS? none? 1?"),
        ("2317.csv", "2317", "stock? XTKS? none? 1?"),
        ("JPY=X.csv", "JPY=X", "forex FOREX JPY 1"),
        ("ETH_USDT_USDT-1d-futures.csv", "ETH/USDT:USDT", "perpetual none USDT 1"),
        ("futures/um/monthly/ETHUSDT-1d-2024-06.csv", "ETH/USDT", "perpetual none USDT 1"),
        ("spot/monthly/ETHUSDT-1d-2024-06.csv", "ETH/USDT", "crypto none USDT 1"),
    ],
)
def test_a_files_name_tells_what_it_is(user: User, file: str, symbol: str, expected: str) -> None:
    assert f"{symbol}@file: definition" in user.imports({file: bars(JUNE)})
    assert shown(user, "kind", "calendar", "currency", "multiplier") == expected


def test_the_tables_name_only_known_exchanges_and_calendars() -> None:
    assert {each.exchange for each in CONTRACTS.values()} | set(INDICES.values()) <= BY_NAME.keys()
    assert {calendar_at(each.code) for each in BY_NAME.values()} - {""} <= names().keys()


def test_a_year_of_holidays_shows_the_exchange_and_its_currency(user: User) -> None:
    user.imports({"toyota.csv": bars(sessions("XTKS", "2023-01-04", 250))})
    assert shown(user, "exchange", "currency") == "XTKS? JPY?"
    assert user.new().currency == "JPY"


def test_a_stray_missing_day_is_no_sign_of_an_exchange_without_holidays(user: User) -> None:
    weekdays = dates("2011-01-03", 1_000, weekdays=True)
    user.imports({"invented.csv": bars([*weekdays[:500], *weekdays[501:]])})
    assert user.new().currency == "USD"


@pytest.mark.parametrize("order", [1, -1])
def test_a_short_file_in_another_command_does_not_hide_the_exchange(user: User, order: int) -> None:
    days = sessions("XTKS", "2023-01-04", 300)
    for name, part in [("toyota-1.csv", days[:20]), ("toyota-2.csv", days[20:])][::order]:
        user.imports({name: bars(part)})
    assert shown(user, "calendar", "currency") == "XTKS? JPY?"


def test_an_ordinary_move_between_closes_is_no_locked_limit(user: User) -> None:
    rows = zip(JUNE, [100, 102, 105, 106, 107], strict=True)
    user.imports({"TCS.NS.csv": "Date,Close\n" + "".join(f"{day},{close}\n" for day, close in rows)})
    user.new()
    assert [each["price"] for each in user.replay(*FREE)["fills"]] == ["102"]


def test_tickers_of_one_letter_are_no_fields(user: User) -> None:
    user.imports({"closes.csv": "Date,JPM,C,V\n" + "".join(f"{x},20{n},6{n},27{n}\n" for n, x in enumerate(JUNE))})
    assert list(definitions_in(str(user.archive))) == ["C@file", "JPM@file", "V@file"]


def test_chinese_hours_are_dated_by_their_close(user: User) -> None:
    times = [f"{day} {time}" for day in JUNE for time in ("10:30", "11:30", "14:00", "15:00")]
    assert "2024-06-03T02:30:00Z to" in user.imports({"000001.SZ.csv": bars(times)})
    assert shown(user, "calendar") == "XSHG"


def test_a_daily_close_is_not_compared_with_the_next_morning_in_sydney(user: User) -> None:
    days = dates("2024-01-08", 5)
    hours = bars((f"{day} {hour}:00+11:00" for day in days for hour in range(10, 16)), range(100, 130))
    user.imports({"BHP.AX_1h.csv": hours, "BHP.AX_1d.csv": bars(days, range(105, 130, 6))})
    assert shown(user, "calendar") == "XASX"


def test_columns_tell_each_symbols_currency(user: User) -> None:
    rows = "".join(f"{day},{name},9,10,8,9,100\n" for day in JUNE for name in ("A,EUR", "B,CHF"))
    user.imports({"panel.csv": f"date,symbol,currency,open,high,low,close,volume\n{rows}"})
    assert [each.currency for each in definitions_in(str(user.archive)).values()] == ["EUR", "CHF"]


@pytest.mark.parametrize(
    ("file", "zone", "time", "is_unix"),
    [
        ("ABC.L.csv", "Europe/London", "00:00", False),
        ("ABC.csv", "Europe/London", "00:00", True),
        ("GBPUSD=X.csv", "Europe/London", "00:00", False),
        ("ABC.csv", "Australia/Sydney", "10:00", False),
        ("ASX_ABC, 1D.csv", "Australia/Sydney", "10:00", True),
        ("ABC.csv", "Pacific/Auckland", "00:00", False),
    ],
)
def test_a_daily_bar_keeps_its_local_date(user: User, file: str, zone: str, time: str, is_unix: bool) -> None:
    days = dates("2023-09-04", 50, weekdays=True)
    moments = [datetime.fromisoformat(f"{day} {time}").replace(tzinfo=ZoneInfo(zone)) for day in days]
    user.imports({file: bars([int(at.timestamp()) if is_unix else at for at in moments], range(100, 150))})
    user.new("LONG if bar.weekday == 4 else FLAT")
    bought = [float(each["price"]) for each in user.replay(*FREE)["fills"] if each["action"] == "BUY"]
    assert bought == [*range(104, 149, 5)]


@pytest.mark.parametrize("hours", [(9, 10, 13, 14), (0, 1, 4, 5)])
def test_the_exchange_tells_the_zone_of_times_without_one(user: User, hours: tuple[int, ...]) -> None:
    said = user.imports({"7203.T.csv": bars(f"{day} {hour:02}:00" for day in JUNE for hour in hours)})
    assert "2024-06-03T01:00:00" in said


@pytest.mark.parametrize(("market", "close"), [("hkfe", "T03:00"), ("eurex", "T09:00"), ("cme", "T11:00"), ("new", "")])
def test_leans_market_tells_the_zone(user: User, market: str, close: str) -> None:
    path = user.write(f"future/{market}/hour/hsi_trade.zip", "")
    with ZipFile(path, "w") as file:
        file.writestr("hsi_trade_202406.csv", "20240603 10:00,5000,5002,4999,5001,900\n")
    result = quorum("import", path, "--into", user.archive)
    assert f"2024-06-03{close}" in result.out if close else "--tz" in result.err


def test_a_bar_on_a_listed_holiday_shows_that_the_market_was_open(user: User) -> None:
    user.imports({"7203.T.csv": bars(["2024-07-12", "2024-07-15", "2024-07-16"], [100, 110, 120])})
    user.new()
    assert [(x["timestamp"][:16], x["price"]) for x in user.replay(*FREE)["fills"]] == [("2024-07-15T00:00", "100")]


def test_a_future_trades_whole_contracts_with_no_setting(user: User) -> None:
    user.imports({"ES=F.csv": bars(JUNE, [5000, 5000, 5004.25, 5010, 5010.5])})
    book = user.new()
    run = user.replay(*FREE)
    assert book.instruments[0].tick_size == Decimal("0.25")
    assert run["end_equity"] - run["start_equity"] == 8 * 50 * 10.5


@pytest.mark.parametrize("price", [5000.137, 5000.250001])
def test_prices_off_the_contracts_tick_are_not_rounded_to_it(user: User, price: float) -> None:
    user.imports({"ES=F.csv": bars(JUNE, [price] * 5)})
    assert shown(user, "multiplier", "tick_size") == "50 none?"


def test_pence_are_a_hundredth_of_the_books_currency(user: User) -> None:
    user.imports({"ABC.L.csv": bars(JUNE, [250, 250, 260, 270, 275])})
    book = user.new()
    run = user.replay(*FREE)
    assert (book.currency, run["fills"][0]["quantity"], run["end_equity"]) == ("GBP", "8000", 102_000)
    assert load_book(user.book, ["currency=USD", "instruments.0.currency=USD"]).instruments[0].multiplier == 1


def test_a_foreign_stock_needs_its_pair_and_is_converted_by_it(user: User) -> None:
    user.imports({"9999.T.csv": bars(JUNE, [3000, 3000, 3000, 3600, 3600]), "ABC.csv": bars(JUNE)})
    assert "USD/JPY" in refusal("new", user.book, "--archive", user.archive)
    user.imports({"JPY=X.csv": bars(JUNE, [150, 150, 150, 180, 180], volume=0)})
    assert [each.traded for each in user.new().instruments] == [True, True, False]
    run = user.replay(*FREE)
    assert ({each["instrument"] for each in run["fills"]}, run["end_equity"]) == ({"9999.T@file", "ABC@file"}, 100_000)
    assert caveat_values(run, "unknown_currency")["instruments"] == "ABC@file"
    alone = user.new("LONG", "--instrument", "9999.T@file", "--set", "currency=USD")
    assert [each.id for each in alone.instruments] == ["9999.T@file", "JPY=X@file"]


def test_a_name_in_another_currency_than_the_exchanges_is_refused(user: User) -> None:
    file = user.write("7203.T.csv", bars(JUNE))
    assert "JPY" in refusal("import", file, "--into", user.archive, "--instrument", "{symbol}/USD@x")


@pytest.mark.parametrize("order", [1, -1])
def test_funding_rates_make_a_perpetual_in_any_order(user: User, order: int) -> None:
    prices = bars(dates("2024-06-03", 10), [100] * 10)
    for name, text in [("ABCUSDT-1d-2024-06.csv", prices), ("ABCUSDT-fundingRate-2024-06.csv", RATES)][::order]:
        user.imports({name: text})
    user.new()
    paid = user.replay(*FREE)["derivatives"]
    assert paid["funding_paid"] == 20 * paid["funding_payments"] > 500
    assert "funding rates were not paid" in " ".join(user.replay("instruments.0.kind=spot")["caveats"])


def test_freqtrades_folder_of_futures_is_one_perpetual_with_its_rates(user: User) -> None:
    days = dates("2024-06-03", 10)
    user.write("futures/A_USDT_USDT-1d-futures.csv", bars(days, [100] * 10))
    user.write("futures/A_USDT_USDT-8h-mark.csv", bars(days, [120] * 10))
    rates = "".join(f"{day} 08:00Z,0.001,0,0,0,0\n" for day in days)
    user.write("futures/A_USDT_USDT-8h-funding_rate.csv", f"date,open,high,low,close,volume\n{rates}")
    assert "mark" in user.imports({}, str(user.folder / "futures"))
    user.new()
    assert user.replay(*FREE)["derivatives"]["funding_paid"] == 9 * 20


def test_rates_under_another_name_than_the_prices_get_a_warning(user: User) -> None:
    assert "warning: mine.csv is about MINE@file" in user.imports({"ABCUSDT.csv": bars(JUNE), "mine.csv": RATES})
    user.new()
    assert "MINE@file" in " ".join(user.replay()["caveats"])


def test_an_index_without_volume_leaves_a_stock_its_volume_limit(user: User) -> None:
    user.imports({"ABC.csv": bars(JUNE), "INDEX.csv": bars(JUNE, volume=0)})
    book = user.new()
    assert [each.volume for each in book.instruments] == ["units", "none"]
    assert [each.has_volume for each in book.instruments] == [True, False]


@pytest.mark.parametrize(("ticker", "limits"), [("600999.SH", (5, 10)), ("688001.SS", (20,)), ("513100.SS", ())])
def test_a_shares_have_the_rules_of_their_board(user: User, ticker: str, limits: tuple[int, ...]) -> None:
    user.imports({f"{ticker}.csv": bars(JUNE)})
    (instrument,) = user.new().instruments
    assert (instrument.price_limits_pct, instrument.same_day_sale) == (limits, not limits)


def test_one_statement_corrects_what_follows_from_it_and_lasts_until_it_is_withdrawn(user: User) -> None:
    files = {"toyota.csv": bars(JUNE)}
    user.imports(files)
    user.imports(files, "--define", "exchange=tse")
    user.imports(files)
    assert shown(user, "kind", "exchange", "currency", "time_zone") == "stock XTKS JPY Asia/Tokyo"
    user.imports(files, "--define", "exchange=")
    assert shown(user, "currency") == "none?"


@pytest.mark.parametrize(
    "fact", "lot lots=1 lot_size=0 lot_size=nan multiplier=x exchange=XTOK kind=bond currency=$ time_zone=UTC".split()
)
def test_a_wrong_statement_writes_nothing(user: User, fact: str) -> None:
    assert "--define" in refusal("import", user.write("A.csv", bars(JUNE)), "--into", user.archive, "--define", fact)
    assert not user.archive.exists()


def test_a_run_names_the_assumptions_that_its_book_does_not_replace(user: User) -> None:
    user.imports({"ABC.csv": bars(JUNE)})
    user.new()
    (note,) = user.replay("instruments.0.lot_size=10")["notes"]
    assert ("XNYS" in note, "lots" in note) == (True, False)


def test_later_bars_that_contradict_an_assumption_replace_it(user: User) -> None:
    user.imports({"ABC-1.csv": bars(JUNE)})
    user.imports({"ABC-2.csv": bars(dates("2024-06-08", 14))})
    assert shown(user, "kind", "calendar") == "crypto? none"


def test_another_archive_defines_its_own_data_but_yields_to_statements(user: User, tmp_path: Path) -> None:
    other = User(tmp_path / "other")
    user.imports({"ABC.csv": bars(JUNE)}, "--define", "lot_size=100")
    other.imports({"ABC.csv": bars(JUNE, volume=0)})
    user.new()
    (instrument,) = load_book(user.book, archive=str(other.archive)).instruments
    assert (instrument.lot_size, instrument.volume) == (Decimal(100), "none")


def test_a_book_needs_its_definitions_unless_it_is_written_in_full(
    user: User, capsys: pytest.CaptureFixture[str]
) -> None:
    user.imports({"ABC.L.csv": bars(dates("2024-08-23", 5, weekdays=True))})
    full = user.new("LONG", "--full")
    kept = user.book.rename(user.folder / "full.yaml")
    assert user.new() == full
    user.replay()
    (user.archive / KEY).write_text("[")
    assert "damaged" in refusal("replay", user.book)
    (user.archive / KEY).unlink()
    assert quorum("audit", user.folder / "run", "--code", user.folder / "rule.py").code == 0
    shutil.rmtree(user.archive)
    assert (load_live_book(kept, ()), "no definition" in capsys.readouterr().err) == (full, False)
    load_live_book(user.book, ())
    assert "no definition" in capsys.readouterr().err


@pytest.mark.parametrize(("hour", "calendar"), [("00", "none"), ("15", "XNYS")])
@pytest.mark.parametrize("together", [True, False])
def test_ticks_outside_a_calendar_that_daily_bars_suggest_take_it_back(
    tmp_path: Path, hour: str, calendar: str, together: bool
) -> None:
    days = tmp_path / "days.csv"
    quotes = tmp_path / "quotes.csv"
    archive = tmp_path / "archive"
    days.write_text("date,open,high,low,close,volume\n" + "".join(f"2024-03-0{n},9,9,9,9,100\n" for n in range(4, 9)))
    rows = (f"2024-03-0{n}T{hour}:00:04Z,9,9.01,5,5\n" for n in range(5, 9))
    quotes.write_text("timestamp,bid,ask,bid_size,ask_size\n" + "".join(rows))
    for files in [(days, quotes)] if together else [(days,), (quotes,)]:
        quorum("import", *files, "--instrument", "X/USD@x", "--into", archive)
    assert definitions_in(str(archive))["X/USD@x"].facts["calendar"].value == calendar
