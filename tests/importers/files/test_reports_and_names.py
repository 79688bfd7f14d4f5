"""Tables as accountants and sites lay them out, the names of their files, and the limits of their size."""

import json
from pathlib import Path
from typing import Any

import pytest

from quorum.books.files import load_book
from quorum.connectors.external_data import utc
from quorum.importers.files.file_names import symbol_in
from quorum.importers.files.run import import_files
from quorum.importers.files.settings import ImportSettings, MissingOptionError
from quorum.importers.files.small_tables import read_cells
from quorum.schemas.currencies import currency_of
from quorum.schemas.errors import ArchiveError, BookError
from tests.support.importers.files.files import imported, rows, text_file

SERIES = ImportSettings(kind="series")


def bars(*prices: object, month: str = "2024-01", header: str = "Date,Open,High,Low,Close") -> str:
    lines = (",".join([f"{month}-{day}", *[f'"{price}"'] * 4]) for day, price in enumerate(prices, 15))
    return "\n".join([header, *lines, ""])


def closes(path: Path, text: str, **options: Any) -> list[float]:
    imported(text_file(path, text), ImportSettings(**options))
    return [bar["close"] for bar in rows(path.parent / "archive", "bars")]


def series(folder: Path, text: str, settings: ImportSettings = SERIES) -> dict[str, list[float]]:
    imported(text_file(folder / "figures.csv", text), settings)
    found: dict[str, list[float]] = {}
    for row in sorted(rows(folder / "archive", "series"), key=lambda row: row["occurred_at"]):
        found.setdefault(row["name"], []).append(row["reading"])
    return found


@pytest.mark.parametrize(
    ("cell", "value"),
    [
        *(
            (cell, -0.12)
            for cell in ("(0.12)", "$(0.12)", "($0.12)", "$ (0.12)", "\u22120.12", "0.12-", "(12%)", "(12)%")
        ),
        ("(1,204.5)", -1204.5),
        ("21.5%", 0.215),
        ("21.5 %", 0.215),
        ("35 bps", 0.0035),
        ("14.2x", 14.2),
    ],
)
def test_a_figure_is_read_as_statements_write_it(tmp_path: Path, cell: str, value: float) -> None:
    assert series(tmp_path, f'date,eps\n2023-03-15,0.5\n2023-06-15,"{cell}"\n') == {"eps": [0.5, value]}


def test_a_percentage_is_no_dividend(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match=r"2\.5%"):
        imported(text_file(tmp_path / "A.csv", "date,action,value\n2024-01-16,dividend,2.5%\n"), ImportSettings())


def test_a_percent_sign_in_both_header_and_cell_counts_once(tmp_path: Path) -> None:
    text = "time,Funding Rate (%)\n2024-01-16T00:00Z,0.01%\n2024-01-16T08:00Z,0.01%\n"
    imported(text_file(tmp_path / "BTCUSDT.csv", text), ImportSettings())
    assert rows(tmp_path / "archive", "funding")[0]["rate"] == 0.0001


def test_what_cannot_be_read_is_named_with_a_cell(tmp_path: Path) -> None:
    text = "date,sales,range\n2023-03-15,41,3 to 4\n2023-06-15,42,4 to 5\n"
    (report,) = imported(text_file(tmp_path / "a.csv", text), SERIES)
    assert report.left_out == ["range"]
    with pytest.raises(ArchiveError, match=r"sales cannot be read \(line 4: '43 est'"):
        imported(text_file(tmp_path / "b.csv", text + "2023-09-15,43 est,\n"), SERIES)
    with pytest.raises(ArchiveError, match="line 3: Open 'halted'"):
        closes(tmp_path / "C.csv", bars(5, "halted", 6))
    text = "date,close,dividends\n2024-01-15,5,0\n2024-01-16,5,special\n"
    (report,) = imported(text_file(tmp_path / "D.csv", text), ImportSettings(kind="bars"))
    assert any("dividends cannot be read (line 3: 'special')" in note for note in report.notes)


def test_counts_of_a_post_may_be_formatted(tmp_path: Path) -> None:
    text = 'time,user,text,followers,retweets\n2024-01-15T10:00Z,ann,Acme wins a large order,1.2K,"1,204"\n'
    imported(text_file(tmp_path / "a.csv", text), ImportSettings())
    (post,) = rows(tmp_path / "archive", "tweets")
    assert (post["followers"], post["retweets"]) == (1_200, 1_204)


@pytest.mark.parametrize(
    ("name", "cells", "values"),
    [
        ("ZFM25", ("107'165", "107'312"), [107 + 16.5 / 32, 107 + 31.25 / 32]),
        ("ZB=F", ("118-16+", "118-02"), [118 + 16.5 / 32, 118 + 2 / 32]),
        ("bond", ("118'16", "119'00"), [118.5, 119]),
        ("SMI", ("11'160", "11'489"), [11_160, 11_489]),
    ],
)
def test_an_apostrophe_marks_32nds_or_thousands(
    tmp_path: Path, name: str, cells: tuple[str], values: list[float]
) -> None:
    assert closes(tmp_path / f"{name}.csv", bars(*cells)) == values


def test_an_apostrophe_that_may_mark_either_is_asked_about(tmp_path: Path) -> None:
    with pytest.raises(MissingOptionError, match="32nds"):
        closes(tmp_path / "X.csv", bars("110'160", "110'235"))
    assert closes(tmp_path / "X.csv", bars("110'160", "110'235"), decimal=".") == [110_160, 110_235]


@pytest.mark.parametrize(("separator", "clock"), [(",", ""), ("\t", ""), (";", "T00:00:00Z")])
def test_three_decimals_as_programs_write_them_are_decimals(tmp_path: Path, separator: str, clock: str) -> None:
    lines = ["time,close,volume", *(f"2024-01-{day}{clock},151.234,20.125" for day in (15, 16))]
    assert closes(tmp_path / "SOLUSD.csv", "\n".join(lines).replace(",", separator)) == [151.234] * 2


def test_a_currency_sign_may_decide_what_a_comma_is(tmp_path: Path) -> None:
    assert closes(tmp_path / "X.csv", bars("¥2,510", "¥2,530")) == [2_510, 2_530]


@pytest.mark.parametrize(
    "total", ["Total,,,,11", ",Sum,,,11", "Average,5,5,5,5.5\nTotal:,,,,11", "Total,11", "合计,,,,11"]
)
def test_a_row_of_totals_is_no_loss(tmp_path: Path, total: str) -> None:
    assert closes(tmp_path / "X.csv", f"{bars(5, 6)}{total}\n") == [5, 6]


def test_a_long_history_begins_with_the_archive(tmp_path: Path) -> None:
    monthly = ImportSettings(kind="series", delay_ms=0)
    assert series(tmp_path, ",size\n192607,1.5\n199007,2.5\n", monthly) == {"size": [2.5]}


def test_two_columns_may_be_separated_by_a_space(tmp_path: Path) -> None:
    assert closes(tmp_path / "X.txt", "date close\n2024-01-15 5\n2024-01-16 6\n") == [5, 6]


def test_a_second_table_is_refused_with_its_line(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="second table begins at line 6"):
        series(tmp_path, ",size\n202311,1.5\n202312,2.5\n\nAnnual figures\n,size\n2023,4\n")


@pytest.mark.parametrize("details", ["Symbol,ACME,\nExported,2024-02-01,\n,,\n", "# Source: Wire\n"])
def test_details_above_a_narrow_table_are_no_data(tmp_path: Path, details: str) -> None:
    assert series(tmp_path, f"{details}date,eps,sales\n2024-01-15,1,2\n") == {"eps": [1], "sales": [2]}


def test_a_column_named_by_a_sign_is_no_known_field(tmp_path: Path) -> None:
    assert closes(tmp_path / "X.csv", "#,date,close,%\n1,2024-01-15,5,0.1\n2,2024-01-16,6,0.2\n") == [5, 6]


def test_too_many_members_are_refused_with_the_limit(tmp_path: Path) -> None:
    text_file(tmp_path / "all.csv", "symbol,joined,left\n" + "".join(f"S{n},2001-01-02,\n" for n in range(10_001)))
    path = text_file(tmp_path / "all.yaml", 'name: all\ncash: 1000\ninstruments: [{id: "*/USD@x", members: all.csv}]\n')
    with pytest.raises(BookError, match="instruments may have at most 10,000"):
        load_book(path)


def test_closes_may_have_a_date_and_a_time(tmp_path: Path) -> None:
    text = "time,close,day\n10:00,5,2024-01-15\n11:00,6,2024-01-15\n"
    assert closes(tmp_path / "BTCUSD.csv", text) == [5, 6]


def test_a_company_may_be_called_total(tmp_path: Path) -> None:
    assert closes(tmp_path / "a.csv", "symbol,date,close\nTotal,2024-01-15,5\nTotal,2024-01-16,6\n") == [5, 6]


@pytest.mark.parametrize(
    "dates",
    ["12/31/2023,09/30/2023", "2023-12-31,2023-09-30", '"Dec 31, 2023","Sep 30, 2023"', "Q4 2023,Q3 2023", "2023,2022"],
)
def test_a_statement_may_have_its_dates_across(tmp_path: Path, dates: str) -> None:
    text = f'Acme Inc.\n,TTM,{dates}\nIncome,,,\nTotal,9,"1,950.5",940\n\tNet income,9,(12),11\nTotal,9,2,1\n'
    assert series(tmp_path, text) == {"Total": [940, 1950.5], "Net income": [11, -12], "Total 2": [1, 2]}


def test_closes_may_have_their_dates_across(tmp_path: Path) -> None:
    path = text_file(tmp_path / "a.csv", "Stock,2024-01-15,2024-01-16\nAAA,5,6\nBBB,50,60\n")
    with pytest.raises(ArchiveError, match="across"):
        imported(path, ImportSettings())
    imported(path, ImportSettings(kind="bars"))
    found = {(bar["key"], bar["close"]) for bar in rows(tmp_path / "archive", "bars")}
    assert found == {("AAA@file", 5), ("AAA@file", 6), ("BBB@file", 50), ("BBB@file", 60)}


def test_the_zone_in_an_apis_answer_counts(tmp_path: Path) -> None:
    values = [{"datetime": f"2024-01-15 {hour}:00", "close": 5} for hour in (10, 11)]
    closes(tmp_path / "BTCUSD.json", json.dumps({"meta": {"timezone": "Asia/Tokyo"}, "values": values}))
    assert utc(rows(tmp_path / "archive", "bars")[0]["number"]) == "2024-01-15T01:00:00Z"


def test_members_may_join_on_dates_in_any_spelling(tmp_path: Path) -> None:
    path = text_file(tmp_path / "index.csv", "symbol,joined,left\nAAA,03/04/2001,\nBBB,01/02/1998,09/17/2008\n")
    found = [(row["joined"], row["left"]) for _, row in read_cells(path, dates=("joined", "left"))]
    assert found == [("2001-03-04", ""), ("1998-01-02", "2008-09-17")]


@pytest.mark.parametrize(
    ("name", "symbol"),
    [
        ("Download Data - STOCK_US_XNYS_BRK.B (1)", "BRK.B"),
        ("Download Data - INDEX_US_S&P US_SPX", "SPX"),
        ("export_acme_2024", "ACME"),
        ("Chart data ACME", "ACME"),
        ("export (2)", "EXPORT (2)"),
        ("BOOK", "BOOK"),
    ],
)
def test_a_word_such_as_download_is_no_symbol(name: str, symbol: str) -> None:
    assert symbol_in(f"{name}.csv") == symbol


def test_a_name_that_ends_like_a_currency_is_no_pair() -> None:
    assert [currency_of(each) for each in ("ASTRON", "PULSAR", "EURRON", "AST-RON")] == ["", "", "RON", "RON"]


def two_files(folder: Path, names: tuple[str, str], later_price: int, **options: Any) -> set[str]:
    texts = (bars(5, 5), bars(later_price, later_price, month="2024-02"))
    paths = [folder / f"{name}.csv" for name in names]
    for path, text in zip(paths, texts, strict=True):
        path.parent.mkdir(exist_ok=True)
        text_file(path, text)
    return {key for report in import_files(paths, folder / "archive", ImportSettings(**options)) for key in report.keys}


@pytest.mark.parametrize(
    ("names", "later_price", "instrument"),
    [
        (("AAA", "BBB"), 5, "AAA/USD@x"),
        (("coin", "share"), 500, "AAA/USD@x"),
        (("aaa/data", "bbb/data"), 5, ""),
        (("Broker data AAA", "Broker data BBB"), 5, ""),
    ],
)
def test_two_files_become_one_instrument_only_on_request(
    tmp_path: Path, names: tuple[str, str], later_price: int, instrument: str
) -> None:
    with pytest.raises(ArchiveError, match="both would be stored as"):
        two_files(tmp_path, names, later_price, instrument=instrument)
    assert not (tmp_path / "archive").exists()
    assert len(two_files(tmp_path, names, later_price, instrument=instrument, symbol="*")) == 1


@pytest.mark.parametrize(
    ("names", "instrument"),
    [(("AAA_2024-01", "AAA_2024-02"), ""), (("jan", "feb"), "A@x"), (("XBTUSD", "BTC-USD"), "A@x")],
)
def test_the_parts_of_one_history_join(tmp_path: Path, names: tuple[str, str], instrument: str) -> None:
    assert len(two_files(tmp_path, names, 6, instrument=instrument)) == 1


@pytest.mark.parametrize("quote", ["", '"'])
def test_a_long_row_is_refused_with_its_line_and_the_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, quote: str
) -> None:
    monkeypatch.setattr("quorum.importers.files.csv_rows.MAX_LINE_BYTES", 1_000)
    text = f"time,title\n2024-01-15,Acme wins a large order\n2024-01-16,{quote}{'word ' * 200}{quote}\n"
    with pytest.raises(ArchiveError, match="line 3 has more than the 1,000 bytes"):
        imported(text_file(tmp_path / "a.csv", text), ImportSettings())
