"""What an import proposes or asks where a file can be read in two ways, and what it says of the rest."""

import zipfile
from datetime import date, timedelta

import pytest

from quorum.connectors.external_data import utc
from quorum.connectors.text_times import text_known_at
from quorum.importers.files.settings import ImportSettings, MissingOptionError
from quorum.importers.files.sheet_extents import refuse_far_cells
from quorum.schemas.errors import ArchiveError
from tests.support.cli.commands import quorum
from tests.support.error_codes import raises_code
from tests.support.importers.files.files import imported, rows, text_file
from tests.support.importers.files.workbooks import workbook

WEEKDAYS = [date(2024, 1, 8) + timedelta(days=n) for n in range(26) if n % 7 < 5]


def report_of(folder, text, name="ELM.csv", **settings):
    (report,) = imported(text_file(folder / name, text), ImportSettings(**settings))
    return report


def first_known(folder, text, **settings):
    return report_of(folder, text, kind="series", **settings).examples[0].known_at[:10]


def figures(dates):
    return "date,sales\n" + "".join(f"{day},{n}\n" for n, day in enumerate(dates.split()))


@pytest.mark.parametrize(
    ("dates", "settings", "known"),
    [
        ("2024-01-07 2024-01-14 2024-01-21 2024-01-28", {}, "2024-01-14"),
        ("2024-01-06 2024-01-13 2024-01-20 2024-01-27", {}, "2024-01-13"),
        ("2024-01-07 2024-01-14 2024-01-21 2024-01-28", {"time_is": "close"}, "2024-01-08"),
        ("2024-01-05 2024-01-12 2024-01-19 2024-01-26", {"time_is": "open"}, "2024-01-12"),
        ("2023-03-31 2023-06-30 2023-09-30", {}, "2023-06-30"),
        ("2023-04-01 2023-07-01 2023-09-30 2023-12-30", {}, "2023-07-01"),  # fiscal quarters of 13 weeks
        ("2021-12-31 2022-12-31", {}, "2022-05-01"),
        ("2023-03-31 2023-06-30 2023-09-30", {"delay_ms": 0}, "2023-04-01"),
        ("2023-02-02 2023-05-04 2023-08-03 2023-11-02", {}, "2023-05-04"),  # Thursdays 13 weeks apart start periods
        ("2023-01-24 2023-04-25 2023-07-26 2023-10-24", {}, "2023-01-25"),  # the days of the reports
    ],
)
def test_a_period_is_known_at_the_later_of_its_meanings_unless_the_user_says(tmp_path, dates, settings, known):
    assert first_known(tmp_path, figures(dates), **settings) == known


def test_quarters_are_found_across_the_top_and_for_each_company(tmp_path):
    assert first_known(tmp_path, ",2023-06-30,2023-03-31\nsales,5,4\ncosts,3,2\n") == "2023-06-30"
    ends = {"ELM": "2023-01-31 2023-04-30", "OAK": "2023-02-28 2023-05-31", "FIR": "2023-03-31 2023-06-30"}
    lines = "".join(f"{day},{symbol},1\n" for symbol, days in ends.items() for day in days.split())
    assert first_known(tmp_path, f"date,symbol,sales\n{lines}") == "2023-05-02"


def test_a_later_date_that_may_be_anything_is_asked_about(tmp_path):
    text = "date,expiry,skew\n" + "".join(f"{day},{day + timedelta(days=30)},1\n" for day in WEEKDAYS)
    with raises_code(MissingOptionError, "missing_option", option="map"):
        first_known(tmp_path, text)
    assert first_known(tmp_path, text, mapping={"observed_at": ""}) == "2024-01-09"


def test_the_day_of_the_download_is_no_day_of_publication(tmp_path):
    text = "date,fetched,skew\n" + "".join(f"{day},2025-01-01,1\n" for day in WEEKDAYS)
    assert first_known(tmp_path, text) == "2024-01-09"


@pytest.mark.parametrize(
    ("kind", "text", "left_out"),
    [
        ("series", "date,value,consensus,prior\n2024-01-11,3.4,3.2,3.1\n", ["consensus", "prior"]),
        ("series", "date,name,unit,sales\n2024-01-11,Elm,euros,5\n", ["name", "unit"]),
        ("series", "item,2023-06-30,2023-03-31,ttm\nsales,5,4,19\ncosts,3,2,9\n", ["ttm"]),
        ("auto", "ex_date,dividend,pay_date,\n2024-01-11,0.2,2024-01-25,\n", ["pay_date"]),
        ("auto", "date,close,rsi\n2024-01-11,5,70\n2024-01-12,6,71\n", ["rsi"]),
    ],
)
def test_every_column_with_values_is_used_or_named(tmp_path, kind, text, left_out):
    assert report_of(tmp_path, text, kind=kind).left_out == left_out


def test_a_column_of_names_that_the_user_states_tells_rows_apart(tmp_path):
    text = "date,country,jobs\n2024-01-11,Chile,5\n2024-01-11,Peru,6\n"
    report_of(tmp_path, text, kind="series", mapping={"name": "country"})
    assert {row["name"] for row in rows(tmp_path / "archive", "series")} == {"Chile jobs", "Peru jobs"}


def test_yearly_totals_are_no_dividends(tmp_path):
    with raises_code(ArchiveError, "periods_for_dates"):
        report_of(tmp_path, "year,dividend\n2022,1.5\n2023,1.6\n")


RATES = "Date,CHF,SEK\n" + "".join(f"{day},0.9{n % 3 + 1},11.{n % 4}\n" for n, day in enumerate(WEEKDAYS))
LONG_RATES = "date,symbol,close\n" + "".join(f"{day},{code},1.5\n" for day in WEEKDAYS for code in ("CHF", "SEK"))


@pytest.mark.parametrize("text", [RATES, LONG_RATES], ids=["wide", "long"])
@pytest.mark.parametrize("kind", ["auto", "bars"])
def test_currencies_need_their_pair(tmp_path, text, kind):
    with raises_code(MissingOptionError, "missing_option", option="instrument"):
        report_of(tmp_path, text, "rates.csv", kind=kind)
    report = report_of(tmp_path, text, "rates.csv", kind=kind, instrument="EUR/{symbol}@fx")
    assert report.keys == ["EUR/CHF@fx", "EUR/SEK@fx"]


def test_a_stock_may_have_the_code_of_a_currency(tmp_path):
    assert report_of(tmp_path, "date,close\n2024-01-11,3.5\n2024-01-12,3.6\n", "NOK.csv").keys == ["NOK@file"]


def test_one_cut_character_spoils_no_other(tmp_path):
    titles = [f"Elm’s café takes €{n} million from its backers" for n in range(3)]  # noqa: RUF001
    lines = [f"2024-01-1{n}T12:00Z,{title}\n".encode() for n, title in enumerate(titles)]
    report_of(tmp_path, b"time,title\n" + b"".join(lines) + "2024-01-15T12:00Z,Oak pays 5 €".encode()[:-1] + b"\n")
    assert [row["title"] for row in rows(tmp_path / "archive", "news")][:3] == titles


@pytest.mark.parametrize("written", ["2024-07-01", "2024-07-01T10:30", "2024-11-03T01:30", "2024-07-01T10:30+09:00"])
def test_a_single_text_is_known_when_one_in_a_file_is(tmp_path, written):
    report = report_of(tmp_path, f"time,title\n{written},Elm opens a second mill in the north\n")
    assert report.examples[0].known_at == utc(text_known_at(written))


def with_cell(folder, cell):
    table = workbook(folder / "table.xlsx", {"Prices": [["Date", "Close"], ["2024-01-02", 1], ["2024-01-03", 2]]})
    with zipfile.ZipFile(table) as source, zipfile.ZipFile(folder / "ELM.xlsx", "w") as target:
        for name in source.namelist():
            target.writestr(name, source.read(name).replace(b"</sheetData>", b"<row>%s</row></sheetData>" % cell))
    return folder / "ELM.xlsx"


def test_a_sheet_with_a_far_value_is_refused_but_not_one_with_a_far_format(tmp_path):
    with raises_code(ArchiveError, "far_cells", rows=400_000, columns=28):
        imported(with_cell(tmp_path, b'<c r="AB400000"><v>1</v></c>'), ImportSettings())
    (report,) = imported(with_cell(tmp_path, b'<c r="AB400000" s="1"/>'), ImportSettings())
    assert report.rows_kept == 2


def test_the_repeats_of_an_open_document_count_up_to_its_last_value(tmp_path):
    def document(last_cell):
        with zipfile.ZipFile(tmp_path / "a.ods", "w") as file:
            file.writestr(
                "content.xml",
                '<table:table table:name="a"><table:table-row table:number-rows-repeated="399999"/><table:table-row>'
                f'<table:table-cell table:number-columns-repeated="27"/>{last_cell}</table:table-row></table:table>',
            )
        return (tmp_path / "a.ods").read_bytes()

    refuse_far_cells(document("<table:table-cell/>"))
    with raises_code(ArchiveError, "far_cells", rows=400_000, columns=28):
        refuse_far_cells(document('<table:table-cell office:value-type="float" office:value="1"/>'))


RULE = """
from quorum import FLAT, LONG, rule
from quorum.indicators import series

@rule
def wanted(bar, last, mood=series("NAME"DEFAULT)):
    return LONG if mood > 0 else FLAT
"""


@pytest.mark.parametrize("default", [", default=0", ""])
def test_a_series_is_missing_until_it_begins(tmp_path, monkeypatch, default):
    monkeypatch.chdir(tmp_path)
    bars = "".join(f"{day},{50 + n},{50 + n},{50 + n},{50 + n},1000000\n" for n, day in enumerate(WEEKDAYS))
    report_of(tmp_path, f"date,open,high,low,close,volume\n{bars}")
    report_of(tmp_path, "date,value\n2024-01-24,1\n2024-01-25,1\n", "mood.csv", kind="series")
    book = "name: b\narchive: archive\ninstruments: [{id: ELM@file}]\nfeatures: {bar_s: 86400}\nstrategy: {rule: r.py}"
    text_file(tmp_path / "book.yaml", book)

    def replay(name, *span):
        text_file(tmp_path / "r.py", RULE.replace("NAME", name).replace("DEFAULT", default))
        return quorum("replay", "book.yaml", "--json", "--log", "none", *span)

    assert replay("mood", "--from", "2024-01-17").code == 0
    assert replay("mood", "--to", "2024-01-20").code == 0
    assert replay("moon", "--from", "2024-01-17").code == 2
