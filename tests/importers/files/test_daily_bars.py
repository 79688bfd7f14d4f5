"""Daily bars as vendors write them: repeated dates, decorated names, ex-rights days and special sessions."""

from collections.abc import Iterable
from pathlib import Path

import pytest

from quorum.archive.import_report import CONFLICT, MINOR, ImportReport
from quorum.connectors.external_data import utc
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.errors import ArchiveError
from tests.support.cli.markets import dates
from tests.support.error_codes import raises_code
from tests.support.importers.files.files import imported, rows, text_file

HEADER = "date,open,high,low,close,volume"
DAYS = dates("2023-07-03", 40, weekdays=True)
LINES = [f"{day},10,12,9,11,5000" for day in DAYS]


def report_of(
    folder: Path, lines: Iterable[str], header: str = HEADER, name: str = "ACME", lost: int = 1
) -> ImportReport:
    path = text_file(folder / f"{name}.csv", "\n".join([header, *lines, ""]))
    (report,) = imported(path, ImportSettings(kind="auto", max_lost_pct=lost))
    return report


@pytest.mark.parametrize(("place", "step"), [(3, 1), (4, 1), (3, -1), (4, -1)])
@pytest.mark.parametrize(("volume", "reason", "lost"), [(20, MINOR, 0), (4000, CONFLICT, 5)])
def test_the_repeated_bar_with_most_volume_stays(
    tmp_path: Path, *, place: int, step: int, volume: int, reason: str, lost: int
) -> None:
    lines = [*LINES[:place], f"{DAYS[3]},11,11,11,11,{volume}", *LINES[place:]][::step]
    report = report_of(tmp_path, lines, lost=lost)
    assert f"line {lines.index(LINES[3]) + 2} is kept" in report.dropped[reason].example
    assert [row["volume"] for row in rows(tmp_path / "archive", "bars")] == [5000] * 40


@pytest.mark.parametrize(("count", "advises_map"), [(2, False), (40, True)])
def test_only_many_repeats_suggest_an_overlooked_column(tmp_path: Path, count: int, *, advises_map: bool) -> None:
    with pytest.raises(ArchiveError, match="--max-lost-pct") as refused:
        report_of(tmp_path, LINES + [f"{day},50,50,50,50,20" for day in DAYS[:count]])
    assert ("--map" in str(refused.value)) == advises_map


def header_like(form: str) -> str:
    return ",".join(["Date", *map(form.format, ("Open", "High", "Low", "Close")), "Volume"])


@pytest.mark.parametrize("form", ["<{}Fixed>", "Session{}", "{}_Official"])
def test_prices_are_found_by_the_start_or_end_of_their_names(tmp_path: Path, form: str) -> None:
    assert report_of(tmp_path, (f"XYZ,{line}" for line in LINES), f"Ticker,{header_like(form)}").keys == ["XYZ@file"]
    first = rows(tmp_path / "archive", "bars")[0]
    assert [first[name] for name in ("open", "high", "low", "close")] == [10, 12, 9, 11]


@pytest.mark.parametrize("forms", [["Log{}"], ["{}One", "{}Two"]])
def test_derived_or_ambiguous_prices_are_asked_for_as_those_of_bars(tmp_path: Path, forms: list[str]) -> None:
    with raises_code(ArchiveError, "missing_column", column="close"):
        report_of(tmp_path, (",".join([line] * len(forms)) for line in LINES), ",".join(map(header_like, forms)))


def with_previous_closes(folder: Path, name: str, missing: str = "") -> ImportReport:
    prices = [26.5] * 10 + [26] * 10 + [20] * 20
    lines = (f"{day},{p},{p},{p},{p},100,{p}" for day, p in zip(DAYS, prices, strict=True) if day != missing)
    return report_of(folder, lines, f"{HEADER},pre_close", name)


def test_a_chinese_previous_close_tells_dividends_and_bonus_shares(tmp_path: Path) -> None:
    assert with_previous_closes(tmp_path, "000999.SZ").prices == "unadjusted"
    found = [
        (utc(row["occurred_at"])[:10], row["action"], row["per_share"]) for row in rows(tmp_path / "archive", "actions")
    ]
    assert found == [(DAYS[10], "dividend", 0.5), (DAYS[20], "split", 1.3)]


def test_a_previous_close_after_a_missing_row_is_only_noted(tmp_path: Path) -> None:
    report = with_previous_closes(tmp_path, "600999.SH", missing=DAYS[9])
    assert report.actions == {"split": 1}
    assert [utc(at)[:10] for at in report.unmodeled["600999.SH@file"]["ex-rights"]] == [DAYS[10]]


@pytest.mark.parametrize("name", ["ACME.NS", "000300.SH"])
def test_other_previous_closes_tell_nothing(tmp_path: Path, name: str) -> None:
    assert not with_previous_closes(tmp_path, name).actions


def test_a_special_session_neither_makes_nor_hides_a_gap(tmp_path: Path) -> None:
    gaps = report_of(tmp_path, [*LINES[:5], "2023-07-08,10,12,9,11,5000", *LINES[6:]]).gaps
    assert gaps is not None
    assert gaps.missing == 1


def test_a_table_with_a_column_for_each_symbol_is_in_order(tmp_path: Path) -> None:
    report = report_of(tmp_path, (f"{day},{100 + n},{300 - n}" for n, day in enumerate(DAYS)), "Date,AAA,BBB")
    assert (report.rows_kept, report.out_of_order) == (80, 0)


@pytest.mark.parametrize("name", ["ACME", "GC=F", "^N225", "XAGUSD"])
def test_only_a_stock_raises_the_question_of_dividends(tmp_path: Path, name: str) -> None:
    report = report_of(tmp_path, LINES, name=name)
    assert ("dividends" in str(report.notes)) == (name == "ACME")
    assert ("dividends" in report.unmodeled.get(report.keys[0], {})) == (name != "ACME")
