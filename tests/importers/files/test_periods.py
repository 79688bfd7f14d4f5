"""An import keeps the quarters and years of statements apart."""

from pathlib import Path

import pytest

from quorum.importers.files.settings import ImportSettings
from quorum.schemas.errors import ArchiveError
from tests.support.importers.files.files import imported, rows, text_file


def names(folder: Path, column: str, cells: str, last: str = "2023-12-31") -> list[str]:
    """Import three figures, by default the last two for the same day, and return the names of their series."""
    ends = zip(("2023-09-30", "2023-12-31", last), cells.split(","), strict=True)
    lines = "".join(f"{end},2024-02-20,{cell},{n}\n" for n, (end, cell) in enumerate(ends))
    imported(text_file(folder / "a.csv", f"date,known_at,{column},sales\n{lines}"), ImportSettings(kind="series"))
    return [row["name"] for row in sorted(rows(folder / "archive", "series"), key=lambda row: row["reading"])]


@pytest.mark.parametrize(
    ("column", "cells", "last"),
    [
        ("start_date", "2023-07-01,2023-10-01,2023-01-01", "sales_annual"),
        ("periodStart", "2023-07-01,2023-10-01,2023-04-01", "sales_9_months"),
        ("start", "2023-07-01,2023-10-01,", "sales"),
        ("timeframe", "quarterly,Quarterly,annual", "sales_annual"),
        ("period", "Q3,Q4 2023,FY2023", "sales_annual"),
        ("form", "10-Q,10-Q/A,10-K", "sales_annual"),
        ("dimension", "ARQ,ARQ,ART", "sales_ttm"),
    ],
)
def test_each_period_is_a_series(tmp_path: Path, column: str, cells: str, last: str) -> None:
    assert names(tmp_path, column, cells) == ["sales_quarterly", "sales_quarterly", last]


@pytest.mark.parametrize(
    ("column", "cells"), [("rating", "A,A,A"), ("from", "us,us,eu"), ("start", "2023-09-23,2023-12-24,2024-01-24")]
)
def test_other_columns_change_no_name(tmp_path: Path, column: str, cells: str) -> None:
    assert names(tmp_path, column, cells, "2024-01-31") == ["sales"] * 3


def test_an_unknown_period_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="timeframe has the unknown period stub"):
        names(tmp_path, "timeframe", "quarterly,annual,stub")
