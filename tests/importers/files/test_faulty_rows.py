"""Faulty rows get a message that names their real fault, and rows that tell nothing are no loss."""

from pathlib import Path

import pytest

from quorum.importers.files.settings import ImportSettings
from quorum.schemas.errors import ArchiveError
from tests.support.importers.files.files import imported, text_file

HEADER = "Date,Open,High,Low,Close,Volume\n"
PRICES = "".join(f"2024-06-0{day},10,12,9,11,500\n" for day in range(3, 8))
NEWS = "".join(f"2024-06-0{day} 10:00,Acme wins order number {day},Wire\n" for day in range(3, 8))


@pytest.mark.parametrize(
    "content",
    [
        HEADER + "Null,Null,Null,Null,Null,Null\n" * 9 + PRICES,
        HEADER + PRICES + "2024-06-10,Null,Null,Null,Null,Null\nNull,Null\n",
        "date,title,source\n" + "Null,Null,Null\n" * 20 + NEWS,
        "date,title,source\n" + NEWS + "Null,Null,Wire\nN/A,none,\n",
    ],
    ids=["before prices", "after prices", "before news", "after news"],
)
def test_placeholders_are_no_loss(tmp_path: Path, content: str) -> None:
    (report,) = imported(text_file(tmp_path / "ACME.csv", content), ImportSettings())
    assert (report.rows_kept, report.rows_read, report.losses) == (5, content.count("\n") - 1, {})


@pytest.mark.parametrize(
    "header",
    [
        "Date,Open,High,Low,Close",
        "Date,Open,Close",
        "Date,Open,High,Low,Close,Volume,Value",
        "date,title",
        "id,date,title,source",
    ],
)
def test_a_header_that_does_not_fit_is_named(tmp_path: Path, header: str) -> None:
    lines, width = (NEWS, 3) if "title" in header else (PRICES, 6)
    with pytest.raises(ArchiveError, match=f"the header has {header.count(',') + 1} fields, but line 2 has {width}"):
        imported(text_file(tmp_path / "ACME.csv", f"{header}\n{lines}"), ImportSettings())


@pytest.mark.parametrize("cell", ["soon", "2024-13-45", ""])
def test_an_unreadable_time_is_quoted(tmp_path: Path, cell: str) -> None:
    with pytest.raises(ArchiveError, match=rf"the time is missing or cannot be read \(ACME, line 7: '{cell}'\)"):
        imported(text_file(tmp_path / "ACME.csv", f"{HEADER}{PRICES}{cell},10,12,9,11,500\n"), ImportSettings())
