"""Imports of bars, trades and quotes from plain tables: column names, times, sides and invalid rows."""

import re
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.external_data import utc
from quorum.schemas.checks import check
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.market import BarClosed
from tests.support.error_codes import raises_code
from tests.support.importers.files.files import (
    BARS,
    MINUTE,
    START,
    START_S,
    TICKS,
    bar_lines,
    imported,
    rows,
    text_file,
)

HEADER = "ts,open,high,low,close,volume\n"


@pytest.mark.parametrize(
    ("bad", "reason"),
    [
        ("nan,12,9,11,5", "open is not a price between 1e-18 and 1e12"),
        ("10,inf,9,11,5", "high is missing or cannot be read"),
        ("10,12,0,11,5", "low is not a price between 1e-18 and 1e12"),
        ("10,12,-9,11,5", "low is not a price between 1e-18 and 1e12"),
        ("10,9,12,11,5", "high is below low"),
        ("130,12,9,11,5", "the open or close lies impossibly far outside low to high"),
        ("10,12,9,0.8,5", "the open or close lies impossibly far outside low to high"),
        ("10,12,9,11,-2", "volume is not a size between 0 and 1e18"),
        ("10,12,9,,5", "close is missing or cannot be read"),
        ("10,12,9,up,5", "close is missing or cannot be read"),
    ],
)
def test_an_invalid_bar_is_dropped_and_reported_with_its_reason(tmp_path: Path, bad: str, reason: str) -> None:
    path = text_file(
        tmp_path / "b.csv", bar_lines(0, 1) + f"{START_S + 120},{bad}\n" + f"{START_S + 180},10,12,9,11,0\n"
    )
    (report,) = imported(path, BARS)
    assert list(report.dropped) == [reason]
    assert report.dropped[reason].example.startswith(f"{BARS.instrument} on {utc(START + 2 * MINUTE)}, line 4: ")
    assert len(rows(tmp_path / "archive", "bars")) == report.rows_kept == 3


def test_a_settlement_outside_the_range_is_kept_and_named_by_its_line(tmp_path: Path) -> None:
    lines = ["date,symbol,open,high,low,close", "2024-03-04,CL,10,12,9,11", "", "2024-03-05,CL,10,12,9,15"]
    (report,) = imported(text_file(tmp_path / "b.csv", "\n".join([*lines, "2024-03-06,CL,7,12,9,11\n"])), BARS)
    assert [(bar["high"], bar["low"]) for bar in rows(tmp_path / "archive", "bars")] == [(12, 9), (15, 9), (12, 7)]
    assert report.widened
    assert re.findall(r"CL on ([\d-]+), line (\d)", report.widened.example) == [
        ("2024-03-05", "4"),
        ("2024-03-06", "5"),
    ]


def test_a_thin_market_may_settle_outside_every_range(tmp_path: Path) -> None:
    lines = "".join(f"{START_S + 60 * n},10,10,10,{9.5 + n % 2},1\n" for n in range(40))
    (report,) = imported(text_file(tmp_path / "b.csv", HEADER + lines), BARS)
    assert report.widened
    assert report.rows_kept == report.widened.rows == 40


def test_dates_under_the_name_of_a_price_are_the_time(tmp_path: Path) -> None:
    lines = "".join(f"2024-03-0{day},{10 + day}\n" for day in (4, 5, 6))
    imported(text_file(tmp_path / "b.csv", f"Close,Price\n{lines}"), BARS)
    assert [bar["close"] for bar in rows(tmp_path / "archive", "bars")] == [14, 15, 16]


def test_unordered_rows_duplicates_and_gaps_are_counted(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", bar_lines(0, 2, 1, 1, 9) + f"{START_S},10,13,9,11,5\n")
    (report,) = imported(path, BARS)
    assert [row["number"] for row in rows(tmp_path / "archive", "bars")] == [START + at * MINUTE for at in (0, 1, 2, 9)]
    assert report.out_of_order == 3
    assert {reason: dropped.rows for reason, dropped in report.dropped.items()} == {
        "exact duplicate of an earlier row": 1,
        "same id as another row but other values": 1,
    }
    assert report.gaps is not None
    assert (report.gaps.holes, report.gaps.missing, report.gaps.longest) == (1, 6, 6)


def test_outliers_are_counted_and_kept(tmp_path: Path) -> None:
    closes = [100 + 0.1 * (minute % 2) for minute in range(50)]
    closes[30] = 150
    lines = "".join(f"{START_S + 60 * m},{c},{c},{c},{c},1\n" for m, c in enumerate(closes))
    (report,) = imported(text_file(tmp_path / "b.csv", HEADER + lines), BARS)
    assert report.rows_kept == 50
    assert report.outliers is not None
    assert (report.outliers.rows, report.outliers.largest_pct) == (2, 49.85)


@pytest.mark.slow
@given(
    st.lists(
        st.lists(st.sampled_from(["1", "2", "3", "nan", "", "x", "-1", "1e400"]), min_size=5, max_size=5), min_size=2
    )
)
def test_kept_bars_are_valid_and_dropped_rows_are_counted(
    tmp_path_factory: pytest.TempPathFactory, values: list[list[str]]
) -> None:
    folder = tmp_path_factory.mktemp("any")
    lines = "".join(f"{START_S + 60 * row},{','.join(each)}\n" for row, each in enumerate(values))
    (report,) = imported(text_file(folder / "b.csv", HEADER + lines), BARS)
    held = rows(folder / "archive", "bars")
    for row in held:
        del row["number"]
        check(msgspec.convert(row | {"id": "x"}, BarClosed))
    assert (report.rows_read, report.rows_kept) == (len(values), len(held))
    assert report.rows_dropped == len(values) - len(held)


def test_maps_column_names_and_reads_bars_timed_by_their_close(tmp_path: Path) -> None:
    content = "Closed;O;H;L;Zu;Vol\n14.07.;1;1;1;1;1\n2017-07-14 04:40:00;10;12;9;11;5\n"
    settings = msgspec.structs.replace(
        BARS, mapping={"ts": "Closed", "close": "Zu"}, time_is="close", interval_ns=MINUTE, tz="Europe/Paris"
    )
    imported(text_file(tmp_path / "b.csv", content), settings)
    (bar,) = rows(tmp_path / "archive", "bars")
    assert (bar["number"], bar["occurred_at"], bar["close"]) == (START - MINUTE, START, 11.0)


def test_a_missing_column_is_reported_with_the_existing_ones(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", "ts,open,high,low,volume\n1,1,1,1,1\n")
    with raises_code(ArchiveError, "missing_column", column="close", mappings=[]):
        imported(path, BARS)
    with pytest.raises(ArchiveError, match=r"bars need .* \\x1b\[2J"):
        imported(text_file(tmp_path / "c.csv", "\x1b[2J,a\n1,1\n"), BARS)


def test_a_single_bar_requires_an_explicit_interval(tmp_path: Path) -> None:
    with raises_code(ArchiveError, "missing_option", option="interval"):
        imported(text_file(tmp_path / "b.csv", bar_lines(0)), BARS)


def test_trades_take_their_side_and_id_from_the_file(tmp_path: Path) -> None:
    content = "trade_id,time,price,qty,is_buyer_maker\n7,1500000000000,10,1,true\n8,1500000000001,11,2,false\n"
    (report,) = imported(text_file(tmp_path / "t.csv", content), TICKS)
    assert [(row["number"], row["side"]) for row in rows(tmp_path / "archive", "trades")] == [(7, -1), (8, 1)]
    assert report.gaps is not None


def test_trades_without_ids_are_all_kept_and_numbered_by_time(tmp_path: Path) -> None:
    content = "ts,price,size,side\n" + "1500000000,10,1,buy\n" * 3 + "1500000001,10,1,up\n"
    (report,) = imported(text_file(tmp_path / "t.csv", content), TICKS)
    held = rows(tmp_path / "archive", "trades")
    assert [row["number"] - START for row in held] == [0, 1, 2, 10**9]
    assert "side: 1 rows contain neither buy nor sell, and are stored as unknown" in report.notes


def test_detects_quotes_by_their_columns_and_drops_crossed_ones(tmp_path: Path) -> None:
    content = "ts,bid,ask,bid_size,ask_size\n1500000000,10,11,1,1\n1500000001,12,11,1,1\n1500000002,11,11,0,1\n"
    (report,) = imported(text_file(tmp_path / "q.csv", content), TICKS)
    assert len(rows(tmp_path / "archive", "quotes")) == 2
    assert report.dropped["bid is above ask: a crossed quote"].example == "line 3: bid 12.0"


def test_corrects_receive_times_of_a_clock_that_was_behind(tmp_path: Path) -> None:
    lines = "".join(f"{START + at * 10**9},{START + at * 10**9 - 1_250_000_000},10,1\n" for at in range(20))
    path = text_file(tmp_path / "t.csv", "ts,recv_ns,price,size\n" + lines)
    (report,) = imported(path, TICKS)
    assert report.clock_skew_ms == 1_250
    assert all(row["observed_at"] == row["occurred_at"] for row in rows(tmp_path / "archive", "trades"))
    (report,) = imported(path, msgspec.structs.replace(TICKS, clock_skew_ms=0))
    assert report.dropped["observed_at lies more than 1 s before occurred_at"].rows == 20


@pytest.mark.parametrize("side", ["0", "bid"])
def test_rejects_order_book_changes(tmp_path: Path, side: str) -> None:
    content = f"recv_ns,event_ns,update_id,side,price,size\n1500000000000000000,1500000000000000000,1,{side},10,1\n"
    with pytest.raises(ArchiveError, match="contains order book changes"):
        imported(text_file(tmp_path / "d.csv", content), TICKS)


def test_an_unknown_time_format_is_quoted_in_the_error(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", "ts,open,high,low,close,volume\nnoon,1,1,1,1,1\n")
    with raises_code(ArchiveError, "missing_option", option="time-format"):
        imported(path, BARS)


def daily_lines(time: str) -> str:
    return HEADER + "".join(f"2012-09-{day:02}{time},10,12,9,11,5\n" for day in (4, 5, 6, 7, 10))


def test_a_date_is_that_day_in_utc(tmp_path: Path) -> None:
    (report,) = imported(text_file(tmp_path / "b.csv", daily_lines("")), BARS)
    assert (report.first, report.last) == ("2012-09-04T00:00:00Z", "2012-09-10T00:00:00Z")


def test_daily_bars_keep_their_exact_times_in_a_zone_that_was_set(tmp_path: Path) -> None:
    settings = msgspec.structs.replace(BARS, tz="America/New_York")
    (report,) = imported(text_file(tmp_path / "b.csv", daily_lines(" 00:00")), settings)
    assert report.last == "2012-09-10T04:00:00Z"


def test_reads_times_in_a_custom_format(tmp_path: Path) -> None:
    content = HEADER + "12/31/2021 20:00,10,12,9,11,5\n01/01/2022 20:00,10,12,9,11,5\n13/13/2022 1:00,1,1,1,1,1\n"
    settings = msgspec.structs.replace(BARS, time_format="%m/%d/%Y %H:%M", tz="America/New_York", interval_ns=MINUTE)
    (report,) = imported(text_file(tmp_path / "b.csv", content), settings)
    assert (report.first, report.last, report.rows_dropped) == ("2022-01-01T01:01:00Z", "2022-01-02T01:01:00Z", 1)
    days = HEADER + "09/04/2012,10,12,9,11,5\n09/05/2012,10,12,9,11,5\n"
    settings = msgspec.structs.replace(settings, time_format="%m/%d/%Y", interval_ns=0, tz="")
    (report,) = imported(text_file(tmp_path / "d.csv", days), settings)
    assert report.first == "2012-09-04T00:00:00Z"


def test_bars_without_volume_are_kept(tmp_path: Path) -> None:
    path = text_file(tmp_path / "b.csv", "ts,open,high,low,close\n1500000000,1,1,1,1\n1500000060,1,1,1,1\n")
    (report,) = imported(path, BARS)
    assert [row["volume"] for row in rows(tmp_path / "archive", "bars")] == [0.0, 0.0]
    assert not report.dropped
