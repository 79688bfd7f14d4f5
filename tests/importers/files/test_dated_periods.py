"""A value that is dated at the start of its period is known at the end."""

import re

import pytest

from quorum.display.formats import iso
from quorum.importers.files.settings import ImportSettings, MissingOptionError
from tests.support.importers.files.files import imported, rows, text_file

MONTHS = "2024-01-01 2024-02-01 2024-03-01 2024-04-01"
MONDAYS = "2024-01-01 2024-01-08 2024-01-15 2024-01-22"


def first_known(folder, kind, header, lines, **settings):
    imported(text_file(folder / "a.csv", "\n".join([header, *lines, ""])), ImportSettings(kind=kind, **settings))
    return iso(min(row["observed_at"] for row in rows(folder / "archive", kind)))[:10]


def of_series(folder, dates, **settings):
    return first_known(folder, "series", "date,cpi", [f"{x},{n}" for n, x in enumerate(dates.split())], **settings)


@pytest.mark.parametrize(
    ("dates", "known"),
    [
        ("2024-01-01 2024-04-01 2024-07-01", "2024-07-01"),
        ("2022-01-01 2023-01-01 2024-01-01", "2023-05-02"),
        (MONDAYS, "2024-01-08"),
        ("2024-01-31 2024-02-29 2024-03-31 2024-04-30", "2024-02-01"),
        ("2024-01-05 2024-01-12 2024-01-19 2024-01-26", "2024-01-06"),
        ("2024-01-01 2024-01-02 2024-01-03 2024-01-04 2024-01-05 2024-01-08", "2024-01-02"),
        ("2024-01-01 2024-01-17 2024-02-08 2024-03-01", "2024-01-02"),
        ("2024-01-01", "2024-01-02"),
    ],
)
def test_a_series_is_known_when_its_day_or_period_has_ended(tmp_path, dates, known):
    assert of_series(tmp_path, dates) == known


@pytest.mark.parametrize(("days", "known"), [(44, "2024-02-15"), (1, "2024-02-01")])
def test_a_delay_counts_from_the_date_but_ends_no_earlier_than_the_period(tmp_path, days, known):
    assert of_series(tmp_path, MONTHS, delay_ms=days * 86_400_000) == known


@pytest.mark.parametrize("dates", [MONTHS, "2024-01 2024-02 2024-03"])
def test_monthly_figures_need_their_delay_and_both_answers_that_are_offered_work(tmp_path, dates):
    with pytest.raises(MissingOptionError) as asked:
        of_series(tmp_path, dates)
    at_once, mid_month = map(int, re.findall(r"\d+", asked.value.examples))
    known = []
    for delay_ms in (at_once, mid_month):
        (folder := tmp_path / str(delay_ms)).mkdir()
        known.append(of_series(folder, dates, delay_ms=delay_ms))
    assert (asked.value.field, known) == ("delay_ms", ["2024-02-01", "2024-02-16"])


def test_dates_of_publication_are_only_days(tmp_path):
    lines = [f"2023-12-01,{date},{n}" for n, date in enumerate(MONTHS.split())]
    assert first_known(tmp_path, "series", "date,known_at,cpi", lines) == "2024-01-02"


@pytest.mark.parametrize(("dates", "known"), [(MONTHS, "2024-02-01"), (MONDAYS, "2024-01-02")])
def test_texts_wait_for_the_end_of_a_month_but_not_for_that_of_a_week(tmp_path, dates, known):
    lines = [f"{date},Shares of the company rose again in review {n}" for n, date in enumerate(dates.split())]
    assert first_known(tmp_path, "news", "date,headline", lines, tz="UTC") == known
