import gzip
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec
import pyarrow as pa
import pyarrow.csv as pa_csv
import pyarrow.parquet as pq
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.archive.layout import SCHEMAS, write
from quorum.archive.reader.archive import Archive, open_archive
from quorum.market.frame import BAR, QUOTE, TRADE
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_MIN, NS_PER_S
from quorum.schemas.errors import ArchiveError
from tests.support.error_codes import raises_code
from tests.support.replay.archives import (
    BTC,
    DAY,
    ETH,
    Row,
    archive,
    bar,
    book,
    quote,
    sequence,
    table,
    trade,
)
from tests.support.tiers import sized

KINDS = {BAR: "bars", TRADE: "trades", QUOTE: "quotes"}


@st.composite
def markets(draw: st.DrawFn) -> list[tuple[str, int, Row]]:
    """Draw rows with distinct ids, many at equal times, over three days: (kind, source, row)."""
    drawn: dict[tuple[Any, ...], tuple[str, int, Row]] = {}
    for number in range(draw(st.integers(1, 40))):
        key = draw(st.sampled_from((BTC, ETH)))
        at = DAY + draw(st.integers(0, 5)) * NS_PER_DAY // 2 + draw(st.integers(0, 2))
        kind = draw(st.sampled_from(("bars", "trades", "quotes")))
        source = draw(st.integers(0, 2))
        if kind == "trades":
            drawn[kind, key, number] = kind, source, trade(key, number, at)
        elif kind == "quotes":
            drawn[kind, key, number] = kind, source, quote(key, number, at)
        else:
            opened = draw(st.integers(0, 3))
            span = draw(st.sampled_from((1, 60))) * NS_PER_S
            row = bar(key, number=opened, occurred_at=at, observed_at=at, interval_ns=span)
            drawn[kind, key, opened, span] = kind, source, row
    return list(drawn.values())


def expected(rows: list[tuple[str, int, Row]]) -> list[Row]:
    """Return the rows in the documented order, sorted row by row."""
    instruments = [BTC, ETH]
    found = []
    for kind, _, row in rows:
        key, number, occurred_at, observed_at, *values = row
        length = values[5] if kind == "bars" else 0
        rank = 4 if kind == "bars" else 3
        code = next(code for code, name in KINDS.items() if name == kind)
        padded = (*map(float, values), *[0.0] * (6 - len(values)))
        place = (observed_at, rank, instruments.index(key), length, number, kind == "quotes")
        found.append((place, (code, key, number, occurred_at, observed_at, *padded)))
    return [row for _, row in sorted(found)]


@pytest.mark.slow
@settings(max_examples=sized(25, nightly=100))
@given(rows=markets(), batch_rows=st.integers(1, 50))
def test_row_order_does_not_depend_on_sources_or_batches(
    rows: list[tuple[str, int, Row]],
    batch_rows: int,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    root = tmp_path_factory.mktemp("archive")
    for kind, name in sorted({(kind, name) for kind, name, _ in rows}):
        write(root, kind, table(kind, [row for k, n, row in rows if (k, n) == (kind, name)]), str(name))
    source = open_archive(root, book())
    all_rows = sequence(source)
    assert all_rows == expected(rows)
    assert sequence(source, batch_rows) == all_rows
    assert source.dropped == 0


@pytest.mark.slow
@pytest.mark.parametrize("read_rows", [5, 300])
def test_read_size_does_not_change_the_rows(read_rows: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    archive(
        tmp_path,
        bars=[bar(key, minute, 100 + minute % 7) for key in (ETH, BTC) for minute in range(1000)],
        trades=[trade(BTC, i, DAY + i // 50 * NS_PER_MIN) for i in range(2000)],
    )
    all_rows = sequence(open_archive(tmp_path, book()))
    assert len(all_rows) == 4000
    monkeypatch.setattr("quorum.archive.reader.archive.BUFFERED_ROWS", read_rows)
    monkeypatch.setattr("quorum.archive.reader.archive.GROUP_BYTES", 1)
    assert sequence(open_archive(tmp_path, book())) == all_rows


def test_merges_hundreds_of_instruments_with_one_source_each(tmp_path: Path) -> None:
    names = [f"N{n}/USD@test" for n in range(130)]
    for name in names:
        write(
            tmp_path, "bars", table("bars", [bar(name, minute, day=day) for day in (0, 1) for minute in (0, 1)]), name
        )
    write(tmp_path, "bars", table("bars", [bar(names[100], 1)]), "again")
    source = open_archive(tmp_path, book(*names))
    assert [row[1] for row in sequence(source)] == sorted(names) * 4
    assert source.dropped == 1


def test_frames_have_the_columns_and_types_that_agents_expect(tmp_path: Path) -> None:
    archive(tmp_path, bars=[bar(ETH, 1), bar(BTC, 1)], trades=[trade(ETH, 9, DAY, side=-1)])
    (frame,) = open_archive(tmp_path, book()).frames()
    assert frame.instruments == (BTC, ETH)
    assert frame.instrument.tolist() == [1, 0, 1]
    assert frame.id(0) == f"{ETH}/trade/9"
    assert frame.id(1) == f"{BTC}/bar60/{DAY + NS_PER_MIN}"
    assert frame.values.flags.c_contiguous
    assert frame.values.dtype == "float64"
    assert {frame.kind.dtype.name, frame.number.dtype.name, frame.observed_at.dtype.name} == {"int64"}


def test_reads_only_the_books_instruments(tmp_path: Path) -> None:
    archive(tmp_path, bars=[bar(BTC, 0), bar(ETH, 0), bar(ETH, 1, close=float("nan"))])
    assert [row[1] for row in sequence(open_archive(tmp_path, book(BTC)))] == [BTC]


def test_rejects_an_archive_without_the_books_instruments(tmp_path: Path) -> None:
    archive(tmp_path, bars=[bar(BTC), bar(ETH)])
    with pytest.raises(ArchiveError, match=f"no market data for XRP/USD@test .*only for {BTC}, {ETH}"):
        open_archive(tmp_path, book("XRP/USD@test"))


def test_reads_only_rows_and_files_within_the_time_bounds(tmp_path: Path) -> None:
    minutes = [60 * hour + minute for hour in range(4) for minute in (0, 40)]
    archive(tmp_path, trades=[trade(BTC, minute, DAY + minute * NS_PER_MIN) for minute in minutes])
    for hour in (0, 3):
        (path,) = tmp_path.glob(f"ticks/*/*/*/hour={hour:02}/*.parquet")
        path.write_bytes(b"not parquet")
    start = DAY + 100 * NS_PER_MIN
    end = DAY + 160 * NS_PER_MIN
    source = open_archive(tmp_path, book(BTC), start, end)
    assert [row[4] for row in sequence(source)] == [start, end - 40 * NS_PER_MIN]
    assert source.span == (start, end)


def test_reads_later_files_only_when_needed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.archive.reader.archive.GROUP_BYTES", 1)
    archive(tmp_path, trades=[trade(BTC, hour, DAY + hour * NS_PER_HOUR) for hour in range(12)])
    *_, last = sorted(tmp_path.glob("ticks/**/*.parquet"))
    last.write_bytes(b"not parquet")
    frames = open_archive(tmp_path, book(BTC)).frames()
    assert [len(next(frames)) for _ in range(7)] == [1] * 7
    with raises_code(ArchiveError, "unreadable", form="parquet of trades"):
        list(frames)


def test_drops_duplicate_rows(tmp_path: Path) -> None:
    first = [trade(BTC, i, DAY + i) for i in range(10)]
    later = [trade(BTC, i, DAY + i, observed_at=DAY + i + 3) for i in range(5, 15)]
    write(tmp_path, "trades", table("trades", first), "a")
    write(tmp_path, "trades", table("trades", [*first[:3], *later]), "b")
    source = open_archive(tmp_path, book(BTC))
    for batch_rows in (1, 4, 100):
        rows = sequence(source, batch_rows)
        assert sorted(row[2] for row in rows) == list(range(15))
        assert [row[4] for row in rows if row[2] < 10] == [DAY + i for i in range(10)]
        assert source.dropped == 8


def test_rejects_different_rows_with_the_same_id(tmp_path: Path) -> None:
    write(tmp_path, "bars", table("bars", [bar(BTC, 3, close=100.0)]), "a")
    write(tmp_path, "bars", table("bars", [bar(BTC, 3, close=100.5)]), "b")
    with pytest.raises(ArchiveError, match=rf"two rows with the id {BTC}/bar60/\d+ differ"):
        sequence(open_archive(tmp_path, book(BTC)))


def test_abandoned_frames_wait_for_no_thread(tmp_path: Path) -> None:
    """The garbage collector may drop them while a thread starts, where a join would never return."""
    frames = open_archive(archive(tmp_path, bars=[bar(BTC, minute) for minute in range(5)]), book(BTC)).frames(1)
    next(frames)
    with patch("threading.Thread.join") as join:
        del frames
    assert not join.called


def test_bars_of_different_intervals_are_not_duplicates(tmp_path: Path) -> None:
    long = bar(BTC, 0, occurred_at=DAY + 5 * NS_PER_MIN, observed_at=DAY + 5 * NS_PER_MIN)
    archive(tmp_path, bars=[*(bar(BTC, minute) for minute in range(5)), (*long[:-1], 5 * NS_PER_MIN)])
    rows = sequence(open_archive(tmp_path, replace(book(BTC), features=replace(book(BTC).features, bar_s=300))))
    assert [row[-1] for row in rows[-2:]] == [NS_PER_MIN, 5 * NS_PER_MIN]


BAD_ROWS: list[tuple[str, Row, str]] = [
    ("bars", bar(close=100.0, open=float("nan")), "open nan is not a price between 1e-18 and 1e12"),
    ("bars", bar(high=float("inf")), "high inf is not a price between 1e-18 and 1e12"),
    ("bars", bar(low=0.0), "low 0.0 is not a price between 1e-18 and 1e12"),
    ("bars", bar(volume=-1.0), "volume -1.0 is not a size between 0 and 1e18"),
    ("bars", bar(high=98.0), "high 98.0 is below low"),
    ("bars", bar(high=100.5, close=100.9), "close 100.9 lies outside low to high"),
    ("bars", bar(interval_ns=0), "interval_ns 0 is not above zero"),
    ("bars", bar(occurred_at=DAY + NS_PER_MIN * 2), r"observed_at \d+ lies more than 1 s before occurred_at"),
    ("trades", trade(price=-1.0), "price -1.0 is not a price between 1e-18 and 1e12"),
    ("trades", trade(size=0.0), "size 0.0 is not a size between 1e-18 and 1e18"),
    ("trades", trade(side=3), "side 3 is not 1, -1 or 0"),
    ("quotes", quote(bid=102.0), "bid 102.0 is above ask: a crossed quote"),
    ("quotes", quote(bid_size=float("nan")), "bid_size nan is not a size between 0 and 1e18"),
]


@pytest.mark.parametrize(("kind", "row", "message"), BAD_ROWS, ids=[message for _, _, message in BAD_ROWS])
def test_reports_the_position_and_reason_of_an_invalid_row(kind: str, row: Row, message: str, tmp_path: Path) -> None:
    good = {"bars": bar(ETH), "trades": trade(ETH), "quotes": quote(ETH)}[kind]
    rows = [good, good, row]  # equal times and numbers, so the writer keeps this order
    archive(tmp_path, **{kind: rows})
    with pytest.raises(ArchiveError, match=rf"{kind}-\w+\.parquet: row 3: {message}"):
        sequence(open_archive(tmp_path, book(BTC)))


def place(root: Path, content: pa.Table, name: str = "bars/year=2017/month=07/day=14/own.parquet") -> Path:
    """Write a file into an archive without the archive writer, which would sort it."""
    (root / name).parent.mkdir(parents=True, exist_ok=True)
    pq.write_table(content, root / name)
    return root


def test_rejects_rows_out_of_order(tmp_path: Path) -> None:
    place(tmp_path, table("bars", [bar(BTC, 5), bar(BTC, 3)]))
    with pytest.raises(ArchiveError, match=r"own\.parquet: row 2: observed_at \d+ is earlier than in the row above"):
        sequence(open_archive(tmp_path, book(BTC)))


def test_rejects_rows_outside_the_day_of_their_folder(tmp_path: Path) -> None:
    place(tmp_path, table("bars", [bar(BTC, 5), bar(BTC, 5, day=1)]))
    with pytest.raises(ArchiveError, match=r"row 2: observed_at \d+ is outside the time span of its folder"):
        sequence(open_archive(tmp_path, book(BTC)))


def test_rejects_columns_with_another_type(tmp_path: Path) -> None:
    content = table("bars", [bar(BTC, 5)])
    times = content["observed_at"].cast(pa.timestamp("ns")).cast(pa.timestamp("ms"))
    place(tmp_path, content.set_column(3, "observed_at", times))
    with pytest.raises(ArchiveError, match=r"observed_at has type timestamp\[ms\] instead of int64"):
        sequence(open_archive(tmp_path, book(BTC)))


def test_reports_a_missing_column_or_value(tmp_path: Path) -> None:
    content = table("bars", [bar(BTC, 5), bar(BTC, 6)])
    place(tmp_path / "a", content.drop_columns(["volume"]))
    with raises_code(ArchiveError, "missing_column", column="volume"):
        sequence(open_archive(tmp_path / "a", book(BTC)))
    place(tmp_path / "b", content.set_column(7, "close", pa.array([100.0, None])))
    with raises_code(ArchiveError, "missing_value", row=2, column="close"):
        sequence(open_archive(tmp_path / "b", book(BTC)))


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("bars/notes.txt", "unknown file type"),
        ("ticks/own.parquet", "must begin with trades- or quotes-"),
        ("bars/month=07/own.parquet", "not a valid date"),
        ("bars/year=2017/month=13/own.parquet", "not a valid date"),
        ("prices/own.parquet", "not an archive: it has none of the folders"),
    ],
)
def test_rejects_files_that_do_not_belong_in_an_archive(name: str, message: str, tmp_path: Path) -> None:
    place(tmp_path, table("bars", [bar(BTC)]), name)
    with pytest.raises(ArchiveError, match=message):
        open_archive(tmp_path, book(BTC))


def test_rejects_a_missing_archive(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="no such archive; check the path, or create one with `quorum import`"):
        open_archive(tmp_path / "none", book(BTC))


@pytest.mark.parametrize("name", ["own.parquet", "own.csv", "own.csv.gz", "own.jsonl", "own.jsonl.gz"])
@pytest.mark.parametrize("folder", ["", "bars/", "bars/year=2017/"])
def test_every_file_format_gives_the_same_rows(name: str, folder: str, tmp_path: Path) -> None:
    rows = [bar(BTC, minute, 100.1 + minute) for minute in range(5)]
    content = table("bars", rows)
    path = tmp_path / folder / name
    path.parent.mkdir(parents=True, exist_ok=True)
    if ".parquet" in name:
        pq.write_table(content, path)
    else:
        text = as_csv(content) if ".csv" in name else as_json_lines(content)
        path.write_bytes(gzip.compress(text) if name.endswith(".gz") else text)
    source = open_archive(tmp_path if folder else path, book(BTC))
    assert sequence(source) == expected([("bars", 0, row) for row in rows])
    assert source.span == (DAY + NS_PER_MIN, DAY + 5 * NS_PER_MIN)


def as_csv(content: pa.Table) -> bytes:
    sink = pa.BufferOutputStream()
    pa_csv.write_csv(content, sink)
    return bytes(sink.getvalue())


def as_json_lines(content: pa.Table) -> bytes:
    return b"".join(msgspec.json.encode(row) + b"\n" for row in content.to_pylist())


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("a.csv", b"", "the columns "),
        ("a.csv", b"time,price\n1,2\n", "the columns time, price are not those of an archive"),
        ("a.jsonl", b"{]\n", "cannot be read as jsonl"),
        ("a.jsonl.gz", b"not gzip", "cannot be read as jsonl"),
        ("a.parquet", b"PAR1", "cannot be read as parquet"),
        ("a.xlsx", b"", "unknown file type"),
    ],
)
def test_rejects_a_single_file_that_is_not_an_archive(name: str, text: bytes, message: str, tmp_path: Path) -> None:
    (tmp_path / name).write_bytes(text)
    with pytest.raises(ArchiveError, match=message):
        open_archive(tmp_path / name, book(BTC))


def test_reports_a_csv_value_of_the_wrong_type(tmp_path: Path) -> None:
    text = as_csv(table("bars", [bar(BTC, 0)])).replace(b",99,", b",cheap,")
    assert b"cheap" in text
    (tmp_path / "own.csv").write_bytes(text)
    with pytest.raises(ArchiveError, match=r"own\.csv: cannot be read as csv of bars: .*'cheap'"):
        open_archive(tmp_path / "own.csv", book(BTC))


def test_input_digests_depend_only_on_the_data(tmp_path: Path) -> None:
    rows = {"bars": [bar(BTC, 0), bar(BTC, 1, day=31)], "trades": [trade(BTC)]}
    one, two = (open_archive(archive(tmp_path / name, **rows), book(BTC)) for name in "ab")
    assert [(each.kind, each.files) for each in one.file_digests()] == [("bars", 2), ("trades", 1)]
    read = open_archive(tmp_path / "a", book(BTC))
    sequence(read)
    assert read.file_digests() == one.file_digests()
    assert [each.sha256 for each in one.file_digests()] == [each.sha256 for each in two.file_digests()]
    archive(tmp_path / "b", bars=[bar(BTC, 0, close=100.5)])
    assert one.file_digests()[0].sha256 != open_archive(tmp_path / "b", book(BTC)).file_digests()[0].sha256


def test_frame_values_follow_the_archive_schema(tmp_path: Path) -> None:
    archive(tmp_path, quotes=[quote(BTC, 4, DAY, bid=99.5)])
    source: Archive = open_archive(tmp_path, book(BTC))
    assert sequence(source) == [(QUOTE, BTC, 4, DAY, DAY, 99.5, 101.0, 1.0, 2.0, 0.0, 0.0)]
    assert SCHEMAS["quotes"].names[4:] == ["bid", "ask", "bid_size", "ask_size"]
