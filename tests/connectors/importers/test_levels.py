"""Order books from tables of single changes."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.agents.common.frame import Frame
from quorum.archive.reader.archive import open_archive
from quorum.schemas.errors import ArchiveError
from tests.connectors.importers.files import TICKS, imported, text_file
from tests.replay.venue import COIN, book_of

DEEP = replace(TICKS, instrument=COIN, depth=2)


def changes(folder: Path, text: str) -> Path:
    lines = "".join(f"170000000{line}\n" for line in text.split())
    return text_file(folder / "x.csv", f"local_timestamp,symbol,is_snapshot,side,price,amount\n{lines}")


@pytest.mark.parametrize("mapping", [{}, {"size": "amount"}])
def test_whole_messages_become_quotes_and_a_snapshot_starts_anew(tmp_path: Path, mapping: dict[str, str]) -> None:
    text = """
        0,X,false,bid,1,1 0,X,false,ask,99,1
        1,X,true,bid,9,1 1,X,true,bid,8,2 1,X,true,ask,10,3 1,X,true,ask,12,4 1,X,true,ask,14,1
        2,X,false,bid,11,5 2,X,false,ask,10,0
        3,X,false,bid,7,1 3,X,false,bid,6,0
        4,X,false,bid,13,1
        5,X,true,bid,5,1 5,X,true,ask,20,1
        6,X,true,bid,4,1 6,X,true,ask,21,1
    """
    (report,) = imported(changes(tmp_path, text), replace(DEEP, mapping=mapping))
    frame = Frame.joined(open_archive(tmp_path / "archive", book_of()).frames(), (COIN,))
    assert [(*frame.values[row, :4], *frame.depth_of(row)) for row in range(len(frame))] == [
        (9, 10, 1, 3, 8, 12, 2, 4),
        (11, 12, 5, 4, 9, 14, 1, 1),
        (13, 14, 1, 1, 11, 0, 5, 0),
        (5, 20, 1, 1),
        (4, 21, 1, 1),
    ]
    assert "changes were lost: 1" in str(report.notes)


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("5,X,false,ask,,1", "a change needs"),
        ("5,X,false,ask,10,-1", "a change needs"),
        ("1,X,false,ask,10,1", "sort them"),
        ("5,Y,false,ask,10,1", "symbols"),
        ("5,X,false,bid,10,1", "never give"),
    ],
)
def test_changes_that_make_no_true_book_are_refused(tmp_path: Path, line: str, why: str) -> None:
    with pytest.raises(ArchiveError, match=why):
        imported(changes(tmp_path, f"5,X,false,bid,9,1 {line}"), DEEP)
